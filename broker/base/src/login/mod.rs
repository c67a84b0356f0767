//! Authentication of clients: the SASL state machine, and the checks of passwords and tokens.
//!
//! Promise: before a client has authenticated, only its SASL requests are decoded. A failure does not reveal whether a
//! user exists, and no error contains a password or token.
//! Invariant: [`Authenticator`] is pure. What takes time or I/O happens in [`Verifiers`].
//! Not here: TLS, client sockets, and authorization.

mod admission;
mod authenticator;
#[cfg(test)]
mod authenticator_tests;
mod error;
mod failures;
mod first_users;
mod gssapi;
mod messages;
mod oauth;
mod passwords;
mod reply;
mod verifiers;

pub use admission::Admission;
pub use authenticator::{Authenticator, Disposition};
pub use error::{AuthError, Rejection};
pub use failures::Failures;
pub use first_users::{FirstUserList, FirstUsersError, scram_credentials};
pub use gssapi::{GssapiAcceptor, GssapiExchange, GssapiStep};
pub use oauth::{JwksRefresher, OAuthSetupError, TokenError, TokenVerifier};
pub use passwords::{PasswordError, PasswordVerifier};
pub use reply::{Attempt, Reply};
pub use verifiers::Verifiers;
