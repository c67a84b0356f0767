//! Makes this broker's claims: for each partition that it leads, the term, the members and the in-sync
//! replicas.
//!
//! Only a serving leader makes a claim. A new leader does so at once. Members and in-sync replicas are checked
//! every few seconds, because nothing urgent depends on them.

use super::manager::LeadershipManager;
use super::table::Claim;
use logd_proto::Uuid;
use logd_replication::partition::Partition;
use logd_replication::peers::{PeerState, PeerStates};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// A follower is in sync if it is at most this many entries behind.
const IN_SYNC_LAG_MAX: u64 = 1_000;

/// Partitions whose role may have changed.
#[derive(Debug, Default)]
pub struct ClaimQueue {
    due: Mutex<BTreeSet<(Uuid, i32)>>,
    wake: Notify,
}

impl ClaimQueue {
    /// Queues a partition for a new claim. May be called with any lock held.
    pub fn push(&self, topic: Uuid, index: i32) {
        self.due.lock().insert((topic, index));
        self.wake.notify_one();
    }
}

impl LeadershipManager {
    /// Makes claims until it is dropped.
    pub(crate) async fn claim_leaderships(self: Arc<Self>, queue: Arc<ClaimQueue>) {
        let mut peer_states = self.detector.subscribe();
        loop {
            let check_all = tokio::select! {
                biased;
                changed = peer_states.changed() => if changed.is_err() { return } else { true },
                () = queue.wake.notified() => false,
                () = tokio::time::sleep(self.registry.pause(CHECK_INTERVAL)) => true,
            };
            let now = peer_states.borrow_and_update().clone();
            let due = std::mem::take(&mut *queue.due.lock());
            if check_all {
                self.registry.all().iter().for_each(|p| self.claim(&now, p));
            } else {
                let found = due
                    .iter()
                    .filter_map(|(topic, i)| self.registry.get(topic, *i));
                found.for_each(|p| self.claim(&now, &p));
            }
        }
    }

    fn claim(&self, peer_states: &PeerStates, partition: &Partition) {
        let leadership = partition.leadership();
        if !leadership.serving {
            return;
        }
        let me = self.metadata.disk();
        let members = partition.raft().members();
        let is_in_sync = |r: &u64| {
            let alive = peer_states.get(r).is_some_and(PeerState::is_alive);
            *r == me
                || (alive
                    && members.lag(*r) <= IN_SYNC_LAG_MAX
                    && !self.detector.disk_is_stalled(*r))
        };
        let claim = Claim {
            generation: partition.generation(),
            term: leadership.term,
            node: self.metadata.node_id(),
            voters: members.voters.iter().copied().collect(),
            in_sync: members.voters.iter().copied().filter(is_in_sync).collect(),
            learners: members.learners.iter().copied().collect(),
            settled_at: members.settled_at(),
        };
        self.leaders
            .claim(partition.topic_id(), partition.index(), claim);
    }
}
