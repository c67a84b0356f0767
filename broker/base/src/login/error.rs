//! Why authentication ends a connection. The texts go to the log and the audit log.

use super::oauth::TokenError;
use logd_proto::scram::ScramError;
use std::time::Duration;

/// Authentication must be complete this long after the connection's first byte.
pub(super) const LOGIN_DEADLINE: Duration = Duration::from_secs(10);

/// Where GSSAPI is offered: its clients contact their KDC in the middle of the login, and wait seconds for each failed attempt.
pub(super) const GSSAPI_LOGIN_DEADLINE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error(
        "the client did not log in, which this listener wants (in Kafka's clients: security.protocol and sasl.mechanism)"
    )]
    Required,
    #[error("the client sent {0} in the middle of a login")]
    Interrupted(&'static str),
    #[error("the client sent something else than a login")]
    Malformed,
    #[error("the client did not log in within {} s ({} s where GSSAPI is offered)", LOGIN_DEADLINE.as_secs(), GSSAPI_LOGIN_DEADLINE.as_secs())]
    TimedOut,
    #[error("the client wants to log in by {0:?}; set sasl.mechanism to one of {1}")]
    UnsupportedMechanism(String, String),
    #[error(
        "this listener offers {0} only over TLS (in Kafka's clients: security.protocol=SASL_SSL)"
    )]
    TlsRequired(&'static str),
    #[error(transparent)]
    Rejected(Rejection),
    /// The second step of an OAUTHBEARER failure. The first step has reported the cause.
    #[error("the client's token was rejected")]
    TokenRejected,
    #[error("the client's credentials cannot be checked now: {0}")]
    Unavailable(String),
    #[error("the client's login has expired, and it did not log in again")]
    SessionExpired,
    #[error("the connection no longer meets the listener's security settings")]
    Revoked,
}

/// What is wrong with a client's credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("{user:?} did not log in: {why}")]
    Scram { user: String, why: ScramError },
    #[error("{user:?} did not log in: user or password is wrong")]
    Password { user: String },
    #[error("an OAUTHBEARER login failed: {0}")]
    Token(TokenError),
    #[error("a Kerberos login failed: {0}")]
    Kerberos(String),
    #[error("the client's {0} message is malformed")]
    Malformed(&'static str),
    #[error("the authorization id is not the authenticated user")]
    AuthorizationId,
    #[error("a client logged in as {0:?}, and then as {1:?} on the same connection")]
    PrincipalChanged(String, String),
}
