//! The body of a request, shared between the handlers and s3s.
//!
//! Handlers read it directly, except for signed chunks, which only s3s can verify. Nothing is read before the request is
//! authorized, so a client that sent `Expect: 100-continue` is refused without having sent its body.

use crate::chunked::{ChunkError, ChunkParser};
use crate::head::{CONTENT_SHA256, RequestHead};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt};
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use s3s::dto::StreamingBlob;
use s3s::stream::aws_chunked_stream::AwsChunkedStreamError::{self, Incomplete, LengthMismatch};
use s3s::{S3Error, S3Result, StdError, s3_error};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

const DECODED_LENGTH: &str = "x-amz-decoded-content-length";

pub(crate) type DataStream = BoxStream<'static, S3Result<Bytes>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the body did not arrive in time")]
    TimedOut,
    #[error("the body is shorter than its Content-Length")]
    CutOff,
    #[error(transparent)]
    Chunk(#[from] ChunkError),
}

impl From<BodyError> for S3Error {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TimedOut => s3_error!(RequestTimeout, "{error}"),
            BodyError::CutOff | BodyError::Chunk(ChunkError::Incomplete) => {
                s3_error!(IncompleteBody, "{error}")
            }
            BodyError::Chunk(_) => s3_error!(InvalidRequest, "{error}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyFraming {
    Plain,
    UnsignedChunks,
    SignedChunks,
}

impl BodyFraming {
    fn of(head: &RequestHead) -> Self {
        match head.header(CONTENT_SHA256) {
            Some("STREAMING-UNSIGNED-PAYLOAD-TRAILER") => Self::UnsignedChunks,
            Some(mode) if mode.starts_with("STREAMING-") => Self::SignedChunks,
            // Unsigned and presigned requests need not name their mode.
            None | Some("UNSIGNED-PAYLOAD") if head.header(DECODED_LENGTH).is_some() => {
                Self::UnsignedChunks
            }
            _ => Self::Plain,
        }
    }
}

struct BodyReader {
    input: BoxStream<'static, io::Result<Bytes>>,
    parser: ChunkParser,
    /// Received, and not yet parsed.
    unparsed: Bytes,
    /// Read once already, and put back for s3s.
    replay: Option<Bytes>,
    /// How the input ended.
    end: Option<Result<(), BodyError>>,
}

impl BodyReader {
    fn poll_data(
        &mut self,
        framing: BodyFraming,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, BodyError>> {
        loop {
            if let Some(data) = self.parser.next_data(&mut self.unparsed)? {
                return Poll::Ready(Ok(Some(data)));
            }
            let received = ready!(self.input.poll_next_unpin(cx)).transpose();
            let received = received.map_err(|error| match error.kind() {
                io::ErrorKind::TimedOut => BodyError::TimedOut,
                _ => BodyError::CutOff,
            })?;
            match (framing, received) {
                (BodyFraming::Plain, received) => return Poll::Ready(Ok(received)),
                (_, None) => {
                    self.parser.finish()?;
                    return Poll::Ready(Ok(None));
                }
                (BodyFraming::UnsignedChunks, Some(bytes)) => self.unparsed = bytes,
                (BodyFraming::SignedChunks, Some(bytes)) => {
                    let mut unparsed = bytes.clone();
                    while self.parser.next_data(&mut unparsed)?.is_some() {}
                    return Poll::Ready(Ok(Some(bytes)));
                }
            }
        }
    }
}

/// Clones read the same body.
#[derive(Clone)]
pub(crate) struct RequestBody {
    reader: Arc<Mutex<BodyReader>>,
    framing: BodyFraming,
    /// On the wire.
    length: Option<u64>,
    /// Without the framing, as announced.
    data_length: Option<u64>,
}

impl RequestBody {
    pub fn new<B>(body: B, head: &RequestHead) -> Self
    where
        B: http_body::Body<Data = Bytes, Error = io::Error> + Send + 'static,
    {
        let (framing, length) = (BodyFraming::of(head), body.size_hint().exact());
        let reader = BodyReader {
            input: http_body_util::BodyExt::into_data_stream(body).boxed(),
            parser: ChunkParser::new(framing == BodyFraming::SignedChunks),
            unparsed: Bytes::new(),
            replay: None,
            end: None,
        };
        let data_length = match framing {
            BodyFraming::Plain => length,
            _ => head.header(DECODED_LENGTH).and_then(|n| n.parse().ok()),
        };
        Self {
            reader: Arc::new(Mutex::new(reader)),
            framing,
            length,
            data_length,
        }
    }

    pub fn data_length(&self) -> S3Result<u64> {
        self.data_length.ok_or_else(|| {
            s3_error!(
                MissingContentLength,
                "an upload needs Content-Length, or {DECODED_LENGTH} if it is aws-chunked"
            )
        })
    }

    pub fn is_chunked(&self) -> bool {
        self.framing != BodyFraming::Plain
    }

    pub fn has_signed_chunks(&self) -> bool {
        self.framing == BodyFraming::SignedChunks
    }

    /// Whether the connection is at the beginning of the next request.
    pub fn is_consumed(&self) -> bool {
        self.length == Some(0) || self.reader.lock().end == Some(Ok(()))
    }

    /// The data of an upload. `through_s3s` is this body as s3s passes it to a handler.
    pub fn data(&self, through_s3s: Option<StreamingBlob>) -> DataStream {
        if !self.has_signed_chunks() {
            return self.clone().map_err(S3Error::from).boxed();
        }
        let reader = self.reader.clone();
        let verified = futures_util::stream::iter(through_s3s).flatten();
        // The framing has been checked, so what remains is the length or a signature.
        let classify = move |error: StdError| {
            let end = reader.lock().end;
            match (end, error.downcast_ref::<AwsChunkedStreamError>()) {
                (Some(Err(error)), _) => error.into(),
                (_, Some(Incomplete | LengthMismatch)) => {
                    s3_error!(IncompleteBody, "the chunks do not match {DECODED_LENGTH}")
                }
                _ => s3_error!(SignatureDoesNotMatch, "a chunk's signature is wrong"),
            }
        };
        verified.map_err(classify).boxed()
    }

    pub fn trailer(&self, name: &str) -> Option<String> {
        self.reader.lock().parser.trailer(name).map(str::to_owned)
    }

    /// Reads the whole body, and leaves it for s3s to read again.
    pub async fn peek_all(&self, max: usize) -> S3Result<Bytes> {
        let too_long = || s3_error!(MaxMessageLengthExceeded, "the body exceeds {max} bytes");
        if self.length.is_some_and(|length| length > max as u64) {
            return Err(too_long());
        }
        let (mut stream, mut all) = (pin!(self.clone()), Vec::new());
        while let Some(data) = stream.try_next().await? {
            if all.len() + data.len() > max {
                return Err(too_long());
            }
            all.extend_from_slice(&data);
        }
        let all = Bytes::from(all);
        self.reader.lock().replay = Some(all.clone());
        Ok(all)
    }
}

impl Stream for RequestBody {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut reader = self.reader.lock();
        if let Some(all) = reader.replay.take() {
            return Poll::Ready(Some(Ok(all)));
        }
        let next = match reader.end {
            Some(end) => end.map(|()| None),
            None => ready!(reader.poll_data(self.framing, cx)),
        };
        match &next {
            Ok(Some(_)) => {}
            Ok(None) => reader.end = Some(Ok(())),
            Err(error) => reader.end = Some(Err(*error)),
        }
        Poll::Ready(next.transpose())
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.poll_next(cx).map_ok(Frame::data)
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map(SizeHint::with_exact).unwrap_or_default()
    }
}
