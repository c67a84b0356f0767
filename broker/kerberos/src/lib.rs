//! The accepting side of SASL/GSSAPI (RFC 4752) with Kerberos 5 (RFC 4120 and 4121). Internal to `logd`.
//!
//! The crate is pure: its caller supplies the keytab's bytes, the time and random numbers, and no KDC is contacted.
//! No error or `Debug` output contains a key.

mod acceptor;
mod asn1;
mod crypto;
mod error;
mod keytab;
mod messages;
mod principal;
mod replay;
#[cfg(test)]
mod tests;
mod wrap;

pub use acceptor::{Acceptor, Exchange, Randomness, Step};
pub use error::LoginError;
pub use keytab::{KEYTAB_BYTES_MAX, Keytab, KeytabError};
pub use principal::Principal;
