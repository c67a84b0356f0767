//! The failure detector: which peers are alive, and which leases hold. It does no I/O; the connections feed it.
//!
//! Each broker sends heartbeats over its own connection, so three facts are kept for a peer:
//!
//! - Its [`PeerState`]: whether our connection to it works.
//! - When its last heartbeat arrived. For [`HEARTBEAT_TIMEOUT`] from then, we vote for no candidate against it.
//! - When we sent the last heartbeat that it acknowledged. That grants us a lease for [`HEARTBEAT_TIMEOUT`].
//!
//! The peer received that heartbeat after we sent it, so it votes for no candidate against us during the lease.
//! A leader therefore cannot have been replaced if it holds leases from a majority, and none has expired since
//! that majority last confirmed it. All times are this machine's monotonic time, which runs on while the
//! process is paused.

use crate::partition::{LeaseSnapshot, PeerLeases};
use crate::raft::DiskId;
use logd_base::watch;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A peer that is silent for this long counts as dead. Also the duration of a lease.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A peer whose acknowledgement is late by no more than this is usually only busy.
const LATE_ACK_GRACE: Duration = Duration::from_secs(1);

/// Limits the list of reachable disks that is kept for a peer.
const REACHABLE_MAX: usize = 1_024;

pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);

/// How often heartbeats are checked. Their absence wakes nobody.
pub const HEARTBEAT_CHECK: Duration = Duration::from_millis(100);

/// How long a peer that still answers must be seen to send no heartbeat. After a pause of this process,
/// every peer seems silent for a moment.
const SILENCE_CONFIRMED: Duration = Duration::from_millis(600);

/// The state of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerState {
    /// No connection attempt has ended yet.
    Unknown,
    /// The peer responds. Each connection has its own number, and each process its own start counter.
    Alive {
        connection: u64,
        start: u64,
        /// The feature level that its build understands.
        features: u32,
        /// The connection uses TLS.
        encrypted: bool,
    },
    Dead {
        why: String,
    },
}

impl PeerState {
    pub fn is_alive(&self) -> bool {
        matches!(self, PeerState::Alive { .. })
    }

    pub fn is_dead(&self) -> bool {
        matches!(self, Self::Dead { .. })
    }

    /// The number of the connection to a live peer.
    pub fn connection(&self) -> Option<u64> {
        match self {
            Self::Alive { connection, .. } => Some(*connection),
            Self::Unknown | Self::Dead { .. } => None,
        }
    }

    pub fn is_encrypted(&self) -> bool {
        matches!(
            self,
            PeerState::Alive {
                encrypted: true,
                ..
            }
        )
    }
}

/// The state of every peer.
pub type PeerStates = BTreeMap<DiskId, PeerState>;

/// What a peer's heartbeats show at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerHealth {
    pub sends_heartbeats: bool,
    /// The peer acknowledges our heartbeats.
    pub grants_lease: bool,
    /// The peer's disk is slow or full.
    pub disk_is_slow: bool,
    pub is_stopping: bool,
}

#[derive(Debug, Clone, Default)]
struct Heartbeats {
    received: Option<Instant>,
    acknowledged: Option<Instant>,
    /// The last heartbeat reported a slow or full disk.
    slow: bool,
    stopping: bool,
    /// The disks that the peer reaches, according to its last heartbeat.
    reachable: BTreeSet<DiskId>,
    /// From its last heartbeat, or its last response to one; 0 if its build reports none.
    metadata_index: u64,
}

impl Heartbeats {
    fn had_recent_lease(&self) -> bool {
        self.acknowledged
            .is_some_and(|at| at.elapsed() < HEARTBEAT_TIMEOUT + LATE_ACK_GRACE)
    }
}

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct FailureDetector {
    states: watch::Sender<PeerStates>,
    peers: Arc<RwLock<BTreeMap<DiskId, Heartbeats>>>,
    /// When the connection to a live peer ended, for each peer that has not responded since.
    disconnects: Arc<RwLock<BTreeMap<DiskId, Instant>>>,
    own_disk_is_slow: Arc<AtomicBool>,
    own_disk_is_stalled: Arc<AtomicBool>,
    heartbeats_suspended: Arc<AtomicBool>,
    is_stopping: Arc<AtomicBool>,
    /// When this process was last seen running, and when it last resumed after a pause.
    running: Arc<RwLock<(Option<Instant>, Option<Instant>)>>,
    lease_expiries: Arc<AtomicU64>,
    own_metadata_index: Arc<AtomicU64>,
}

impl FailureDetector {
    /// Notifies when a peer connects, dies, is added or is removed.
    pub fn subscribe(&self) -> watch::Receiver<PeerStates> {
        self.states.subscribe()
    }

    pub fn states(&self) -> PeerStates {
        self.states.borrow().clone()
    }

    pub fn is_alive(&self, disk: DiskId) -> bool {
        self.connection(disk).is_some()
    }

    /// The number of the connection to a live peer.
    pub fn connection(&self, disk: DiskId) -> Option<u64> {
        self.states.borrow().get(&disk)?.connection()
    }

    pub fn live_peers(&self) -> Vec<DiskId> {
        let states = self.states.borrow();
        let live = states.iter().filter(|(_, state)| state.is_alive());
        live.map(|(disk, _)| *disk).collect()
    }

    pub fn health(&self, disk: DiskId) -> PeerHealth {
        let health = |times: &Heartbeats| PeerHealth {
            sends_heartbeats: is_recent(times.received),
            grants_lease: is_recent(times.acknowledged),
            disk_is_slow: times.slow,
            is_stopping: times.stopping,
        };
        self.peers.read().get(&disk).map(health).unwrap_or_default()
    }

    /// Returns the previous state.
    pub fn set_state(&self, disk: DiskId, state: &PeerState) -> Option<PeerState> {
        match state {
            PeerState::Alive { .. } => _ = self.disconnects.write().remove(&disk),
            PeerState::Unknown | PeerState::Dead { .. } => self.record_disconnect(disk),
        }
        let mut previous = None;
        self.states.send_if_modified(|states| {
            previous = states.insert(disk, state.clone());
            previous.as_ref() != Some(state)
        });
        previous
    }

    /// Records that the connection to a peer has ended. Its state changes only once a new connection has failed.
    pub(super) fn record_disconnect(&self, disk: DiskId) {
        if self.is_alive(disk) {
            let mut disconnects = self.disconnects.write();
            disconnects.entry(disk).or_insert_with(Instant::now);
        }
    }

    /// The peers whose connection ended less than `age` ago and has not been replaced.
    pub fn recent_disconnects(&self, age: Duration) -> Vec<DiskId> {
        let disconnects = self.disconnects.read();
        let recent = disconnects.iter().filter(|(_, at)| at.elapsed() < age);
        recent.map(|(disk, _)| *disk).collect()
    }

    /// Drops the states of disks that are no longer peers. Their leases expire as usual.
    pub(super) fn retain(&self, is_peer: impl Fn(DiskId) -> bool) {
        self.disconnects.write().retain(|disk, _| is_peer(*disk));
        self.states.send_if_modified(|states| {
            let before = states.len();
            states.retain(|disk, _| is_peer(*disk));
            states.len() != before
        });
    }

    /// Records a heartbeat from a peer.
    pub fn record_heartbeat(&self, disk: DiskId, slow: bool, reachable: &[DiskId]) {
        let mut peers = self.peers.write();
        let times = peers.entry(disk).or_default();
        times.received = Some(Instant::now());
        times.slow = slow;
        let reachable = reachable.iter().take(REACHABLE_MAX);
        if !times.reachable.iter().eq(reachable.clone()) {
            times.reachable = reachable.copied().collect();
        }
    }

    /// Sets the index of this broker's metadata that heartbeats and their responses report.
    pub fn set_own_metadata_index(&self, index: u64) {
        self.own_metadata_index.store(index, Ordering::Relaxed);
    }

    pub(super) fn own_metadata_index(&self) -> u64 {
        self.own_metadata_index.load(Ordering::Relaxed)
    }

    pub(super) fn record_metadata_index(&self, disk: DiskId, index: u64) {
        self.peers.write().entry(disk).or_default().metadata_index = index;
    }

    /// The metadata indexes of the peers that have recently sent a heartbeat or responded to one.
    pub fn metadata_indexes(&self) -> Vec<(DiskId, u64)> {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < HEARTBEAT_TIMEOUT);
        let peers = self.peers.read();
        let recent = peers
            .iter()
            .filter(|(_, peer)| is_recent(peer.received) || is_recent(peer.acknowledged));
        recent
            .map(|(disk, peer)| (*disk, peer.metadata_index))
            .collect()
    }

    /// Whether another peer reports that it reaches `disk`.
    pub fn is_reachable_indirectly(&self, disk: DiskId) -> bool {
        !self.peers_that_reach(disk).is_empty()
    }

    /// The peers whose heartbeats arrive, and list `disk` as reachable.
    pub fn peers_that_reach(&self, disk: DiskId) -> Vec<DiskId> {
        let peers = self.peers.read();
        let found = peers.iter().filter(|(peer, times)| {
            **peer != disk && is_recent(times.received) && times.reachable.contains(&disk)
        });
        found.map(|(peer, _)| *peer).collect()
    }

    /// Whether each side acknowledges the other's heartbeats, as far as the peer's last heartbeat to `own_disk` tells.
    /// A follower serves reads on that condition.
    pub fn is_mutually_connected(&self, peer: DiskId, own_disk: DiskId) -> bool {
        self.peers.read().get(&peer).is_some_and(|times| {
            is_recent(times.acknowledged)
                && is_recent(times.received)
                && times.reachable.contains(&own_disk)
        })
    }

    /// Records whether a peer has reported its shutdown, until its next heartbeat.
    pub fn record_stopping(&self, disk: DiskId, stopping: bool) {
        self.peers.write().entry(disk).or_default().stopping = stopping;
    }

    /// From now on, heartbeats report the shutdown, and peers that ask whether this broker is ready to take over a partition
    /// are refused.
    pub fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Sets what this broker's heartbeats report about its disk.
    pub fn set_own_disk_slow(&self, slow: bool) {
        self.own_disk_is_slow.store(slow, Ordering::Release);
    }

    pub fn own_disk_is_slow(&self) -> bool {
        self.own_disk_is_slow.load(Ordering::Acquire) || self.own_disk_is_stalled()
    }

    pub fn set_own_disk_stalled(&self, stalled: bool) {
        self.own_disk_is_stalled.store(stalled, Ordering::Release);
    }

    /// This broker's disk has completed no write for seconds.
    pub fn own_disk_is_stalled(&self) -> bool {
        self.own_disk_is_stalled.load(Ordering::Acquire)
    }

    /// Without heartbeats this broker's leases expire, and its peers replace it. Returns the previous value.
    pub fn suspend_heartbeats(&self, suspended: bool) -> bool {
        self.heartbeats_suspended.swap(suspended, Ordering::AcqRel)
    }

    pub fn heartbeats_are_suspended(&self) -> bool {
        self.heartbeats_suspended.load(Ordering::Acquire)
    }

    /// Called several times a second, to detect pauses of this process.
    pub fn note_running(&self) {
        let (now, mut running) = (Instant::now(), self.running.write());
        if running
            .0
            .replace(now)
            .is_some_and(|seen| now - seen > HEARTBEAT_TIMEOUT)
        {
            running.1 = Some(now);
        }
    }

    /// This process was paused until a moment ago, so it cannot tell yet who has been silent.
    pub fn has_just_resumed(&self) -> bool {
        let (seen, resumed) = *self.running.read();
        seen.is_some_and(|at| at.elapsed() > HEARTBEAT_TIMEOUT)
            || resumed.is_some_and(|at| at.elapsed() < LATE_ACK_GRACE)
    }

    /// A peer reported a slow disk and then fell silent, as one does whose disk hangs.
    pub fn disk_is_stalled(&self, disk: DiskId) -> bool {
        self.disk_is_slow(disk) && !self.has_heartbeat_from(disk)
    }

    /// A peer's process was reachable once, and has not refused a connection since.
    pub fn may_be_running(&self, disk: DiskId) -> bool {
        self.peers.read().contains_key(&disk)
    }

    /// Whether the peer's last heartbeat reported a slow or full disk.
    pub fn disk_is_slow(&self, disk: DiskId) -> bool {
        self.peers.read().get(&disk).is_some_and(|t| t.slow)
    }

    /// Records that a peer acknowledged the heartbeat of the time `sent`, which renews our lease.
    pub fn record_ack(&self, disk: DiskId, sent: Instant) {
        let mut times = self.peers.write();
        let acknowledged = &mut times.entry(disk).or_default().acknowledged;
        if !is_recent(*acknowledged) {
            // Count first, so that a thread that sees the new lease also sees that the old one
            // expired.
            self.lease_expiries.fetch_add(1, Ordering::AcqRel);
        }
        *acknowledged = (*acknowledged).max(Some(sent));
    }

    /// Rises whenever an expired lease is renewed. The peer may have voted for another leader meanwhile, so its
    /// earlier confirmations are void.
    pub fn lease_expiries(&self) -> u64 {
        self.lease_expiries.load(Ordering::Acquire)
    }

    /// A value that changes whenever a lease has expired or was renewed after that.
    pub fn lease_state(&self) -> (u64, usize) {
        let peers = self.peers.read();
        let granted = peers.values().filter(|times| is_recent(times.acknowledged));
        (self.lease_expiries(), granted.count())
    }

    pub fn lease_snapshot(&self) -> LeaseSnapshot {
        let peers = self.peers.read();
        let granted = peers
            .iter()
            .filter(|(_, times)| is_recent(times.acknowledged));
        LeaseSnapshot {
            granted: granted.map(|(disk, _)| *disk).collect(),
            expirations: self.lease_expiries(),
        }
    }

    /// The peer's process has ended, which voids the leases in both directions.
    pub fn forget(&self, disk: DiskId) {
        self.peers.write().remove(&disk);
    }

    /// Whether a heartbeat arrived within [`HEARTBEAT_TIMEOUT`], so that the peer may hold a lease from us.
    pub fn has_heartbeat_from(&self, disk: DiskId) -> bool {
        is_recent(self.peers.read().get(&disk).and_then(|t| t.received))
    }

    /// Whether the peer's last heartbeat arrived less than `age` ago.
    pub fn has_heartbeat_within(&self, disk: DiskId, age: Duration) -> bool {
        let received_at = self.peers.read().get(&disk).and_then(|t| t.received);
        received_at.is_some_and(|at| at.elapsed() < age)
    }

    /// Whether the peer acknowledged a heartbeat that we sent within [`HEARTBEAT_TIMEOUT`].
    pub fn has_lease_from(&self, disk: DiskId) -> bool {
        is_recent(self.peers.read().get(&disk).and_then(|t| t.acknowledged))
    }

    /// Whether the lease holds, or expired so recently that its renewal is probably just late.
    pub fn had_recent_lease_from(&self, disk: DiskId) -> bool {
        let peers = self.peers.read();
        peers.get(&disk).is_some_and(Heartbeats::had_recent_lease)
    }

    /// The peers for which [`Self::had_recent_lease_from`] holds.
    pub fn recent_leases(&self) -> Vec<DiskId> {
        let peers = self.peers.read();
        let recent = peers.iter().filter(|(_, times)| times.had_recent_lease());
        recent.map(|(disk, _)| *disk).collect()
    }
}

impl PeerLeases for FailureDetector {
    fn is_granted(&self, peer: DiskId) -> bool {
        self.has_lease_from(peer)
    }

    fn was_granted_recently(&self, peer: DiskId) -> bool {
        self.had_recent_lease_from(peer)
    }

    fn expirations(&self) -> u64 {
        self.lease_expiries()
    }
}

fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < HEARTBEAT_TIMEOUT)
}

/// What a connection does when a heartbeat is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatTick {
    Send,
    Suspended,
    /// The peer has not responded for [`HEARTBEAT_TIMEOUT`].
    TimedOut,
}

/// Times the responses on one connection.
#[derive(Debug)]
pub struct HeartbeatTimer {
    last_response: Instant,
    last_tick: Instant,
}

impl HeartbeatTimer {
    pub fn new(now: Instant) -> Self {
        Self {
            last_response: now,
            last_tick: now,
        }
    }

    pub fn record_response(&mut self, now: Instant) {
        self.last_response = now;
    }

    /// Called every [`HEARTBEAT_INTERVAL`].
    pub fn tick(&mut self, is_suspended: bool, now: Instant) -> HeartbeatTick {
        // The peer is not to blame for the time in which this process was paused, or sent nothing.
        if now - self.last_tick > HEARTBEAT_TIMEOUT / 2 || is_suspended {
            self.last_response = now;
        }
        self.last_tick = now;
        if is_suspended {
            HeartbeatTick::Suspended
        } else if now - self.last_response > HEARTBEAT_TIMEOUT {
            HeartbeatTick::TimedOut
        } else {
            HeartbeatTick::Send
        }
    }
}

/// Confirms that peers' heartbeats have stopped, whether or not they still acknowledge ours. Each observing
/// task has its own, with the time at which it first saw a heartbeat overdue.
#[derive(Debug, Default)]
pub struct SilentPeers(BTreeMap<DiskId, Instant>);

impl SilentPeers {
    /// Returns the peers whose silence is confirmed.
    pub fn update(
        &mut self,
        peer_states: &PeerStates,
        detector: &FailureDetector,
    ) -> BTreeSet<DiskId> {
        // A peer whose disk hangs has already waited seconds before it fell silent. So the confirmation runs during its
        // lease, and not after it.
        let is_overdue = |disk: DiskId| match detector.disk_is_slow(disk) {
            true => !detector.has_heartbeat_within(disk, HEARTBEAT_TIMEOUT - SILENCE_CONFIRMED),
            false => !detector.has_heartbeat_from(disk),
        };
        self.0
            .retain(|disk, _| peer_states.contains_key(disk) && is_overdue(*disk));
        let mut silent = BTreeSet::new();
        for (disk, peer_state) in peer_states.iter().filter(|(disk, _)| is_overdue(**disk)) {
            let since = self.0.entry(*disk).or_insert_with(Instant::now);
            let is_confirmed = matches!(peer_state, PeerState::Dead { .. })
                || since.elapsed() >= SILENCE_CONFIRMED;
            if is_confirmed && !detector.has_heartbeat_from(*disk) {
                silent.insert(*disk);
            }
        }
        silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disconnect_counts_from_the_end_of_the_connection_until_the_peer_responds() {
        let (detector, age) = (FailureDetector::default(), Duration::from_secs(1));
        let dead = |why: &str| PeerState::Dead { why: why.into() };
        let alive = PeerState::Alive {
            connection: 1,
            start: 1,
            features: 1,
            encrypted: false,
        };
        detector.set_state(2, &dead("never reached"));
        assert!(detector.recent_disconnects(age).is_empty());

        detector.set_state(2, &alive);
        detector.record_disconnect(2);
        for why in ["reset", "refused"] {
            assert_eq!(detector.recent_disconnects(age), [2]);
            tokio::time::advance(age / 2).await;
            detector.set_state(2, &dead(why));
        }
        assert!(detector.recent_disconnects(age).is_empty());

        detector.set_state(2, &alive);
        assert!(detector.recent_disconnects(age * 10).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_and_leases_expire() {
        let detector = FailureDetector::default();
        assert!(!detector.has_heartbeat_from(1) && !detector.has_lease_from(1));
        detector.record_heartbeat(1, true, &[]);
        assert!(detector.disk_is_slow(1) && !detector.disk_is_slow(2));
        detector.record_heartbeat(1, false, &[]);
        assert!(!detector.disk_is_slow(1));
        tokio::time::advance(HEARTBEAT_TIMEOUT / 2).await;
        detector.record_ack(1, Instant::now());
        // A late acknowledgement does not extend the lease.
        detector.record_ack(1, Instant::now() - HEARTBEAT_TIMEOUT);
        assert!(detector.has_heartbeat_from(1) && detector.has_lease_from(1));
        tokio::time::advance(HEARTBEAT_TIMEOUT / 2).await;
        assert!(!detector.has_heartbeat_from(1) && detector.has_lease_from(1));
        assert_eq!(detector.lease_expiries(), 1, "it was never heard before");
        detector.record_ack(1, Instant::now());
        assert_eq!(detector.lease_expiries(), 1);
        tokio::time::advance(HEARTBEAT_TIMEOUT).await;
        assert!(!detector.has_lease_from(1) && detector.had_recent_lease_from(1));
        detector.record_ack(1, Instant::now());
        assert_eq!(detector.lease_expiries(), 2);
        tokio::time::advance(HEARTBEAT_TIMEOUT + LATE_ACK_GRACE).await;
        assert!(!detector.had_recent_lease_from(1));
        detector.forget(1);
        assert!(!detector.has_lease_from(1));
    }

    #[tokio::test(start_paused = true)]
    async fn indirect_reachability_expires_with_the_reporting_peer() {
        let detector = FailureDetector::default();
        detector.record_heartbeat(1, false, &[1, 2]);
        assert!(detector.is_reachable_indirectly(2));
        assert!(!detector.is_reachable_indirectly(1), "its word for itself");
        detector.record_heartbeat(1, false, &[]);
        assert!(!detector.is_reachable_indirectly(2));
        detector.record_heartbeat(1, false, &[2]);
        tokio::time::advance(HEARTBEAT_TIMEOUT).await;
        assert!(!detector.is_reachable_indirectly(2), "it has fallen silent");
    }

    #[tokio::test(start_paused = true)]
    async fn a_mutual_connection_needs_the_peers_report() {
        let (detector, own_disk) = (FailureDetector::default(), 7);
        detector.record_ack(1, Instant::now());
        assert!(!detector.is_mutually_connected(1, own_disk));
        detector.record_heartbeat(1, false, &[2]);
        assert!(!detector.is_mutually_connected(1, own_disk));
        detector.record_heartbeat(1, false, &[2, own_disk]);
        assert!(detector.is_mutually_connected(1, own_disk));
        tokio::time::advance(HEARTBEAT_TIMEOUT).await;
        detector.record_ack(1, Instant::now());
        assert!(!detector.is_mutually_connected(1, own_disk));
    }

    #[test]
    fn a_connection_times_out_only_while_this_process_sends_heartbeats() {
        let at = {
            let start = Instant::now();
            move |tick: u32| start + HEARTBEAT_INTERVAL * tick
        };
        let mut timer = HeartbeatTimer::new(at(0));
        let mut timeout_in = |mut ticks: std::ops::Range<u32>, is_suspended| {
            ticks.find(|tick| timer.tick(is_suspended, at(*tick)) == HeartbeatTick::TimedOut)
        };
        assert_eq!(timeout_in(1..20, false), Some(8));
        assert_eq!(timeout_in(20..40, false), Some(28), "after a pause");
        assert_eq!(timeout_in(29..50, true), None);
        assert_eq!(timeout_in(50..70, false), Some(57));
    }

    /// The time from a peer's last heartbeat to its confirmed silence, if this process pauses after that heartbeat.
    async fn detection_time(
        peer_state: PeerState,
        disk_is_slow: bool,
        pause: Duration,
    ) -> Duration {
        let (detector, peer_states) = (FailureDetector::default(), [(1, peer_state)].into());
        let (mut peers, began) = (SilentPeers::default(), Instant::now());
        detector.record_heartbeat(1, disk_is_slow, &[]);
        tokio::time::advance(pause).await;
        while peers.update(&peer_states, &detector).is_empty() {
            tokio::time::advance(HEARTBEAT_CHECK).await;
        }
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn silence_needs_an_expired_lease_and_time_to_confirm_it() {
        let dead = PeerState::Dead { why: String::new() };
        let (none, long) = (Duration::ZERO, HEARTBEAT_TIMEOUT * 2);
        for (peer_state, disk_is_slow, pause, expected) in [
            (
                PeerState::Unknown,
                false,
                none,
                HEARTBEAT_TIMEOUT + SILENCE_CONFIRMED,
            ),
            (PeerState::Unknown, true, none, HEARTBEAT_TIMEOUT),
            (PeerState::Unknown, true, long, long + SILENCE_CONFIRMED),
            (dead, true, none, HEARTBEAT_TIMEOUT),
        ] {
            assert_eq!(
                detection_time(peer_state, disk_is_slow, pause).await,
                expected
            );
        }
    }
}
