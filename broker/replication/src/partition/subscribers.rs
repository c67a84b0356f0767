//! Tells a reader of many partitions which of them have changed, so that it need not look at the others.
//!
//! A reader subscribes before each read. The next change of the replica's offsets or role, or its removal, puts the reader's
//! token into its [`ReadyQueue`] and ends the subscription. A queue holds no reference to a replica.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Subscriptions of dropped queues are removed when there are this many, or twice as many as the last removal left.
const PRUNE_AT_MIN: usize = 8;

/// With these intervals, full scans take about a thousandth of a core.
const SCAN_INTERVAL_MIN: Duration = Duration::from_secs(1);
const SCAN_INTERVAL_PER_PARTITION: Duration = Duration::from_millis(1);

/// A consumer that names a rack learns from a scan that its follower has fallen behind.
const RACK_SCAN_INTERVAL_MAX: Duration = Duration::from_secs(2);

static NEXT_QUEUE_ID: AtomicU64 = AtomicU64::new(0);

/// The tokens of the partitions that have changed since their last read.
#[derive(Debug)]
pub struct ReadyQueue {
    id: u64,
    tokens: Mutex<BTreeSet<u64>>,
    pushed: Notify,
}

impl ReadyQueue {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            id: NEXT_QUEUE_ID.fetch_add(1, Ordering::Relaxed),
            tokens: Mutex::default(),
            pushed: Notify::new(),
        })
    }

    pub fn push(&self, token: u64) {
        self.tokens.lock().insert(token);
        self.pushed.notify_waiters();
    }

    pub fn take(&self) -> BTreeSet<u64> {
        std::mem::take(&mut self.tokens.lock())
    }

    /// Waits until the queue has a token.
    pub async fn wait(&self) {
        loop {
            let pushed = self.pushed.notified();
            if !self.tokens.lock().is_empty() {
                return;
            }
            pushed.await;
        }
    }
}

/// What the result of a read depends on, besides the partition and the client's position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReadConditions {
    /// The version of the metadata, which has the topics and the ACLs.
    pub metadata: (u32, u64),
    pub leases: (u64, usize),
    pub enforces_acls: bool,
    /// A session can continue on another connection, with another principal.
    pub connection: u64,
    pub committed_only: bool,
    pub has_rack: bool,
}

/// When a reader must look at all its partitions: after a change of the conditions, and at intervals for the few changes that
/// no replica reports, such as a Raft group that has failed.
#[derive(Debug, Default)]
pub struct ScanSchedule {
    last: Option<(ReadConditions, Instant)>,
}

impl ScanSchedule {
    /// Returns whether a scan is due. The caller must then do it.
    pub fn begin_if_due(
        &mut self,
        conditions: ReadConditions,
        partitions: usize,
        now: Instant,
    ) -> bool {
        let count = u32::try_from(partitions).unwrap_or(u32::MAX);
        let mut interval = SCAN_INTERVAL_MIN.max(SCAN_INTERVAL_PER_PARTITION.saturating_mul(count));
        if conditions.has_rack {
            interval = interval.min(RACK_SCAN_INTERVAL_MAX);
        }
        let is_due = self
            .last
            .is_none_or(|(before, at)| before != conditions || now >= at + interval);
        if is_due {
            self.last = Some((conditions, now));
        }
        is_due
    }
}

#[derive(Debug, Default)]
struct Subscriptions {
    /// By queue ID, so each queue has at most one token here.
    by_queue: BTreeMap<u64, (Weak<ReadyQueue>, u64)>,
    prune_at: usize,
    is_closed: bool,
}

/// The readers that wait for one replica.
#[derive(Debug, Default)]
pub struct Subscribers(Mutex<Subscriptions>);

impl Subscribers {
    /// Returns false if it is closed. The token is then in the queue already.
    pub fn subscribe(&self, queue: &Arc<ReadyQueue>, token: u64) -> bool {
        let mut all = self.0.lock();
        if all.is_closed {
            queue.push(token);
            return false;
        }
        if all.by_queue.len() >= all.prune_at.max(PRUNE_AT_MIN) {
            all.by_queue
                .retain(|_, (queue, _)| queue.strong_count() > 0);
            all.prune_at = 2 * all.by_queue.len();
        }
        all.by_queue
            .insert(queue.id, (Arc::downgrade(queue), token));
        true
    }

    /// Call it after the change is visible to readers.
    pub fn notify(&self) {
        let subscribed = std::mem::take(&mut self.0.lock().by_queue);
        for (queue, token) in subscribed.into_values() {
            if let Some(queue) = queue.upgrade() {
                queue.push(token);
            }
        }
    }

    /// A replica is closed when it leaves the registry. A reader that looked it up just before is
    /// then woken immediately.
    pub fn set_closed(&self, is_closed: bool) {
        self.0.lock().is_closed = is_closed;
        self.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::PartitionRegistry;
    use crate::partition::tests::{idempotent_batch, produce};

    #[test]
    fn a_wide_reader_scans_seldom_unless_it_names_a_rack() {
        for (has_rack, expected) in [(false, 2), (true, 10)] {
            let (mut schedule, start) = (ScanSchedule::default(), Instant::now());
            let conditions = ReadConditions {
                has_rack,
                ..ReadConditions::default()
            };
            let seconds = (0..20).map(|second| start + Duration::from_secs(second));
            let scans = seconds.filter(|now| schedule.begin_if_due(conditions, 10_000, *now));
            assert_eq!(scans.count(), expected);
        }
    }

    #[test]
    fn readers_that_come_and_go_do_not_accumulate() {
        let (subscribers, lasting) = (Subscribers::default(), ReadyQueue::new());
        for token in 0..1_000 {
            subscribers.subscribe(&ReadyQueue::new(), token);
            subscribers.subscribe(&lasting, token);
            assert!(subscribers.0.lock().by_queue.len() <= PRUNE_AT_MIN);
        }
        subscribers.notify();
        assert_eq!(lasting.take(), [999].into());
        subscribers.notify();
        assert!(lasting.take().is_empty());
    }

    #[tokio::test]
    async fn a_commit_a_trim_a_role_change_and_a_removal_each_reach_the_reader() {
        let (registry, queue) = (PartitionRegistry::default(), ReadyQueue::new());
        let (_dir, partition) = crate::test_support::open().await;
        registry.insert(partition.clone());
        let subscribe = |token| partition.reader().subscribe(&queue, token);
        let woken = async || {
            queue.wait().await;
            queue.take()
        };
        subscribe(1);
        produce(&partition, idempotent_batch(9, 0)).await.unwrap();
        assert_eq!(woken().await, [1].into());
        subscribe(2);
        partition.replica.move_log_start(1).await.unwrap();
        assert_eq!(woken().await, [2].into());
        subscribe(3);
        let raft = partition.raft();
        raft.role.resign(raft.role().term);
        assert_eq!(woken().await, [3].into());
        assert!(subscribe(4));
        registry.remove(&partition.topic_id(), 0);
        assert_eq!(woken().await, [4].into());
        assert!(!subscribe(5));
        assert_eq!(queue.take(), [5].into());
    }
}
