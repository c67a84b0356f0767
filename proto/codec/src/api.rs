//! Encodes and decodes Kafka's requests and responses. [`served`] has the table of APIs and versions, and the enums that a broker matches on.
//!
//! Invariant: a [`served::Request`] was decoded in a version of its row, completely, and holds no more memory
//! than a small multiple of the bytes that arrived.
//!
//! Not here: what a request means. Messages other than Produce and Fetch are generated
//! ([`crate::messages`]).

use bytes::Bytes;
use kafka_wire::{KafkaMessage, KafkaRequest, KafkaResponse, RequestResponsePair};
use kafka_wire_core::{ApiVersion, DecodeLimits, Decoder};

use crate::fetch::{FetchRequest, FetchResponse};
use crate::frame::{EncodedFrame, split_response};
use crate::messages::ApiVersionsRequest;
use crate::produce::{ProduceRequest, ProduceResponse};
use crate::wire::{Gather, ReadError};

mod legacy;
pub mod served;

/// Why the bytes are not the message they claim to be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A hand-written message could not be read.
    #[error("malformed {message} version {version}: {source}")]
    Malformed {
        message: &'static str,
        version: i16,
        source: ReadError,
    },
    /// A generated message could not be read.
    #[error("malformed {message} version {version}: {source}")]
    MalformedMessage {
        message: &'static str,
        version: i16,
        source: kafka_wire_core::DecodeError,
    },
    /// Only messages that carry records may be this long.
    #[error("{message} of {bytes} bytes, the limit is {limit}")]
    TooLarge {
        message: &'static str,
        bytes: usize,
        limit: usize,
    },
}

/// Why a value cannot be written in the version asked for. This is our bug, not the peer's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A field holds something that the version has no place for.
    #[error("cannot write {message} version {version}: {source}")]
    Unrepresentable {
        message: &'static str,
        version: i16,
        source: kafka_wire_core::EncodeError,
    },
    /// The frame would be larger than its size field can say.
    #[error("{message} version {version} is larger than a frame can be")]
    TooLarge { message: &'static str, version: i16 },
}

/// Requests without records are at most this long. The largest seen in the field, assignments of
/// groups with thousands of members, are a quarter of it; and small elements become structures
/// forty times their size, so a frame as large as Produce may send would be a way to take memory.
pub const CONTROL_BYTES_MAX: usize = 16 * 1024 * 1024;

/// No array of a request holds more elements, whatever the frame has room for.
const REQUEST_ELEMENTS_MAX: usize = 100_000;

/// Metadata of very large clusters is the longest array a client receives.
const RESPONSE_ELEMENTS_MAX: usize = 4_000_000;

/// Unknown tagged fields kept per structure; Kafka itself defines at most a handful.
const TAGS_MAX: usize = 16;

pub(crate) fn limits(bytes: usize, elements_max: usize) -> DecodeLimits {
    let mut limits = DecodeLimits::default();
    limits.max_frame_bytes = bytes;
    limits.max_string_bytes = bytes;
    limits.max_bytes_bytes = bytes;
    limits.max_array_elements = bytes.min(elements_max);
    limits.max_tagged_fields = TAGS_MAX;
    limits.max_tag_bytes = bytes;
    limits.max_total_tag_bytes = bytes;
    limits
}

/// How a request's body is read.
trait DecodeBody: Sized {
    fn decode_body(body: Bytes, version: i16) -> Result<Self, DecodeError>;
}

/// How a response's body is written.
trait EncodeBody {
    fn encode_body(self, out: &mut Gather, version: i16) -> Result<(), EncodeError>;
}

impl<M: KafkaMessage + KafkaRequest> DecodeBody for M {
    fn decode_body(body: Bytes, version: i16) -> Result<M, DecodeError> {
        let bytes = body.len();
        if bytes > CONTROL_BYTES_MAX {
            let limit = CONTROL_BYTES_MAX;
            return Err(DecodeError::TooLarge {
                message: M::NAME,
                bytes,
                limit,
            });
        }
        decode_message(body, version, limits(bytes, REQUEST_ELEMENTS_MAX))
    }
}

impl<M: KafkaResponse> EncodeBody for M {
    fn encode_body(self, out: &mut Gather, version: i16) -> Result<(), EncodeError> {
        put_message(&self, out, version)
    }
}

fn decode_message<M: KafkaMessage>(
    body: Bytes,
    version: i16,
    limits: DecodeLimits,
) -> Result<M, DecodeError> {
    // Bytes behind the message are ignored, as Kafka does: librdkafka leaves three behind a Metadata
    // request for all topics in version 13.
    let decoded = Decoder::new(body, limits)
        .and_then(|mut decoder| M::decode(&mut decoder, ApiVersion::new(version)));
    decoded.map_err(|source| DecodeError::MalformedMessage {
        message: M::NAME,
        version,
        source,
    })
}

fn put_message<M: KafkaMessage>(
    message: &M,
    out: &mut Gather,
    version: i16,
) -> Result<(), EncodeError> {
    let written = message.encode_into(out.own(), ApiVersion::new(version));
    let unrepresentable = |source| EncodeError::Unrepresentable {
        message: M::NAME,
        version,
        source,
    };
    written.map(|_bytes| ()).map_err(unrepresentable)
}

impl DecodeBody for ProduceRequest {
    fn decode_body(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        let message = "ProduceRequest";
        ProduceRequest::read(body, version).map_err(|source| DecodeError::Malformed {
            message,
            version,
            source,
        })
    }
}

impl DecodeBody for FetchRequest {
    fn decode_body(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        let message = "FetchRequest";
        let (bytes, limit) = (body.len(), CONTROL_BYTES_MAX);
        if bytes > limit {
            return Err(DecodeError::TooLarge {
                message,
                bytes,
                limit,
            });
        }
        FetchRequest::read(body, version).map_err(|source| DecodeError::Malformed {
            message,
            version,
            source,
        })
    }
}

impl EncodeBody for ProduceResponse {
    fn encode_body(self, out: &mut Gather, version: i16) -> Result<(), EncodeError> {
        self.put(out, version);
        Ok(())
    }
}

impl EncodeBody for FetchResponse {
    fn encode_body(self, out: &mut Gather, version: i16) -> Result<(), EncodeError> {
        self.put(out, version);
        Ok(())
    }
}

/// A client's side: one request as a frame, size and header included.
///
/// # Errors
/// When the request says something that the version cannot.
pub fn encode_request<R: RequestResponsePair>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<EncodedFrame, EncodeError> {
    request_frame::<R>(version, correlation_id, client_id, |out| {
        put_message(request, out, version)
    })
}

/// Like [`encode_request`], but the frame shares the memory of the record batches instead of copying them.
///
/// # Errors
/// When the request is too large for a frame.
pub fn encode_produce_request(
    request: &ProduceRequest,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<EncodedFrame, EncodeError> {
    request_frame::<crate::messages::ProduceRequest>(version, correlation_id, client_id, |out| {
        request.put(out, version);
        Ok(())
    })
}

fn request_frame<R: RequestResponsePair>(
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
    put_body: impl FnOnce(&mut Gather) -> Result<(), EncodeError>,
) -> Result<EncodedFrame, EncodeError> {
    let mut out = Gather::frame();
    out.i16(R::API_KEY.value());
    out.i16(version);
    out.i32(correlation_id);
    out.nullable_string(false, client_id);
    out.no_tags(R::is_flexible(ApiVersion::new(version)));
    put_body(&mut out)?;
    let too_large = EncodeError::TooLarge {
        message: R::NAME,
        version,
    };
    out.finish().map(EncodedFrame::new).ok_or(too_large)
}

/// A client's side: the response to an `R` of that version, from a frame without its size.
///
/// # Errors
/// When the bytes are not that response.
pub fn decode_response<R: RequestResponsePair>(
    frame: Bytes,
    version: i16,
) -> Result<(i32, R::Response), DecodeError> {
    let flexible = R::Response::is_flexible(ApiVersion::new(version));
    let header_is_flexible = flexible && R::API_KEY.value() != ApiVersionsRequest::API_KEY.value();
    let message = R::Response::NAME;
    let (correlation_id, body) =
        split_response(frame, header_is_flexible).map_err(|source| DecodeError::Malformed {
            message,
            version,
            source,
        })?;
    let limits = limits(body.len(), RESPONSE_ELEMENTS_MAX);
    Ok((correlation_id, decode_message(body, version, limits)?))
}
