//! The work that other tasks leave for the replica controller, and for the election task.

use super::group_id::{PartitionKey, key_of};
use logd_proto::Uuid;
use logd_replication::partition::Partition;
use logd_replication::raft::DiskId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{Notify, oneshot};

/// It has each partition at most once, and each transfer only while its caller waits.
#[derive(Default)]
pub struct ReplicaQueue {
    work: Mutex<QueuedWork>,
    wake: Notify,
}

#[derive(Default)]
pub(crate) struct QueuedWork {
    /// Replicas that have opened, or whose role may have changed.
    pub changed: BTreeSet<PartitionKey>,
    /// Partitions in which a follower may have begun to lag.
    pub written: BTreeSet<PartitionKey>,
    pub transfers: Vec<RequestedTransfer>,
    /// Something has changed that concerns all replicas.
    pub needs_scan: bool,
}

pub(crate) struct RequestedTransfer {
    pub replica: Arc<Partition>,
    pub to: DiskId,
    pub result: oneshot::Sender<Result<(), String>>,
}

impl ReplicaQueue {
    /// Has a replica visited at once. It may be called with any lock held.
    pub fn push(&self, topic: Uuid, index: i32) {
        self.add(|work| _ = work.changed.insert((topic, index)));
    }

    /// Includes these partitions in the next periodic check of the ISR.
    pub(crate) fn record_writes(&self, partitions: impl IntoIterator<Item = PartitionKey>) {
        self.work.lock().written.extend(partitions);
    }

    pub(crate) fn request_scan(&self) {
        self.add(|work| work.needs_scan = true);
    }

    pub(crate) fn request_transfer(&self, transfer: RequestedTransfer) {
        self.add(|work| work.transfers.push(transfer));
    }

    fn add(&self, add: impl FnOnce(&mut QueuedWork)) {
        add(&mut self.work.lock());
        self.wake.notify_one();
    }

    pub(crate) fn take(&self) -> QueuedWork {
        std::mem::take(&mut self.work.lock())
    }

    pub(crate) async fn wait(&self) {
        self.wake.notified().await;
    }
}

/// The replicas that may need an election.
#[derive(Debug, Default)]
pub(crate) struct LeaderlessQueue {
    pub(super) keys: Mutex<BTreeSet<PartitionKey>>,
    /// The peers whose silence is confirmed.
    pub(super) silent: Mutex<BTreeSet<DiskId>>,
    /// An election may already be under way in the queued partitions.
    pub(super) reported: Notify,
    /// The peers have changed, so the pre-vote must not wait.
    pub(super) urgent: Notify,
}

impl LeaderlessQueue {
    pub fn report(&self, partition: &Partition) {
        self.keys.lock().insert(key_of(partition));
        self.reported.notify_one();
    }

    pub(super) fn take(&self) -> BTreeSet<PartitionKey> {
        std::mem::take(&mut self.keys.lock())
    }
}
