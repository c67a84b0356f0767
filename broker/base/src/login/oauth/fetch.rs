//! Loads the JWKS from its file or URL, within limits of size and time. Redirects are not followed.

use super::keys::KeySet;
use crate::config::start::{JwksLocation, OAuthConfig};
use bytes::Bytes;
use http::header::{ACCEPT, CONNECTION, HOST, USER_AGENT};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper_util::rt::TokioIo;
use logd_crypto::{TrustStore, read_file};
use rustls::pki_types::ServerName;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const RESPONSE_BYTES_MAX: usize = 1 << 20;
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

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

    async fn get(&self, url: &Uri) -> Result<Bytes, AnyError> {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let default_port = if self.tls.is_some() { 443 } else { 80 };
        let socket = TcpStream::connect((host, url.port_u16().unwrap_or(default_port))).await?;
        let Some(tls) = &self.tls else {
            return exchange(socket, url).await;
        };
        let name = ServerName::try_from(host.to_owned())?;
        let stream = tls.connect(name, socket).await;
        let stream = stream.map_err(|error| format!("TLS failed (see oauth.ca_file): {error}"))?;
        exchange(Box::new(stream), url).await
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

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    url: &Uri,
) -> Result<Bytes, AnyError> {
    let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, url.authority().map_or("", |host| host.as_str()))
        .header(ACCEPT, "application/jwk-set+json, application/json")
        .header(USER_AGENT, concat!("logd/", env!("CARGO_PKG_VERSION")))
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())?;
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // Dropping the set closes the connection.
    let mut connection = tokio::task::JoinSet::new();
    connection.spawn(driver);
    let response = sender.send_request(request).await?;
    match response.status() {
        StatusCode::OK => {}
        status if status.is_redirection() => {
            return Err(
                format!("HTTP {status}: redirects are not followed; use the final URL").into(),
            );
        }
        status => return Err(format!("HTTP {status}").into()),
    }
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
    match body.collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err("the response is larger than 1 MiB".into())
        }
        Err(error) => Err(error),
    }
}
