//! Parses a JSON Web Key Set (RFC 7517) into the public keys that may verify tokens.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use serde::Deserialize;

/// A token without a key id is tried against every key.
const KEYS_MAX: usize = 256;

const RSA_MODULUS_BYTES_MIN: usize = 2048 / 8;

#[derive(Debug)]
pub(super) struct SigningKey {
    pub id: Option<String>,
    /// The algorithms that fit the key's type, and its `alg` if it has one.
    pub algorithms: Vec<Algorithm>,
    pub key: DecodingKey,
}

#[derive(Debug, Default)]
pub(super) struct KeySet(pub Vec<SigningKey>);

impl KeySet {
    /// Skips symmetric keys, encryption keys and keys of unknown types, as providers publish those in the same set.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<serde_json::Value>,
        }
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let document: Document = serde_json::from_slice(json).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            format!(
                "it is not a JWKS, a JSON object with a \"keys\" array (line {line}, column {column}); an OpenID \
                 provider's discovery document has the URL in jwks_uri"
            )
        })?;
        if document.keys.len() > KEYS_MAX {
            return Err(format!("it has more than {KEYS_MAX} keys"));
        }
        let keys = document.keys.into_iter();
        Ok(Self(keys.filter_map(signing_key).collect()))
    }

    pub fn ids(&self) -> Vec<&str> {
        let ids = self.0.iter().map(|key| key.id.as_deref());
        ids.map(Option::unwrap_or_default).collect()
    }
}

fn signing_key(json: serde_json::Value) -> Option<SigningKey> {
    let jwk: Jwk = serde_json::from_value(json).ok()?;
    let common = &jwk.common;
    let (key_use, operations) = (&common.public_key_use, common.key_operations.as_ref());
    if !matches!(key_use, None | Some(PublicKeyUse::Signature))
        || operations.is_some_and(|operations| !operations.contains(&KeyOperations::Verify))
    {
        return None;
    }
    let fitting: &[Algorithm] = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => AlgorithmFamily::Rsa.algorithms(),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
            &[Algorithm::ES256]
        }
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => {
            &[Algorithm::ES384]
        }
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
            &[Algorithm::EdDSA]
        }
        _ => return None,
    };
    let is_named = |fits: &Algorithm| common.key_algorithm.is_none_or(|a| a == (*fits).into());
    let algorithms: Vec<Algorithm> = fitting.iter().copied().filter(is_named).collect();
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    let is_weak = matches!(key.kind(), DecodingKeyKind::RsaModulusExponent { n, .. } if n.len() < RSA_MODULUS_BYTES_MIN);
    (!algorithms.is_empty() && !is_weak).then(|| SigningKey {
        id: common.key_id.clone(),
        algorithms,
        key,
    })
}
