//! Authentication of clients on every port: the decision about a connection, the SASL state machine, and the checks of credentials.
//!
//! Promise: before a client has authenticated, only its SASL requests are decoded. A failure does not reveal whether a
//! user exists, and no error contains a password or token.
//! Invariant: [`PortKind::decide`] and [`Authenticator`] are pure. What takes time or I/O happens in the broker's one [`LoginService`].
//! A port only parses credentials and encodes the result.
//! Not here: TLS, client sockets, and authorization.

mod admission;
mod authenticator;
#[cfg(test)]
mod authenticator_tests;
mod close_log;
mod decision;
#[cfg(test)]
mod decision_tests;
mod error;
mod failures;
mod first_users;
mod gssapi;
mod messages;
mod oauth;
mod passwords;
mod reply;
mod service;
mod verifiers;

pub use admission::Admission;
pub use authenticator::{Authenticator, Disposition};
pub use close_log::{log_closed, log_rejected};
pub use decision::{
    Access, CertificateOwner, ConnectionFacts, PortKind, Refusal, certificate_principal,
    console_policy, rpc_policy,
};
pub use error::{AuthError, Rejection};
pub use first_users::{FirstUserList, FirstUsersError, scram_credentials};
pub use gssapi::{GssapiAcceptor, GssapiExchange, GssapiStep};
pub use oauth::{JwksRefresher, OAuthSetupError, TokenError, TokenVerifier};
pub use passwords::{PasswordError, PasswordVerifier};
pub use reply::{Attempt, Reply};
pub use service::{LoginAttempt, LoginService};
pub use verifiers::Verifiers;
