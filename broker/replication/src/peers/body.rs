//! The HTTP bodies of the Exchange call. Its messages bypass `tonic`'s codec, which would copy each
//! record when encoding and again when decoding.
//!
//! On the client, a layer replaces the body that `tonic` built with the caller's own. On the
//! server, a layer passes the raw body to the service. `tonic` handles the rest of the call.

use super::request_table::RequestTable;
use http_body::Frame;
use logd_proto::rpc::exchange::{Arriving, Encoder};
use logd_proto::rpc::peer::Envelope;
use logd_proto::rpc::peer::envelope;
use logd_proto::rpc::peer::group_message::Kind;
use parking_lot::Mutex;
use prost::Message;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Body as HttpBody, Bytes, Service, http};
use tonic::server::NamedService;

/// The path of the call whose bodies bypass `tonic`.
const EXCHANGE_PATH: &str = "/logd.rpc.v1.Broker/Exchange";

/// Each piece is an HTTP/2 frame and a system call, which cost more than copying this much.
const BY_REFERENCE_BYTES_MIN: usize = 16 << 10;

/// Queued messages, of any groups, are encoded together up to this size.
const COALESCED_BYTES_MAX: usize = 120 << 10;

/// Carries a body between a call and its layer, as a request extension.
#[derive(Clone)]
pub(super) struct RawBody(Arc<Mutex<Option<Body>>>);

impl RawBody {
    pub fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(Some(body))))
    }

    pub fn take(&self) -> Option<Body> {
        self.0.lock().take()
    }
}

/// The client's layer, which sends the body from the request's [`RawBody`].
#[derive(Clone)]
pub(super) struct SendRawBody<S>(pub S);

impl<S: Service<http::Request<Body>>> Service<http::Request<Body>> for SendRawBody<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> S::Future {
        let raw = request.extensions_mut().remove::<RawBody>();
        if let Some(body) = raw.and_then(|raw| raw.take()) {
            *request.body_mut() = body;
        }
        self.0.call(request)
    }
}

/// The server's layer, which moves the body of an Exchange call into a [`RawBody`].
#[derive(Clone)]
pub(super) struct ReceiveRawBody<S>(pub S);

impl<S: NamedService> NamedService for ReceiveRawBody<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<http::Request<Body>>> Service<http::Request<Body>> for ReceiveRawBody<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> S::Future {
        if request.uri().path() == EXCHANGE_PATH {
            let body = std::mem::take(request.body_mut());
            request.extensions_mut().insert(RawBody::new(body));
        }
        self.0.call(request)
    }
}

/// An HTTP body that carries a table's requests until the table is closed.
pub(super) struct RequestBody {
    table: Arc<RequestTable>,
    /// Empty between polls; kept for its capacity.
    batch: Vec<Envelope>,
    pieces: VecDeque<Bytes>,
}

impl RequestBody {
    pub fn boxed(table: Arc<RequestTable>) -> Body {
        Body::new(Self {
            table,
            batch: Vec::new(),
            pieces: VecDeque::new(),
        })
    }
}

/// The bytes of encoded messages, or slightly more.
#[derive(Default)]
struct EncodedSize {
    copied: usize,
    referenced: usize,
}

impl EncodedSize {
    const MESSAGE_OVERHEAD_BYTES: usize = 128;
    const ENTRY_OVERHEAD_BYTES: usize = 48;

    fn add(&mut self, request: &Envelope) {
        self.copied += Self::MESSAGE_OVERHEAD_BYTES;
        if let Some(envelope::Body::Group(message)) = &request.body
            && let Some(Kind::Append(append)) = &message.kind
        {
            for entry in &append.entries {
                self.copied += Self::ENTRY_OVERHEAD_BYTES + entry.head.len();
                match entry.body.len() {
                    bytes @ BY_REFERENCE_BYTES_MIN.. => self.referenced += bytes,
                    bytes => self.copied += bytes,
                }
            }
        } else {
            self.copied += request.encoded_len();
        }
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        while self.pieces.is_empty() {
            let Self { table, batch, .. } = &mut *self;
            let mut size = EncodedSize::default();
            let take = |request| {
                size.add(&request);
                batch.push(request);
                size.copied + size.referenced < COALESCED_BYTES_MAX
            };
            if !ready!(table.poll_unsent(cx, take)) {
                return Poll::Ready(None);
            }
            let mut encoder = Encoder::new(BY_REFERENCE_BYTES_MIN);
            encoder.reserve(size.copied);
            batch.drain(..).for_each(|request| encoder.push(request));
            self.pieces = encoder.finish();
        }
        let piece = self.pieces.pop_front();
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))))
    }
}

/// The messages of a request's body.
pub(super) struct MessageReader {
    body: Body,
    decoder: Arriving,
}

impl MessageReader {
    pub fn new(body: Body, message_bytes_max: usize) -> Self {
        Self {
            body,
            decoder: Arriving::new(message_bytes_max),
        }
    }

    /// The next message, or `None` when the caller has ended the stream.
    ///
    /// # Errors
    /// If the connection is lost, or a message cannot be decoded.
    pub async fn next(&mut self) -> Result<Option<Envelope>, Status> {
        loop {
            let next = self.decoder.decode();
            if let Some(envelope) = next.map_err(|e| Status::invalid_argument(e.to_string()))? {
                return Ok(Some(envelope));
            }
            match poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await {
                Some(frame) => {
                    if let Ok(piece) = frame?.into_data() {
                        self.decoder.push(piece);
                    }
                }
                None if self.decoder.is_in_the_middle() => {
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
    use logd_proto::rpc::peer::{AppendRequest, Entry, GroupMessage};
    use std::task::Waker;
    use std::time::Duration;

    fn append(partition: u32) -> envelope::Body {
        let entry = Entry {
            body: Bytes::from_static(&[0; 1_000]),
            ..Entry::default()
        };
        let append = AppendRequest {
            entries: vec![entry],
            ..AppendRequest::default()
        };
        envelope::Body::Group(GroupMessage {
            partition,
            kind: Some(Kind::Append(append)),
            ..GroupMessage::default()
        })
    }

    #[tokio::test]
    async fn requests_are_sent_in_order_unless_cancelled() {
        let table = RequestTable::new(7);
        let send = |n| table.send(append(n), Duration::from_secs(1)).unwrap();
        let _awaited: Vec<_> = (0..300).map(send).step_by(2).collect();
        let mut sent = MessageReader::new(RequestBody::boxed(table.clone()), 2_000);
        for n in (0..300).step_by(2) {
            assert_eq!(sent.next().await.unwrap().unwrap().body, Some(append(n)));
        }
        table.close();
        assert_eq!(sent.next().await.unwrap(), None);
    }

    #[test]
    fn a_frame_of_many_appends_is_encoded_without_reallocation() {
        let table = RequestTable::new(7);
        let send = |n| table.send(append(n), Duration::from_secs(1)).unwrap();
        let _awaited: Vec<_> = (0..300).map(send).collect();
        let mut body = RequestBody::boxed(table.clone());
        let mut encode = || {
            let frame = Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop()));
            assert!(
                matches!(frame, Poll::Ready(Some(Ok(frame))) if frame.data_ref().unwrap().len() > 100_000)
            );
        };
        encode();
        assert!(allocation_counter::measure(encode).count_total <= 3);
    }
}
