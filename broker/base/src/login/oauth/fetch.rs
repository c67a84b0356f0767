//! Loads the JWKS from its file or URL, within limits of size and time. Redirects are not followed.

use super::keys::KeySet;
use crate::config::start::{JwksLocation, OAuthConfig};
use http::Uri;
use logd_crypto::{TrustStore, read_file};
use logd_http::{Request, Socket, StatusCode};
use rustls::pki_types::ServerName;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::TlsConnector;

const RESPONSE_MIB_MAX: usize = 1;
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Never reached: [`LOAD_TIMEOUT`] ends a stalled load first.
const STALL_LIMIT: Duration = LOAD_TIMEOUT.saturating_mul(2);

type AnyError = Box<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum OAuthSetupError {
    #[error("oauth.jwks {0}: {1}")]
    Jwks(JwksLocation, String),
    #[error("oauth.ca_file {0}: {1}")]
    CaFile(String, AnyError),
    #[error("the system's certificate authorities cannot be loaded ({0}); set oauth.ca_file")]
    SystemRoots(AnyError),
}

pub(super) struct JwksSource {
    location: JwksLocation,
    /// Present for an `https` URL.
    tls: Option<TlsConnector>,
}

impl JwksSource {
    /// Also returns the keys of a file. Those of a URL come with the first [`Self::load`].
    pub fn open(config: &OAuthConfig) -> Result<(Self, KeySet), OAuthSetupError> {
        let location = config.jwks.clone();
        let (tls, keys) = match &location {
            JwksLocation::File(path) => {
                let keys = read_keys(path).and_then(|keys| match keys.usable.is_empty() {
                    true => {
                        let reasons = keys.skipped.iter().map(|key| format!("; {key}"));
                        Err(format!(
                            "it has no usable signing key{}",
                            String::from_iter(reasons)
                        ))
                    }
                    false => Ok(keys),
                });
                let unusable = |why| OAuthSetupError::Jwks(location.clone(), why);
                (None, keys.map_err(unusable)?)
            }
            JwksLocation::Url(url) if url.scheme_str() == Some("http") => (None, KeySet::default()),
            JwksLocation::Url(_) => {
                let ca_file = config.ca_file.as_deref();
                let tls = connector(ca_file).map_err(|error| match ca_file {
                    Some(path) => OAuthSetupError::CaFile(path.display().to_string(), error),
                    None => OAuthSetupError::SystemRoots(error),
                })?;
                (Some(tls), KeySet::default())
            }
        };
        Ok((Self { location, tls }, keys))
    }

    pub fn location(&self) -> &JwksLocation {
        &self.location
    }

    pub async fn load(&self) -> Result<KeySet, String> {
        let loading = async {
            match self.location.clone() {
                JwksLocation::File(path) => {
                    let read = tokio::task::spawn_blocking(move || read_keys(&path));
                    read.await.map_err(|error| error.to_string())?
                }
                JwksLocation::Url(url) => {
                    let body = self.get(&url).await.map_err(|error| error.to_string())?;
                    KeySet::parse(&body)
                }
            }
        };
        let loaded = tokio::time::timeout(LOAD_TIMEOUT, loading).await;
        loaded.unwrap_or_else(|_| Err(format!("no complete response within {LOAD_TIMEOUT:?}")))
    }

    async fn get(&self, url: &Uri) -> Result<Vec<u8>, AnyError> {
        let stream = self.connect(url).await?;
        let host = url.authority().map_or("", |host| host.as_str());
        let target = url.path_and_query().map_or("/", |path| path.as_str());
        let headers = [
            (
                "accept",
                "application/jwk-set+json, application/json".to_owned(),
            ),
            ("user-agent", format!("logd/{}", env!("CARGO_PKG_VERSION"))),
            ("connection", "close".to_owned()),
        ];
        let mut request = Request::get(host, target, STALL_LIMIT);
        request.headers = &headers;
        let mut response = logd_http::send(stream, request).await?;
        match response.status {
            StatusCode::OK => Ok(response.bytes(RESPONSE_MIB_MAX).await?),
            status if status.is_redirection() => {
                Err(format!("HTTP {status}: redirects are not followed; use the final URL").into())
            }
            status => Err(format!("HTTP {status}").into()),
        }
    }

    async fn connect(&self, url: &Uri) -> Result<Box<dyn Socket>, AnyError> {
        let host = url.host().unwrap_or_default();
        let default_port = if self.tls.is_some() { 443 } else { 80 };
        let address = format!("{host}:{}", url.port_u16().unwrap_or(default_port));
        let socket = logd_http::connect(&address, STALL_LIMIT).await?;
        let Some(tls) = &self.tls else {
            return Ok(Box::new(socket));
        };
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        let stream = tls.connect(name, socket).await;
        let stream = stream.map_err(|error| format!("TLS failed (see oauth.ca_file): {error}"))?;
        Ok(Box::new(stream))
    }
}

fn read_keys(path: &Path) -> Result<KeySet, String> {
    KeySet::parse(&read_file(path).map_err(|error| error.to_string())?)
}

fn connector(ca_file: Option<&Path>) -> Result<TlsConnector, AnyError> {
    let trusted = match ca_file {
        Some(path) => TrustStore::parse(&read_file(path)?, None)?,
        None => TrustStore::system()?,
    };
    let config = trusted.client_config()?.with_no_client_auth();
    Ok(Arc::new(config).into())
}
