//! Decides, for every port, whether a connection is admitted and as whom. Pure.

use crate::access::Principal;
use crate::config::start::{ClientCertificates, Config, ListenerSecurity, SaslMechanism, TlsMode};
use crate::tls::Subject;
use logd_proto::scram::Mechanism;

/// The kinds of port that identify their clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortKind {
    Kafka,
    ZooKeeper,
    SchemaRegistry,
    S3,
    Console,
    /// The port of brokers and operators.
    Rpc,
}

/// What is known of a connection before its first request. The default is a remote client without TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionFacts {
    pub encrypted: bool,
    pub is_loopback: bool,
    /// Verified by the TLS handshake.
    pub certificate: Option<CertificateOwner>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateOwner {
    Mapped(Principal),
    /// No rule of `auth.certificate_rules` fits this subject.
    Unmapped(String),
}

/// How a connection may proceed. Valid credentials replace either principal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    Certified(Principal),
    Anonymous,
    CredentialsRequired,
}

/// Why a connection is refused, whatever credentials it has. Clients may see the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("this port is closed, because the broker cannot enforce its security settings")]
    PortClosed,
    #[error("this port requires TLS")]
    TlsRequired,
    #[error("this port requires a client certificate")]
    CertificateRequired,
    #[error("no rule of auth.certificate_rules fits the certificate of {0:?}")]
    UnmappedCertificate(String),
}

impl Refusal {
    /// The text for a client that speaks HTTP.
    pub fn for_http(&self) -> String {
        match self {
            Self::TlsRequired => format!("{self} (https://)"),
            _ => self.to_string(),
        }
    }
}

impl PortKind {
    /// Ports call this for each new connection, and again when their policy changes.
    ///
    /// # Errors
    /// If the connection cannot meet the policy.
    pub fn decide(
        self,
        policy: &ListenerSecurity,
        facts: &ConnectionFacts,
    ) -> Result<Access, Refusal> {
        if policy.closed.is_some() {
            return Err(Refusal::PortClosed);
        }
        if policy.tls == TlsMode::On && !facts.encrypted {
            return Err(Refusal::TlsRequired);
        }
        match (policy.client_certificates, &facts.certificate) {
            (ClientCertificates::Required, None) => return Err(Refusal::CertificateRequired),
            (ClientCertificates::None, _) | (_, None) => {}
            // An access key identifies an S3 client, because few S3 clients can present a certificate.
            _ if self == Self::S3 => {}
            (_, Some(CertificateOwner::Mapped(owner))) => {
                return Ok(Access::Certified(owner.clone()));
            }
            (_, Some(CertificateOwner::Unmapped(subject))) => {
                return Err(Refusal::UnmappedCertificate(subject.clone()));
            }
        }
        Ok(match policy.required {
            true => Access::CredentialsRequired,
            false => Access::Anonymous,
        })
    }

    /// Whether the connection may carry a password or a token itself, rather than a proof of it.
    pub fn accepts_secrets(self, policy: &ListenerSecurity, facts: &ConnectionFacts) -> bool {
        match self {
            Self::Kafka => facts.encrypted || policy.cleartext_without_tls,
            // Its clients also send passwords for node ACLs, which must not become logins by accident.
            Self::ZooKeeper => facts.encrypted,
            Self::SchemaRegistry => {
                facts.encrypted || policy.cleartext_without_tls || facts.is_loopback
            }
            // The console also knows whether a proxy has encrypted the request, and decides for itself.
            Self::Console => true,
            Self::S3 | Self::Rpc => false,
        }
    }
}

/// The principal of a certificate; `None` if no rule fits.
pub fn certificate_principal(config: &Config, subject: &Subject) -> Option<Principal> {
    config.auth.certificate_rules.principal(&subject.name)
}

/// The console has no settings of its own for logins. It accepts what some open listener does, and anonymous viewers only on an
/// unsecured broker.
pub fn console_policy(config: &Config) -> ListenerSecurity {
    let open = config.listeners().filter(|l| l.terms.closed.is_none());
    // A listener that requires a certificate accepts no password on its own, so neither does the console.
    let is_offered = |mechanism: &Mechanism| {
        open.clone().any(|listener| {
            listener.terms.client_certificates != ClientCertificates::Required
                && listener.terms.password_mechanisms().contains(mechanism)
        })
    };
    // The admin port verifies certificates with `tls.ca_file`, so a listener that trusts another CA does not count.
    let brokers_ca = config.tls.as_ref().and_then(|files| files.ca.as_ref());
    let accepts_certificates = open.clone().any(|listener| {
        listener.terms.client_certificates != ClientCertificates::None
            && (listener.tls.as_ref()).is_none_or(|files| files.ca.as_ref() == brokers_ca)
    });
    let mechanisms = Mechanism::ALL.into_iter().filter(is_offered);
    ListenerSecurity {
        client_certificates: match accepts_certificates {
            true => ClientCertificates::Requested,
            false => ClientCertificates::None,
        },
        mechanisms: mechanisms.map(SaslMechanism::Scram).collect(),
        // Beyond loopback, anonymous access needs `node.insecure` here as on every other port.
        required: config.is_secured() || config.admin.probes_only,
        ..ListenerSecurity::OPEN
    }
}

/// With TLS, the inter-broker port always asks for a certificate.
pub fn rpc_policy(mode: TlsMode) -> ListenerSecurity {
    ListenerSecurity {
        tls: mode,
        client_certificates: match mode {
            TlsMode::Off => ClientCertificates::None,
            TlsMode::Optional => ClientCertificates::Requested,
            TlsMode::On => ClientCertificates::Required,
        },
        required: mode == TlsMode::On,
        ..ListenerSecurity::OPEN
    }
}
