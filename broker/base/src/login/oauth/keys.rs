//! Parses a JSON Web Key Set (RFC 7517) into the public keys that may verify tokens.

use crate::access::shortened;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use ring::agreement::{self, EphemeralPrivateKey, UnparsedPublicKey};
use ring::rand::SystemRandom;
use serde::Deserialize;
use std::fmt;
use std::ops::RangeInclusive;

/// A token without a key id is tried against every key.
const KEYS_MAX: usize = 256;

/// What ring verifies with.
const RSA_MODULUS_BYTES: RangeInclusive<usize> = 2048 / 8..=8192 / 8;
const RSA_EXPONENTS: RangeInclusive<u64> = 3..=(1 << 33) - 1;

const ED25519_KEY_BYTES: usize = 32;

#[derive(Debug)]
pub(super) struct SigningKey {
    pub id: Option<String>,
    /// The algorithms that fit the key's type, and its `alg` if it has one.
    pub algorithms: Vec<Algorithm>,
    pub key: DecodingKey,
}

/// Why a published key verifies no tokens.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Not a fault: providers publish their encryption keys in the same set.
    #[error("its \"use\" or \"key_ops\" excludes verifying signatures")]
    NotForSignatures,
    #[error("it is not a JSON Web Key: a parameter has the wrong type, or \"kty\" is missing")]
    Malformed,
    #[error("its type {0:?} is not supported; use RSA, P-256, P-384 or Ed25519")]
    Type(String),
    #[error("its algorithm {0:?} is not a supported signature algorithm for its type")]
    Algorithm(String),
    #[error("its parameter {0:?} is missing or invalid")]
    Parameter(&'static str),
    #[error("its modulus has {0} bits; 2048 to 8192 are accepted")]
    ModulusSize(usize),
    #[error("its coordinates are not a point of its curve")]
    NotOnCurve,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct SkippedKey {
    pub id: Option<String>,
    pub reason: KeyError,
}

#[derive(Debug, Default)]
pub(super) struct KeySet {
    pub usable: Vec<SigningKey>,
    pub skipped: Vec<SkippedKey>,
}

impl KeySet {
    /// An unusable key is skipped, and does not affect the others.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<serde_json::Value>,
        }
        let json = logd_text::Text::decode(json).checked();
        let json = json.map_err(|error| format!("it is not a JWKS: {error}"))?;
        let document: Document = serde_json::from_str(&json).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            format!(
                "it is not a JWKS, a JSON object with a \"keys\" array (line {line}, column {column}); an OpenID \
                 provider's discovery document has the URL in jwks_uri"
            )
        })?;
        if document.keys.len() > KEYS_MAX {
            return Err(format!("it has more than {KEYS_MAX} keys"));
        }
        let mut keys = Self::default();
        for json in document.keys {
            let id = json["kid"].as_str().map(str::to_owned);
            let jwk = serde_json::from_value(json).map_err(|_| KeyError::Malformed);
            match jwk.and_then(Jwk::into_signing_key) {
                Ok(key) => keys.usable.push(key),
                Err(reason) => keys.skipped.push(SkippedKey { id, reason }),
            }
        }
        Ok(keys)
    }

    pub fn ids(&self) -> Vec<&str> {
        let ids = self.usable.iter().map(|key| key.id.as_deref());
        ids.map(Option::unwrap_or_default).collect()
    }
}

impl fmt::Display for SkippedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.id {
            Some(id) => write!(f, "key {:?} is skipped: {}", shortened(id), self.reason),
            None => write!(f, "a key without an id is skipped: {}", self.reason),
        }
    }
}

/// The parameters that verification needs. Providers deviate from RFC 7518 in how they encode numbers.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    key_use: Option<String>,
    key_ops: Option<Vec<String>>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl Jwk {
    fn into_signing_key(self) -> Result<SigningKey, KeyError> {
        let may_verify = |operations: &Vec<String>| operations.iter().any(|op| op == "verify");
        if self
            .key_use
            .as_ref()
            .is_some_and(|key_use| key_use != "sig")
            || !self.key_ops.as_ref().is_none_or(may_verify)
        {
            return Err(KeyError::NotForSignatures);
        }
        let (fitting, key): (&[Algorithm], _) = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => (AlgorithmFamily::Rsa.algorithms(), self.rsa()?),
            ("EC", Some("P-256")) => (&[Algorithm::ES256], self.point(&agreement::ECDH_P256, 32)?),
            ("EC", Some("P-384")) => (&[Algorithm::ES384], self.point(&agreement::ECDH_P384, 48)?),
            ("OKP", Some("Ed25519")) => {
                let x = decode(self.x.as_deref()).filter(|x| x.len() == ED25519_KEY_BYTES);
                let x = x.ok_or(KeyError::Parameter("x"))?;
                (&[Algorithm::EdDSA], DecodingKey::from_ed_der(&x))
            }
            ("EC" | "OKP", Some(name)) | (name, _) => {
                return Err(KeyError::Type(shortened(name).to_owned()));
            }
        };
        let algorithms = match &self.alg {
            None => fitting.to_vec(),
            Some(name) => {
                let named = name.parse().ok().filter(|named| fitting.contains(named));
                vec![named.ok_or_else(|| KeyError::Algorithm(shortened(name).to_owned()))?]
            }
        };
        Ok(SigningKey {
            id: self.kid,
            algorithms,
            key,
        })
    }

    fn rsa(&self) -> Result<DecodingKey, KeyError> {
        let n = number("n", self.n.as_deref())?;
        let e = number("e", self.e.as_deref())?;
        if !RSA_MODULUS_BYTES.contains(&n.len()) {
            return Err(KeyError::ModulusSize(n.len() * 8));
        }
        let exponent = e.iter().fold(0_u64, |high, low| {
            high.saturating_mul(256).saturating_add(u64::from(*low))
        });
        if !RSA_EXPONENTS.contains(&exponent) || exponent % 2 == 0 {
            return Err(KeyError::Parameter("e"));
        }
        Ok(DecodingKey::from_rsa_raw_components(&n, &e))
    }

    /// The uncompressed form of SEC 1, in which each coordinate has `width` bytes.
    fn point(
        &self,
        curve: &'static agreement::Algorithm,
        width: usize,
    ) -> Result<DecodingKey, KeyError> {
        let mut point = vec![4];
        for (name, text) in [("x", &self.x), ("y", &self.y)] {
            let coordinate = number(name, text.as_deref())?;
            let zeros = width.checked_sub(coordinate.len());
            point.extend(std::iter::repeat_n(
                0,
                zeros.ok_or(KeyError::Parameter(name))?,
            ));
            point.extend(coordinate);
        }
        // ring validates a point only when it uses it, and a failed verification does not say which input was wrong.
        let public = UnparsedPublicKey::new(curve, &point);
        if let Ok(private) = EphemeralPrivateKey::generate(curve, &SystemRandom::new()) {
            agreement::agree_ephemeral(private, &public, |_| ())
                .map_err(|_| KeyError::NotOnCurve)?;
        }
        Ok(DecodingKey::from_ec_der(&point))
    }
}

/// Accepts both base64 alphabets, padding and line breaks.
fn decode(text: Option<&str>) -> Option<Vec<u8>> {
    let url_safe = text?.replace('+', "-").replace('/', "_");
    let compact: String = url_safe.split_ascii_whitespace().collect();
    URL_SAFE_NO_PAD.decode(compact.trim_end_matches('=')).ok()
}

/// A big-endian number without leading zeros.
fn number(name: &'static str, text: Option<&str>) -> Result<Vec<u8>, KeyError> {
    let bytes = decode(text).ok_or(KeyError::Parameter(name))?;
    Ok(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}
