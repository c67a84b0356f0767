//! SASL settings: the mechanisms, the first users, and the `[oauth]` section.
//!
//! Not here: reading the files and URLs that the settings name (`login`).

use super::error::ConfigError;
use super::raw::{Listener, Raw};
use http::Uri;
use logd_crypto::Secret;
use logd_proto::scram::Mechanism;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaslMechanism {
    Scram(Mechanism),
    Plain,
    OAuthBearer,
}

impl SaslMechanism {
    pub const ALL: [Self; 4] = [
        Self::Scram(Mechanism::Sha512),
        Self::Scram(Mechanism::Sha256),
        Self::Plain,
        Self::OAuthBearer,
    ];

    /// The name in `auth.mechanisms` and in SaslHandshake.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scram(mechanism) => mechanism.name(),
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Whether the client sends its password or token itself, rather than a proof of it.
    pub fn is_cleartext(self) -> bool {
        !matches!(self, Self::Scram(_))
    }
}

/// The users that a new cluster starts with.
#[derive(Debug, Clone, Default)]
pub struct FirstUsers {
    pub file: Option<PathBuf>,
    /// Names and passwords from Kafka's settings, which declare users inline.
    pub inline: Vec<(String, Secret)>,
}

impl FirstUsers {
    pub fn is_empty(&self) -> bool {
        self.file.is_none() && self.inline.is_empty()
    }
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

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OAuthConfig {
    pub jwks: JwksLocation,
    /// `None`: the system's certificate authorities.
    pub ca_file: Option<PathBuf>,
    pub refresh: Duration,
    pub issuer: String,
    pub audience: Vec<String>,
    pub subject_claim: String,
    pub skew: Duration,
}

fn refused(key: &'static str, why: impl Into<String>) -> ConfigError {
    ConfigError::Security {
        key,
        why: why.into(),
    }
}

fn path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| text.into())
}

/// A listener's mechanisms: its own, or else those for all listeners.
pub(super) fn mechanisms(
    raw: &Raw,
    own: Option<&Listener>,
) -> Result<Vec<SaslMechanism>, ConfigError> {
    let names = own.and_then(|l| l.mechanisms.as_ref());
    let parse = |name: &String| match SaslMechanism::from_name(name) {
        Some(SaslMechanism::OAuthBearer) if raw.oauth.jwks.is_empty() => Err(refused(
            "auth.mechanisms",
            "OAUTHBEARER needs oauth.jwks, oauth.issuer and oauth.audience",
        )),
        Some(mechanism) => Ok(mechanism),
        None => Err(ConfigError::Range {
            key: "auth.mechanisms",
            value: format!("`{name}`"),
            allowed: SaslMechanism::ALL.map(SaslMechanism::name).join(", "),
        }),
    };
    let names = names.unwrap_or(&raw.auth.mechanisms);
    names.iter().map(parse).collect()
}

pub(super) fn first_users(raw: &Raw) -> FirstUsers {
    FirstUsers {
        file: path(&raw.auth.first_user_file),
        inline: Vec::new(),
    }
}

/// `None` without `oauth.jwks`.
pub(super) fn oauth(raw: &Raw) -> Result<Option<OAuthConfig>, ConfigError> {
    let o = &raw.oauth;
    if o.jwks.is_empty() {
        return Ok(None);
    }
    let jwks = jwks_location(&o.jwks, o.allow_http)?;
    if o.issuer.is_empty() {
        let why = "also set oauth.issuer, to the `iss` claim of the provider's tokens";
        return Err(refused("oauth.jwks", why));
    }
    if o.audience.is_empty() || o.audience.iter().any(String::is_empty) {
        let why = "also set oauth.audience, to the `aud` claim of tokens for this cluster; otherwise a token for \
                   any other service would be accepted";
        return Err(refused("oauth.jwks", why));
    }
    if o.subject_claim.is_empty() {
        return Err(refused("oauth.subject_claim", "name a claim, such as sub"));
    }
    Ok(Some(OAuthConfig {
        jwks,
        ca_file: path(&o.ca_file),
        refresh: Duration::from_millis(o.refresh_ms),
        issuer: o.issuer.clone(),
        audience: o.audience.clone(),
        subject_claim: o.subject_claim.clone(),
        skew: Duration::from_secs(o.skew_seconds),
    }))
}

fn jwks_location(text: &str, allow_http: bool) -> Result<JwksLocation, ConfigError> {
    let wrong = |why| Err(refused("oauth.jwks", why));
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

#[cfg(test)]
#[path = "sasl_tests.rs"]
mod tests;
