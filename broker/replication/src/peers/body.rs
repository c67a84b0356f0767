//! The bodies of an exchange: its messages go past `tonic`, which would copy each record into a message and out of it.
//!
//! A layer on each side changes bodies: a caller's own body takes the place of the one that `tonic` made, and a server
//! gets the body as it arrived. The rest of the call is `tonic`'s.

use http_body::Frame;
use logd_proto::rpc::exchange::{Arriving, Encoder};
use logd_proto::rpc::peer::Envelope;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::iter;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Body as HttpBody, Bytes, Service, http};
use tonic::server::NamedService;

/// The path of the call whose bodies are ours.
const EXCHANGE: &str = "/logd.rpc.v1.Broker/Exchange";

/// Each piece is an HTTP/2 frame and a system call, which cost more than copying this much.
const BY_REFERENCE_BYTES_MIN: usize = 16 << 10;

/// Queued messages, of any groups, are encoded together up to this size.
const COALESCED_BYTES_MAX: usize = 120 << 10;

/// A body on its way between a call and its layer.
#[derive(Clone)]
pub(super) struct Passed(Arc<Mutex<Option<Body>>>);

impl Passed {
    pub fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(Some(body))))
    }

    pub fn take(&self) -> Option<Body> {
        self.0.lock().take()
    }
}

/// Sends the body that was passed with the request.
#[derive(Clone)]
pub(super) struct Sending<S>(pub S);

impl<S: Service<http::Request<Body>>> Service<http::Request<Body>> for Sending<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> S::Future {
        let passed = request.extensions_mut().remove::<Passed>();
        if let Some(body) = passed.and_then(|passed| passed.take()) {
            *request.body_mut() = body;
        }
        self.0.call(request)
    }
}

/// Passes the body of an exchange to its service.
#[derive(Clone)]
pub(super) struct Receiving<S>(pub S);

impl<S: NamedService> NamedService for Receiving<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<http::Request<Body>>> Service<http::Request<Body>> for Receiving<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> S::Future {
        if request.uri().path() == EXCHANGE {
            let body = std::mem::take(request.body_mut());
            request.extensions_mut().insert(Passed::new(body));
        }
        self.0.call(request)
    }
}

/// A request's body: one call after another, until nobody makes any more.
pub(super) struct Calls {
    calls: mpsc::Receiver<Envelope>,
    is_awaited: IsAwaited,
    pieces: VecDeque<Bytes>,
}

/// Whether the caller still waits for the response to a message.
pub(super) type IsAwaited = Box<dyn Fn(&Envelope) -> bool + Send>;

impl Calls {
    /// Messages that are no longer awaited are dropped: on a slow link, retries would pile up behind them.
    pub fn body(calls: mpsc::Receiver<Envelope>, is_awaited: IsAwaited) -> Body {
        Body::new(Self {
            calls,
            is_awaited,
            pieces: VecDeque::new(),
        })
    }
}

impl HttpBody for Calls {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        while self.pieces.is_empty() {
            let Some(first) = ready!(self.calls.poll_recv(cx)) else {
                return Poll::Ready(None);
            };
            let Self {
                calls, is_awaited, ..
            } = &mut *self;
            let queued = iter::once(first).chain(iter::from_fn(|| calls.try_recv().ok()));
            let mut encoder = Encoder::new(BY_REFERENCE_BYTES_MIN);
            for envelope in queued.filter(is_awaited) {
                encoder.push(envelope);
                if encoder.bytes() >= COALESCED_BYTES_MAX {
                    break;
                }
            }
            self.pieces = encoder.finish();
        }
        let piece = self.pieces.pop_front();
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))))
    }
}

/// The messages of a request's body.
pub(super) struct Messages {
    body: Body,
    arriving: Arriving,
}

impl Messages {
    pub fn new(body: Body, message_bytes_max: usize) -> Self {
        Self {
            body,
            arriving: Arriving::new(message_bytes_max),
        }
    }

    /// The next message; none when the caller has ended.
    ///
    /// # Errors
    /// If the connection is lost, or what arrives is no message.
    pub async fn next(&mut self) -> Result<Option<Envelope>, Status> {
        loop {
            let next = self.arriving.decode();
            if let Some(envelope) = next.map_err(|e| Status::invalid_argument(e.to_string()))? {
                return Ok(Some(envelope));
            }
            match poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await {
                Some(frame) => {
                    if let Ok(piece) = frame?.into_data() {
                        self.arriving.push(piece);
                    }
                }
                None if self.arriving.is_in_the_middle() => {
                    return Err(Status::data_loss("the exchange ended within a message"));
                }
                None => return Ok(None),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn calls_that_have_timed_out_are_not_sent() {
        let (sender, calls) = mpsc::channel(8);
        for id in 1..=5 {
            sender.try_send(Envelope { id, body: None }).unwrap();
        }
        drop(sender);
        let mut sent = Messages::new(Calls::body(calls, Box::new(|call| call.id % 2 == 0)), 100);
        for expected in [Some(2), Some(4), None] {
            assert_eq!(sent.next().await.unwrap().map(|call| call.id), expected);
        }
    }
}
