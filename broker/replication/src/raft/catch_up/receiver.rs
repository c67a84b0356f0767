//! Grants credit for catch-up traffic to the leaders of all of a broker's replicas.
//!
//! Requests are served by priority, and then the smallest copy first. So replicas finish one after another, instead of all
//! falling behind together.

use super::window::{CatchUpWindow, WINDOW_BYTES_MIN};
use crate::raft::types::DiskId;
use logd_proto::rpc::v1::CreditRequest;
use logd_proto::rpc::v1::credit_request::Priority;
use logd_storage::{Disk, LogKey};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// How long a request waits for credit. Its leader then asks again.
pub(super) const CREDIT_WAIT: Duration = Duration::from_secs(1);

/// Well below the number of requests that one stream may have in progress.
const WAITERS_MAX: usize = 1_024;
const GRANTS_MAX: usize = 256;

/// Expired grants and a disk that recovers wake no task, so the waiters poll for them.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Unused credit expires, because its leader may be gone.
const GRANT_TIMEOUT: Duration = Duration::from_secs(3);

/// After such a pause, the window and the round-trip times are measured again.
const IDLE_RESET: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskLoad {
    Normal,
    /// A little more would make producers wait.
    NearlySaturated,
    /// The disk refuses appends.
    OverHardLimit,
}

/// What a broker's disk allows for catch-up.
#[derive(Clone)]
pub struct ReceiverLimits {
    pub window_bytes_max: u64,
    pub load: Arc<dyn Fn() -> DiskLoad + Send + Sync>,
    pub has_space_for_learners: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Default for ReceiverLimits {
    fn default() -> Self {
        Self {
            window_bytes_max: 8 << 20,
            load: Arc::new(|| DiskLoad::Normal),
            has_space_for_learners: Arc::new(|| true),
        }
    }
}

impl ReceiverLimits {
    pub fn of(disk: &Disk, tail_budget_bytes: u64, reserve_bytes: u64) -> Self {
        let (for_load, for_space) = (disk.clone(), disk.clone());
        let window_bytes_max = (tail_budget_bytes / 4).max(WINDOW_BYTES_MIN);
        Self {
            window_bytes_max,
            load: Arc::new(move || match &for_load {
                disk if disk.is_over_hard_limit() => DiskLoad::OverHardLimit,
                disk if disk.is_nearly_saturated() => DiskLoad::NearlySaturated,
                _ => DiskLoad::Normal,
            }),
            has_space_for_learners: Arc::new(move || {
                let space = for_space.space();
                let for_producers = (space.total_bytes / 20).min(reserve_bytes.saturating_mul(8));
                // Grants can exceed the window by a quarter, and their bytes may go to both the WAL and a segment.
                let for_grants = window_bytes_max.saturating_mul(3);
                space.free_bytes >= reserve_bytes.saturating_add(for_producers.max(for_grants))
            }),
        }
    }
}

/// The priority, the remaining bytes and the order of arrival.
type QueuePosition = (Reverse<Priority>, u64, u64);

struct CreditWaiter {
    key: LogKey,
    leader: DiskId,
    min_bytes: u64,
    max_bytes: u64,
    granted: oneshot::Sender<u64>,
}

/// Credit whose bytes have not arrived.
struct CreditGrant {
    key: LogKey,
    leader: DiskId,
    bytes: u64,
    granted_at: Instant,
    /// All bytes in flight at that time, these included.
    in_flight: u64,
    /// How much longer than a round trip its first message took.
    link_delay: Option<Duration>,
}

struct CreditState {
    window: CatchUpWindow,
    waiters: BTreeMap<QueuePosition, CreditWaiter>,
    requests: u64,
    last_request: Option<Instant>,
    /// Oldest first.
    grants: VecDeque<CreditGrant>,
    /// Credited bytes that have arrived, and are not yet durable.
    writing_bytes: u64,
    /// For each leader, the shortest time from a grant to its first message.
    round_trips: BTreeMap<DiskId, Duration>,
}

impl CreditState {
    fn enqueue(
        &mut self,
        request: &CreditRequest,
        waiter: CreditWaiter,
        now: Instant,
    ) -> QueuePosition {
        if self
            .last_request
            .replace(now)
            .is_some_and(|last| now - last > IDLE_RESET)
        {
            self.window = CatchUpWindow::new(self.window.bytes_max());
            self.round_trips.clear();
        }
        self.requests += 1;
        let position = (
            Reverse(request.priority()),
            request.remaining_bytes,
            self.requests,
        );
        self.waiters.insert(position, waiter);
        if self.waiters.len() > WAITERS_MAX {
            self.waiters.pop_last();
        }
        position
    }

    fn grant(&mut self, load: DiskLoad, now: Instant) {
        self.grants
            .retain(|grant| grant.bytes > 0 && now - grant.granted_at < GRANT_TIMEOUT);
        let mut in_flight =
            self.writing_bytes + self.grants.iter().map(|grant| grant.bytes).sum::<u64>();
        while self.grants.len() < GRANTS_MAX
            && let Some(first) = self.waiters.first_entry()
        {
            let window = match (load, first.key().0) {
                (DiskLoad::OverHardLimit, _) => return,
                // Producers should rather wait than push a replica out of the ISR.
                (_, Reverse(Priority::InSync)) => self.window.bytes_max(),
                (DiskLoad::NearlySaturated, _) => WINDOW_BYTES_MIN,
                (DiskLoad::Normal, _) => self.window.bytes(),
            };
            // One half of the window is on the link while the disk writes the other.
            let bytes = (window / 2)
                .min(first.get().max_bytes)
                .max(first.get().min_bytes);
            if in_flight > 0 && in_flight + bytes / 2 > window {
                return;
            }
            let CreditWaiter {
                key,
                leader,
                granted,
                ..
            } = first.remove();
            if granted.send(bytes).is_ok() {
                in_flight += bytes;
                self.grants.push_back(CreditGrant {
                    key,
                    leader,
                    bytes,
                    granted_at: now,
                    in_flight,
                    link_delay: None,
                });
            }
        }
    }
}

pub(in crate::raft) struct CatchUpReceiver {
    limits: ReceiverLimits,
    state: Mutex<CreditState>,
}

impl CatchUpReceiver {
    pub fn new(limits: ReceiverLimits) -> Arc<Self> {
        let state = Mutex::new(CreditState {
            window: CatchUpWindow::new(limits.window_bytes_max),
            waiters: BTreeMap::new(),
            requests: 0,
            last_request: None,
            grants: VecDeque::new(),
            writing_bytes: 0,
            round_trips: BTreeMap::new(),
        });
        Arc::new(Self { limits, state })
    }

    pub fn has_space_for_learners(&self) -> bool {
        (self.limits.has_space_for_learners)()
    }

    /// Changes the state, and grants what has become possible.
    fn update<T>(&self, change: impl FnOnce(&mut CreditState, Instant) -> T) -> T {
        let (load, mut state) = ((self.limits.load)(), self.state.lock());
        let now = Instant::now();
        let result = change(&mut state, now);
        state.grant(load, now);
        result
    }

    /// Returns the granted bytes, or `None` if other copies have come first for [`CREDIT_WAIT`].
    pub async fn acquire(
        &self,
        key: LogKey,
        leader: DiskId,
        request: &CreditRequest,
    ) -> Option<u64> {
        let (granted, mut grant) = oneshot::channel();
        // No entry is larger, and the sums cannot overflow.
        let min_bytes = request.min_bytes.min(u32::MAX.into());
        let waiter = CreditWaiter {
            key,
            leader,
            min_bytes,
            max_bytes: request.max_bytes,
            granted,
        };
        let (position, waiters) =
            self.update(|state, now| (state.enqueue(request, waiter, now), state.waiters.len()));
        let deadline = Instant::now() + CREDIT_WAIT;
        while Instant::now() < deadline {
            let poll_at = deadline.min(Instant::now() + POLL_INTERVAL * waiters as u32);
            match timeout_at(poll_at, &mut grant).await {
                Ok(bytes) => return bytes.ok(),
                Err(_) => self.update(|_, _| ()),
            }
        }
        self.update(|state, _| state.waiters.remove(&position));
        grant.try_recv().ok()
    }

    /// Takes back the unused part of a group's latest grant.
    pub fn give_back(&self, key: LogKey, bytes: u64) {
        self.update(|state, _| {
            if let Some(grant) = state.grants.iter_mut().rfind(|grant| grant.key == key) {
                grant.bytes = grant.bytes.saturating_sub(bytes);
            }
        });
    }

    /// Charges a message that has arrived to its group's grants; `None` if the group has none.
    pub fn charge(self: &Arc<Self>, key: LogKey, bytes: u64) -> Option<CreditUse> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        let (mut uncharged, mut sample) = (bytes, None);
        for grant in state
            .grants
            .iter_mut()
            .filter(|grant| grant.key == key && grant.bytes > 0)
        {
            let link_delay = *grant.link_delay.get_or_insert_with(|| {
                let took = now - grant.granted_at;
                let round_trip = state.round_trips.entry(grant.leader).or_insert(took);
                *round_trip = took.min(*round_trip);
                took - *round_trip
            });
            sample = Some((link_delay, grant.in_flight));
            let charged = uncharged.min(grant.bytes);
            (grant.bytes, uncharged) = (grant.bytes - charged, uncharged - charged);
            if uncharged == 0 {
                break;
            }
        }
        let (link_delay, in_flight) = sample?;
        state.writing_bytes += bytes;
        Some(CreditUse {
            receiver: self.clone(),
            bytes,
            in_flight,
            link_delay,
            arrived_at: now,
        })
    }
}

/// Keeps a message's bytes in the window. Drop it when they are durable.
pub(in crate::raft) struct CreditUse {
    receiver: Arc<CatchUpReceiver>,
    bytes: u64,
    in_flight: u64,
    link_delay: Duration,
    arrived_at: Instant,
}

impl Drop for CreditUse {
    fn drop(&mut self) {
        self.receiver.update(|state, now| {
            state.writing_bytes -= self.bytes;
            let delay = self.link_delay + (now - self.arrived_at);
            state.window.record(self.bytes, self.in_flight, delay, now);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::{join, join_all};

    const BATCH: u64 = 1 << 20;

    fn key(partition: u32) -> LogKey {
        LogKey {
            topic: [7; 16],
            partition,
        }
    }

    async fn acquire(
        receiver: &CatchUpReceiver,
        partition: u32,
        priority: Priority,
        remaining_bytes: u64,
    ) -> Option<u64> {
        let request = CreditRequest {
            priority: priority.into(),
            min_bytes: BATCH,
            max_bytes: BATCH,
            remaining_bytes,
            ..CreditRequest::default()
        };
        receiver.acquire(key(partition), 1, &request).await
    }

    #[tokio::test(start_paused = true)]
    async fn repairs_come_before_moves_and_small_copies_before_large_ones() {
        use Priority::{Move, Quorum, Repair};
        let receiver = CatchUpReceiver::new(ReceiverLimits::default());
        assert_eq!(acquire(&receiver, 9, Move, 0).await, Some(BATCH));
        let order = Mutex::new(Vec::new());
        let copies = [
            (0, Move, 1),
            (1, Repair, 9),
            (2, Repair, 5),
            (3, Quorum, 99),
        ]
        .map(async |(partition, priority, remaining)| {
            let bytes = acquire(&receiver, partition, priority, remaining)
                .await
                .unwrap();
            order.lock().push(partition);
            receiver.give_back(key(partition), bytes);
        });
        join(join_all(copies), async {
            receiver.give_back(key(9), BATCH)
        })
        .await;
        assert_eq!(*order.lock(), [3, 2, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn credit_returns_when_its_bytes_are_durable_or_never_arrive() {
        let receiver = CatchUpReceiver::new(ReceiverLimits::default());
        let is_granted = async || acquire(&receiver, 0, Priority::Repair, 0).await.is_some();
        assert!(is_granted().await && !is_granted().await);
        tokio::time::advance(GRANT_TIMEOUT).await;
        assert!(is_granted().await);
        assert!(receiver.charge(key(1), BATCH).is_none());
        let writing = receiver.charge(key(0), BATCH);
        tokio::time::advance(GRANT_TIMEOUT).await;
        assert!(!is_granted().await);
        drop(writing);
        assert!(is_granted().await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_that_would_refuse_the_records_grants_nothing() {
        let receiver = CatchUpReceiver::new(ReceiverLimits {
            load: Arc::new(|| DiskLoad::OverHardLimit),
            ..ReceiverLimits::default()
        });
        assert_eq!(acquire(&receiver, 0, Priority::InSync, 0).await, None);
    }
}
