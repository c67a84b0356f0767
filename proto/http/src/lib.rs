//! The HTTP/1.1 client of logd and logctl: one exchange on a connection of its own. Not a stable interface.
//!
//! A transfer may take any time, but it must not stall. No redirect is followed and no proxy is used. Callers add TLS.
//! The functions return boxed futures, so that hyper's client is compiled only in this crate.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::HeaderMap;
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, EXPECT, HOST};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub use hyper::StatusCode;

/// A request body is sent in frames of this size, each of which counts as progress.
const FRAME_BYTES: usize = 256 << 10;

/// How long a large body waits for `100 Continue`. Without the wait, a server that refuses the request closes the
/// connection in the middle of the body, and its answer can be lost.
const CONTINUE_WAIT: Duration = Duration::from_secs(5);

/// Limits XML responses. A page of 1,000 keys of 1,024 percent-encoded bytes has about 3 MiB.
const DOCUMENT_MIB_MAX: usize = 16;

/// A health endpoint responds with one line.
const PROBE_BYTES_MAX: usize = 4096;

type RequestBody = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The connection failed, broke or stalled. Another attempt may succeed.
    #[error("{0}")]
    Transport(String),
    /// The request cannot be sent, or the response makes no sense.
    #[error("{0}")]
    Invalid(String),
}

impl From<hyper::Error> for HttpError {
    fn from(error: hyper::Error) -> Self {
        match error.source() {
            _ if error.is_parse() => Self::Invalid(format!("the answer is not HTTP: {error}")),
            Some(source) => Self::Transport(format!("{error}: {source}")),
            None => Self::Transport(error.to_string()),
        }
    }
}

fn stalled(limit: Duration) -> HttpError {
    HttpError::Transport(format!("no progress for {limit:?}"))
}

pub struct Request<'a> {
    pub method: &'a str,
    /// The value of the `Host` header.
    pub host: &'a str,
    /// The path and query.
    pub target: &'a str,
    pub headers: &'a [(&'static str, String)],
    pub body: Bytes,
    pub stall_limit: Duration,
    /// Called for the response, and for a `100 Continue` before it.
    pub on_response: Arc<dyn Fn() + Send + Sync>,
}

impl<'a> Request<'a> {
    pub fn get(host: &'a str, target: &'a str, stall_limit: Duration) -> Self {
        Self {
            method: "GET",
            host,
            target,
            headers: &[],
            body: Bytes::new(),
            stall_limit,
            on_response: Arc::new(|| ()),
        }
    }
}

pub struct Response {
    pub status: StatusCode,
    headers: HeaderMap,
    body: Incoming,
    stall_limit: Duration,
    /// Dropping the set closes the connection.
    _connection: JoinSet<hyper::Result<()>>,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The next bytes of the body. A body that ends before its announced length is an error.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, HttpError> {
        let frame = timeout(self.stall_limit, self.body.frame()).await;
        let frame = frame.map_err(|_| stalled(self.stall_limit))?.transpose()?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// The whole body, unless it exceeds the limit.
    pub async fn bytes(&mut self, mib_max: usize) -> Result<Vec<u8>, HttpError> {
        let bytes = self.prefix((mib_max << 20) + 1).await?;
        if bytes.len() > mib_max << 20 {
            let why = format!("the response is larger than {mib_max} MiB");
            return Err(HttpError::Invalid(why));
        }
        Ok(bytes)
    }

    pub async fn text(&mut self) -> Result<String, HttpError> {
        let bytes = self.bytes(DOCUMENT_MIB_MAX).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    async fn prefix(&mut self, length: usize) -> Result<Vec<u8>, HttpError> {
        let mut bytes = Vec::new();
        while bytes.len() < length
            && let Some(chunk) = self.chunk().await?
        {
            bytes.extend_from_slice(&chunk);
        }
        bytes.truncate(length);
        Ok(bytes)
    }
}

/// Opens a TCP connection to `host:port`.
pub fn connect(address: &str, limit: Duration) -> BoxFuture<'_, Result<TcpStream, HttpError>> {
    Box::pin(async move {
        let stream = timeout(limit, TcpStream::connect(address)).await;
        let stream = stream.map_err(|_| stalled(limit))?;
        let stream = stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream));
        stream.map_err(|error| HttpError::Transport(error.to_string()))
    })
}

/// Sends a request and returns when the response's headers have arrived.
pub fn send(
    stream: Box<dyn Socket>,
    request: Request<'_>,
) -> BoxFuture<'_, Result<Response, HttpError>> {
    Box::pin(exchange(stream, request))
}

/// The status and first line of a health endpoint without TLS. `limit` covers the whole exchange.
pub fn probe<'a>(
    address: &'a str,
    path: &'a str,
    limit: Duration,
) -> BoxFuture<'a, Result<(StatusCode, String), HttpError>> {
    let probing = async move {
        let stream = connect(address, limit).await?;
        let mut response = send(Box::new(stream), Request::get(address, path, limit)).await?;
        let body = response.prefix(PROBE_BYTES_MAX).await?;
        let body = String::from_utf8_lossy(&body);
        let line = body.lines().next().unwrap_or_default();
        Ok::<_, HttpError>((response.status, line.trim().to_owned()))
    };
    Box::pin(async move { timeout(limit, probing).await.map_err(|_| stalled(limit))? })
}

async fn exchange(stream: Box<dyn Socket>, request: Request<'_>) -> Result<Response, HttpError> {
    let Request {
        method,
        host,
        target,
        headers,
        body,
        stall_limit,
        on_response,
    } = request;
    let mut request = hyper::Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, host);
    for (name, value) in headers {
        request = request.header(*name, value);
    }
    if matches!(method, "PUT" | "POST") {
        request = request.header(CONTENT_LENGTH, body.len());
    }
    let (may_continue, progress) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    match body.len() > FRAME_BYTES {
        true => request = request.header(EXPECT, "100-continue"),
        false => may_continue.notify_one(),
    }
    let wait = CONTINUE_WAIT.min(stall_limit / 2);
    let frames = frames(body, may_continue.clone(), wait, progress.clone());
    let request = request.body(frames);
    let mut request = request.map_err(|error| HttpError::Invalid(error.to_string()))?;
    let on_continue = on_response.clone();
    hyper::ext::on_informational(&mut request, move |_| {
        on_continue();
        may_continue.notify_one();
    });

    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let mut connection = JoinSet::new();
    connection.spawn(driver);
    let watchdog = async { while timeout(stall_limit, progress.notified()).await.is_ok() {} };
    let (head, body) = tokio::select! {
        response = sender.send_request(request) => response?.into_parts(),
        () = watchdog => return Err(stalled(stall_limit)),
    };
    on_response();
    Ok(Response {
        status: head.status,
        headers: head.headers,
        body,
        stall_limit,
        _connection: connection,
    })
}

fn frames(
    body: Bytes,
    may_continue: Arc<Notify>,
    wait: Duration,
    progress: Arc<Notify>,
) -> RequestBody {
    let frames = stream::iter((0..body.len()).step_by(FRAME_BYTES)).map(move |start| {
        progress.notify_one();
        let end = body.len().min(start + FRAME_BYTES);
        Ok(Frame::data(body.slice(start..end)))
    });
    let delayed = stream::once(async move {
        timeout(wait, may_continue.notified()).await.ok();
        frames
    });
    StreamBody::new(delayed.flatten().boxed())
}

/// A connection, with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}
