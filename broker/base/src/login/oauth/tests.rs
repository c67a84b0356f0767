use super::fetch::JwksSource;
use super::keys::{KeyError, KeySet};
use super::token::validate;
use super::*;
use crate::config::start::{JwksLocation, OAuthConfig, RawConfig};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::Algorithm;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const NOW: u64 = 1_000_000;
const FAR_FUTURE: u64 = 9_999_999_999;

/// A key and two tokens for it, made with OpenSSL because ring cannot generate RSA keys.
const RSA_MODULUS: &str = "srN5pden77scn-8p7zyEj9aTrGCNlAmiCWGh-gJJNBxlNSH9Z8D3f0oSTrGDj5KSr53smZ0KFzYxxIyejNhBFCXM3CPDKDSAjoA1\
    crBWneGhTTw0_9zaS3iYeDIXVkdPzynDFMZ8V0S8ggY1THGl9Bqt9mQG6q8CkZ3ch6u-hMkBuyYVLaE74vxWa-JK1so8DaWT4vGk\
    BUhgjcAKcjOuq5cJa_Lw7X_tQqDha8PZEzT3H6KDEpiWo3X_YQeP4rW3yGyDhFpWN46HLP2hXVqM0r9VQxkMdcJkPMR4EVg2KGce\
    4Z4hWztkMhuzRIA2pmazYr_KcKSrnX6x8JkdZyQN1w";
const RS256_TOKEN: &str = "eyJhbGciOiJSUzI1NiIsImtpZCI6InIifQ.eyJpc3MiOiJpZHAiLCJhdWQiOiJrYWZrYSIsInN1YiI6ImFubiIsImV4cCI6OTk5O\
    Tk5OTk5OX0.onDoD1pkEOZ-PTPBRxuNy7mtabLbfUgT-mE8rzIBgIfPqfwPZivgAegOqyE401dQffO_QeKRrtIWD-L2QiYccQnXN\
    hwxf8b6Anz1TocxAD69BaNqu5kNuth_SFiDIIt0_6n0ODV2o-umq8aHZzhiuGynsqXS4OwpOi9tbCS9nDKtb2eGT_NzVikgISpB6\
    zVts2N0HYEA3fcYBQz0TNmsieDCxggrnLdipUJfBf3rc_lJoPdVCg8KjmvEqDO1wUpeXfP1WSMTpZBtQvqLR8jUPw3K5hEh8tF0B\
    LrLojFNi_XuMdkxnGluuJNMRa0KbyEVN67ZSHkdKi1zzTIQd4MKHw";
const PS512_TOKEN: &str = "eyJhbGciOiJQUzUxMiIsImtpZCI6InIifQ.eyJpc3MiOiJpZHAiLCJhdWQiOiJrYWZrYSIsInN1YiI6ImFubiIsImV4cCI6OTk5O\
    Tk5OTk5OX0.R83SWvDjH4qdn8Bg5AaYX08di3u7deo1-yApwBj_Vew5L05u5dZPPYKClgJSUe7pWFTZaW1KdOGCzPs1jO1jSt6Lk\
    pOJ8CSRO5kSxuJG9gfVSRqe9kxGZQdk_1fOc76FV2lzT-ZOYytfAD61WalU00KSEoPvfhjazdRozSgFSTIRSvOX27JVE_w1FbvLs\
    UpY7Ws5T5pliDKOPA6C-Kg-QJ-2GWzqGicmS6tyQfgFYvXGGR2UdrVqkZ3bHMa2KGDyVMkcjfVRC9H0JrRC2FFL5jGUVWfOlS5Ez\
    bg-aBDZx3uPOv2f3pzUlM2025dwHy9gvIGWXc8YSrLqjnqI0SCV8A";

pub struct Signer {
    key: EcdsaKeyPair,
    algorithm: &'static str,
    pub jwk: Value,
}

impl Signer {
    pub fn new(key_id: &str) -> Self {
        let p256 = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;
        Self::with(key_id, p256, "ES256", "P-256")
    }

    fn with(
        key_id: &str,
        kind: &'static signature::EcdsaSigningAlgorithm,
        algorithm: &'static str,
        curve: &str,
    ) -> Self {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(kind, pkcs8.as_ref(), &random).unwrap();
        let point = &key.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let (x, y) = (BASE64.encode(x), BASE64.encode(y));
        let jwk = json!({"kty": "EC", "crv": curve, "kid": key_id, "x": x, "y": y});
        Self {
            key,
            algorithm,
            jwk,
        }
    }

    /// A valid token for ann, with these claims changed. A null removes a claim.
    pub fn token(&self, changes: Value) -> String {
        let header = json!({"alg": self.algorithm, "kid": self.jwk["kid"]});
        self.sign(header, changes)
    }

    fn sign(&self, header: Value, changes: Value) -> String {
        let mut claims = json!({"iss": "idp", "aud": "kafka", "sub": "ann", "exp": FAR_FUTURE});
        let claims = claims.as_object_mut().unwrap();
        claims.extend(changes.as_object().unwrap().clone());
        claims.retain(|_, value| !value.is_null());
        let parts = [header, Value::from(claims.clone())].map(|p| BASE64.encode(p.to_string()));
        let message = parts.join(".");
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes());
        format!("{message}.{}", BASE64.encode(signature.unwrap()))
    }
}

pub fn config(jwks: JwksLocation) -> OAuthConfig {
    let mut raw = RawConfig::default().oauth;
    raw.issuer = "idp".into();
    raw.audience = vec!["logd".into(), "kafka".into()];
    OAuthConfig::resolve(&raw, jwks).unwrap()
}

fn jwks(keys: &[&Value]) -> String {
    json!({ "keys": keys }).to_string()
}

/// The seconds that the token is still valid for.
fn check(token: &str, keys: &[&Value]) -> Result<u64, TokenError> {
    ring_provider::install_unless_present();
    let keys = KeySet::parse(jwks(keys).as_bytes()).unwrap();
    let config = config(JwksLocation::File("unused".into()));
    let valid = validate(token, &keys, &config, Duration::from_secs(NOW))?;
    assert_eq!(valid.subject, "ann");
    Ok(valid.expires_in.as_secs())
}

#[test]
fn claims_are_checked_with_the_tolerated_skew() {
    let signer = Signer::new("k");
    let claim = |name: &str| Err(TokenError::Claim(name.into()));
    let audience = |text: &str| Err(TokenError::Audience(text.into()));
    for (changes, expected) in [
        (json!({"exp": NOW + 60, "aud": ["x", "kafka"]}), Ok(60)),
        (json!({"exp": NOW as f64 + 9.5, "nbf": NOW + 30}), Ok(9)),
        (json!({"exp": NOW - 29}), Ok(0)),
        (json!({"exp": 1e18}), Ok(24 * 86_400)),
        (json!({"exp": NOW - 30}), Err(TokenError::Expired(30))),
        (json!({"nbf": NOW + 31}), Err(TokenError::NotYetValid(31))),
        (
            json!({"iss": "idp/"}),
            Err(TokenError::Issuer("idp/".into())),
        ),
        (json!({"aud": "kafka2"}), audience("kafka2")),
        (json!({"aud": []}), audience("")),
        (json!({"aud": null}), claim("aud")),
        (json!({"iss": null}), claim("iss")),
        (json!({"exp": null}), claim("exp")),
        (json!({"exp": "9999999999"}), claim("exp")),
        (json!({"nbf": "9999999999"}), claim("nbf")),
        (json!({"sub": " "}), claim("sub")),
        (json!({"sub": 7}), claim("sub")),
    ] {
        let checked = check(&signer.token(changes.clone()), &[&signer.jwk]);
        assert_eq!(checked, expected, "{changes}");
    }
}

#[test]
fn only_a_signature_by_a_fitting_published_key_counts() {
    let (signer, other) = (Signer::new("k"), Signer::new("k"));
    let checked = |token: &str| check(token, &[&signer.jwk]).map(drop);
    let with = |header| checked(&signer.sign(header, json!({})));
    assert_eq!(with(json!({"alg": "ES256"})), Ok(()));
    for name in ["none", "None", "HS256", "ES512"] {
        let refused = Err(TokenError::Algorithm(name.into()));
        assert_eq!(with(json!({"alg": name, "kid": "k"})), refused);
    }
    let mismatch = Err(TokenError::KeyMismatch(Algorithm::RS256));
    assert_eq!(with(json!({"alg": "RS256", "kid": "k"})), mismatch);
    let unknown = Err(TokenError::UnknownKey("x".into()));
    assert_eq!(with(json!({"alg": "ES256", "kid": "x"})), unknown);
    let critical = json!({"alg": "ES256", "kid": "k", "crit": ["x"], "x": 1});
    let padded = json!({"alg": "ES256", "x": "x".repeat(8 << 10)});
    assert_eq!(with(padded), Err(TokenError::HeaderTooLarge));
    assert_eq!(with(critical), Err(TokenError::Malformed));

    assert_eq!(checked(&other.token(json!({}))), Err(TokenError::Signature));
    let own_key = other.sign(json!({"alg": "ES256", "jwk": other.jwk}), json!({}));
    assert_eq!(checked(&own_key), Err(TokenError::NoMatchingKey));
    let token = signer.token(json!({}));
    let unsigned = &token[..=token.rfind('.').unwrap()];
    assert_eq!(checked(unsigned), Err(TokenError::Signature));
    for text in ["", "opaque", "..", "a.b.c.d.e"] {
        assert_eq!(checked(text), Err(TokenError::Malformed), "{text}");
    }
}

#[test]
fn rsa_and_p384_keys_verify_the_algorithms_that_they_allow() {
    let mut rsa = json!({"kty": "RSA", "kid": "r", "n": RSA_MODULUS, "e": "AQAB"});
    assert!(check(RS256_TOKEN, &[&rsa]).is_ok() && check(PS512_TOKEN, &[&rsa]).is_ok());
    rsa["alg"] = "RS256".into();
    let signed_modulus = [vec![0], BASE64.decode(RSA_MODULUS).unwrap()].concat();
    rsa["n"] = BASE64.encode(signed_modulus).into();
    assert!(check(RS256_TOKEN, &[&rsa]).is_ok());
    let mismatch = Err(TokenError::KeyMismatch(Algorithm::PS512));
    assert_eq!(check(PS512_TOKEN, &[&rsa]), mismatch);
    let kind = &signature::ECDSA_P384_SHA384_FIXED_SIGNING;
    let p384 = Signer::with("e", kind, "ES384", "P-384");
    assert!(check(&p384.token(json!({})), &[&rsa, &p384.jwk]).is_ok());
}

#[test]
fn numbers_in_keys_may_have_any_length_and_either_base64_alphabet() {
    let bytes = |text: &Value| BASE64.decode(text.as_str().unwrap()).unwrap();
    let padded = |bytes: &[u8]| base64::engine::general_purpose::STANDARD.encode(bytes);
    let mut signers = std::iter::repeat_with(|| Signer::new("k"));
    let signer = signers.find(|s| bytes(&s.jwk["x"])[0] == 0).unwrap();
    let mut ec = signer.jwk.clone();
    ec["x"] = padded(&bytes(&ec["x"])[1..]).into();
    ec["y"] = BASE64.encode([vec![0], bytes(&ec["y"])].concat()).into();
    assert_eq!(check(&signer.token(json!({})), &[&ec]).err(), None);
    let n = padded(&[vec![0, 0], bytes(&RSA_MODULUS.into())].concat()) + "\r\n";
    let rsa = json!({"kty": "RSA", "kid": "r", "n": n, "e": "AAEAAQ=="});
    assert_eq!(check(RS256_TOKEN, &[&rsa]).err(), None);
}

#[test]
fn a_token_of_a_skipped_key_is_told_why() {
    let signer = Signer::new("r");
    let rsa = json!({"kty": "RSA", "kid": "r", "n": RSA_MODULUS, "e": "AQAB"});
    let ec = &signer.jwk;
    // 2040 bits, whose zero byte makes them as long as a modulus that is accepted.
    let weak = BASE64.encode([[0].as_slice(), &[255; 255]].concat());
    for (key, name, value, reason) in [
        (&rsa, "use", json!("enc"), KeyError::NotForSignatures),
        (&rsa, "key_ops", json!(["sign"]), KeyError::NotForSignatures),
        (&rsa, "kty", json!("oct"), KeyError::Type("oct".into())),
        (
            &rsa,
            "alg",
            json!("HS256"),
            KeyError::Algorithm("HS256".into()),
        ),
        (&rsa, "n", json!(weak), KeyError::ModulusSize(2040)),
        (&rsa, "n", json!("?"), KeyError::Parameter("n")),
        (&rsa, "e", json!("AQ"), KeyError::Parameter("e")),
        (&rsa, "e", json!(65_537), KeyError::Malformed),
        (ec, "crv", json!("P-521"), KeyError::Type("P-521".into())),
        (ec, "x", json!(RSA_MODULUS), KeyError::Parameter("x")),
        (ec, "y", json!("AQ"), KeyError::NotOnCurve),
    ] {
        let mut key = key.clone();
        key[name] = value;
        let expected = Err(TokenError::UnusableKey("r".into(), reason));
        assert_eq!(check(RS256_TOKEN, &[&key]), expected, "{key}");
    }
}

#[test]
fn keys_that_must_not_verify_tokens_are_skipped() {
    let keys = jwks(&[
        &json!({"kty": "oct", "kid": "symmetric", "k": "c2VjcmV0"}),
        &json!({"kty": "RSA", "kid": "encryption", "use": "enc", "n": RSA_MODULUS, "e": "AQAB"}),
        &json!({"kty": "RSA", "kid": "weak", "n": &RSA_MODULUS[..172], "e": "AQAB"}),
        &json!({"kty": "future", "kid": "unknown"}),
        &Signer::new("good").jwk,
    ]);
    assert_eq!(KeySet::parse(keys.as_bytes()).unwrap().ids(), ["good"]);
    let discovery = KeySet::parse(br#"{"issuer": "idp"}"#).unwrap_err();
    assert!(discovery.contains("jwks_uri"), "{discovery}");
}

#[tokio::test(start_paused = true)]
async fn keys_rotate_on_demand_and_outlast_a_failed_load() {
    let (old, new) = (Signer::new("old"), Signer::new("new"));
    let file = tempfile::NamedTempFile::new().unwrap();
    let publish = |text: &str| std::fs::write(file.path(), text).unwrap();
    let config = config(JwksLocation::File(file.path().into()));
    assert!(TokenVerifier::new(&config).is_err());
    publish(&jwks(&[&old.jwk]));
    let (verifier, refresher) = TokenVerifier::new(&config).unwrap();
    tokio::spawn(refresher.run());
    let verify = async |signer: &Signer| verifier.verify(&signer.token(json!({}))).await.map(drop);
    let unknown = |id: &str| Err(TokenError::UnknownKey(id.into()));
    assert_eq!(verify(&new).await, unknown("new"));

    // Loads keep their distance, and a token waits for the next one.
    let before = tokio::time::Instant::now();
    publish(&jwks(&[&old.jwk, &new.jwk]));
    assert_eq!(verify(&new).await, Ok(()));
    assert!(before.elapsed() >= Duration::from_secs(2));

    publish("broken");
    let unavailable = verify(&Signer::new("next")).await;
    assert!(matches!(unavailable, Err(TokenError::KeysUnavailable(_))));
    assert_eq!(verify(&old).await, Ok(()));

    publish(&jwks(&[&new.jwk]));
    tokio::time::sleep(config.refresh * 2).await;
    assert_eq!(verify(&old).await, unknown("old"));
}

async fn respond(stream: impl AsyncRead + AsyncWrite + Unpin, response: &str) {
    let (mut stream, mut line) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut line).await.is_ok_and(|n| n > 2) {}
    stream.write_all(response.as_bytes()).await.ok();
    stream.shutdown().await.ok();
}

async fn listen(scheme: &str) -> (TcpListener, OAuthConfig) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://{}/keys", listener.local_addr().unwrap());
    (listener, config(JwksLocation::Url(url.parse().unwrap())))
}

#[tokio::test]
async fn a_bad_response_is_named() {
    let huge = format!("200 OK\r\n\r\n{}", " ".repeat(2 << 20));
    for (response, cause) in [
        ("302 Found\r\nlocation: /other\r\n\r\n", "not followed"),
        ("503 Service Unavailable\r\n\r\n", "HTTP 503"),
        ("200 OK\r\n\r\n<html>", "not a JWKS"),
        (&huge, "larger than 1 MiB"),
    ] {
        let (listener, config) = listen("http").await;
        let response = format!("HTTP/1.1 {response}");
        tokio::spawn(async move { respond(listener.accept().await.unwrap().0, &response).await });
        let error = JwksSource::open(&config).unwrap().0.load().await;
        let error = error.unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_provider_makes_tokens_unavailable_and_not_invalid() {
    let (_listener, config) = listen("http").await;
    let (verifier, refresher) = TokenVerifier::new(&config).unwrap();
    tokio::spawn(refresher.run());
    let verified = verifier.verify(&Signer::new("k").token(json!({}))).await;
    assert!(matches!(verified, Err(TokenError::KeysUnavailable(_))));
    let error = JwksSource::open(&config).unwrap().0.load().await;
    assert!(error.unwrap_err().contains("no complete response"));
}

#[tokio::test]
async fn https_trusts_only_the_configured_authority() {
    let issue = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (own, other) = (issue(), issue());
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let server = rustls::ServerConfig::builder_with_provider(logd_crypto::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(server.unwrap()));
    let (listener, mut config) = listen("https").await;
    let response = format!("HTTP/1.1 200 OK\r\n\r\n{}", jwks(&[&Signer::new("k").jwk]));
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    tokio::spawn(async move {
        loop {
            if let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await {
                counted.fetch_add(1, Ordering::Relaxed);
                respond(stream, &response).await;
            }
        }
    });
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    config.ca_file = Some(ca_file.path().into());
    let load = async |trusted: String| {
        std::fs::write(ca_file.path(), trusted).unwrap();
        JwksSource::open(&config).unwrap().0.load().await
    };
    let refused = load(other.cert.pem()).await.unwrap_err();
    assert!(refused.contains("oauth.ca_file"), "{refused}");
    assert_eq!(load(own.cert.pem()).await.unwrap().ids(), ["k"]);
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}
