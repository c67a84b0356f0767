//! Connections to the other brokers, and the [`FailureDetector`] that their heartbeats feed.
//!
//! This broker dials one `link` to each peer for its own requests, and the `server` handles those that arrive
//! on the peers' links. A request gets a response or fails within its timeout, and fails at once if the peer is
//! down. Only compatible brokers of the same cluster are connected. `raft` and `cluster` interpret the messages
//! and react to failures.

mod address_book;
mod body;
mod call;
mod compatibility;
mod connector;
mod endpoint;
mod executor;
mod failure_detector;
mod incoming;
mod link;
mod listener;
mod reachable;
mod release_0_1_5;
mod request_table;
mod requests;
mod response_queue;
mod server;
mod transport;
mod tunnel;
mod tunnel_service;
mod unary;

pub use address_book::AddressBook;
pub use call::PeerClient;
pub use compatibility::{BASELINE_LEVEL, Incompatibility, check_compatibility};
pub use connector::{Connector, PeerTls};
pub use endpoint::RpcError;
pub use failure_detector::{
    FailureDetector, HEARTBEAT_CHECK, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, HeartbeatTick,
    HeartbeatTimer, PeerHealth, PeerState, PeerStates, SilentPeers,
};
pub use incoming::{Caller, CallerCertificate};
pub use listener::RpcListener;
pub use request_table::RequestTable;
pub use requests::{BackupUpload, EncodedRequest, MirrorProbe, PeerRequest};
pub use server::{BrokerService, IncomingStream};
pub use transport::{PeerChannel, PeerNetwork, ResponseStream, RpcFuture};
pub use tunnel::{TUNNEL_MESSAGE_BYTES_MAX, TunnelClosed, TunnelReceiver, TunnelSender};
pub use tunnel_service::{TunnelAcceptor, TunnelDialer};
pub use unary::call_unary;

use crate::raft::{self, CallError, CreditFuture, DiskId, GroupRouter, Lane, Transport};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use link::{PeerLink, RequestSender};
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{
    CreditRequest, Done, GroupMessage, IdentifyRequest, Identity, JoinRequest, JoinResponse,
    ProposeRequest, ProposeResponse,
};
use parking_lot::RwLock;
use request_table::ResponseFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A disk's ID in Raft groups: the low 64 bits of its random ID. openraft's node IDs have 64 bits,
/// which is unique enough for a cluster.
pub fn disk_id(disk: u128) -> DiskId {
    (disk as u64).max(1)
}

/// Handles the handshake, and all requests other than Raft messages and heartbeats.
pub trait PeerRequestHandler: Send + Sync + 'static {
    /// Who this broker is.
    fn identity(&self) -> Identity;

    /// The last start of a disk that this broker knows of; 0 for none.
    fn known_start(&self, disk: DiskId) -> u64;

    /// Checks that a certificate with these names may act for `disk` and, in a join request, for `address`.
    ///
    /// # Errors
    /// Names the identity that the disk or address is bound to.
    fn check_certificate(
        &self,
        names: &[String],
        disk: DiskId,
        address: Option<&str>,
    ) -> Result<(), String>;

    /// Where peers' announced addresses are recorded. `None` while this broker accepts none.
    fn address_book(&self) -> Option<Arc<AddressBook>> {
        None
    }

    /// A peer reports the highest start counter that it has seen for our disk.
    fn on_known_start(&self, start: u64);

    /// A peer's metadata is of a later generation than ours.
    fn on_newer_generation(&self, generation: u32);

    fn join(&self, request: JoinRequest, witness: bool) -> BoxFuture<'static, JoinResponse>;
    /// `by` holds the names in the caller's certificate, if it may act only for those.
    fn propose(
        &self,
        request: ProposeRequest,
        by: Option<Arc<[String]>>,
    ) -> BoxFuture<'static, ProposeResponse>;

    /// Handles a message from the authenticated disk `from`. It must not block.
    fn handle(&self, from: DiskId, request: Body) -> PeerResponse;
}

/// The response to a peer's message.
pub enum PeerResponse {
    Ready(Body),
    /// It runs as a task of its own, and to its end even if the connection is lost.
    Pending(BoxFuture<'static, Body>),
}

impl PeerResponse {
    /// For a request that has no response of its own, or that is not handled.
    pub const DONE: Self = Self::Ready(Body::Done(Done {}));

    pub fn pending(response: impl Future<Output = Body> + Send + 'static) -> Self {
        Self::Pending(Box::pin(response))
    }
}

/// Where a peer is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAddress {
    pub node_id: i32,
    /// `host:port` of its broker-to-broker port.
    pub rpc: String,
}

/// The connections to the other brokers. Clones share them.
#[derive(Clone)]
pub struct Peers(Arc<PeersInner>);

struct PeersInner {
    handler: Arc<dyn PeerRequestHandler>,
    detector: FailureDetector,
    connector: Connector,
    address_book: Arc<AddressBook>,
    links: RwLock<BTreeMap<DiskId, PeerLink>>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Peers")
            .field(&self.0.links.read().keys())
            .finish()
    }
}

impl Peers {
    pub fn new(handler: Arc<dyn PeerRequestHandler>, detector: FailureDetector) -> Self {
        Self::with(Connector::default(), handler, detector)
    }

    pub fn with(
        connector: Connector,
        handler: Arc<dyn PeerRequestHandler>,
        detector: FailureDetector,
    ) -> Self {
        Self(Arc::new(PeersInner {
            handler,
            detector,
            connector,
            address_book: Arc::default(),
            links: RwLock::default(),
        }))
    }

    /// Keeps a link to each of these peers, and closes all other links.
    pub fn set(&self, addresses: &BTreeMap<DiskId, PeerAddress>) {
        let mut links = self.0.links.write();
        links.retain(|disk, link| addresses.get(disk) == Some(link.address()));
        self.0.address_book.track(addresses.keys().copied());
        for (disk, address) in addresses {
            links.entry(*disk).or_insert_with(|| {
                let (handler, detector) = (self.0.handler.clone(), self.0.detector.clone());
                let (connector, book) = (self.0.connector.clone(), self.0.address_book.clone());
                PeerLink::open(*disk, connector, address.clone(), handler, detector, book)
            });
        }
        self.0.detector.retain(|disk| links.contains_key(&disk));
    }

    /// Stops sending heartbeats, so that peers need not wait for this process to end before they fail over.
    pub fn disconnect(&self) {
        self.set(&BTreeMap::new());
    }

    pub fn address_book(&self) -> &Arc<AddressBook> {
        &self.0.address_book
    }

    /// The address at which a joining broker calls a peer, given the one in the metadata. `None` while the
    /// peer's link does not find it there: the address may belong to another broker by now.
    pub fn resolve(&self, disk: DiskId, registered: Option<PeerAddress>) -> Option<String> {
        self.0.address_book.verified(disk).or_else(|| {
            let links = self.0.links.read();
            let dialled = links.get(&disk).map(|link| &link.address().rpc);
            registered.map(|a| a.rpc).filter(|rpc| Some(rpc) != dialled)
        })
    }

    /// The registered addresses of all peers, and the addresses where peers were found.
    pub fn addresses(&self) -> Vec<String> {
        let links = self.0.links.read();
        let registered = links.values().map(|link| link.address().rpc.clone());
        registered
            .chain(self.0.address_book.verified_addresses())
            .collect()
    }

    /// Announces this broker's address to the broker at `address`. Returns the addresses of that
    /// broker's peers, if it belongs to this cluster.
    ///
    /// # Errors
    /// If no broker answers in time.
    pub fn announce<'a>(
        &'a self,
        address: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<String>, RpcError>> {
        Box::pin(async move {
            let client = PeerClient::connect(address, self.connector()).await?;
            let caller = Some(self.0.handler.identity());
            let own = self.0.address_book.own_address();
            let response = client.announce(IdentifyRequest { caller }, own, timeout);
            Ok(response.await?.1)
        })
    }

    /// Checks that an encrypted link could reconnect. Its open connections hide an expired certificate, or a changed CA.
    ///
    /// # Errors
    /// If a new connection fails.
    pub async fn check_tls_handshake(
        &self,
        disk: DiskId,
        timeout: Duration,
    ) -> Result<(), RpcError> {
        let is_encrypted = self
            .0
            .detector
            .states()
            .get(&disk)
            .is_some_and(PeerState::is_encrypted);
        let Some(address) = self.0.address_book.verified(disk).filter(|_| is_encrypted) else {
            return Ok(());
        };
        let client = PeerClient::connect(&address, self.connector()).await?;
        let request = IdentifyRequest { caller: None };
        client.identify(request, timeout).await.map(drop)
    }

    /// The connector, for reaching brokers that have no link.
    pub fn connector(&self) -> &Connector {
        &self.0.connector
    }

    pub fn detector(&self) -> &FailureDetector {
        &self.0.detector
    }

    /// Whether a connected peer runs release 0.1.5, which fetches no claims.
    pub fn is_release_0_1_5(&self, disk: DiskId) -> bool {
        self.sender(disk).is_ok_and(|link| link.is_release_0_1_5())
    }

    /// Sends a request that belongs to no Raft group, over the peer's link.
    ///
    /// # Errors
    /// If the peer is unreachable, does not respond in time, or does not handle the request.
    pub async fn call<R: PeerRequest>(
        &self,
        to: DiskId,
        request: R,
        timeout: Duration,
    ) -> Result<R::Response, CallError> {
        let response = match request.encode() {
            EncodedRequest::Message(body, decode) => {
                let response = self.send(to, body, None, timeout)?;
                decode(response.await?)
            }
            EncodedRequest::Method(path, argument, decode) => {
                decode(self.call_unary(to, path, argument, timeout).await?)
            }
        };
        let why = "it is starting, or does not know the request";
        response.ok_or_else(|| CallError::Refused {
            to,
            why: why.into(),
        })
    }

    fn call_unary(
        &self,
        to: DiskId,
        path: &'static str,
        argument: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let sender = self.sender(to)?;
            let response = tokio::time::timeout(timeout, sender.call_unary(path, argument)).await;
            response.unwrap_or(Err(CallError::TimedOut { to, timeout }))
        })
    }

    fn sender(&self, to: DiskId) -> Result<Arc<RequestSender>, CallError> {
        let links = self.0.links.read();
        Ok(link_to(&links, to)?.sender().clone())
    }

    fn send(
        &self,
        to: DiskId,
        body: Body,
        lane: Option<Lane>,
        timeout: Duration,
    ) -> Result<ResponseFuture, CallError> {
        let links = self.0.links.read();
        link_to(&links, to)?.sender().send(body, lane, timeout)
    }

    fn call_group(
        &self,
        message: GroupMessage,
        lane: Option<Lane>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        let to = message.to;
        let response = self.send(to, Body::Group(message), lane, timeout);
        Box::pin(async move {
            let refused = |why: &str| CallError::Refused {
                to,
                why: why.to_owned(),
            };
            match response?.await? {
                Body::Group(GroupMessage {
                    kind: Some(Kind::Refused(why)),
                    ..
                }) => Err(refused(&why)),
                Body::Group(GroupMessage {
                    kind: Some(kind), ..
                }) => Ok(kind),
                _ => Err(refused("its answer does not belong to a Raft group")),
            }
        })
    }
}

fn link_to(links: &BTreeMap<DiskId, PeerLink>, to: DiskId) -> Result<&PeerLink, CallError> {
    links.get(&to).ok_or_else(|| CallError::Unreachable {
        to,
        why: "it is no broker of this cluster".into(),
    })
}

impl Transport for Peers {
    fn call(
        &self,
        message: GroupMessage,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        self.call_group(message, None, timeout)
    }

    fn call_in_lane(
        &self,
        message: GroupMessage,
        lane: Lane,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        self.call_group(message, Some(lane), timeout)
    }

    fn connection(&self, to: DiskId) -> Option<u64> {
        self.0.detector.connection(to)
    }

    fn request_credit(
        &self,
        to: DiskId,
        request: CreditRequest,
        timeout: Duration,
    ) -> Option<CreditFuture> {
        let response = self.send(to, Body::CreditRequest(request), Some(Lane::Small), timeout);
        Some(Box::pin(async move {
            match response?.await? {
                Body::CreditResponse(response) => Ok(response),
                _ => Err(CallError::Refused {
                    to,
                    why: "it does not understand requests for credit".into(),
                }),
            }
        }))
    }

    fn inline_bytes_max(&self) -> usize {
        raft::INLINE_BYTES_MAX.min(self.0.connector.inline_bytes_max())
    }
}

/// Where the server dispatches requests.
#[derive(Clone)]
pub struct PeerServerContext {
    pub handler: Arc<dyn PeerRequestHandler>,
    pub detector: FailureDetector,
    pub router: GroupRouter,
}
