//! The ECDSA that ring lacks, from RustCrypto: P-521, SHA-512 on any curve, and keys without their public half.

use crate::ring_provider::{Algorithm, ring_key};
use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use pkcs8::EncodePrivateKey;
use ring::digest;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use std::sync::Arc;

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug)]
struct EcdsaVerifier(Curve, Hash);

/// In TLS 1.2 a scheme fixes only the hash. In TLS 1.3 it also fixes the curve, and rustls takes the scheme's first
/// algorithm.
static VERIFIERS: [EcdsaVerifier; 5] = [
    EcdsaVerifier(Curve::P521, Hash::Sha512),
    EcdsaVerifier(Curve::P521, Hash::Sha384),
    EcdsaVerifier(Curve::P521, Hash::Sha256),
    EcdsaVerifier(Curve::P384, Hash::Sha512),
    EcdsaVerifier(Curve::P256, Hash::Sha512),
];

/// Each algorithm, with the handshake scheme that it serves.
pub(crate) fn algorithms() -> impl Iterator<Item = (Option<SignatureScheme>, Algorithm)> {
    VERIFIERS.iter().map(|verifier| {
        let scheme = match verifier.1 {
            Hash::Sha256 => SignatureScheme::ECDSA_NISTP256_SHA256,
            Hash::Sha384 => SignatureScheme::ECDSA_NISTP384_SHA384,
            Hash::Sha512 => SignatureScheme::ECDSA_NISTP521_SHA512,
        };
        (Some(scheme), verifier as Algorithm)
    })
}

impl SignatureVerificationAlgorithm for EcdsaVerifier {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = match self.1 {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        let hash = digest::digest(hash, message);
        macro_rules! verify_on {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(public_key).and_then(|key| {
                    let signature = $curve::ecdsa::Signature::from_der(signature)?;
                    key.verify_prehash(hash.as_ref(), &signature)
                })
            };
        }
        let verified = match self.0 {
            Curve::P256 => verify_on!(p256),
            Curve::P384 => verify_on!(p384),
            Curve::P521 => verify_on!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

/// Loads a PKCS#8 or SEC1 key that ring has refused.
pub(crate) fn signing_key(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    // Java omits the optional public key, which ring requires. Encoding the key again adds it.
    let completed = if let Ok(key) = p256::SecretKey::from_der(der) {
        key.to_pkcs8_der()
    } else if let Ok(key) = p384::SecretKey::from_der(der) {
        key.to_pkcs8_der()
    } else {
        let key = p521::SecretKey::from_der(der).ok()?;
        return Some(Arc::new(P521Key(key.into())));
    };
    let completed = completed.ok()?.as_bytes().to_vec();
    ring_key(PrivateKeyDer::Pkcs8(completed.into())).ok()
}

/// The `Debug` output of the inner key omits the secret.
#[derive(Debug, Clone)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&self.scheme());
        is_offered.then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Result<p521::ecdsa::DerSignature, _> = self.0.try_sign(message);
        let signature = signature.map_err(|_| Error::General("signing failed".into()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
