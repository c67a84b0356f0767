//! Opens and accepts tunnels. All tunnels of one service to a peer share one HTTP/2 connection, which carries nothing else.

use super::endpoint::RpcError;
use super::server::{BrokerService, caller_headers};
use super::tunnel::{SEGMENT_BYTES_MAX, TunnelReceiver, TunnelSender, tunnel};
use super::{PeerServerContext, PeerState, Peers};
use crate::raft::DiskId;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use logd_proto::rpc::tunnel::Segment;
use logd_proto::rpc::tunnel::tunnel_client::TunnelClient;
use logd_proto::rpc::tunnel::tunnel_server::{Tunnel, TunnelServer};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::metadata::MetadataValue;
use tonic::service::Routes;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

/// How long connecting and opening a tunnel may take together.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Names the service at the far end. The ZooKeeper relay has the empty name.
const SERVICE_HEADER: &str = "logd-tunnel-service";

type Handler = Box<dyn Fn(TunnelSender, TunnelReceiver) + Send + Sync>;

/// Accepts the tunnels of authenticated brokers. It refuses them until their service has a handler.
#[derive(Clone, Default)]
pub struct TunnelAcceptor(Arc<RwLock<HashMap<&'static str, Handler>>>);

impl std::fmt::Debug for TunnelAcceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TunnelAcceptor").finish_non_exhaustive()
    }
}

impl TunnelAcceptor {
    /// Only the first call has an effect. `handler` must not block.
    pub fn set_handler(
        &self,
        handler: impl Fn(TunnelSender, TunnelReceiver) + Send + Sync + 'static,
    ) {
        self.set_service_handler("", handler);
    }

    /// As [`TunnelAcceptor::set_handler`], for the tunnels of [`TunnelDialer::for_service`].
    pub fn set_service_handler(
        &self,
        service: &'static str,
        handler: impl Fn(TunnelSender, TunnelReceiver) + Send + Sync + 'static,
    ) {
        let mut handlers = self.0.write();
        handlers.entry(service).or_insert_with(|| Box::new(handler));
    }

    /// Adds the gRPC service to `routes`.
    pub fn add_to(&self, routes: Routes, context: PeerServerContext) -> Routes {
        let service = TunnelService {
            peers: BrokerService::new(context),
            acceptor: self.clone(),
        };
        routes.add_service(TunnelServer::new(service).max_decoding_message_size(SEGMENT_BYTES_MAX))
    }
}

struct TunnelService {
    peers: BrokerService,
    acceptor: TunnelAcceptor,
}

#[tonic::async_trait]
impl Tunnel for TunnelService {
    type OpenStream = BoxStream<'static, Result<Segment, Status>>;

    async fn open(
        &self,
        request: Request<Streaming<Segment>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        self.peers.authenticate(&request)?;
        let service = request.metadata().get(SERVICE_HEADER);
        let service = service.map_or(Ok(""), |name| name.to_str()).ok();
        let handlers = self.acceptor.0.read();
        let handler = service.and_then(|name| handlers.get(name)).ok_or_else(|| {
            Status::unavailable("the broker is starting, or was built without the service")
        })?;
        let ((sender, receiver), outgoing, sink) = tunnel();
        tokio::spawn(sink.drain(request.into_inner()));
        handler(sender, receiver);
        Ok(Response::new(outgoing.map(Ok).boxed()))
    }
}

/// Opens tunnels. It keeps the connection to the peer that it dialled last.
#[derive(Debug)]
pub struct TunnelDialer {
    peers: Peers,
    service: &'static str,
    channel: Mutex<Option<CachedChannel>>,
}

#[derive(Debug)]
struct CachedChannel {
    channel: Channel,
    /// The number of the link's connection at the time. When the link reconnects, the peer's address or process may have
    /// changed.
    link_connection: u64,
    encrypted: bool,
}

impl TunnelDialer {
    pub fn new(peers: Peers) -> Self {
        Self::for_service(peers, "")
    }

    /// `service` must be visible ASCII.
    pub fn for_service(peers: Peers, service: &'static str) -> Self {
        Self {
            peers,
            service,
            channel: Mutex::default(),
        }
    }

    /// # Errors
    /// If the peer is down, refuses the tunnel, or does not answer in time.
    pub async fn open(&self, peer: DiskId) -> Result<(TunnelSender, TunnelReceiver), RpcError> {
        let peer_state = self
            .peers
            .detector()
            .subscribe()
            .borrow()
            .get(&peer)
            .cloned();
        let (Some(PeerState::Alive { connection, .. }), Some(address)) =
            (peer_state, self.peers.address_book().verified(peer))
        else {
            return Err(RpcError::Unreachable {
                address: format!("the broker with disk {peer}"),
                why: "it is not connected".into(),
            });
        };
        let opened = tokio::time::timeout(OPEN_TIMEOUT, self.open_at(peer, connection, &address));
        opened.await.unwrap_or_else(|_| {
            // The connection may have been lost without a reset. If it is locked, a new one is being made.
            if let Ok(mut channel) = self.channel.try_lock() {
                *channel = None;
            }
            Err(RpcError::TimedOut {
                address,
                timeout: OPEN_TIMEOUT,
            })
        })
    }

    fn open_at<'a>(
        &'a self,
        peer: DiskId,
        connection: u64,
        address: &'a str,
    ) -> BoxFuture<'a, Result<(TunnelSender, TunnelReceiver), RpcError>> {
        Box::pin(async move {
            let refused = |why| RpcError::Refused {
                address: address.to_owned(),
                why,
            };
            let channel = self.channel(connection, address).await?;
            let (halves, outgoing, sink) = tunnel();
            let mut request = Request::new(outgoing);
            *request.metadata_mut() =
                caller_headers(&*self.peers.0.handler, peer).map_err(refused)?;
            if !self.service.is_empty() {
                let name = MetadataValue::from_static(self.service);
                request.metadata_mut().insert(SERVICE_HEADER, name);
            }
            let mut client =
                TunnelClient::new(channel).max_decoding_message_size(SEGMENT_BYTES_MAX);
            let response = client.open(request).await;
            let response = response.map_err(|status| refused(status.message().to_owned()))?;
            tokio::spawn(sink.drain(response.into_inner()));
            Ok(halves)
        })
    }

    async fn channel(&self, connection: u64, address: &str) -> Result<Channel, RpcError> {
        let (mut cached, connector) = (self.channel.lock().await, self.peers.connector());
        if let Some(cached) = &*cached
            && cached.link_connection == connection
            && (cached.encrypted || !connector.requires_tls())
        {
            return Ok(cached.channel.clone());
        }
        let (channel, encrypted) = connector.channel(address).await?;
        *cached = Some(CachedChannel {
            channel: channel.clone(),
            link_connection: connection,
            encrypted,
        });
        Ok(channel)
    }
}
