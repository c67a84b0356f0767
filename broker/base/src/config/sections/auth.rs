//! `[auth]`: authentication and authorization.

use crate::access::{CertificateRules, Policy, Quotas, RenamedPrincipals, Rules};
use crate::config::convert::millis;
use crate::config::described::Kind;
use crate::config::error::ConfigError;
use crate::config::setting::{AUTO, YEAR_MS, settings};
use logd_crypto::Secret;
use logd_proto::scram::Mechanism;
use std::path::PathBuf;
use std::time::Duration;

settings! {
    [auth] RawAuth => AuthConfig {
        acls: Acls,
        /// `acls` follows from this broker's listeners, so other brokers may have another value.
        acls_is_auto: bool,
        policy: Policy,
    };

    /// Enabled SASL mechanisms: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER, GSSAPI.
    mechanisms: Vec<String> = vec![], alias "sasl.enabled.mechanisms", dynamic => ();

    /// Offer PLAIN and OAUTHBEARER on connections without TLS, where anyone on the network can read
    /// the password or token.
    cleartext_without_tls: bool = false => ();

    /// File with lines of name:password. A new cluster starts with these users; later it is
    /// ignored.
    first_user_file: String = "" => ();

    /// Require authentication; false: unauthenticated clients connect as User:ANONYMOUS. The default
    /// concerns only listeners that offer SASL or mTLS; an explicit true closes the others.
    required: bool = true, dynamic => ();

    /// Ports that need no login beyond loopback, although another listener requires one: admin, and
    /// zookeeper, s3 or schema_registry if they have no login method.
    open_ports: Vec<String> = vec![] => (open_ports: Vec<String> = open_ports);

    /// ACL authorization. on: enforced; log: denials are logged but not enforced; off; auto: on if
    /// any listener authenticates clients.
    acls: String = AUTO, dynamic => ();

    /// Principals that bypass ACLs, separated by semicolons: User:ann;User:CN=admin.
    super_users: String = "", alias "super.users" => ();

    /// Allow everyone access to resources that have no ACL.
    allow_if_no_acl: bool = false, alias "allow.everyone.if.no.acl.found", dynamic => ();

    /// Rules that map a certificate subject to a principal name: RULE:pattern/replacement/, or
    /// DEFAULT for the full subject.
    certificate_rules: String = "DEFAULT", alias "ssl.principal.mapping.rules"
        => (certificate_rules: CertificateRules = certificate_rules);

    /// SASL session lifetime, within which a client must re-authenticate; 0: unlimited.
    session_ms: u64 = 0, range 0..=YEAR_MS, alias "connections.max.reauth.ms", dynamic => ();

    /// Delay before the response to a failed authentication.
    failure_delay_ms: u64 = 100, range 0..=10_000,
        alias "connection.failed.authentication.delay.ms", kind Kind::Int, dynamic
        => (failure_delay: Duration = millis);

    /// Maximum request size before authentication.
    frame_bytes_max: usize = 64 << 10, range 1024..=16 << 20, alias "sasl.server.max.receive.size",
        dynamic;
}

impl RawAuth {
    /// Whether `auth.open_ports` names this port.
    pub(crate) fn opens(&self, port: &str) -> bool {
        self.open_ports.iter().any(|open| open == port)
    }
}

impl AuthConfig {
    /// Those of the ACLs, quotas and super users that may use a name which their certificate no longer has.
    pub fn renamed_principals(&self, acls: &Rules, quotas: &Quotas) -> Option<RenamedPrincipals> {
        RenamedPrincipals::find(
            &self.certificate_rules,
            acls,
            quotas,
            &self.policy.super_users,
        )
    }

    /// Brokers that have the same text give a certificate the same name.
    pub fn mapping_rules_text(&self) -> &str {
        self.certificate_rules.as_str()
    }
}

fn open_ports(ports: &[String]) -> Result<Vec<String>, ConfigError> {
    const KNOWN: [&str; 4] = ["admin", "zookeeper", "s3", "schema_registry"];
    if let Some(port) = ports.iter().find(|port| !KNOWN.contains(&port.as_str())) {
        let allowed = format!(
            "one of {}. A Kafka listener has required = false instead, and the inter-broker port rpc.tls = \"off\"",
            KNOWN.join(", ")
        );
        return Err(ConfigError::invalid("auth.open_ports", port, &allowed));
    }
    Ok(ports.to_vec())
}

fn certificate_rules(text: &str) -> Result<CertificateRules, ConfigError> {
    CertificateRules::parse(text)
        .map_err(|why| ConfigError::security("auth.certificate_rules", why))
}

/// Whether ACLs are enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acls {
    Off,
    /// Denials are only logged.
    Log,
    On,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaslMechanism {
    Scram(Mechanism),
    Plain,
    OAuthBearer,
    /// Kerberos.
    Gssapi,
}

impl SaslMechanism {
    pub const ALL: [Self; 5] = [
        Self::Scram(Mechanism::Sha512),
        Self::Scram(Mechanism::Sha256),
        Self::Plain,
        Self::OAuthBearer,
        Self::Gssapi,
    ];

    /// The name in `auth.mechanisms` and in SaslHandshake.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scram(mechanism) => mechanism.name(),
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Whether the client sends its password or token itself, rather than a proof of it.
    pub fn is_cleartext(self) -> bool {
        matches!(self, Self::Plain | Self::OAuthBearer)
    }
}

/// The users that a new cluster starts with.
#[derive(Debug, Clone, Default)]
pub struct FirstUsers {
    pub file: Option<PathBuf>,
    /// Names and passwords from Kafka's settings, which declare users inline.
    pub inline: Vec<(String, Secret)>,
    /// Kafka's settings have a list of users, even if it is empty.
    pub has_entry: bool,
}

impl FirstUsers {
    pub fn is_empty(&self) -> bool {
        self.file.is_none() && self.inline.is_empty()
    }
}
