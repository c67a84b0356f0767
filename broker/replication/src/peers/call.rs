//! Unary calls to a broker of which only the address is known. They serve the handshake, and a broker that is joining.

use super::address_book::{ADDRESS_HEADER, REFERRALS_HEADER};
use super::connector::Connector;
use super::endpoint::RpcError;
use super::requests::{EncodedRequest, PeerRequest};
use super::transport::{PeerChannel, RpcFuture};
use futures_util::future::BoxFuture;
use logd_proto::rpc::admin::Search;
use logd_proto::rpc::peer::{
    IdentifyRequest, IdentifyResponse, JoinRequest, JoinResponse, ProposeRequest, ProposeResponse,
};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// Marks the Join request of a witness.
pub(super) const WITNESS_HEADER: &str = "logd-witness";

/// A connection for single calls.
#[derive(Debug, Clone)]
pub struct PeerClient {
    address: String,
    broker: Arc<dyn PeerChannel>,
    connector: Connector,
}

impl PeerClient {
    /// # Errors
    /// If nobody accepts at the address.
    pub fn connect<'a>(
        address: &'a str,
        connector: &'a Connector,
    ) -> BoxFuture<'a, Result<Self, RpcError>> {
        Box::pin(async move {
            let (broker, _) = connector.connect(address).await?;
            Ok(Self {
                address: address.to_owned(),
                broker,
                connector: connector.clone(),
            })
        })
    }

    /// How far the broker is in its search for a cluster. The caller sets the deadline.
    pub fn discovery_status(&self) -> RpcFuture<'_, Search> {
        self.broker.discovery_status()
    }

    async fn await_response<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        let address = self.address.clone();
        match tokio::time::timeout(timeout, call).await {
            Err(_) => Err(RpcError::TimedOut { address, timeout }),
            Ok(Ok(response)) => Ok(response.into_inner()),
            // Never `Unreachable`, because the request may have taken effect before its connection ended.
            Ok(Err(status)) => {
                let why = match self.connector.certificate_refusal(&address, &status).await {
                    Some(why) => format!("that {why}"),
                    None => format!("{}: {}", status.code(), status.message()),
                };
                Err(RpcError::Refused { address, why })
            }
        }
    }

    /// # Errors
    /// No answer, or a refusal.
    pub fn identify(
        &self,
        request: IdentifyRequest,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<IdentifyResponse, RpcError>> {
        Box::pin(async move {
            self.await_response(timeout, self.broker.identify(Request::new(request)))
                .await
        })
    }

    /// As [`PeerClient::identify`], and announces `own_address`. Also returns the broker's referrals.
    pub(super) async fn announce(
        &self,
        request: IdentifyRequest,
        own_address: Option<&str>,
        timeout: Duration,
    ) -> Result<(IdentifyResponse, Vec<String>), RpcError> {
        let mut request = Request::new(request);
        if let Some(address) = own_address.and_then(|address| address.parse().ok()) {
            request.metadata_mut().insert(ADDRESS_HEADER, address);
        }
        let call = async {
            let response = self.broker.identify(request).await?;
            let header = response.metadata().get(REFERRALS_HEADER);
            let list = header
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default();
            let referrals = list.split_terminator(',').map(str::to_owned).collect();
            Ok(response.map(|identified| (identified, referrals)))
        };
        self.await_response(timeout, call).await
    }

    /// # Errors
    /// No answer, or a refusal.
    pub fn join(
        &self,
        request: JoinRequest,
        witness: bool,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<JoinResponse, RpcError>> {
        Box::pin(async move {
            let mut request = tonic::Request::new(request);
            if witness {
                let value = tonic::metadata::MetadataValue::from_static("true");
                request.metadata_mut().insert(WITNESS_HEADER, value);
            }
            self.await_response(timeout, self.broker.join(request))
                .await
        })
    }

    /// # Errors
    /// No answer, or a refusal.
    pub fn propose(
        &self,
        request: ProposeRequest,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<ProposeResponse, RpcError>> {
        Box::pin(async move {
            let EncodedRequest::Method(path, argument, decode) = request.encode() else {
                unreachable!("a proposal is a gRPC call");
            };
            let call = self.broker.unary(path, argument);
            decode(self.await_response(timeout, call).await?).ok_or_else(|| RpcError::Refused {
                address: self.address.clone(),
                why: "with a message that does not decode".into(),
            })
        })
    }
}
