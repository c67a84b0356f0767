//! HTTP requests with the client's TLS settings, for OAuth tokens and `logctl object`.

use std::time::Duration;

use logd_http::Socket;
pub use logd_http::{HttpError, Request, Response, StatusCode, probe};
use url::{Position, Url};

use logd_client_core::Tls;
use logd_client_core::error::{RequestError, TlsError};

#[derive(Debug)]
pub enum SendError {
    Http(HttpError),
    Tls(RequestError),
}

impl From<HttpError> for SendError {
    fn from(error: HttpError) -> Self {
        Self::Http(error)
    }
}

/// `host:port` of an HTTP or HTTPS URL.
pub fn address(url: &Url) -> String {
    let port = url.port_or_known_default().unwrap_or_default();
    format!("{}:{port}", url.host_str().unwrap_or_default())
}

/// A GET request for the URL.
pub fn request(url: &Url, stall_limit: Duration) -> Request<'_> {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    Request::get(host, &url[Position::BeforePath..], stall_limit)
}

/// Connects to the URL's server, and returns when the response's headers have arrived.
pub async fn send(
    url: &Url,
    tls: Option<&Tls>,
    request: Request<'_>,
) -> Result<Response, SendError> {
    let (address, limit) = (address(url), request.stall_limit);
    let stream: Box<dyn Socket> = if url.scheme() == "https" {
        let tls = tls.ok_or_else(|| HttpError::Invalid("no CA is trusted".to_owned()))?;
        let stream = tls
            .connect(&address, "http/1.1", limit)
            .await
            .map_err(connect_error)?;
        Box::new(stream)
    } else {
        let stream = logd_http::connect(&address, limit).await?;
        Box::new(stream)
    };
    Ok(logd_http::send(stream, request).await?)
}

fn connect_error(error: RequestError) -> SendError {
    match error {
        RequestError::Connect { source, .. } => HttpError::Transport(source.to_string()).into(),
        RequestError::Tls {
            source: source @ TlsError::ConnectionClosed,
            ..
        } => HttpError::Transport(source.to_string()).into(),
        error => SendError::Tls(error),
    }
}
