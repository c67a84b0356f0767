//! The calls that a connection to a broker carries. They are gRPC, except in the simulation.

use super::body::{RawBody, RequestBody, SendRawBody};
use super::endpoint::{MESSAGE_BYTES_MAX, RpcError};
use super::request_table::RequestTable;
use super::unary::call_unary;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use logd_proto::rpc::admin::{DescribeSearchRequest, Search, admin_client::AdminClient};
use logd_proto::rpc::peer::{Envelope, broker_client::BrokerClient};
use logd_proto::rpc::peer::{IdentifyRequest, IdentifyResponse, JoinRequest, JoinResponse};
use std::fmt::Debug;
use std::sync::Arc;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub type RpcFuture<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;
pub type ResponseStream = BoxStream<'static, Result<Envelope, Status>>;

/// A replacement for TCP.
pub trait PeerNetwork: Debug + Send + Sync {
    fn connect<'a>(
        &'a self,
        address: &'a str,
    ) -> BoxFuture<'a, Result<Arc<dyn PeerChannel>, RpcError>>;

    /// A longer payload is sent in chunks, ahead of its append.
    fn inline_bytes_max(&self) -> usize;
}

/// A connection to one broker. The caller sets the deadlines.
pub trait PeerChannel: Debug + Send + Sync {
    fn identify(&self, request: Request<IdentifyRequest>) -> RpcFuture<'_, IdentifyResponse>;

    fn discovery_status(&self) -> RpcFuture<'_, Search>;

    fn join(&self, request: Request<JoinRequest>) -> RpcFuture<'_, JoinResponse>;

    /// Calls the gRPC method at `path`, with encoded messages.
    fn unary(&self, path: &'static str, argument: Bytes) -> RpcFuture<'_, Bytes>;

    /// Opens a stream that carries the requests of `table`.
    fn exchange(
        &self,
        headers: MetadataMap,
        table: Arc<RequestTable>,
    ) -> RpcFuture<'_, ResponseStream>;
}

fn client(channel: &Channel) -> BrokerClient<Channel> {
    BrokerClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl PeerChannel for Channel {
    fn identify(&self, request: Request<IdentifyRequest>) -> RpcFuture<'_, IdentifyResponse> {
        Box::pin(async { client(self).identify(request).await })
    }

    fn discovery_status(&self) -> RpcFuture<'_, Search> {
        let mut client = AdminClient::new(self.clone());
        Box::pin(async move { client.describe_search(DescribeSearchRequest {}).await })
    }

    fn join(&self, request: Request<JoinRequest>) -> RpcFuture<'_, JoinResponse> {
        Box::pin(async { client(self).join(request).await })
    }

    fn unary(&self, path: &'static str, argument: Bytes) -> RpcFuture<'_, Bytes> {
        Box::pin(call_unary(self.clone(), path, argument))
    }

    fn exchange(
        &self,
        headers: MetadataMap,
        table: Arc<RequestTable>,
    ) -> RpcFuture<'_, ResponseStream> {
        let mut request = Request::new(stream::empty::<Envelope>());
        request
            .extensions_mut()
            .insert(RawBody::new(RequestBody::boxed(table)));
        *request.metadata_mut() = headers;
        let mut client = BrokerClient::new(SendRawBody(self.clone()))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Box::pin(async move { Ok(client.exchange(request).await?.map(StreamExt::boxed)) })
    }
}
