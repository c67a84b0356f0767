//! The security rules that span `[tls]`, `[auth]`, `[rpc]` and a listener's own settings.
//!
//! Invariant: a security setting takes effect or is refused. `crate::tls` reads the files that the settings name.

use super::tls_files::FileNames;
use crate::access::Policy;
use crate::config::error::ConfigError;
use crate::config::raw::RawConfig;
use crate::config::sections::auth::{Acls, AuthConfig, SaslMechanism};
use crate::config::sections::listener::{ListenerSecurity, RawListener};
use crate::config::sections::tls::{ClientCertificates, TlsMode};
use crate::config::setting::AUTO;
use std::time::Duration;

/// Why authentication cannot be required.
pub const NO_AUTH_METHOD: &str =
    "no authentication method is enabled: set auth.mechanisms, or TLS with a tls.ca_file";

/// Some clients ask for a new login after 85 % of its time; less than this would be all that they do.
const SESSION_MS_MIN: u64 = 10_000;

/// The value that a word stands for.
fn word<T: Copy>(key: &'static str, text: &str, known: &[(&str, T)]) -> Result<T, ConfigError> {
    let found = known.iter().find(|(name, _)| *name == text);
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        ConfigError::invalid(key, text, &names.join(", "))
    })
}

/// `can`: the files for TLS are set, so `auto` means on.
fn tls_mode(key: &'static str, text: &str, can: bool) -> Result<TlsMode, ConfigError> {
    match text {
        AUTO if can => Ok(TlsMode::On),
        AUTO => Ok(TlsMode::Off),
        other => TlsMode::from_name(other)
            .ok_or_else(|| ConfigError::invalid(key, other, "on, optional, off")),
    }
}

fn refuse_if(wrong: bool, key: &'static str, why: &str) -> Result<(), ConfigError> {
    match wrong {
        true => Err(ConfigError::security(key, why)),
        false => Ok(()),
    }
}

/// A listener's security. Its `own` settings override those of `[tls]` and `[auth]`.
///
/// # Errors
/// An unknown value, or a combination that cannot be enforced.
pub(super) fn of_listener(
    raw: &RawConfig,
    own: Option<&RawListener>,
) -> Result<ListenerSecurity, ConfigError> {
    let (t, a) = (&raw.tls, &raw.auth);
    let files = FileNames::of(raw, own);
    let has_certificate = !files.cert.is_empty();
    let mode = own.and_then(|l| l.tls.as_ref()).unwrap_or(&t.mode);
    let tls = tls_mode("tls.mode", mode, has_certificate)?;
    let needs = "TLS needs a certificate: set tls.cert_file and tls.key_file";
    refuse_if(tls != TlsMode::Off && !has_certificate, "tls.mode", needs)?;

    let asked = own.and_then(|l| l.client_certificates.as_ref());
    let asked = asked.unwrap_or(&t.client_certificates);
    let may_ask = tls != TlsMode::Off && !files.ca.is_empty();
    let client_certificates = match asked.as_str() {
        AUTO if may_ask => ClientCertificates::Requested,
        AUTO => ClientCertificates::None,
        other => ClientCertificates::from_name(other).ok_or_else(|| {
            ConfigError::invalid(
                "tls.client_certificates",
                other,
                "none, requested, required",
            )
        })?,
    };
    refuse_if(
        client_certificates != ClientCertificates::None && !may_ask,
        "tls.client_certificates",
        "client certificates (mTLS) need TLS and a certificate authority: set tls.ca_file, and \
         tls.mode to on",
    )?;
    refuse_if(
        client_certificates == ClientCertificates::Required && tls == TlsMode::Optional,
        "tls.client_certificates",
        "plaintext clients cannot present a certificate: required needs tls.mode = \"on\"",
    )?;

    let cleartext = own.and_then(|l| l.cleartext_without_tls);
    let session_ms = own.and_then(|l| l.session_ms).unwrap_or(a.session_ms);
    if (1..SESSION_MS_MIN).contains(&session_ms) {
        return Err(ConfigError::Range {
            key: "auth.session_ms",
            value: session_ms.to_string(),
            allowed: format!(
                "0, or at least {SESSION_MS_MIN}: clients would re-authenticate constantly"
            ),
        });
    }
    let mut terms = ListenerSecurity {
        tls,
        client_certificates,
        mechanisms: mechanisms(raw, own)?,
        cleartext_without_tls: cleartext.unwrap_or(a.cleartext_without_tls),
        required: false,
        session: (session_ms > 0).then(|| Duration::from_millis(session_ms)),
        closed: None,
    };
    terms.required = terms.authenticates() && requires_authentication(raw, own);
    let nobody = own.is_some_and(|l| l.required == Some(true)) && !terms.authenticates();
    refuse_if(nobody, "kafka.listeners.required", NO_AUTH_METHOD)?;
    Ok(terms)
}

/// A listener's mechanisms: its own, or else those for all listeners.
fn mechanisms(
    raw: &RawConfig,
    own: Option<&RawListener>,
) -> Result<Vec<SaslMechanism>, ConfigError> {
    let names = own.and_then(|l| l.mechanisms.as_ref());
    let parse = |name: &String| match SaslMechanism::from_name(name) {
        Some(SaslMechanism::OAuthBearer) if raw.oauth.jwks.is_empty() => {
            Err(ConfigError::security(
                "auth.mechanisms",
                "OAUTHBEARER needs oauth.jwks, oauth.issuer and oauth.audience",
            ))
        }
        Some(SaslMechanism::Gssapi) if raw.kerberos.keytab_file.is_empty() => Err(
            ConfigError::security("auth.mechanisms", "GSSAPI needs kerberos.keytab_file"),
        ),
        Some(mechanism) => Ok(mechanism),
        None => Err(ConfigError::Range {
            key: "auth.mechanisms",
            value: format!("`{name}`"),
            allowed: SaslMechanism::ALL.map(SaslMechanism::name).join(", "),
        }),
    };
    let names = names.unwrap_or(&raw.auth.mechanisms);
    names.iter().map(parse).collect()
}

/// Checks a Kafka listener's security, and returns whether it may listen beyond loopback. Without TLS it may if it requires
/// SASL and `started`, the static configuration, says "off": neither a default nor a dynamic change exposes plaintext.
///
/// # Errors
/// If passwords or tokens would be sent unencrypted without the opt-in.
pub(super) fn may_be_exposed(
    started: &RawConfig,
    own: Option<&RawListener>,
    terms: &ListenerSecurity,
) -> Result<bool, ConfigError> {
    let encrypted = terms.tls != TlsMode::Off;
    let mut mechanisms = terms.mechanisms.iter();
    if let Some(unusable) = mechanisms.find(|m| !terms.offers(**m, encrypted)) {
        return Err(ConfigError::Security {
            key: "auth.mechanisms",
            why: format!(
                "{} sends the secret itself, and listener {} has no TLS. Enable TLS, use SCRAM, or set \
                 auth.cleartext_without_tls = true (in a listener: cleartext_without_tls)",
                unusable.name(),
                own.map_or("default", |l| &l.name),
            ),
        });
    }
    let mode = own.and_then(|l| l.tls.as_ref());
    let sasl_plaintext = mode.unwrap_or(&started.tls.mode) == "off"
        && terms.required
        && !terms.mechanisms.is_empty();
    Ok(started.node.insecure || terms.is_secured() || sasl_plaintext)
}

/// The warning for a SASL_PLAINTEXT listener beyond loopback.
pub(super) fn plaintext_warning(name: &str, terms: &ListenerSecurity) -> Option<String> {
    let secrets = match terms.mechanisms.iter().any(|m| m.is_cleartext()) {
        true => "passwords and tokens",
        false if terms.mechanisms == [SaslMechanism::Gssapi] => "take over connections",
        false => "SCRAM exchanges, from which weak passwords can be guessed",
    };
    (terms.tls == TlsMode::Off && !terms.mechanisms.is_empty()).then(|| {
        format!(
            "listener {name} is unencrypted: anyone on its network can read records and {secrets}"
        )
    })
}

/// Whether a listener is configured to require authentication.
fn requires_authentication(raw: &RawConfig, own: Option<&RawListener>) -> bool {
    own.and_then(|l| l.required).unwrap_or(raw.auth.required)
}

/// # Errors
/// If a listener that still requires authentication would lose its last method.
pub(super) fn check_still_authenticates(
    before: &ListenerSecurity,
    now: &ListenerSecurity,
    raw: &RawConfig,
    own: Option<&RawListener>,
) -> Result<(), ConfigError> {
    refuse_if(
        before.required && !now.authenticates() && requires_authentication(raw, own),
        "auth.required",
        "this would disable the last authentication method and accept all clients. If that is \
         intended, set it to false first",
    )
}

/// # Errors
/// An unknown mode, or TLS on the rpc or admin port without its files.
pub(super) fn rpc_tls(raw: &RawConfig) -> Result<TlsMode, ConfigError> {
    let can = !raw.tls.cert_file.is_empty() && !raw.tls.ca_file.is_empty();
    let tls = tls_mode("rpc.tls", &raw.rpc.tls, can)?;
    refuse_if(
        raw.admin.tls && raw.tls.cert_file.is_empty(),
        "admin.tls",
        "TLS needs a certificate: set tls.cert_file and tls.key_file",
    )?;
    let needs = "brokers authenticate each other with mTLS: set tls.cert_file, tls.key_file and \
         tls.ca_file";
    refuse_if(tls != TlsMode::Off && !can, "rpc.tls", needs)?;
    Ok(tls)
}

/// Warns of static settings that only qualify client certificates, on a broker that verifies none.
pub(super) fn without_effect(raw: &RawConfig) -> Vec<String> {
    let defaults = RawConfig::default();
    let mut listeners = raw.kafka.listeners.iter().map(Some).chain([None]);
    let has_no_ca = listeners.all(|own| FileNames::of(raw, own).ca.is_empty());
    let has_rules = raw.auth.certificate_rules != defaults.auth.certificate_rules;
    let has_peers = raw.rpc.peers != defaults.rpc.peers;
    let unused = [
        ("auth.certificate_rules", has_rules && has_no_ca),
        ("rpc.peers", has_peers && raw.tls.ca_file.is_empty()),
    ];
    let unused = unused.into_iter().filter(|(_, is_unused)| *is_unused);
    let warning = |(key, _)| format!("`{key}` has no effect, because tls.ca_file is not set");
    unused.map(warning).collect()
}

/// `authenticates`: whether any listener has an authentication method.
///
/// # Errors
/// An invalid mode, principal or mapping rule.
pub(super) fn auth(raw: &RawConfig, authenticates: bool) -> Result<AuthConfig, ConfigError> {
    let a = &raw.auth;
    let acls = match a.acls.as_str() {
        AUTO if authenticates => Acls::On,
        AUTO => Acls::Off,
        other => word(
            "auth.acls",
            other,
            &[("on", Acls::On), ("log", Acls::Log), ("off", Acls::Off)],
        )?,
    };
    let super_users = a.super_users.split(';').map(str::trim);
    let super_users = super_users.filter(|name| !name.is_empty());
    if let Some(nobody) = super_users.clone().find(|name| !name.starts_with("User:")) {
        return Err(ConfigError::Range {
            key: "auth.super_users",
            value: format!("`{nobody}`"),
            allowed: "principals such as User:ann, separated by semicolons".into(),
        });
    }
    let policy = Policy {
        super_users: super_users.map(str::to_owned).collect(),
        allow_if_no_acl: a.allow_if_no_acl,
    };
    AuthConfig::resolve(a, acls, a.acls == AUTO, policy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::with;
    use crate::config::start::Config;
    use logd_proto::scram::Mechanism;

    fn certified(raw: &mut RawConfig) {
        (raw.tls.cert_file, raw.tls.key_file) = ("tls.crt".into(), "tls.key".into());
        raw.tls.ca_file = "ca.crt".into();
    }

    #[test]
    fn who_says_nothing_has_an_open_broker_as_before() {
        let config = with(|_| ()).unwrap();
        assert_eq!((config.auth.acls, config.tls.is_none()), (Acls::Off, true));
        let terms = &config.kafka.listeners[0].terms;
        assert!(!terms.authenticates() && !terms.required && terms.tls == TlsMode::Off);
    }

    #[test]
    fn a_certificate_and_an_authority_close_the_door() {
        let config = with(certified).unwrap();
        let terms = &config.kafka.listeners[0].terms;
        assert_eq!((terms.tls, config.auth.acls), (TlsMode::On, Acls::On));
        assert_eq!(terms.client_certificates, ClientCertificates::Requested);
        assert!(terms.required);
    }

    #[test]
    fn brokers_speak_tls_as_soon_as_they_can_know_each_other() {
        let mode = |change: fn(&mut RawConfig)| with(change).map(|c| c.rpc.tls);
        assert_eq!(mode(|_| ()), Ok(TlsMode::Off));
        assert_eq!(mode(certified), Ok(TlsMode::On));
        assert!(mode(|r| r.rpc.tls = "on".into()).is_err());
        assert!(mode(|r| r.rpc.peers = vec!["*.a".into()]).is_err());
    }

    #[test]
    fn what_cannot_be_kept_is_refused() {
        let wrong = |change: fn(&mut RawConfig)| with(change).unwrap_err().to_string();
        assert!(wrong(|r| r.tls.mode = "on".into()).contains("tls.cert_file"));
        assert!(wrong(|r| r.tls.key_file = "x".into()).contains("needs tls.cert_file"));
        assert!(wrong(|r| r.tls.ca_file = "x".into()).contains("needs tls.cert_file"));
        assert!(wrong(|r| r.tls.client_certificates = "required".into()).contains("tls.ca_file"));
        assert!(wrong(|r| r.auth.mechanisms = vec!["NTLM".into()]).contains("SCRAM-SHA-512"));
        assert!(wrong(|r| r.auth.mechanisms = vec!["GSSAPI".into()]).contains("keytab_file"));
        assert!(wrong(|r| r.auth.session_ms = 500).contains("at least 10000"));
        assert!(wrong(|r| r.auth.super_users = "root".into()).contains("User:ann"));
        assert!(wrong(|r| r.auth.acls = "yes".into()).contains("on, log, off"));
        let optional = |r: &mut RawConfig| {
            certified(r);
            r.tls.mode = "optional".into();
            r.tls.client_certificates = "required".into();
        };
        assert!(matches!(with(optional), Err(ConfigError::Security { .. })));
    }

    /// What a broker that was started like this makes of other settings while it runs.
    fn changed(
        start: impl Fn(&mut RawConfig),
        change: impl Fn(&mut RawConfig),
    ) -> Result<Config, String> {
        let config = with(&start).unwrap();
        let mut raw = config.written.clone();
        change(&mut raw);
        config.changed(&raw).map_err(|e| e.to_string())
    }

    #[test]
    fn no_setting_opens_a_closed_broker_that_others_reach() {
        let closed = |raw: &mut RawConfig| {
            certified(raw);
            raw.kafka.addr = "0.0.0.0:9092".into();
            raw.rpc.addr = "0.0.0.0:9645".into();
        };
        for open in [
            |raw: &mut RawConfig| raw.tls.mode = "off".into(),
            |raw: &mut RawConfig| raw.tls.mode = "optional".into(),
            |raw: &mut RawConfig| raw.tls.client_certificates = "none".into(),
            |raw: &mut RawConfig| raw.auth.required = false,
            |raw: &mut RawConfig| raw.rpc.tls = "optional".into(),
        ] {
            let refused = changed(closed, open).unwrap_err();
            let at_start = with(|raw| {
                closed(raw);
                open(raw);
            });
            assert_eq!(refused, at_start.unwrap_err().to_string());
        }
        let insecure = |raw: &mut RawConfig| {
            closed(raw);
            raw.node.insecure = true;
            raw.tls.mode = "optional".into();
            raw.auth.required = false;
        };
        let shut = changed(insecure, |raw| {
            raw.tls.mode = "on".into();
            raw.auth.required = true;
        });
        assert!(shut.unwrap().kafka.listeners[0].terms.required);
    }

    #[test]
    fn who_was_asked_for_a_name_is_not_let_in_without_one_by_the_way() {
        let refused = changed(certified, |raw| raw.tls.mode = "off".into());
        assert!(refused.unwrap_err().contains("set it to false first"));
        let open = changed(certified, |raw| {
            raw.tls.mode = "off".into();
            raw.auth.required = false;
        });
        assert_eq!(open.unwrap().auth.acls, Acls::On, "nobody said otherwise");
        let open = changed(certified, |raw| {
            raw.tls.mode = "off".into();
            (raw.auth.required, raw.auth.acls) = (false, "off".into());
        });
        assert_eq!(open.unwrap().auth.acls, Acls::Off);
    }

    #[test]
    fn a_listener_that_can_ask_nobody_is_not_said_to_be_closed() {
        let listener = |mechanisms: &[&str]| RawListener {
            name: "inside".into(),
            addr: "127.0.0.1:1".into(),
            mechanisms: Some(mechanisms.iter().map(|m| (*m).to_owned()).collect()),
            required: Some(true),
            ..RawListener::default()
        };
        let error = with(|raw| raw.kafka.listeners = vec![listener(&[])]).unwrap_err();
        assert!(error.to_string().contains("auth.mechanisms"), "{error}");
        assert!(with(|raw| raw.kafka.listeners = vec![listener(&["SCRAM-SHA-256"])]).is_ok());
    }

    #[test]
    fn a_listener_has_its_own_terms() {
        let config = with(|raw| {
            certified(raw);
            let listener = |name: &str, addr: &str| RawListener {
                name: name.into(),
                addr: addr.into(),
                ..RawListener::default()
            };
            raw.kafka.listeners = vec![
                RawListener {
                    tls: Some("off".into()),
                    required: Some(false),
                    ..listener("inside", "127.0.0.1:1")
                },
                RawListener {
                    mechanisms: Some(vec!["SCRAM-SHA-256".into()]),
                    ..listener("outside", "127.0.0.1:2")
                },
            ];
        });
        let listeners = config.unwrap().kafka.listeners;
        let [inside, outside] = [0, 1].map(|at: usize| listeners[at].terms.clone());
        assert!(!inside.authenticates() && !inside.required && inside.tls == TlsMode::Off);
        assert_eq!(outside.password_mechanisms(), [Mechanism::Sha256]);
        assert!(outside.required);
    }
}
