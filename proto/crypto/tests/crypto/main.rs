//! Keys, keystores and handshakes, with material that the tests generate. RSA needs openssl or keytool, and is tested by
//! `.ci/stages/certificates.py`.

#![allow(
    clippy::unwrap_used,
    reason = "a helper of tests says what it expects by panicking"
)]

mod formats;
mod handshakes;
mod material;
