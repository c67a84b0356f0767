//! Encryption, logins and permissions: `[tls]`, `[auth]`, and what a listener says for itself.
//!
//! Invariant: a setting that promises safety works or is refused. Nothing here makes a broker open that was told to
//! be closed.
//! Not here: reading the files that the settings name (`tls`).

use super::error::ConfigError;
use super::raw::{AUTO, Listener, Raw};
use super::sasl::{self, SaslMechanism};
use super::tls_files::FileNames;
use crate::access::{CertificateRules, Policy};
use logd_proto::scram::Mechanism;
use std::time::Duration;

/// Whether ACLs count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acls {
    Off,
    /// Nothing is refused; what would be is logged.
    Log,
    On,
}

/// Whether clients speak TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    Off,
    /// Who does and who does not use the same port.
    Optional,
    On,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCertificates {
    None,
    Requested,
    Required,
}

/// What a listener asks of its clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Terms {
    pub tls: TlsMode,
    pub client_certificates: ClientCertificates,
    /// How users log in.
    pub mechanisms: Vec<SaslMechanism>,
    /// PLAIN and OAUTHBEARER are also offered on unencrypted connections.
    pub cleartext_without_tls: bool,
    /// Nobody gets in without a login or a certificate.
    pub required: bool,
    /// A login is good for this long.
    pub session: Option<Duration>,
}

impl Terms {
    /// Whoever connects is let in.
    pub const OPEN: Self = Self {
        tls: TlsMode::Off,
        client_certificates: ClientCertificates::None,
        mechanisms: Vec::new(),
        cleartext_without_tls: false,
        required: false,
        session: None,
    };

    /// How clients come in, for people to read; nothing if everybody does.
    pub fn told(&self) -> String {
        let tls = match self.tls {
            TlsMode::Off => "",
            TlsMode::Optional => ", with TLS or without",
            TlsMode::On => ", over TLS",
        };
        let certificate = match self.client_certificates {
            ClientCertificates::None => None,
            _ => Some("a certificate"),
        };
        let mechanisms = self.mechanisms.iter().map(|m| m.name());
        let ways: Vec<&str> = certificate.into_iter().chain(mechanisms).collect();
        match (ways.is_empty(), self.required) {
            (true, _) => tls.to_owned(),
            (false, true) => format!("{tls}, with {}", ways.join(" or ")),
            (false, false) => format!("{tls}, with {} or nothing", ways.join(" or ")),
        }
    }

    /// Whether anybody can say who they are.
    pub fn asks(&self) -> bool {
        !self.mechanisms.is_empty() || self.client_certificates != ClientCertificates::None
    }

    /// Whether a connection may authenticate with this mechanism.
    pub fn offers(&self, mechanism: SaslMechanism, encrypted: bool) -> bool {
        self.mechanisms.contains(&mechanism)
            && (encrypted || self.cleartext_without_tls || !mechanism.is_cleartext())
    }

    /// The kinds of stored credential that a cleartext password may be checked against, strongest first: those of the
    /// enabled SCRAM mechanisms, or all if only PLAIN is enabled.
    pub fn password_mechanisms(&self) -> Vec<Mechanism> {
        let enabled = |mechanism| self.mechanisms.contains(&mechanism);
        let mut scram = Mechanism::ALL.to_vec();
        scram.retain(|m| enabled(SaslMechanism::Scram(*m)));
        match scram.is_empty() && enabled(SaslMechanism::Plain) {
            true => Mechanism::ALL.to_vec(),
            false => scram,
        }
    }

    /// Whether a listener beyond this machine may have them.
    pub(super) fn are_closed(&self) -> bool {
        self.tls == TlsMode::On && self.required
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct AuthConfig {
    pub acls: Acls,
    pub policy: Policy,
    pub certificate_rules: CertificateRules,
    pub failure_delay: Duration,
    pub frame_bytes_max: usize,
}

/// How brokers speak to each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcSecurity {
    pub tls: TlsMode,
    /// What makes a certificate a broker's.
    pub peers: Vec<String>,
    /// The mode was given as a flag, and counts whatever the cluster says: the way back for a broker that is locked out.
    pub by_flag: bool,
}

/// Why nobody can be kept out.
pub const NOBODY_IS_ASKED: &str = "no authentication method is enabled, so all clients are accepted: set auth.mechanisms, or TLS \
 with a tls.ca_file";

/// Some clients ask for a new login after 85 % of its time; less than this would be all that they do.
const SESSION_MS_MIN: u64 = 10_000;

/// The value that a word stands for.
fn word<T: Copy>(key: &'static str, text: &str, known: &[(&str, T)]) -> Result<T, ConfigError> {
    let found = known.iter().find(|(name, _)| *name == text);
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        ConfigError::Range {
            key,
            value: format!("`{text}`"),
            allowed: names.join(", "),
        }
    })
}

/// `can`: TLS is on unless somebody says otherwise.
fn tls_mode(key: &'static str, text: &str, can: bool) -> Result<TlsMode, ConfigError> {
    let modes = [
        ("on", TlsMode::On),
        ("optional", TlsMode::Optional),
        ("off", TlsMode::Off),
    ];
    match text {
        AUTO if can => Ok(TlsMode::On),
        AUTO => Ok(TlsMode::Off),
        other => word(key, other, &modes),
    }
}

fn unsafe_if(wrong: bool, key: &'static str, why: &str) -> Result<(), ConfigError> {
    match wrong {
        true => Err(ConfigError::Security {
            key,
            why: why.to_owned(),
        }),
        false => Ok(()),
    }
}

/// What a listener asks of its clients: `own` settings count before those for all.
///
/// # Errors
/// Words that are none, and terms that could not be kept.
pub(super) fn terms(raw: &Raw, own: Option<&Listener>) -> Result<Terms, ConfigError> {
    let (t, a) = (&raw.tls, &raw.auth);
    let files = FileNames::of(raw, own);
    let has_certificate = !files.cert.is_empty();
    let mode = own.and_then(|l| l.tls.as_ref()).unwrap_or(&t.mode);
    let tls = tls_mode("tls.mode", mode, has_certificate)?;
    let needs = "TLS needs a certificate: set tls.cert_file and tls.key_file";
    unsafe_if(tls != TlsMode::Off && !has_certificate, "tls.mode", needs)?;

    let asked = own.and_then(|l| l.client_certificates.as_ref());
    let asked = asked.unwrap_or(&t.client_certificates);
    let may_ask = tls != TlsMode::Off && !files.ca.is_empty();
    let client_certificates = match asked.as_str() {
        AUTO if may_ask => ClientCertificates::Requested,
        AUTO => ClientCertificates::None,
        other => word(
            "tls.client_certificates",
            other,
            &[
                ("none", ClientCertificates::None),
                ("requested", ClientCertificates::Requested),
                ("required", ClientCertificates::Required),
            ],
        )?,
    };
    unsafe_if(
        client_certificates != ClientCertificates::None && !may_ask,
        "tls.client_certificates",
        "client certificates (mTLS) need TLS and a certificate authority: set tls.ca_file, and \
         tls.mode to on",
    )?;
    unsafe_if(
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
    let mut terms = Terms {
        tls,
        client_certificates,
        mechanisms: sasl::mechanisms(raw, own)?,
        cleartext_without_tls: cleartext.unwrap_or(a.cleartext_without_tls),
        required: false,
        session: (session_ms > 0).then(|| Duration::from_millis(session_ms)),
    };
    terms.required = terms.asks() && wants_names(raw, own);
    let nobody = own.is_some_and(|l| l.required == Some(true)) && !terms.asks();
    unsafe_if(nobody, "kafka.listeners.required", NOBODY_IS_ASKED)?;
    Ok(terms)
}

/// Checks a Kafka listener's terms, and returns whether it may listen beyond loopback. Without TLS it may if it requires
/// SASL and `started`, the static configuration, says "off": neither a default nor a dynamic change exposes plaintext.
///
/// # Errors
/// If passwords or tokens would be sent unencrypted without the opt-in.
pub(super) fn may_be_exposed(
    started: &Raw,
    own: Option<&Listener>,
    terms: &Terms,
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
    Ok(started.node.insecure || terms.are_closed() || sasl_plaintext)
}

/// The warning for a SASL_PLAINTEXT listener beyond loopback.
pub(super) fn plaintext_warning(name: &str, terms: &Terms) -> Option<String> {
    let secrets = match terms.mechanisms.iter().any(|m| m.is_cleartext()) {
        true => "passwords and tokens",
        false => "SCRAM exchanges, from which weak passwords can be guessed",
    };
    (terms.tls == TlsMode::Off && !terms.mechanisms.is_empty()).then(|| {
        format!(
            "listener {name} is unencrypted: anyone on its network can read records and {secrets}"
        )
    })
}

/// Whether a listener is to let in only those who say who they are.
fn wants_names(raw: &Raw, own: Option<&Listener>) -> bool {
    own.and_then(|l| l.required).unwrap_or(raw.auth.required)
}

/// # Errors
/// If a listener let in nobody without a name before, is still told so, and could ask nobody for one any more.
pub(super) fn still_asks(
    before: &Terms,
    now: &Terms,
    raw: &Raw,
    own: Option<&Listener>,
) -> Result<(), ConfigError> {
    unsafe_if(
        before.required && !now.asks() && wants_names(raw, own),
        "auth.required",
        "this would disable the last authentication method and accept all clients. If that is \
         intended, set it to false first",
    )
}

/// # Errors
/// Words and patterns that are none, and TLS without the files that it takes.
pub(super) fn rpc(raw: &Raw) -> Result<RpcSecurity, ConfigError> {
    let can = !raw.tls.cert_file.is_empty() && !raw.tls.ca_file.is_empty();
    let tls = tls_mode("rpc.tls", &raw.rpc.tls, can)?;
    unsafe_if(
        raw.admin.tls && raw.tls.cert_file.is_empty(),
        "admin.tls",
        "TLS needs a certificate: set tls.cert_file and tls.key_file",
    )?;
    let needs = "brokers authenticate each other with mTLS: set tls.cert_file, tls.key_file and \
         tls.ca_file";
    unsafe_if(tls != TlsMode::Off && !can, "rpc.tls", needs)?;
    let peers = raw.rpc.peers.clone();
    if let Some(wrong) = peers.iter().find(|p| !is_peer_pattern(p)) {
        return Err(ConfigError::Range {
            key: "rpc.peers",
            value: format!("`{wrong}`"),
            allowed: "uri: or dns: followed by a name with at most one wildcard (*)".into(),
        });
    }
    Ok(RpcSecurity {
        tls,
        peers,
        by_flag: false,
    })
}

/// Whether a text can be a pattern of brokers' certificates.
fn is_peer_pattern(pattern: &str) -> bool {
    let named = |kind| pattern.strip_prefix(kind).is_some_and(|p| !p.is_empty());
    (named("uri:") || named("dns:")) && pattern.matches('*').count() <= 1
}

/// `anybody`: whether any listener asks who connects.
///
/// # Errors
/// Words that are none, and rules that cannot be read.
pub(super) fn auth(raw: &Raw, anybody: bool) -> Result<AuthConfig, ConfigError> {
    let a = &raw.auth;
    let acls = match a.acls.as_str() {
        AUTO if anybody => Acls::On,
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
    let rules = CertificateRules::parse(&a.certificate_rules);
    let certificate_rules = rules.map_err(|why| ConfigError::Security {
        key: "auth.certificate_rules",
        why: why.to_string(),
    })?;
    Ok(AuthConfig {
        acls,
        policy: Policy {
            super_users: super_users.map(str::to_owned).collect(),
            allow_if_no_acl: a.allow_if_no_acl,
        },
        certificate_rules,
        failure_delay: Duration::from_millis(a.failure_delay_ms),
        frame_bytes_max: a.frame_bytes_max,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::Config;

    fn with(change: impl FnOnce(&mut Raw)) -> Result<Config, ConfigError> {
        let mut raw = Raw::default();
        change(&mut raw);
        Config::try_from(raw)
    }

    fn certified(raw: &mut Raw) {
        (raw.tls.cert_file, raw.tls.key_file) = ("tls.crt".into(), "tls.key".into());
        raw.tls.ca_file = "ca.crt".into();
    }

    #[test]
    fn who_says_nothing_has_an_open_broker_as_before() {
        let config = with(|_| ()).unwrap();
        assert_eq!((config.auth.acls, config.tls.is_none()), (Acls::Off, true));
        let terms = &config.kafka.listeners[0].terms;
        assert!(!terms.asks() && !terms.required && terms.tls == TlsMode::Off);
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
        let mode = |change: fn(&mut Raw)| with(change).map(|c| c.rpc.tls);
        assert_eq!(mode(|_| ()), Ok(TlsMode::Off));
        assert_eq!(mode(certified), Ok(TlsMode::On));
        assert!(mode(|r| r.rpc.tls = "on".into()).is_err());
        assert!(mode(|r| r.rpc.peers = vec!["*.a".into()]).is_err());
    }

    #[test]
    fn what_cannot_be_kept_is_refused() {
        let wrong = |change: fn(&mut Raw)| with(change).unwrap_err().to_string();
        assert!(wrong(|r| r.tls.mode = "on".into()).contains("tls.cert_file"));
        assert!(wrong(|r| r.tls.key_file = "x".into()).contains("needs tls.cert_file"));
        assert!(wrong(|r| r.tls.ca_file = "x".into()).contains("needs tls.cert_file"));
        assert!(wrong(|r| r.tls.client_certificates = "required".into()).contains("tls.ca_file"));
        assert!(wrong(|r| r.auth.mechanisms = vec!["GSSAPI".into()]).contains("SCRAM-SHA-512"));
        assert!(wrong(|r| r.auth.session_ms = 500).contains("at least 10000"));
        assert!(wrong(|r| r.auth.super_users = "root".into()).contains("User:ann"));
        assert!(wrong(|r| r.auth.acls = "yes".into()).contains("on, log, off"));
        let optional = |r: &mut Raw| {
            certified(r);
            r.tls.mode = "optional".into();
            r.tls.client_certificates = "required".into();
        };
        assert!(matches!(with(optional), Err(ConfigError::Security { .. })));
    }

    /// What a broker that was started like this makes of other settings while it runs.
    fn changed(start: impl Fn(&mut Raw), change: impl Fn(&mut Raw)) -> Result<Config, String> {
        let config = with(&start).unwrap();
        let mut raw = config.written.clone();
        change(&mut raw);
        config.changed(&raw).map_err(|e| e.to_string())
    }

    #[test]
    fn no_setting_opens_a_closed_broker_that_others_reach() {
        let closed = |raw: &mut Raw| {
            certified(raw);
            raw.kafka.addr = "0.0.0.0:9092".into();
            raw.rpc.addr = "0.0.0.0:9645".into();
        };
        for open in [
            |raw: &mut Raw| raw.tls.mode = "off".into(),
            |raw: &mut Raw| raw.tls.mode = "optional".into(),
            |raw: &mut Raw| raw.tls.client_certificates = "none".into(),
            |raw: &mut Raw| raw.auth.required = false,
            |raw: &mut Raw| raw.rpc.tls = "optional".into(),
        ] {
            let refused = changed(closed, open).unwrap_err();
            let at_start = with(|raw| {
                closed(raw);
                open(raw);
            });
            assert_eq!(refused, at_start.unwrap_err().to_string());
        }
        let insecure = |raw: &mut Raw| {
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
        let listener = |mechanisms: &[&str]| Listener {
            name: "inside".into(),
            addr: "127.0.0.1:1".into(),
            mechanisms: Some(mechanisms.iter().map(|m| (*m).to_owned()).collect()),
            required: Some(true),
            ..Listener::default()
        };
        let error = with(|raw| raw.kafka.listeners = vec![listener(&[])]).unwrap_err();
        assert!(error.to_string().contains("auth.mechanisms"), "{error}");
        assert!(with(|raw| raw.kafka.listeners = vec![listener(&["SCRAM-SHA-256"])]).is_ok());
    }

    #[test]
    fn a_listener_has_its_own_terms() {
        let config = with(|raw| {
            certified(raw);
            let listener = |name: &str, addr: &str| Listener {
                name: name.into(),
                addr: addr.into(),
                ..Listener::default()
            };
            raw.kafka.listeners = vec![
                Listener {
                    tls: Some("off".into()),
                    required: Some(false),
                    ..listener("inside", "127.0.0.1:1")
                },
                Listener {
                    mechanisms: Some(vec!["SCRAM-SHA-256".into()]),
                    ..listener("outside", "127.0.0.1:2")
                },
            ];
        });
        let listeners = config.unwrap().kafka.listeners;
        let [inside, outside] = [0, 1].map(|at: usize| listeners[at].terms.clone());
        assert!(!inside.asks() && !inside.required && inside.tls == TlsMode::Off);
        assert_eq!(outside.password_mechanisms(), [Mechanism::Sha256]);
        assert!(outside.required);
    }
}
