//! Finds the replicas that have lost their leader, and queues them for the election task.
//!
//! Partition groups have no election timers, so an idle one costs nothing. The failure detector is watched instead. A
//! replica is leaderless when its leader's broker has stopped sending heartbeats or has restarted, and after a restart of
//! all brokers.

use super::group_id::key_of;
use super::manager::LeadershipManager;
use logd_base::watch;
use logd_replication::partition::Partition;
use logd_replication::peers::{HEARTBEAT_CHECK, PeerState, PeerStates, SilentPeers};
use logd_replication::raft::{DiskId, ElectionState};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep};
use tracing::info;

/// The longest pause between two scans, however many partitions there are: nobody can write to a group without a leader.
const SCAN_INTERVAL_MAX: Duration = Duration::from_secs(4);

/// The pause after a change of the peers. A returning one with a higher term may depose leaders just after it reconnects.
const RESCAN_DELAY: Duration = Duration::from_millis(300);

#[derive(Clone)]
pub(super) struct LeaderlessReplica {
    pub partition: Arc<Partition>,
    pub own: ElectionState,
}

impl LeadershipManager {
    /// Those of the `replicas` that are leaderless, or that lack entries and must tell their leader.
    pub(super) async fn leaderless_among(
        &self,
        replicas: &[Arc<Partition>],
    ) -> Vec<LeaderlessReplica> {
        let (me, peer_states) = (self.metadata.disk(), self.detector.states());
        let silent = self.leaderless.silent.lock().clone();
        // A disk that no broker has any more counts as dead.
        let alive = |disk| disk == me || peer_states.contains_key(&disk) && !silent.contains(&disk);
        let mut leaderless = Vec::new();
        for partition in replicas {
            consume_budget().await;
            // Most replicas follow a live leader, which is much cheaper to look up than their election state.
            let leader = partition.raft().role().leader;
            if leader.is_some_and(|disk| disk != me && alive(disk)) && !partition.misses_entries() {
                continue;
            }
            let own = partition.election_state();
            let lost = !own.leads && !own.leader.is_some_and(alive);
            // A leader whose Raft group has stopped informs the others by its pre-vote request.
            let ended = || partition.raft().failure().is_some();
            if lost && (own.votes || partition.may_bootstrap() || ended())
                || partition.misses_entries()
            {
                let partition = partition.clone();
                leaderless.push(LeaderlessReplica { partition, own });
            }
        }
        leaderless
    }
}

/// The part of the replica controller that watches the peers.
pub(crate) struct LeaderLossDetector {
    leadership: Arc<LeadershipManager>,
    peer_states: watch::Receiver<PeerStates>,
    silence: SilentPeers,
    starts: BTreeMap<DiskId, u64>,
    pub next_scan: Instant,
}

impl LeaderLossDetector {
    pub fn new(leadership: Arc<LeadershipManager>) -> Self {
        Self {
            peer_states: leadership.detector.subscribe(),
            leadership,
            silence: SilentPeers::default(),
            starts: BTreeMap::new(),
            next_scan: Instant::now(),
        }
    }

    /// Waits until a peer's state changes, or its heartbeats stop or resume.
    pub async fn peers_changed(&mut self) {
        let (leadership, peer_states) = (&self.leadership, self.leadership.detector.states());
        let silence_changed = async {
            loop {
                let silent = self.silence.update(&peer_states, &leadership.detector);
                if silent != *leadership.leaderless.silent.lock() {
                    return;
                }
                sleep(HEARTBEAT_CHECK).await;
            }
        };
        tokio::select! {
            biased;
            _ = self.peer_states.changed() => {}
            () = silence_changed, if !peer_states.is_empty() => {}
        }
    }

    /// `is_urgent` after a change that may have left many replicas without a leader.
    pub async fn scan(&mut self, replicas: &[Arc<Partition>], is_urgent: bool) {
        let (leadership, peer_states) = (&self.leadership, self.leadership.detector.states());
        let queue = &leadership.leaderless;
        let silent = self.silence.update(&peer_states, &leadership.detector);
        let is_urgent =
            std::mem::replace(&mut *queue.silent.lock(), silent.clone()) != silent || is_urgent;
        for (disk, peer_state) in peer_states {
            if let PeerState::Alive { start, .. } = peer_state
                && self
                    .starts
                    .insert(disk, start)
                    .is_some_and(|was| was < start)
            {
                info!(
                    disk,
                    start, "a peer has restarted; the partitions that it led need an election"
                );
                replicas.iter().for_each(|p| p.raft().on_leader_gone(disk));
            }
        }
        let found = leadership.leaderless_among(replicas).await;
        let keys = found.iter().map(|replica| key_of(&replica.partition));
        queue.keys.lock().extend(keys);
        match (found.is_empty(), is_urgent) {
            (true, _) => {}
            (false, true) => queue.urgent.notify_one(),
            (false, false) => queue.reported.notify_one(),
        }
        self.next_scan = Instant::now()
            + if is_urgent {
                RESCAN_DELAY
            } else {
                SCAN_INTERVAL_MAX
            };
    }
}
