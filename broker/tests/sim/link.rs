//! A broker's ways to the others, as `peers` keeps them, on the simulated network: pings, who is alive,
//! calls only to whom it is connected.
//!
//! The timing is the product's; what a socket would say is said by the network.

use crate::FOUNDERS;
use crate::net::{Answer, Outbox, Outgoing, unreachable};
use futures_util::future::BoxFuture;
use logd::cluster::{BUILD, ElectionHost};
use logd::partition::Partition;
use logd::peers::{
    FailureDetector, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, HeartbeatTick, HeartbeatTimer,
    PeerState, PeerStates,
};
use logd::raft::{CallError, DiskId, Transport};
use logd_base::watch;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1::group_message::Kind;
use logd_proto::rpc::v1::{self as rpc, GroupMessage, Ping};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, MissedTickBehavior};

/// Everything that the links of one broker share.
#[derive(Clone)]
pub struct Links {
    pub disk: DiskId,
    pub start: u64,
    /// A longer payload is sent ahead of its append.
    pub inline_bytes_max: usize,
    pub outbox: Outbox,
    pub detector: FailureDetector,
    connected: Arc<Mutex<BTreeSet<DiskId>>>,
    leaderless_reported: Arc<Notify>,
}

impl Links {
    pub fn new(disk: DiskId, start: u64, inline_bytes_max: usize) -> Self {
        Self {
            disk,
            start,
            inline_bytes_max,
            outbox: Outbox::default(),
            detector: FailureDetector::default(),
            connected: Arc::default(),
            leaderless_reported: Arc::default(),
        }
    }

    fn ask(&self, to: DiskId, body: Body) -> oneshot::Receiver<Answer> {
        let (reply, answer) = oneshot::channel();
        self.outbox.put(Outgoing::Request { to, body, reply });
        answer
    }

    pub fn call_body(
        &self,
        to: DiskId,
        body: Body,
        patience: Duration,
    ) -> BoxFuture<'static, Answer> {
        if !self.connected.lock().contains(&to) {
            return Box::pin(std::future::ready(Err(unreachable(to))));
        }
        let answer = self.ask(to, body);
        Box::pin(async move {
            match tokio::time::timeout(patience, answer).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(_)) => Err(unreachable(to)),
                Err(_) => Err(CallError::TimedOut { to, patience }),
            }
        })
    }

    fn set_state(&self, of: DiskId, now: PeerState) {
        self.detector.set_state(of, &now);
    }

    fn is_dead(&self, peer: DiskId, why: &str) {
        self.connected.lock().remove(&peer);
        let why = why.to_owned();
        self.set_state(peer, PeerState::Dead { why });
    }

    /// Pings one peer for ever.
    pub async fn keep(self, peer: DiskId) {
        self.set_state(peer, PeerState::Unknown);
        let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut timer = HeartbeatTimer::new(Instant::now());
        let mut pinged: Option<(Instant, oneshot::Receiver<Answer>)> = None;
        let (mut connection, mut start) = (0, 0);
        loop {
            let answered = async {
                match &mut pinged {
                    Some((sent, answer)) => (*sent, answer.await),
                    None => std::future::pending().await,
                }
            };
            let (sent, answer) = tokio::select! {
                biased;
                answered = answered => answered,
                _ = ticks.tick() => {
                    match timer.tick(self.detector.heartbeats_are_suspended(), Instant::now()) {
                        HeartbeatTick::Send => {}
                        HeartbeatTick::Suspended => continue,
                        HeartbeatTick::TimedOut => self.is_dead(peer, "silent"),
                    }
                    pinged = pinged.filter(|(sent, _)| sent.elapsed() < HEARTBEAT_TIMEOUT);
                    if pinged.is_none() {
                        let (start, disk_is_slow) = (self.start, self.detector.own_disk_is_slow());
                        let ping = Body::Ping(Ping { start, disk_is_slow, ..Ping::default() });
                        pinged = Some((Instant::now(), self.ask(peer, ping)));
                    }
                    continue;
                }
            };
            pinged = None;
            match answer {
                Ok(Ok(Body::Ping(pong))) => {
                    timer.record_response(Instant::now());
                    if start != pong.start || self.connected.lock().insert(peer) {
                        connection += 1;
                        start = pong.start;
                        self.connected.lock().insert(peer);
                    }
                    self.detector.record_ack(peer, sent);
                    let features = BUILD.number();
                    self.set_state(
                        peer,
                        PeerState::Alive {
                            connection,
                            start,
                            features,
                            encrypted: false,
                        },
                    );
                }
                // Its process has ended, so nothing that it said counts any more.
                Ok(Err(CallError::Refused { why, .. })) => {
                    self.detector.forget(peer);
                    self.is_dead(peer, &why);
                }
                // The connection broke; it is dialled again.
                _ => {}
            }
        }
    }
}

impl Transport for Links {
    fn call(
        &self,
        message: GroupMessage,
        patience: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        let to = message.to;
        let answer = self.call_body(to, Body::Group(message), patience);
        Box::pin(async move {
            let kind = match answer.await? {
                Body::Group(answer) => answer.kind,
                _ => None,
            };
            match kind {
                Some(Kind::Refused(why)) => Err(CallError::Refused { to, why }),
                Some(kind) => Ok(kind),
                None => Err(unreachable(to)),
            }
        })
    }

    fn together_bytes_max(&self, _: DiskId) -> usize {
        self.inline_bytes_max
    }
}

impl ElectionHost for Links {
    fn disk(&self) -> DiskId {
        self.disk
    }

    fn may_vote(&self) -> bool {
        true
    }

    fn peer_states(&self) -> watch::Receiver<PeerStates> {
        self.detector.subscribe()
    }

    fn detector(&self) -> &FailureDetector {
        &self.detector
    }

    fn leaderless_reported(&self) -> &Notify {
        &self.leaderless_reported
    }

    fn pre_vote(
        &self,
        of: DiskId,
        orphans: rpc::Orphans,
        patience: Duration,
    ) -> BoxFuture<'static, Result<rpc::Outlooks, CallError>> {
        let answer = self.call_body(of, Body::Orphans(orphans), patience);
        Box::pin(async move {
            match answer.await? {
                Body::Outlooks(outlooks) => Ok(outlooks),
                _ => Err(unreachable(of)),
            }
        })
    }

    fn preference(&self, partition: &Partition) -> Vec<DiskId> {
        let mut disks = FOUNDERS.to_vec();
        disks.rotate_left(partition.index() as usize % FOUNDERS.len());
        disks
    }
}
