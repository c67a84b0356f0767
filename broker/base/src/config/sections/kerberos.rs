//! `[kerberos]`: logins with GSSAPI.

use crate::access::KerberosRules;
use crate::config::convert::{optional, path, seconds};
use crate::config::described::Kind;
use crate::config::error::ConfigError;
use crate::config::setting::settings;
use std::path::PathBuf;
use std::time::Duration;

settings! {
    [kerberos] RawKerberos => KerberosConfig {};

    /// Keytab with this broker's service keys, for the mechanism GSSAPI. It is reloaded when it
    /// changes.
    keytab_file: String = "" => (keytab_file: PathBuf = path);

    /// Service principals whose tickets are accepted, such as kafka/HOST@REALM; empty: all in the
    /// keytab.
    principals: Vec<String> = vec![];

    /// Rules that map a Kerberos principal to a user name, separated by commas, as in Kafka.
    /// DEFAULT gives the first component of a principal in the default realm.
    rules: String = "DEFAULT", alias "sasl.kerberos.principal.to.local.rules"
        => (rules: KerberosRules = rules);

    /// The realm that the rule DEFAULT applies to; empty: that of the service principals.
    default_realm: String = "" => (default_realm: Option<String> = optional);

    /// Clock difference that is tolerated for clients and their tickets.
    skew_seconds: u64 = 300, range 1..=3_600, kind Kind::Int => (skew: Duration = seconds);
}

fn rules(text: &str) -> Result<KerberosRules, ConfigError> {
    KerberosRules::parse(text).map_err(|why| ConfigError::security("kerberos.rules", why))
}

/// `None` without `kerberos.keytab_file`.
pub fn resolve(raw: &RawKerberos) -> Result<Option<KerberosConfig>, ConfigError> {
    let config = KerberosConfig::resolve(raw)?;
    Ok((!raw.keytab_file.is_empty()).then_some(config))
}
