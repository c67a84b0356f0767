//! Our side of the way to one peer: dial, introduce, keep two exchanges open, dial again.
//!
//! Invariant: calls are made only while both exchanges are open; when they end, every call in flight
//! fails at once. Two lanes, so that votes and pings do not wait behind megabytes of records.
//! A peer is dead when its connection ended and nobody accepts a new one, or when it has been silent
//! for [`SILENCE`]; it is alive again when it has answered a ping.

use super::address_book::AddressBook;
use super::body::{Calls, IsAwaited, Passed, Sending};
use super::call::Client;
use super::connector::Connector;
use super::endpoint::RpcError;
use super::fit::{Misfit, fit};
use super::hearing::{Hearing, SILENCE};
use super::reachable::ReachableEncoder;
use super::server::{caller_headers, disk_of};
use super::{Address, Household, MESSAGE_BYTES_MAX, Standings};
use crate::raft::{CallError, DiskId};
use futures_util::future::BoxFuture;
use futures_util::stream;
use logd_proto::rpc::peer::Envelope;
use logd_proto::rpc::peer::broker_client::BrokerClient;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1::group_message::Kind;
use logd_proto::rpc::v1::{IdentifyRequest, IdentifyResponse, Ping};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Streaming};
use tracing::{debug, info, warn};

/// A ping goes out this often.
const PING_EVERY: Duration = Duration::from_millis(200);

/// Pauses between two dials: short after a loss, so that a restart is noticed; longer for one who stays away.
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_secs(1);

/// How long an introduction may take.
const INTRODUCTION: Duration = Duration::from_secs(2);

/// Calls that wait to be written: enough for the appends in flight of 16,000 groups. Beyond it, a group's appends can
/// change their order, and are then sent again.
const CALLS: usize = 65_536;

/// Numbers connections across links, because a peer that changes its address gets a new link.
static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// The state of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// Not heard of yet.
    Unknown,
    /// It answers. Each connection has its own number, and each process its own start.
    Alive {
        connection: u64,
        start: u64,
        /// The feature level that its build understands.
        features: u32,
        /// The connection to it is.
        encrypted: bool,
    },
    Dead {
        why: String,
    },
}

impl Standing {
    pub fn is_alive(&self) -> bool {
        matches!(self, Standing::Alive { .. })
    }

    pub fn is_encrypted(&self) -> bool {
        matches!(
            self,
            Standing::Alive {
                encrypted: true,
                ..
            }
        )
    }
}

type Waiting = Arc<Mutex<HashMap<u64, oneshot::Sender<Body>>>>;

/// The open connection: where calls are written, and who waits for answers.
#[derive(Clone)]
struct Lanes {
    urgent: mpsc::Sender<Envelope>,
    bulk: mpsc::Sender<Envelope>,
    waiting: Waiting,
}

/// What calls of one peer share.
pub(super) struct Caller {
    to: DiskId,
    next: AtomicU64,
    lanes: watch::Sender<Result<Lanes, String>>,
}

/// One peer. Dropping it hangs up.
pub(super) struct Link {
    address: Address,
    caller: Arc<Caller>,
    task: JoinHandle<()>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
        let why = "it does not belong to this cluster any more".to_owned();
        drop(self.caller.lanes.send_replace(Err(why)));
    }
}

impl Link {
    pub fn open(
        to: DiskId,
        (connector, address): (Connector, Address),
        household: Arc<dyn Household>,
        standings: watch::Sender<Standings>,
        hearing: Hearing,
        address_book: Arc<AddressBook>,
    ) -> Self {
        address_book.set_verified(to, None);
        let caller = Arc::new(Caller {
            to,
            next: AtomicU64::new(1),
            lanes: watch::channel(Err("not connected yet".to_owned())).0,
        });
        standings.send_modify(|s| {
            s.insert(to, Standing::Unknown);
        });
        let dialler = Dialler {
            address: address.clone(),
            connector,
            caller: caller.clone(),
            household,
            standings,
            hearing,
            address_book,
        };
        Self {
            address,
            caller,
            task: tokio::spawn(dialler.run()),
        }
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    pub fn caller(&self) -> Arc<Caller> {
        self.caller.clone()
    }
}

impl Caller {
    /// Writes the message before it returns, if the lane has room, so calls made in order go out in order.
    pub fn call(
        &self,
        body: Body,
        patience: Duration,
    ) -> BoxFuture<'static, Result<Body, CallError>> {
        let to = self.to;
        let unreachable = move |why: String| CallError::Unreachable { to, why };
        let lanes = match self.lanes.borrow().clone() {
            Ok(lanes) => lanes,
            Err(why) => return Box::pin(std::future::ready(Err(unreachable(why)))),
        };
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (answered, answer) = oneshot::channel();
        lanes.waiting.lock().insert(id, answered);
        // However this call ends, nobody waits for its answer any more.
        let forget = Forget(lanes.waiting.clone(), id);
        let lane = if is_bulk(&body) {
            lanes.bulk
        } else {
            lanes.urgent
        };
        let envelope = Envelope {
            id,
            body: Some(body),
        };
        let unsent = match lane.try_send(envelope) {
            Ok(()) => None,
            Err(TrySendError::Full(envelope) | TrySendError::Closed(envelope)) => Some(envelope),
        };
        let lost = move || unreachable("the connection was lost".into());
        let exchange = async move {
            if let Some(envelope) = unsent {
                lane.send(envelope).await.map_err(|_| lost())?;
            }
            answer.await.map_err(|_| lost())
        };
        Box::pin(async move {
            let _forget = forget;
            match tokio::time::timeout(patience, exchange).await {
                Ok(answer) => answer,
                Err(_) => Err(CallError::TimedOut { to, patience }),
            }
        })
    }
}

struct Forget(Waiting, u64);

impl Drop for Forget {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

fn is_bulk(body: &Body) -> bool {
    let Body::Group(message) = body else {
        // Gossip must not delay pings.
        return matches!(body, Body::Gossip(_));
    };
    match &message.kind {
        Some(Kind::Append(append)) => message.in_order || !append.entries.is_empty(),
        Some(Kind::Snapshot(_) | Kind::Offer(_) | Kind::Piece(_) | Kind::EntryPiece(_)) => true,
        _ => false,
    }
}

struct Dialler {
    address: Address,
    connector: Connector,
    caller: Arc<Caller>,
    household: Arc<dyn Household>,
    standings: watch::Sender<Standings>,
    hearing: Hearing,
    address_book: Arc<AddressBook>,
}

/// An open connection to a peer.
struct Opened {
    lanes: Lanes,
    answers: [Streaming<Envelope>; 2],
    /// The peer's start, and the feature level that its build understands.
    start: u64,
    features: u32,
    encrypted: bool,
}

fn refused(address: &str, why: String) -> RpcError {
    let address = address.to_owned();
    RpcError::Refused { address, why }
}

impl Dialler {
    async fn run(self) {
        let mut pause = REDIAL_MIN;
        loop {
            let error = match self.dial().await {
                Ok(opened) => {
                    pause = REDIAL_MIN;
                    let connection = NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed);
                    let why = self.keep(connection, opened).await;
                    info!(
                        node = self.address.node_id,
                        address = self.address.rpc,
                        why,
                        "a peer's connection ended"
                    );
                    // It may only have been the connection: dial at once, and see who accepts.
                    self.hang_up(&why);
                    continue;
                }
                Err(error) => error,
            };
            if matches!(error, RpcError::NobodyThere { .. }) {
                // Its process has ended, so nothing that it said counts any more.
                self.hearing.gone(self.caller.to);
            }
            let why = error.to_string();
            self.hang_up(&why);
            let joins = matches!(error, RpcError::OfNoCluster { .. });
            self.stands(Standing::Dead { why }, joins);
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(REDIAL_MAX);
        }
    }

    /// The peers that answer this broker.
    fn who_answers(&self) -> Vec<DiskId> {
        let standings = self.standings.borrow();
        let alive = standings.iter().filter(|(_, s)| s.is_alive());
        alive.map(|(disk, _)| *disk).collect()
    }

    fn hang_up(&self, why: &str) {
        // Dropping the lanes' senders ends the exchanges; dropping the waiters' ends their calls.
        if let Ok(lanes) = self.caller.lanes.send_replace(Err(why.to_owned())) {
            lanes.waiting.lock().clear();
        }
    }

    /// `joins`: the peer is there and about to join the cluster, which needs no warning.
    fn stands(&self, now: Standing, joins: bool) {
        self.standings.send_if_modified(|all| {
            let before = all.insert(self.caller.to, now.clone());
            if before.as_ref() == Some(&now) {
                return false;
            }
            match &now {
                Standing::Alive { .. } => info!(node = self.address.node_id, "peer is alive"),
                Standing::Dead { .. } if joins && before == Some(Standing::Unknown) => {
                    debug!(node = self.address.node_id, "peer is about to join");
                }
                Standing::Dead { why }
                    if before.is_none_or(|b| !matches!(b, Standing::Dead { .. })) =>
                {
                    warn!(
                        node = self.address.node_id,
                        address = self.address.rpc,
                        why,
                        "peer is dead"
                    );
                }
                _ => {}
            }
            true
        });
    }

    /// Connects, sees who is there, and opens both lanes.
    async fn dial(&self) -> Result<Opened, RpcError> {
        let located = self.locate().await;
        let verified = located.as_ref().ok().map(|(address, _)| address.clone());
        self.address_book.set_verified(self.caller.to, verified);
        let (address, identified) = located?;
        let checked = self.check_compatible(identified);
        let (start, features) = checked.map_err(|why| refused(&address, why))?;
        let (channel, encrypted) = self.connector.channel(&address).await?;
        let (urgent, to_urgent) = mpsc::channel(CALLS);
        let (bulk, to_bulk) = mpsc::channel(CALLS);
        let waiting = Waiting::default();
        let callers = waiting.clone();
        let is_awaited = Box::new(move |call: &Envelope| callers.lock().contains_key(&call.id));
        let opened = async {
            let urgent = self
                .exchange(channel.clone(), to_urgent, Box::new(|_| true))
                .await?;
            let bulk = self.exchange(channel, to_bulk, is_awaited).await?;
            Ok::<_, String>([urgent, bulk])
        };
        let answers = tokio::time::timeout(INTRODUCTION, opened).await;
        let answers = answers.map_err(|_| RpcError::TimedOut {
            address: address.clone(),
            patience: INTRODUCTION,
        })?;
        let answers = answers.map_err(|why| refused(&address, why))?;
        if address != self.address.rpc {
            let (node, registered) = (self.address.node_id, &self.address.rpc);
            info!(
                node,
                address, registered, "connected to a peer at its new address"
            );
        }
        let lanes = Lanes {
            urgent,
            bulk,
            waiting,
        };
        Ok(Opened {
            lanes,
            answers,
            start,
            features,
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
        let announced = self.address_book.announced(self.caller.to)?;
        let trusted = || match &announced.certificate_names {
            Some(names) => self.household.vouch(names, self.caller.to, None).is_ok(),
            None => !self.connector.requires_tls(),
        };
        (announced.address != self.address.rpc && trusted()).then_some(announced.address)
    }

    /// Checks that the broker at `address` belongs to our cluster and has the expected disk.
    async fn identify_at(&self, address: &str) -> Result<IdentifyResponse, RpcError> {
        let us = self.household.identity();
        let client = Client::connect(address, &self.connector).await?;
        let request = IdentifyRequest {
            caller: Some(us.clone()),
        };
        let own = self.address_book.own_address();
        let (answer, _) = client.announce(request, own, INTRODUCTION).await?;
        let Some(them) = answer.broker.as_ref().filter(|b| !b.cluster_id.is_empty()) else {
            let address = address.to_owned();
            return Err(RpcError::OfNoCluster { address });
        };
        if them.cluster_id != us.cluster_id {
            let (theirs, ours) = (&them.cluster_id, us.cluster_id);
            let why = format!("it belongs to cluster `{theirs}`, we to `{ours}`");
            return Err(refused(address, why));
        }
        if disk_of(them) != Some(self.caller.to) {
            return Err(refused(
                address,
                "another disk answers at its address".into(),
            ));
        }
        Ok(answer)
    }

    /// Checks that the peer's build, metadata and disk are compatible with ours. Returns its start,
    /// and the feature level that its build understands.
    fn check_compatible(&self, answer: IdentifyResponse) -> Result<(u64, u32), String> {
        let (us, them) = (self.household.identity(), answer.broker.unwrap_or_default());
        if let Err(misfit) = fit(&us, &them) {
            if let Misfit::OurMetadata { theirs, .. } = misfit {
                self.household.surpassed_by(theirs);
            }
            return Err(misfit.to_string());
        }
        if them.start < self.household.known_start(self.caller.to) {
            return Err("its disk is an older copy of the one we know".into());
        }
        self.household.known_of_us(answer.known_start);
        Ok((them.start, them.feature_version))
    }

    async fn exchange(
        &self,
        channel: Channel,
        calls: mpsc::Receiver<Envelope>,
        is_awaited: IsAwaited,
    ) -> Result<Streaming<Envelope>, String> {
        let mut request = Request::new(stream::empty::<Envelope>());
        let body = Passed::new(Calls::body(calls, is_awaited));
        request.extensions_mut().insert(body);
        *request.metadata_mut() = caller_headers(&*self.household, self.caller.to)?;
        let mut client = BrokerClient::new(Sending(channel))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        match client.exchange(request).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(status.message().to_owned()),
        }
    }

    /// Hands out answers and pings until the connection ends; says why it did.
    async fn keep(&self, connection: u64, opened: Opened) -> String {
        let Opened {
            lanes,
            answers: [mut urgent, mut bulk],
            start,
            features,
            encrypted,
        } = opened;
        let ours = self.household.identity().start;
        let waiting = lanes.waiting.clone();
        let pings = lanes.urgent.clone();
        drop(self.caller.lanes.send_replace(Ok(lanes)));
        let mut ticks = tokio::time::interval(PING_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut heard, mut ticked) = (Instant::now(), Instant::now());
        // The ping that is on its way: its number, and when it was sent.
        let mut pinged: Option<(u64, Instant)> = None;
        let mut reachable = ReachableEncoder::new(features);
        loop {
            let answer = tokio::select! {
                answer = urgent.message() => answer,
                answer = bulk.message() => answer,
                () = self.connector.wants_better_than(encrypted) => {
                    return "rpc.tls is on now".into();
                }
                _ = ticks.tick() => {
                    // If this process was stopped for a while, it heard nobody: that is not the
                    // peer's silence.
                    let is_suspended = self.hearing.heartbeats_are_suspended();
                    if ticked.elapsed() > SILENCE / 2 || is_suspended {
                        heard = Instant::now();
                    }
                    ticked = Instant::now();
                    if is_suspended {
                        continue;
                    }
                    if heard.elapsed() > SILENCE {
                        let why = format!("silent for {SILENCE:?}");
                        self.stands(Standing::Dead { why: why.clone() }, false);
                        return why;
                    }
                    // A lane that is full is tried again at the next tick.
                    if pinged.is_none() && let Ok(slot) = pings.try_reserve() {
                        let id = self.caller.next.fetch_add(1, Ordering::Relaxed);
                        let body = Some(Body::Ping(Ping {
                            start: ours,
                            disk_is_slow: self.hearing.own_disk_is_slow(),
                            hears: reachable.encode(self.who_answers()),
                        }));
                        pinged = Some((id, Instant::now()));
                        slot.send(Envelope { id, body });
                    }
                    continue;
                }
            };
            match answer {
                Ok(Some(envelope)) => {
                    heard = Instant::now();
                    if let Some((_, sent)) = pinged.take_if(|(id, _)| *id == envelope.id) {
                        self.hearing.answered(self.caller.to, sent);
                        let alive = Standing::Alive {
                            connection,
                            start,
                            features,
                            encrypted,
                        };
                        self.stands(alive, false);
                        continue;
                    }
                    let waiter = waiting.lock().remove(&envelope.id);
                    match (waiter, envelope.body) {
                        (Some(waiter), Some(body)) => drop(waiter.send(body)),
                        _ => debug!(id = envelope.id, "an answer nobody waits for any more"),
                    }
                }
                Ok(None) => return "the peer ended it".into(),
                Err(status) => return status.message().to_owned(),
            }
        }
    }
}
