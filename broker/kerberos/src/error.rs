//! Why a login fails. The client and the audit log get these texts.

use crate::crypto::type_name;
use crate::principal::Principal;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("the client's {0} is malformed")]
    Malformed(&'static str),
    #[error("the {part} has the weak or unsupported encryption type {}: configure the KDC and the client for AES", type_name(*.number))]
    EncryptionType { part: &'static str, number: i64 },
    #[error("the ticket is for {0}, which is not one of this broker's principals")]
    UnknownService(Principal),
    #[error("the keytab has no key of {service} with version {version} and type {}: update the keytab, or get a new ticket", type_name(*.encryption_type))]
    UnknownKey {
        service: Principal,
        version: u32,
        encryption_type: i64,
    },
    #[error(
        "the keytab has the wrong key for {service}, version {version}, or the ticket was altered"
    )]
    WrongKey { service: Principal, version: u32 },
    #[error("the ticket of {client} expired {seconds} s ago")]
    Expired { client: Principal, seconds: u64 },
    #[error("the ticket of {0} is not valid yet")]
    NotYetValid(Principal),
    #[error("the ticket is anonymous")]
    Anonymous,
    #[error("the authenticator does not belong to the ticket of {0}")]
    ForeignAuthenticator(Principal),
    #[error(
        "the clock skew between {client} and this broker is {seconds} s, and the limit is {limit} s"
    )]
    ClockSkew {
        client: Principal,
        seconds: u64,
        limit: u64,
    },
    #[error("the login of {0} is a replay of an earlier one")]
    Replay(Principal),
    #[error("the last message of {0} is not signed with the session's key")]
    Signature(Principal),
    #[error("{0} wants a SASL security layer, which is not offered: use TLS")]
    SecurityLayer(Principal),
    /// The credentials may be valid, so the client should retry.
    #[error("the replay cache has no room for more logins of {0}")]
    ReplayCacheFull(Principal),
}

impl LoginError {
    /// Whether a newer keytab could make the same token succeed.
    pub fn depends_on_keytab(&self) -> bool {
        matches!(
            self,
            Self::UnknownService(_) | Self::UnknownKey { .. } | Self::WrongKey { .. }
        )
    }
}
