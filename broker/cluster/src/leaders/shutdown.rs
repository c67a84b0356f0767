//! Gives away a stopping broker's leaderships, and keeps it running until they have successors.

use super::manager::LeadershipManager;
use super::policy::transfer::{ShutdownStep, StoppingReplica, TransferReason, shutdown_step};
use super::transfer::TransferError;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use logd_proto::Uuid;
use logd_replication::partition::Partition;
use logd_replication::raft::DiskId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

/// How long a stopping broker keeps responding after its transfers. A response names the new leader, whereas a closed connection
/// makes a client back off. A transfer to this broker that was decided just before its shutdown also arrives in this time.
const REDIRECT_TIME: Duration = Duration::from_millis(250);

/// Few enough that each transfer is quick, and enough that they share flushes.
const CONCURRENT_TRANSFERS_MAX: usize = 64;

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A shutdown waits for these polls, so with many replicas they are this much more frequent than a background scan.
const POLLS_PER_SCAN: u32 = 40;

#[derive(Default)]
struct ShutdownProgress {
    /// The last term in which this broker has led each partition.
    led: BTreeMap<(Uuid, i32), u64>,
    /// Peers that have refused a probe because they are stopping. Their heartbeats may say so only later.
    stopping: BTreeSet<DiskId>,
    /// How often a partition's probes have timed out.
    timeouts: BTreeMap<(Uuid, i32), u32>,
}

impl ShutdownProgress {
    fn record(&mut self, outcome: Result<(), TransferError>) {
        if let Err(TransferError::Stopping(peer)) = outcome {
            self.stopping.insert(peer);
        }
    }
}

impl LeadershipManager {
    /// Tells the peers to give this broker no leadership. It still votes.
    pub fn announce_shutdown(&self) {
        self.detector.set_stopping();
    }

    /// Transfers all leaderships, until each partition has another leader or cannot have one. Partitions that remain after
    /// `limit` hold an election when this broker is gone.
    pub fn transfer_all(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut progress = ShutdownProgress::default();
            let has_ended = timeout(limit, self.transfer_until_done(&mut progress))
                .await
                .is_ok();
            let moved = progress
                .led
                .iter()
                .filter(|(key, term)| self.has_successor(**key, **term));
            let (handed, of) = (moved.count(), progress.led.len());
            match has_ended {
                true if of == 0 => debug!(handed, "no leadership to transfer"),
                true => info!(handed, of, "leadership transferred"),
                false => warn!(
                    handed,
                    of,
                    "leadership transfer timed out; the remaining partitions will elect new leaders"
                ),
            }
        })
    }

    async fn transfer_until_done(&self, progress: &mut ShutdownProgress) {
        let mut idle_since = Instant::now();
        loop {
            let mut shared = self.registry.all();
            shared.retain(|partition| !partition.raft().is_only_voter());
            let (has_shared, mut is_waiting, mut due) = (!shared.is_empty(), false, Vec::new());
            for partition in shared {
                match shutdown_step(self.observe(&partition, progress)) {
                    ShutdownStep::Transfer => due.push(partition),
                    ShutdownStep::Wait => is_waiting = true,
                    ShutdownStep::Done => {}
                }
            }
            let has_transfers = !due.is_empty();
            self.transfer_round(due, progress).await;
            let keeps_controller = self.give_up_controller(progress).await;
            if has_transfers || is_waiting || keeps_controller {
                idle_since = Instant::now();
            } else if !has_shared && progress.led.is_empty()
                || idle_since.elapsed() >= REDIRECT_TIME
            {
                return;
            }
            sleep(POLL_INTERVAL.max(self.registry.scan_interval(Duration::ZERO) / POLLS_PER_SCAN))
                .await;
        }
    }

    fn observe(&self, partition: &Partition, progress: &mut ShutdownProgress) -> StoppingReplica {
        let (me, raft) = (self.metadata.disk(), partition.raft());
        let (key, role) = ((partition.topic_id(), partition.index()), raft.role());
        let leads = role.leader == Some(me) && partition.election_state().leads;
        if leads {
            progress.led.insert(key, role.term);
        }
        let is_candidate = |disk: &DiskId| {
            *disk != me
                && !progress.stopping.contains(disk)
                && TransferReason::Shutdown.accepts(self.detector.health(*disk))
        };
        StoppingReplica {
            leads,
            is_in_transition: partition.lease().is_transferring()
                || !leads && role.expected == Some(me),
            lacks_successor: progress
                .led
                .get(&key)
                .is_some_and(|term| !self.has_successor(key, *term)),
            has_candidate: raft.voter_sets().iter().flatten().any(is_candidate),
            can_elect: raft.has_majority(|disk| disk == me || self.detector.is_alive(disk)),
        }
    }

    fn has_successor(&self, (topic, index): (Uuid, i32), term: u64) -> bool {
        let claim = self.leaders.get_shared(&topic, index);
        claim.is_some_and(|claim| claim.term > term && claim.node != self.metadata.node_id())
    }

    /// A follower whose probe times out is passed over for the rest of the round, and that partition goes last in the next.
    /// Otherwise its partitions would use up the time of those that could move.
    async fn transfer_round(
        &self,
        mut partitions: Vec<Arc<Partition>>,
        progress: &mut ShutdownProgress,
    ) {
        let key = |partition: &Partition| (partition.topic_id(), partition.index());
        partitions.sort_by_key(|partition| progress.timeouts.get(&key(partition)).copied());
        let excluded = &Mutex::new(progress.stopping.clone());
        let transfers = futures_util::stream::iter(partitions).map(|partition| async move {
            let is_allowed = |disk| !excluded.lock().contains(&disk);
            let outcome = self.transfer_partition(&partition, TransferReason::Shutdown, is_allowed).await;
            if let Err(error) = &outcome {
                debug!(topic = partition.topic(), partition = partition.index(), %error, "leadership transfer failed");
            }
            (key(&partition), outcome)
        });
        let mut transfers = transfers.buffer_unordered(CONCURRENT_TRANSFERS_MAX);
        while let Some((key, outcome)) = transfers.next().await {
            if let Err(TransferError::NotReady(follower)) = outcome {
                excluded.lock().insert(follower);
                *progress.timeouts.entry(key).or_default() += 1;
            }
            progress.record(outcome);
        }
    }

    /// Returns whether this broker is still the controller, although another could be.
    async fn give_up_controller(&self, progress: &mut ShutdownProgress) -> bool {
        if !self.metadata.group.is_serving() {
            return false;
        }
        let is_allowed = |disk| !progress.stopping.contains(&disk);
        let outcome = self
            .transfer_controller(TransferReason::Shutdown, is_allowed)
            .await;
        let may_retry = !matches!(outcome, Err(TransferError::NoCandidate));
        progress.record(outcome);
        may_retry && self.metadata.group.is_serving()
    }
}
