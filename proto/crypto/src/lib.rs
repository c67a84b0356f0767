//! The TLS provider and the key formats that logd and its client share.
//!
//! rustls and webpki validate every certificate. This crate gives them more signature algorithms and revocation lists,
//! and reads certificates and keys from PEM and PKCS#12, which it tells apart by content.
//!
//! No error repeats a password or a byte of a key. `FILE` in a suggested command is the file that was read, whose name
//! the caller puts in front.

mod certificate;
mod ecdsa;
mod error;
mod expiration;
mod identity;
mod name;
mod pinning;
mod pkcs12;
mod provider;
mod pss;
mod rejection;
mod revocation;
mod ring_provider;
mod secret;
mod trust;

pub use certificate::{CertificateInfo, key_id, trusted_issuer};
pub use error::{FormatError, IdentityError};
pub use expiration::chain_expiration;
pub use identity::Identity;
pub use provider::provider;
pub use rejection::Rejection;
pub use revocation::{
    RevocationGap, RevocationList, RevocationListError, RevocationLists, key_serial,
};
pub use secret::{Password, Secret, read_file};
pub use trust::TrustStore;
