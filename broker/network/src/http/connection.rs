//! Serves one HTTP connection, and tracks whether it is idle.

use super::site::{RequestHandler, SiteLimits};
use super::stall::{RequestBody, ResponseSocket};
use axum::http::Request;
use axum::http::header::CONNECTION;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use logd_base::tls::Stream;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Bounds the head of a request, each piece of its body, and what is queued of a response.
const BUFFER_BYTES_MAX: usize = 256 * 1024;

/// Enough for S3's 2 KiB of user metadata in short headers.
const HEADERS_MAX: usize = 512;

/// How long the rest of a refused request is read and discarded. Closing a socket with unread data resets it, and the client
/// would see that instead of the response.
const LINGER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Activity {
    /// `None` while a request is in progress.
    idle_since: Mutex<Option<Instant>>,
    /// A handler has answered with `Connection: close`.
    closed_by_handler: AtomicBool,
}

impl Activity {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            idle_since: Mutex::new(Some(Instant::now())),
            closed_by_handler: AtomicBool::new(false),
        })
    }

    pub fn idle_since(&self) -> Option<Instant> {
        *self.idle_since.lock()
    }
}

/// Marks its connection as active until it is dropped.
struct ActiveRequest(Arc<Activity>);

impl ActiveRequest {
    fn begin(activity: &Arc<Activity>) -> Self {
        *activity.idle_since.lock() = None;
        Self(activity.clone())
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        *self.0.idle_since.lock() = Some(Instant::now());
    }
}

struct ResponseBody {
    body: axum::body::Body,
    _request: ActiveRequest,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns when the client leaves or is too slow, or after the current request once `draining` is set.
pub(super) async fn serve(
    mut stream: Stream,
    handler: RequestHandler,
    limits: SiteLimits,
    activity: Arc<Activity>,
    mut draining: watch::Receiver<bool>,
) {
    let tracked = activity.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let active = ActiveRequest::begin(&tracked);
        let response = handler(request.map(|body| RequestBody::new(body, limits.stall)));
        async move {
            let response = response.await;
            let closes = response.headers().get(CONNECTION);
            let closes = closes.is_some_and(|value| value == "close");
            active.0.closed_by_handler.store(closes, Ordering::Relaxed);
            Ok::<_, Infallible>(response.map(|body| ResponseBody {
                body,
                _request: active,
            }))
        }
    });
    let served = {
        let socket = TokioIo::new(ResponseSocket::new(&mut stream, limits.stall));
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(limits.idle_timeout)
            .max_buf_size(BUFFER_BYTES_MAX)
            .max_headers(HEADERS_MAX)
            .serve_connection(socket, service);
        let mut connection = pin!(connection);
        // An error means that the listener is gone, which is a stop too.
        let stop = async { drop(draining.wait_for(|draining| *draining).await) };
        tokio::select! {
            served = connection.as_mut() => served,
            () = stop => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    if served.is_ok() && activity.closed_by_handler.load(Ordering::Relaxed) {
        let mut sink = tokio::io::sink();
        let discard = tokio::io::copy(&mut stream, &mut sink);
        drop(tokio::time::timeout(LINGER, discard).await);
    }
}
