//! One unary gRPC call with encoded messages, so that all methods share one copy of the client's code.

use super::endpoint::MESSAGE_BYTES_MAX;
use bytes::{Buf, BufMut, Bytes};
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Response, Status};

/// # Errors
/// The method's, or the connection's.
pub async fn call_unary(
    service: impl GrpcService<Body, ResponseBody = Body>,
    path: &'static str,
    argument: Bytes,
) -> Result<Response<Bytes>, Status> {
    let mut client = Grpc::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let ready = client.ready().await;
    ready.map_err(|error| Status::from_error(error.into()))?;
    let (request, path) = (Request::new(argument), PathAndQuery::from_static(path));
    client.unary(request, path, BytesCodec).await
}

struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
