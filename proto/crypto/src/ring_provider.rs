//! ring's provider as rustls has it, which the extensions build on.

use rustls::Error;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{PrivateKeyDer, SignatureVerificationAlgorithm};
use rustls::sign::SigningKey;
use std::sync::{Arc, LazyLock};

pub(crate) type Algorithm = &'static dyn SignatureVerificationAlgorithm;

#[expect(
    deprecated,
    reason = "rustls prefers its provider with post-quantum key exchange, which brings a large C library"
)]
pub(crate) static RING: LazyLock<CryptoProvider> =
    LazyLock::new(rustls::crypto::ring::default_provider);

/// Loads a key that ring supports as it is.
pub(crate) fn ring_key(key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
    RING.key_provider.load_private_key(key)
}
