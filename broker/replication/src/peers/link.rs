//! The outgoing link to one peer: handshake, three request streams, heartbeats and reconnection.
//!
//! Requests are sent only while all streams are open; when one ends, every request in flight fails at once.
//! Votes and heartbeats have a stream of their own. Large appends and snapshots have a TCP connection of their own, so
//! that nothing else queues behind them in socket buffers, and unary calls have a third. A peer is dead when its
//! connection has ended and a new one fails, or after [`HEARTBEAT_TIMEOUT`] without a response. It is alive
//! again once it has acknowledged a heartbeat.

use super::address_book::AddressBook;
use super::call::PeerClient;
use super::compatibility::{Incompatibility, check_compatibility};
use super::connector::Connector;
use super::endpoint::RpcError;
use super::failure_detector::{
    FailureDetector, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, HeartbeatTick, HeartbeatTimer,
    PeerState,
};
use super::reachable::ReachableEncoder;
use super::release_0_1_5;
use super::request_table::{HEARTBEAT_ID, RequestTable, ResponseFuture};
use super::server::{caller_headers, disk_of};
use super::transport::{PeerChannel, ResponseStream};
use super::{PeerAddress, PeerRequestHandler};
use crate::raft::{CallError, DiskId, Lane};
use bytes::Bytes;
use futures_util::StreamExt;
use logd_base::backoff::Backoff;
use logd_base::tasks::PanicRestart;
use logd_base::watch;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{Heartbeat, IdentifyRequest, IdentifyResponse, Identity, Ping};
use parking_lot::RwLock;
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tonic::{Code, ConnectError, Status};
use tracing::{debug, info, warn};

/// The backoff between connection attempts: short at first, so that a restart is noticed, and
/// longer while the peer stays down.
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_secs(1);

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Numbers connections across links, because a peer that changes its address gets a new link.
static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// The request tables of a connection. Dropping them fails their requests and ends their streams.
struct RequestStreams {
    urgent: Arc<RequestTable>,
    small: Arc<RequestTable>,
    bulk: Arc<RequestTable>,
    unary: Arc<dyn PeerChannel>,
    is_release_0_1_5: bool,
}

impl RequestStreams {
    fn tables(&self) -> [Arc<RequestTable>; 3] {
        [&self.urgent, &self.small, &self.bulk].map(Arc::clone)
    }
}

impl Drop for RequestStreams {
    fn drop(&mut self) {
        self.tables().iter().for_each(|table| table.close());
    }
}

/// Sends requests over a peer's current connection.
pub(super) struct RequestSender {
    to: DiskId,
    streams: RwLock<Result<RequestStreams, String>>,
    /// Ends the link's backoff.
    dial_now: Notify,
    /// Signals the end of each connection attempt, once `streams` has its result.
    dialled: watch::Sender<()>,
}

/// The connection to one peer. Dropping it disconnects.
pub(super) struct PeerLink {
    address: PeerAddress,
    sender: Arc<RequestSender>,
    task: JoinHandle<()>,
}

impl Drop for PeerLink {
    fn drop(&mut self) {
        self.task.abort();
        let why = "it does not belong to this cluster any more".to_owned();
        *self.sender.streams.write() = Err(why);
    }
}

impl PeerLink {
    pub fn open(
        to: DiskId,
        connector: Connector,
        address: PeerAddress,
        handler: Arc<dyn PeerRequestHandler>,
        detector: FailureDetector,
        address_book: Arc<AddressBook>,
    ) -> Self {
        address_book.set_verified(to, None);
        let sender = Arc::new(RequestSender {
            to,
            streams: RwLock::new(Err("not connected yet".to_owned())),
            dial_now: Notify::new(),
            dialled: watch::Sender::new(()),
        });
        detector.set_state(to, &PeerState::Unknown);
        let task = LinkTask {
            address: address.clone(),
            connector,
            sender: sender.clone(),
            handler,
            detector,
            address_book,
        };
        Self {
            address,
            sender,
            task: tokio::spawn(task.run()),
        }
    }

    pub fn address(&self) -> &PeerAddress {
        &self.address
    }

    pub fn sender(&self) -> &Arc<RequestSender> {
        &self.sender
    }
}

impl RequestSender {
    /// Queues a request. Without a `lane`, its kind decides.
    pub fn send(
        &self,
        body: Body,
        lane: Option<Lane>,
        timeout: Duration,
    ) -> Result<ResponseFuture, CallError> {
        let streams = self.streams.read();
        let streams = streams.as_ref().map_err(|why| self.unreachable(why))?;
        let table = match lane.or_else(|| lane_of(&body)) {
            None => &streams.urgent,
            Some(Lane::Small) => &streams.small,
            Some(Lane::Bulk) => &streams.bulk,
        };
        match streams.is_release_0_1_5 {
            true => table.send(release_0_1_5::translate_outgoing(body), timeout),
            false => table.send(body, timeout),
        }
    }

    pub fn is_release_0_1_5(&self) -> bool {
        let streams = self.streams.read();
        streams.as_ref().is_ok_and(|s| s.is_release_0_1_5)
    }

    /// Calls a gRPC method. It fails as unreachable only if nothing was sent. The caller sets the deadline.
    pub async fn call_unary(
        &self,
        path: &'static str,
        argument: Bytes,
    ) -> Result<Bytes, CallError> {
        let channel = self.unary_channel().await?;
        match channel.unary(path, argument).await {
            Ok(response) => Ok(response.into_inner()),
            // tonic replaces a connection that has ended.
            Err(status) if is_connect_error(&status) => Err(self.unreachable(status.message())),
            Err(status) => Err(CallError::Refused {
                to: self.to,
                why: match status.code() {
                    Code::Unimplemented => "its build lacks this feature".into(),
                    _ => status.message().to_owned(),
                },
            }),
        }
    }

    /// A link that is down tries again at once, because a forced recovery must not miss a broker that has just returned.
    async fn unary_channel(&self) -> Result<Arc<dyn PeerChannel>, CallError> {
        let mut dialled = self.dialled.subscribe();
        // The first attempt may have begun before this call.
        let mut attempts = 0..2;
        loop {
            let error = match &*self.streams.read() {
                Ok(streams) => return Ok(streams.unary.clone()),
                Err(why) => self.unreachable(why),
            };
            attempts.next().ok_or(error)?;
            self.dial_now.notify_one();
            // This cannot fail, because `self` has the sender.
            _ = dialled.changed().await;
        }
    }

    fn unreachable(&self, why: &str) -> CallError {
        let (to, why) = (self.to, why.to_owned());
        CallError::Unreachable { to, why }
    }
}

fn is_connect_error(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(|cause| cause.is::<ConnectError>())
}

/// `None` for the urgent stream.
fn lane_of(body: &Body) -> Option<Lane> {
    let Body::Group(message) = body else {
        // These must not delay heartbeats.
        return match body {
            Body::Gossip(_) => Some(Lane::Small),
            Body::MetadataFetchRequest(_) => Some(Lane::Bulk),
            _ => None,
        };
    };
    match message.kind.as_ref()? {
        Kind::Append(append) => (!append.entries.is_empty()).then_some(Lane::Bulk),
        Kind::Snapshot(_) | Kind::Offer(_) | Kind::Piece(_) | Kind::EntryPiece(_) => {
            Some(Lane::Bulk)
        }
        _ => None,
    }
}

struct LinkTask {
    address: PeerAddress,
    connector: Connector,
    sender: Arc<RequestSender>,
    handler: Arc<dyn PeerRequestHandler>,
    detector: FailureDetector,
    address_book: Arc<AddressBook>,
}

/// An open connection to a peer.
struct PeerConnection {
    streams: RequestStreams,
    responses: [ResponseStream; 3],
    /// The peer's start, and the feature level that its build understands.
    start: u64,
    features: u32,
    encrypted: bool,
}

fn refused(address: &str, why: String) -> RpcError {
    let address = address.to_owned();
    RpcError::Refused { address, why }
}

impl LinkTask {
    async fn run(self) {
        let mut restart = PanicRestart::new("peer-link");
        while restart.must_repeat(self.keep_connected()).await {
            self.disconnect("its link is restarting");
        }
    }

    async fn keep_connected(&self) {
        let mut backoff = Backoff::new(REDIAL_MIN, REDIAL_MAX);
        loop {
            let error = match self.dial().await {
                Ok(opened) => {
                    backoff.reset();
                    let connection = NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed);
                    let why = self.drive(connection, opened).await;
                    info!(
                        node = self.address.node_id,
                        address = self.address.rpc,
                        why,
                        "a peer's connection ended"
                    );
                    // The peer may still be running, so reconnect immediately to find out.
                    self.disconnect(&why);
                    continue;
                }
                Err(error) => error,
            };
            if matches!(error, RpcError::ConnectionRefused { .. }) {
                self.detector.forget(self.sender.to);
            }
            let why = error.to_string();
            self.disconnect(&why);
            let is_joining = matches!(error, RpcError::NoCluster { .. });
            self.set_state(&PeerState::Dead { why }, is_joining);
            self.sender.dialled.send_replace(());
            _ = tokio::time::timeout(backoff.advance(), self.sender.dial_now.notified()).await;
        }
    }

    fn disconnect(&self, why: &str) {
        self.detector.record_disconnect(self.sender.to);
        *self.sender.streams.write() = Err(why.to_owned());
    }

    /// `is_joining`: the peer runs and is about to join the cluster, which needs no warning.
    fn set_state(&self, state: &PeerState, is_joining: bool) {
        let (node, address) = (self.address.node_id, &self.address.rpc);
        match (self.detector.set_state(self.sender.to, state), state) {
            (Some(before), _) if before == *state => {}
            (_, PeerState::Alive { .. }) => info!(node, "peer is alive"),
            (Some(PeerState::Dead { .. }), _) | (_, PeerState::Unknown) => {}
            (Some(PeerState::Unknown), _) if is_joining => debug!(node, "peer is about to join"),
            (_, PeerState::Dead { why }) => warn!(node, address, why, "peer is dead"),
        }
    }

    /// Connects, verifies the peer's identity, and opens the streams.
    async fn dial(&self) -> Result<PeerConnection, RpcError> {
        let located = self.locate().await;
        let verified = located.as_ref().ok().map(|(address, _)| address.clone());
        self.address_book.set_verified(self.sender.to, verified);
        let (address, identified) = located?;
        let checked = self.check_compatible(identified);
        let peer = checked.map_err(|why| refused(&address, why))?;
        let connect = || self.connector.connect(&address);
        let (control, bulk, unary) = tokio::try_join!(connect(), connect(), connect())?;
        let encrypted = control.1 && bulk.1 && unary.1;
        let (channel, bulk_channel) = (control.0, bulk.0);
        let table = || RequestTable::new(self.sender.to);
        let streams = RequestStreams {
            urgent: table(),
            small: table(),
            bulk: table(),
            unary: unary.0,
            is_release_0_1_5: peer.protocol_version <= release_0_1_5::PROTOCOL_VERSION,
        };
        let opened = async {
            let (urgent, small, bulk) = tokio::try_join!(
                self.exchange(channel.clone(), &streams.urgent),
                self.exchange(channel, &streams.small),
                self.exchange(bulk_channel, &streams.bulk),
            )?;
            Ok::<_, String>([urgent, small, bulk])
        };
        let responses = tokio::time::timeout(HANDSHAKE_TIMEOUT, opened).await;
        let responses = responses.map_err(|_| RpcError::TimedOut {
            address: address.clone(),
            timeout: HANDSHAKE_TIMEOUT,
        })?;
        let responses = responses.map_err(|why| refused(&address, why))?;
        if address != self.address.rpc {
            let (node, registered) = (self.address.node_id, &self.address.rpc);
            info!(
                node,
                address, registered, "connected to a peer at its new address"
            );
        }
        Ok(PeerConnection {
            streams,
            responses,
            start: peer.start,
            features: peer.feature_version,
            encrypted,
        })
    }

    /// Finds the peer at its registered address, or else at the address that it announced.
    async fn locate(&self) -> Result<(String, IdentifyResponse), RpcError> {
        let error = match self.identify_at(&self.address.rpc).await {
            Ok(identified) => return Ok((self.address.rpc.clone(), identified)),
            Err(error) => error,
        };
        let address = self.announced_address().ok_or(error)?;
        let identified = self.identify_at(&address).await?;
        Ok((address, identified))
    }

    /// The peer's announced address, if it differs from the registered one. The sender is checked
    /// again, because the metadata or `rpc.tls` may have changed since the announcement.
    fn announced_address(&self) -> Option<String> {
        let announced = self.address_book.announced(self.sender.to)?;
        let trusted = || match &announced.certificate_names {
            Some(names) => self
                .handler
                .check_certificate(names, self.sender.to, None)
                .is_ok(),
            None => !self.connector.requires_tls(),
        };
        (announced.address != self.address.rpc && trusted()).then_some(announced.address)
    }

    /// Checks that the broker at `address` belongs to our cluster and has the expected disk.
    async fn identify_at(&self, address: &str) -> Result<IdentifyResponse, RpcError> {
        let us = self.handler.identity();
        let client = PeerClient::connect(address, &self.connector).await?;
        let request = IdentifyRequest {
            caller: Some(us.clone()),
        };
        let own = self.address_book.own_address();
        let (response, _) = client.announce(request, own, HANDSHAKE_TIMEOUT).await?;
        let Some(them) = response
            .broker
            .as_ref()
            .filter(|b| !b.cluster_id.is_empty())
        else {
            let address = address.to_owned();
            return Err(RpcError::NoCluster { address });
        };
        if them.cluster_id != us.cluster_id {
            let (theirs, ours) = (&them.cluster_id, us.cluster_id);
            let why = format!("it belongs to cluster `{theirs}`, we to `{ours}`");
            return Err(refused(address, why));
        }
        if disk_of(them) != Some(self.sender.to) {
            return Err(refused(
                address,
                "another disk answers at its address".into(),
            ));
        }
        Ok(response)
    }

    /// Checks that the peer's build, metadata and disk are compatible with ours.
    fn check_compatible(&self, response: IdentifyResponse) -> Result<Identity, String> {
        let (us, them) = (self.handler.identity(), response.broker.unwrap_or_default());
        if let Err(error) = check_compatibility(&us, &them) {
            if let Incompatibility::OurMetadata { theirs, .. } = error {
                self.handler.on_newer_generation(theirs);
            }
            return Err(error.to_string());
        }
        if them.start < self.handler.known_start(self.sender.to) {
            return Err("its disk is an older copy of the one we know".into());
        }
        self.handler.on_known_start(response.known_start);
        Ok(them)
    }

    async fn exchange(
        &self,
        channel: Arc<dyn PeerChannel>,
        table: &Arc<RequestTable>,
    ) -> Result<ResponseStream, String> {
        let headers = caller_headers(&*self.handler, self.sender.to)?;
        match channel.exchange(headers, table.clone()).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(status.message().to_owned()),
        }
    }

    /// Dispatches responses and sends heartbeats until the connection ends. Returns the reason.
    async fn drive(&self, connection: u64, opened: PeerConnection) -> String {
        let PeerConnection {
            streams,
            responses: [mut urgent, mut small, mut bulk],
            start,
            features,
            encrypted,
        } = opened;
        let ours = self.handler.identity().start;
        let [urgent_table, small_table, bulk_table] = streams.tables();
        *self.sender.streams.write() = Ok(streams);
        self.sender.dialled.send_replace(());
        let _timers: JoinSet<_> = [&urgent_table, &small_table, &bulk_table]
            .into_iter()
            .cloned()
            .map(|table| async move { table.run_timer().await })
            .collect();
        let mut needs_tls = pin!(self.connector.until_tls_required(encrypted));
        let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut timer = HeartbeatTimer::new(Instant::now());
        // The send time of the unacknowledged heartbeat.
        let mut in_flight: Option<Instant> = None;
        let mut reachable = ReachableEncoder::default();
        loop {
            let (table, response) = tokio::select! {
                // The busiest stream comes last, so that it starves nothing.
                biased;
                response = urgent.next() => (&urgent_table, response),
                () = &mut needs_tls => {
                    return "rpc.tls is on now".into();
                }
                _ = ticks.tick() => {
                    match timer.tick(self.detector.heartbeats_are_suspended(), Instant::now()) {
                        HeartbeatTick::Send => {}
                        HeartbeatTick::Suspended => continue,
                        HeartbeatTick::TimedOut => {
                            let why = format!("silent for {HEARTBEAT_TIMEOUT:?}");
                            self.set_state(&PeerState::Dead { why: why.clone() }, false);
                            return why;
                        }
                    }
                    if in_flight.is_none() {
                        in_flight = Some(Instant::now());
                        let ping = Ping {
                            start: ours,
                            disk_is_slow: self.detector.own_disk_is_slow(),
                            hears: reachable.encode(self.detector.live_peers()),
                        };
                        let stopping = self.detector.is_stopping();
                        let metadata_index = self.detector.own_metadata_index();
                        urgent_table.send_heartbeat(Body::Heartbeat(Heartbeat { ping: Some(ping), stopping, metadata_index }));
                    }
                    continue;
                }
                response = bulk.next() => (&bulk_table, response),
                response = small.next() => (&small_table, response),
            };
            match response.transpose() {
                Ok(Some(envelope)) => {
                    timer.record_response(Instant::now());
                    if let Some(sent) = in_flight.take_if(|_| envelope.id == HEARTBEAT_ID) {
                        self.detector.record_ack(self.sender.to, sent);
                        if let Some(Body::Heartbeat(response)) = &envelope.body {
                            self.detector
                                .record_metadata_index(self.sender.to, response.metadata_index);
                        }
                        let alive = PeerState::Alive {
                            connection,
                            start,
                            features,
                            encrypted,
                        };
                        self.set_state(&alive, false);
                        continue;
                    }
                    table.complete(envelope);
                }
                Ok(None) => return "the peer ended it".into(),
                Err(status) => return status.message().to_owned(),
            }
        }
    }
}
