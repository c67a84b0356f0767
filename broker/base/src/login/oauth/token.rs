//! Validates one JWT against a key set and the settings. The caller gives the time.

use super::keys::{KeyError, KeySet};
use crate::access::shortened;
use crate::config::start::OAuthConfig;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, Validation};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::time::Duration;

/// Bounds the arithmetic with a token's expiry. A client with a longer-lived token re-authenticates with the same one.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 86_400);

/// The header is parsed for each candidate key before any signature is verified. This leaves room for a certificate chain.
const HEADER_BYTES_MAX: usize = 8 << 10;

/// Why a token is not accepted. The client is told too, so no text reveals a setting's value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is not a well-formed JWT; opaque and encrypted tokens are not supported")]
    Malformed,
    #[error("the token's header is larger than 8 KiB")]
    HeaderTooLarge,
    #[error(
        "the token's algorithm {0:?} is not accepted; use RS256/384/512, PS256/384/512, ES256, ES384 or EdDSA"
    )]
    Algorithm(String),
    #[error("the token's key {0:?} is not among the usable keys of oauth.jwks")]
    UnknownKey(String),
    #[error("the token's key {0:?} in oauth.jwks is unusable: {1}")]
    UnusableKey(String, KeyError),
    #[error("the token has no key id, and no key of oauth.jwks verifies its signature")]
    NoMatchingKey,
    #[error("the token's algorithm {0:?} does not fit its key")]
    KeyMismatch(Algorithm),
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token's {0:?} claim is missing or invalid")]
    Claim(String),
    #[error("the token expired {0} s ago")]
    Expired(u64),
    #[error("the token is not valid for another {0} s; check the clocks")]
    NotYetValid(u64),
    #[error("the token's issuer {0:?} is not oauth.issuer")]
    Issuer(String),
    #[error("the token's audience {0:?} is not in oauth.audience")]
    Audience(String),
    /// The token may be valid.
    #[error("the token's key is unknown, and oauth.jwks cannot be loaded: {0}")]
    KeysUnavailable(String),
}

#[derive(Debug, PartialEq, Eq)]
pub struct ValidToken {
    pub subject: String,
    /// Zero for a token that only the tolerated clock skew keeps valid.
    pub expires_in: Duration,
}

type Claims = Map<String, Value>;

/// `now`: since the Unix epoch.
pub(super) fn validate(
    token: &str,
    keys: &KeySet,
    config: &OAuthConfig,
    now: Duration,
) -> Result<ValidToken, TokenError> {
    check_claims(&verified_claims(token, keys)?, config, now)
}

/// The algorithm and key id. `jsonwebtoken`'s own header type cannot name an algorithm that it does not know.
fn header(token: &str) -> Result<(Algorithm, Option<String>), TokenError> {
    #[derive(Deserialize)]
    struct Header {
        alg: String,
        kid: Option<String>,
    }
    let parts: Vec<&str> = token.splitn(4, '.').collect();
    let [header, _, _] = parts[..] else {
        return Err(TokenError::Malformed);
    };
    if header.len() > HEADER_BYTES_MAX {
        return Err(TokenError::HeaderTooLarge);
    }
    let json = URL_SAFE_NO_PAD.decode(header).unwrap_or_default();
    let header: Header = serde_json::from_slice(&json).map_err(|_| TokenError::Malformed)?;
    match header.alg.parse::<Algorithm>() {
        Ok(algorithm) if algorithm.family() != AlgorithmFamily::Hmac => Ok((algorithm, header.kid)),
        _ => Err(TokenError::Algorithm(shortened(&header.alg).to_owned())),
    }
}

fn verified_claims(token: &str, keys: &KeySet) -> Result<Claims, TokenError> {
    let (algorithm, key_id) = header(token)?;
    // `check_claims` does the rest, with the caller's clock and with errors that name the offending value.
    let mut signature_only = Validation::new(algorithm);
    signature_only.required_spec_claims.clear();
    (signature_only.validate_exp, signature_only.validate_aud) = (false, false);
    let mut error = None;
    for key in keys
        .usable
        .iter()
        .filter(|k| key_id.is_none() || k.id == key_id)
    {
        if !key.algorithms.contains(&algorithm) {
            error.get_or_insert(TokenError::KeyMismatch(algorithm));
            continue;
        }
        match jsonwebtoken::decode(token, &key.key, &signature_only) {
            Ok(token) => return Ok(token.claims),
            Err(e) if matches!(e.kind(), ErrorKind::InvalidSignature) => {
                error = Some(TokenError::Signature);
            }
            Err(_) => return Err(TokenError::Malformed),
        }
    }
    let Some(id) = &key_id else {
        return Err(TokenError::NoMatchingKey);
    };
    Err(error.unwrap_or_else(|| {
        let id = shortened(id).to_owned();
        match keys.skipped.iter().find(|key| key.id == key_id) {
            Some(skipped) => TokenError::UnusableKey(id, skipped.reason.clone()),
            None => TokenError::UnknownKey(id),
        }
    }))
}

fn check_claims(
    claims: &Claims,
    config: &OAuthConfig,
    now: Duration,
) -> Result<ValidToken, TokenError> {
    let invalid = |name: &str| TokenError::Claim(name.to_owned());
    let text = |name: &str| {
        let text = claims.get(name).and_then(Value::as_str);
        text.filter(|text| !text.trim().is_empty())
            .ok_or_else(|| invalid(name))
    };
    let time = |name: &str| {
        let seconds = claims.get(name).and_then(Value::as_f64);
        let time = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        time.ok_or_else(|| invalid(name))
    };
    let issuer = text("iss")?;
    if issuer != config.issuer {
        return Err(TokenError::Issuer(shortened(issuer).to_owned()));
    }
    let audience: Vec<&str> = match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).collect(),
        _ => vec![text("aud")?],
    };
    if !config.audience.iter().any(|a| audience.contains(&&**a)) {
        let audience = audience.join(",");
        return Err(TokenError::Audience(shortened(&audience).to_owned()));
    }
    let expiry = time("exp")?;
    if now.saturating_sub(config.skew) >= expiry {
        return Err(TokenError::Expired((now - expiry).as_secs()));
    }
    if claims.contains_key("nbf") {
        let early = time("nbf")?.saturating_sub(now);
        if early > config.skew {
            return Err(TokenError::NotYetValid(early.as_secs()));
        }
    }
    Ok(ValidToken {
        subject: text(&config.subject_claim)?.to_owned(),
        expires_in: expiry.saturating_sub(now).min(LIFETIME_MAX),
    })
}
