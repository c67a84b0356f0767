//! `[oauth]`: validation of OAUTHBEARER tokens.

use crate::config::convert::{millis, optional, seconds};
use crate::config::described::Kind;
use crate::config::error::ConfigError;
use crate::config::setting::{YEAR_MS, settings};
use http::Uri;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

settings! {
    [oauth] RawOAuth => OAuthConfig {
        jwks: JwksLocation,
    };

    /// File or https URL of the JSON Web Key Set (JWKS) that verifies OAUTHBEARER tokens.
    jwks: String = "", alias "sasl.oauthbearer.jwks.endpoint.url" => ();

    /// The iss claim that a token must have. Required with oauth.jwks.
    issuer: String = "", alias "sasl.oauthbearer.expected.issuer";

    /// A token's aud claim must contain one of these. Required with oauth.jwks.
    audience: Vec<String> = vec![], alias "sasl.oauthbearer.expected.audience";

    /// The claim that holds the user name.
    subject_claim: String = "sub", alias "sasl.oauthbearer.sub.claim.name";

    /// Clock difference that is tolerated for a token's exp and nbf claims.
    skew_seconds: u64 = 30, range 0..=3_600, alias "sasl.oauthbearer.clock.skew.seconds",
        kind Kind::Int => (skew: Duration = seconds);

    /// How often the JWKS is reloaded. A token with an unknown key also causes a reload.
    refresh_ms: u64 = 300_000, range 1_000..=YEAR_MS,
        alias "sasl.oauthbearer.jwks.endpoint.refresh.ms" => (refresh: Duration = millis);

    /// PEM file of the certificate authorities for the JWKS URL; empty: those of the system.
    ca_file: String = "" => (ca_file: Option<PathBuf> = optional);

    /// Accept an http URL beyond loopback in oauth.jwks.
    allow_http: bool = false => ();
}

/// Where the identity provider's public keys are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JwksLocation {
    File(PathBuf),
    /// An `http` or `https` URL with a host.
    Url(Uri),
}

impl fmt::Display for JwksLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Url(url) => url.fmt(f),
        }
    }
}

/// `None` without `oauth.jwks`.
pub fn resolve(raw: &RawOAuth) -> Result<Option<OAuthConfig>, ConfigError> {
    if raw.jwks.is_empty() {
        return Ok(None);
    }
    let jwks = jwks_location(&raw.jwks, raw.allow_http)?;
    if raw.issuer.is_empty() {
        let why = "also set oauth.issuer, to the `iss` claim of the provider's tokens";
        return Err(ConfigError::security("oauth.jwks", why));
    }
    if raw.audience.is_empty() || raw.audience.iter().any(String::is_empty) {
        let why = "also set oauth.audience, to the `aud` claim of tokens for this cluster; otherwise a token for \
                   any other service would be accepted";
        return Err(ConfigError::security("oauth.jwks", why));
    }
    if raw.subject_claim.is_empty() {
        return Err(ConfigError::security(
            "oauth.subject_claim",
            "name a claim, such as sub",
        ));
    }
    OAuthConfig::resolve(raw, jwks).map(Some)
}

fn jwks_location(text: &str, allow_http: bool) -> Result<JwksLocation, ConfigError> {
    let wrong = |why| Err(ConfigError::security("oauth.jwks", why));
    if let Some(path) = text.strip_prefix("file://").or(text.strip_prefix("file:")) {
        return Ok(JwksLocation::File(path.into()));
    }
    if !text.contains("://") {
        return Ok(JwksLocation::File(text.into()));
    }
    let url = text.parse::<Uri>().unwrap_or_default();
    let (Some(scheme @ ("https" | "http")), Some(host)) = (url.scheme_str(), url.host()) else {
        return wrong("write the path of a file, or an https:// URL");
    };
    if url.authority().is_some_and(|a| a.as_str().contains('@')) {
        return wrong("the URL must not contain a user name or password");
    }
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_loopback = host == "localhost" || address.is_ok_and(|ip| ip.is_loopback());
    if scheme == "http" && !is_loopback && !allow_http {
        return wrong(
            "anyone who can alter keys fetched over http:// can log in as any user. Use https://, or set \
             oauth.allow_http = true",
        );
    }
    Ok(JwksLocation::Url(url))
}
