//! A listener as configured and as resolved. `start::listeners` turns one into the other.

use super::auth::SaslMechanism;
use super::tls::{ClientCertificates, TlsFiles, TlsMode};
use logd_proto::address::IpRange;
use logd_proto::scram::Mechanism;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// One `[[kafka.listeners]]` table. TOML omits the fields that are `None`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "struct Listener")]
pub struct RawListener {
    pub name: String,
    pub addr: String,
    #[serde(default)]
    pub advertise: String,
    /// Largest request on this listener; 0: `limits.max_frame_bytes`, which is the most it can be.
    #[serde(default)]
    pub max_frame_bytes: usize,
    /// In place of the files of `[tls]`.
    pub cert_file: Option<String>,
    pub key_file: Option<String>,
    pub key_password_file: Option<String>,
    pub ca_file: Option<String>,
    pub ca_password_file: Option<String>,
    /// In place of `kafka.proxy_protocol_from`.
    pub proxy_protocol_from: Option<Vec<String>>,
    /// Connections per second on this listener, within `kafka.connection_rate_max`; 0: no limit of its own.
    pub connection_rate_max: Option<u32>,
    /// In place of `tls.mode`, `tls.client_certificates`, `auth.mechanisms`, `auth.required` and `auth.session_ms`.
    pub tls: Option<String>,
    pub client_certificates: Option<String>,
    pub mechanisms: Option<Vec<String>>,
    pub required: Option<bool>,
    pub session_ms: Option<u64>,
    /// In place of `auth.cleartext_without_tls`.
    pub cleartext_without_tls: Option<bool>,
}

#[derive(Debug, Clone)]
pub struct ListenerConfig {
    pub name: String,
    pub addr: SocketAddr,
    /// Host and port that clients are told; `None`: what was bound.
    pub advertise: Option<(String, u16)>,
    pub accept: AcceptConfig,
    pub max_frame_bytes: usize,
    /// Absent: those of the broker.
    pub tls: Option<TlsFiles>,
    pub terms: ListenerSecurity,
}

/// What a listener applies to a connection before TLS and authentication.
#[derive(Debug, Clone, Default)]
pub struct AcceptConfig {
    /// Connections from these addresses begin with a PROXY protocol header.
    pub proxies: Vec<IpRange>,
    /// Connections per second; 0: no limit.
    pub connection_rate_max: u32,
}

impl AcceptConfig {
    pub fn is_proxy(&self, ip: IpAddr) -> bool {
        self.proxies.iter().any(|range| range.contains(ip))
    }
}

/// A listener's encryption and authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerSecurity {
    pub tls: TlsMode,
    pub client_certificates: ClientCertificates,
    pub mechanisms: Vec<SaslMechanism>,
    /// PLAIN and OAUTHBEARER are also offered on unencrypted connections.
    pub cleartext_without_tls: bool,
    /// Clients must authenticate with SASL or a certificate.
    pub required: bool,
    /// The lifetime of a SASL session.
    pub session: Option<Duration>,
    /// Why the listener refuses every client: the broker cannot enforce one of its security settings.
    pub closed: Option<String>,
}

impl ListenerSecurity {
    /// Plaintext without authentication.
    pub const OPEN: Self = Self {
        tls: TlsMode::Off,
        client_certificates: ClientCertificates::None,
        mechanisms: Vec::new(),
        cleartext_without_tls: false,
        required: false,
        session: None,
        closed: None,
    };

    /// A suffix for messages, such as ", over TLS"; empty for an unsecured listener.
    pub fn summary(&self) -> String {
        if let Some(reason) = &self.closed {
            return format!(", closed: {reason}");
        }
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

    /// Whether any authentication method is enabled.
    pub fn authenticates(&self) -> bool {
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

    /// Whether both TLS and authentication are required.
    pub(crate) fn is_secured(&self) -> bool {
        self.tls == TlsMode::On && self.required
    }
}
