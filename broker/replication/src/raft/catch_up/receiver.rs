//! Grants credit for catch-up traffic to the leaders of all of a broker's replicas.
//!
//! Requests are served by priority, and then the smallest copy first. So replicas finish one after another, instead of all
//! falling behind together. A grant must fit the disk's window and that of its leader's link. Requests that wait for their own
//! link are passed over, so a slow link delays no other.

use super::window::{CatchUpWindow, WINDOW_BYTES_MIN};
use crate::raft::types::DiskId;
use logd_proto::rpc::peer::CreditRequest;
use logd_proto::rpc::peer::credit_request::Priority;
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
    /// The bytes in the disk's window and in the link's at that time, these included.
    in_flight: u64,
    on_link: u64,
    /// How much longer than a round trip its first message took.
    link_delay: Option<Duration>,
}

/// The link from one leader.
struct LeaderLink {
    /// Limits the granted bytes that have not arrived, by the time that they queue on the link.
    window: CatchUpWindow,
    /// The shortest time from a grant to its first message.
    round_trip: Duration,
    /// How long its latest message has queued.
    delay: Duration,
}

struct CreditState {
    /// Limits the granted bytes that are not durable, by the time that they take to be written, and to pass a queue that
    /// all links share.
    window: CatchUpWindow,
    waiters: BTreeMap<QueuePosition, CreditWaiter>,
    requests: u64,
    last_request: Option<Instant>,
    /// Oldest first.
    grants: VecDeque<CreditGrant>,
    /// Credited bytes that have arrived, and are not yet durable.
    writing_bytes: u64,
    links: BTreeMap<DiskId, LeaderLink>,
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
            self.links.clear();
        }
        self.requests += 1;
        let position = (
            Reverse(request.priority()),
            request.remaining_bytes,
            self.requests,
        );
        self.waiters.insert(position, waiter);
        position
    }

    fn grant(&mut self, load: DiskLoad, now: Instant) {
        self.grants
            .retain(|grant| grant.bytes > 0 && now - grant.granted_at < GRANT_TIMEOUT);
        while self.grants.len() < GRANTS_MAX
            && let Some((position, grant)) = self.next_grant(load, now)
            && let Some(waiter) = self.waiters.remove(&position)
        {
            if waiter.granted.send(grant.bytes).is_ok() {
                self.grants.push_back(grant);
            }
        }
        if self.waiters.len() > WAITERS_MAX {
            self.waiters.pop_last();
        }
    }

    /// The first request that fits its link's window, if it fits the disk's too.
    fn next_grant(&self, load: DiskLoad, now: Instant) -> Option<(QueuePosition, CreditGrant)> {
        let granted = |leader: Option<DiskId>| -> u64 {
            let grants = self.grants.iter();
            let grants = grants.filter(|grant| leader.is_none_or(|leader| grant.leader == leader));
            grants.map(|grant| grant.bytes).sum()
        };
        let mut full_links = Vec::new();
        for (position, waiter) in &self.waiters {
            if full_links.contains(&waiter.leader) {
                continue;
            }
            let link = self.links.get(&waiter.leader);
            let link_window = link.map_or(WINDOW_BYTES_MIN, |link| link.window.bytes());
            let (disk_window, link_window) = match (load, position.0) {
                (DiskLoad::OverHardLimit, _) => return None,
                // Producers should rather wait than push a replica out of the ISR.
                (_, Reverse(Priority::InSync)) => {
                    (self.window.bytes_max(), self.window.bytes_max())
                }
                (DiskLoad::NearlySaturated, _) => (WINDOW_BYTES_MIN, link_window),
                (DiskLoad::Normal, _) => (self.window.bytes(), link_window),
            };
            // One half of a window is on the link while the disk writes the other.
            let bytes = (disk_window.min(link_window) / 2)
                .min(waiter.max_bytes)
                .max(waiter.min_bytes);
            let fits = |used: u64, window: u64| used == 0 || used + bytes / 2 <= window;
            let on_link = granted(Some(waiter.leader));
            if !fits(on_link, link_window) {
                full_links.push(waiter.leader);
                continue;
            }
            let in_flight = self.writing_bytes + granted(None);
            let grant = CreditGrant {
                key: waiter.key,
                leader: waiter.leader,
                bytes,
                granted_at: now,
                in_flight: in_flight + bytes,
                on_link: on_link + bytes,
                link_delay: None,
            };
            return fits(in_flight, disk_window).then_some((*position, grant));
        }
        None
    }

    /// The delay that most links in use have, such as that of this broker's interface. That of a single link may be its own.
    /// The shortest would not do: a link that starts behind a queue takes it for its round trip.
    fn shared_link_delay(&self) -> Duration {
        let in_use = self
            .links
            .iter()
            .filter(|(leader, _)| self.grants.iter().any(|grant| grant.leader == **leader));
        let mut delays: Vec<_> = in_use.map(|(_, link)| link.delay).collect();
        delays.sort_unstable();
        match delays.len() {
            0 | 1 => Duration::ZERO,
            links => delays[(links - 1) / 2],
        }
    }

    /// Moves the bytes of a message from its link's window to the disk. Returns `in_flight` of its last grant.
    fn charge(&mut self, key: LogKey, bytes: u64, now: Instant) -> Option<u64> {
        let (mut uncharged, mut in_flight) = (bytes, None);
        let grants = self.grants.iter_mut();
        for grant in grants.filter(|grant| grant.key == key && grant.bytes > 0) {
            let took = now - grant.granted_at;
            let link = self
                .links
                .entry(grant.leader)
                .or_insert_with(|| LeaderLink {
                    window: CatchUpWindow::new(self.window.bytes_max()),
                    round_trip: took,
                    delay: Duration::ZERO,
                });
            let delay = *grant.link_delay.get_or_insert_with(|| {
                link.round_trip = took.min(link.round_trip);
                took - link.round_trip
            });
            link.delay = delay;
            let charged = uncharged.min(grant.bytes);
            link.window.record(charged, grant.on_link, delay, now);
            in_flight = Some(grant.in_flight);
            (grant.bytes, uncharged) = (grant.bytes - charged, uncharged - charged);
            if uncharged == 0 {
                break;
            }
        }
        in_flight.inspect(|_| self.writing_bytes += bytes)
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
            links: BTreeMap::new(),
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
    pub fn return_credit(&self, key: LogKey, bytes: u64) {
        self.update(|state, _| {
            if let Some(grant) = state.grants.iter_mut().rfind(|grant| grant.key == key) {
                grant.bytes = grant.bytes.saturating_sub(bytes);
            }
        });
    }

    /// Charges a message that has arrived to its group's grants; `None` if the group has none.
    pub fn charge(self: &Arc<Self>, key: LogKey, bytes: u64) -> Option<CreditUse> {
        let (in_flight, link_delay) = self.update(|state, now| {
            Some((state.charge(key, bytes, now)?, state.shared_link_delay()))
        })?;
        Some(CreditUse {
            receiver: self.clone(),
            bytes,
            in_flight,
            link_delay,
            arrived_at: Instant::now(),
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
            receiver.return_credit(key(partition), bytes);
        });
        join(join_all(copies), async {
            receiver.return_credit(key(9), BATCH)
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

    /// Sends batches of 100 KB over a link that carries one at a time, and counts them.
    async fn copy(
        receiver: &Arc<CatchUpReceiver>,
        leader: DiskId,
        partition: u32,
        batches: u64,
        link: &tokio::sync::Mutex<(Duration, u64)>,
    ) {
        let request = CreditRequest {
            min_bytes: 100_000,
            max_bytes: 100_000,
            remaining_bytes: batches * 100_000,
            ..CreditRequest::default()
        };
        for _ in 0..batches {
            while receiver
                .acquire(key(partition), leader, &request)
                .await
                .is_none()
            {}
            let mut link = link.lock().await;
            tokio::time::sleep(link.0).await;
            link.1 += 1;
            drop(link);
            let _writing = receiver.charge(key(partition), request.min_bytes);
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn smaller_copies_on_a_slow_link_do_not_delay_another_leader() {
        let receiver = CatchUpReceiver::new(ReceiverLimits::default());
        let [slow, fast] =
            [200, 1].map(|ms| tokio::sync::Mutex::new((Duration::from_millis(ms), 0)));
        tokio::select! {
            biased;
            _ = join_all((0..8).map(|partition| copy(&receiver, 1, partition, 25, &slow))) => {}
            () = copy(&receiver, 2, 8, 60, &fast) => {}
        }
        let slow_batches = slow.into_inner().1;
        assert!(slow_batches < 10, "it waited for {slow_batches} batches");
    }

    #[tokio::test(start_paused = true)]
    async fn leaders_that_share_a_link_keep_its_queue_short() {
        let receiver = CatchUpReceiver::new(ReceiverLimits::default());
        let link = tokio::sync::Mutex::new((Duration::from_millis(40), 0));
        let mut queued = 0;
        let sample = async {
            for _ in 0..100 {
                tokio::time::sleep(Duration::from_millis(100)).await;
                queued += receiver.state.lock().grants.len();
            }
        };
        tokio::select! {
            _ = join_all((0..16).map(|n| copy(&receiver, n.into(), n, 300, &link))) => unreachable!(),
            () = sample => {}
        }
        assert!(
            queued < 100 * 8,
            "{} batches queue on average",
            queued / 100
        );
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
