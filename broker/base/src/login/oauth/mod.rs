//! Validation of OAUTHBEARER tokens: JWTs that an identity provider has signed with a key of its JWKS.
//!
//! Promise: a token chooses neither the kind of key nor where keys come from. While the provider is down, the keys that
//! were loaded last stay in use.

mod fetch;
mod keys;
mod ring_provider;
#[cfg(test)]
pub(super) mod tests;
mod token;
mod verifier;

pub use fetch::OAuthSetupError;
pub use token::TokenError;
pub use verifier::{JwksRefresher, TokenVerifier};
