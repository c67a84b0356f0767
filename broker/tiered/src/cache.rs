//! Downloaded sections in memory.
//!
//! One budget covers downloads in flight, cached sections and responses that still refer to them. Readers of a section share
//! one download, which goes on without them: otherwise a bucket that is slower than a fetch's wait would never deliver.

use crate::bucket::Bucket;
use crate::error::{RemoteError, Result};
use crate::format::Section;
use crate::remote_partition::download;
use bytes::Bytes;
use logd_replication::raft::Throttle;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

const REQUESTS_MAX: usize = 64;

/// A response up to this size can be a slice of its connection's read buffer, and would keep all of that alive.
const COPIED_BYTES_MAX: usize = 512 << 10;

/// Downloads that may wait for memory or for their turn.
const LOADING_MAX: usize = 1_024;

const TURN_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a download waits for memory. Nothing signals that a response has been sent, so it polls.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long a failure is reported before the download is tried again.
const FAILURE_TTL: Duration = Duration::from_secs(1);

const IDLE_TTL: Duration = Duration::from_secs(60);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The path and the position.
type Key = (String, u64);

/// The reference count shows whether a reader still uses the bytes.
#[derive(Clone)]
struct Payload(Arc<Bytes>);

impl AsRef<[u8]> for Payload {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

type Outcome = Option<Result<Payload>>;

struct Slot {
    /// `None` during the download.
    outcome: watch::Sender<Outcome>,
    /// Its part of the budget, once that is reserved.
    reserved: usize,
    /// Its part of the read-ahead, until a reader asks for it.
    read_ahead: usize,
    /// No reader has come for it since the download ended.
    is_unread: bool,
    used_at: Instant,
}

impl Slot {
    fn is_evictable(&self) -> bool {
        let is_unused = |outcome: &Result<Payload>| {
            outcome
                .as_ref()
                .map_or(true, |payload| Arc::strong_count(&payload.0) == 1)
        };
        // Readers drop their receiver after they have taken the payload.
        self.outcome.receiver_count() == 0 && self.outcome.borrow().as_ref().is_some_and(is_unused)
    }
}

#[derive(Default)]
struct CacheState {
    slots: BTreeMap<Key, Slot>,
    reserved: usize,
    read_ahead: usize,
    loading: usize,
    /// Downloads get memory in the order of their arrival, so that a large one is not starved.
    memory_queue: VecDeque<(Key, usize)>,
    warned_at: Option<Instant>,
}

impl CacheState {
    fn remove(&mut self, key: &Key) {
        if let Some(slot) = self.slots.remove(key) {
            self.reserved -= slot.reserved;
            self.read_ahead -= slot.read_ahead;
        }
    }

    /// Whether a queued download has its memory. The first one also reserves for those behind it.
    fn poll_memory(&mut self, key: &Key, budget: usize) -> bool {
        if self
            .memory_queue
            .front()
            .is_some_and(|(first, _)| first == key)
        {
            while let Some((next, bytes)) = self.memory_queue.front().cloned()
                && self.try_reserve(&next, bytes, budget)
            {
                self.memory_queue.pop_front();
            }
        }
        self.memory_queue.iter().all(|(waiting, _)| waiting != key)
    }

    /// Evicts the least recently used sections, the unread ones last.
    fn try_reserve(&mut self, key: &Key, bytes: usize, budget: usize) -> bool {
        // A batch above the budget takes most of it, so that a few unsent responses do not hold it up.
        let bytes = bytes.min(budget - budget / 8);
        while self.reserved + bytes > budget {
            let evictable = self.slots.iter().filter(|(_, slot)| slot.is_evictable());
            let oldest = evictable.min_by_key(|(_, slot)| (slot.is_unread, slot.used_at));
            match oldest.map(|(key, _)| key.clone()) {
                Some(oldest) => self.remove(&oldest),
                None => return false,
            }
        }
        if let Some(slot) = self.slots.get_mut(key) {
            slot.reserved = bytes;
            self.reserved += bytes;
        }
        true
    }
}

pub struct SectionCache {
    bucket: Arc<dyn Bucket>,
    budget: usize,
    throttle: Throttle,
    requests: Semaphore,
    state: Mutex<CacheState>,
}

fn key_of(section: &Section) -> Key {
    (section.path.clone(), section.range.start)
}

impl SectionCache {
    pub fn new(bucket: Arc<dyn Bucket>, budget: usize, throttle: Throttle) -> Arc<Self> {
        Arc::new(Self {
            bucket,
            budget,
            throttle,
            requests: Semaphore::new(REQUESTS_MAX),
            state: Mutex::default(),
        })
    }

    pub fn reserved_bytes(&self) -> usize {
        self.state.lock().reserved
    }

    pub fn contains(&self, section: &Section) -> bool {
        self.state.lock().slots.contains_key(&key_of(section))
    }

    /// The section's payload. If it is cached, the first poll returns it.
    pub async fn get(self: &Arc<Self>, section: &Section) -> Result<Bytes> {
        let mut outcome = self.subscribe(section)?;
        loop {
            if let Some(result) = outcome.borrow_and_update().clone() {
                return result.map(Bytes::from_owner);
            }
            outcome.changed().await.map_err(RemoteError::failed)?;
        }
    }

    /// Starts a download that no reader needs yet. These take at most a quarter of the budget; false beyond that.
    pub fn read_ahead(self: &Arc<Self>, section: &Section) -> bool {
        let mut state = self.state.lock();
        if state.slots.contains_key(&key_of(section)) {
            return true;
        }
        let has_room = state.read_ahead + self.charge_of(section) <= self.budget / 4
            && state.loading < REQUESTS_MAX / 2;
        if has_room {
            self.start(&mut state, section, self.charge_of(section));
        }
        has_room
    }

    pub fn evict_idle(&self) {
        let mut state = self.state.lock();
        let idle = state
            .slots
            .iter()
            .filter(|(_, slot)| slot.used_at.elapsed() > IDLE_TTL && slot.is_evictable());
        for key in idle.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            state.remove(&key);
        }
    }

    /// The minimum bounds the number of sections, and the cost of choosing one to evict.
    fn charge_of(&self, section: &Section) -> usize {
        let minimum = (self.budget / 4_096).clamp(4 << 10, 32 << 10);
        minimum.max((section.range.end - section.range.start) as usize)
    }

    /// Downloads in flight take about a quarter of the budget. With more, they would evict finished ones before those are read.
    fn permits_for(&self, section: &Section) -> u32 {
        let permits = self
            .charge_of(section)
            .div_ceil(self.budget / 4 / REQUESTS_MAX);
        permits.min(REQUESTS_MAX / 4) as u32
    }

    fn subscribe(self: &Arc<Self>, section: &Section) -> Result<watch::Receiver<Outcome>> {
        let (state, key) = (&mut *self.state.lock(), key_of(section));
        if let Some(slot) = state.slots.get_mut(&key) {
            if !matches!(*slot.outcome.borrow(), Some(Err(_))) {
                slot.used_at = Instant::now();
            }
            state.read_ahead -= std::mem::take(&mut slot.read_ahead);
            let outcome = slot.outcome.subscribe();
            slot.is_unread = outcome.borrow().is_none();
            // A reader that comes seldom still learns of the failure.
            if matches!(*outcome.borrow(), Some(Err(_))) && slot.used_at.elapsed() > FAILURE_TTL {
                state.remove(&key);
            }
            return Ok(outcome);
        }
        match state.loading < LOADING_MAX {
            true => Ok(self.start(state, section, 0)),
            false => Err(RemoteError::failed("too many downloads are waiting")),
        }
    }

    fn start(
        self: &Arc<Self>,
        state: &mut CacheState,
        section: &Section,
        read_ahead: usize,
    ) -> watch::Receiver<Outcome> {
        let (outcome, receiver) = watch::channel(None);
        state.slots.insert(
            key_of(section),
            Slot {
                outcome,
                reserved: 0,
                is_unread: true,
                read_ahead,
                used_at: Instant::now(),
            },
        );
        state.read_ahead += read_ahead;
        state.loading += 1;
        let (cache, section) = (self.clone(), section.clone());
        tokio::spawn(async move { cache.finish(&section, cache.load(&section).await) });
        receiver
    }

    async fn load(&self, section: &Section) -> Result<Bytes> {
        self.throttle
            .take(section.range.end - section.range.start)
            .await;
        let turn = timeout(
            TURN_TIMEOUT,
            self.requests.acquire_many(self.permits_for(section)),
        )
        .await;
        let _turn = turn
            .map_err(|_| RemoteError::failed("the bucket is too slow for the waiting downloads"))?;
        let key = key_of(section);
        self.state
            .lock()
            .memory_queue
            .push_back((key.clone(), self.charge_of(section)));
        let reserve = async {
            while !self.state.lock().poll_memory(&key, self.budget) {
                sleep(MEMORY_POLL_INTERVAL).await;
            }
        };
        let reserved = timeout(MEMORY_TIMEOUT, reserve).await;
        self.state
            .lock()
            .memory_queue
            .retain(|(waiting, _)| *waiting != key);
        reserved.map_err(|_| RemoteError::failed("all of remote.cache_bytes is in use"))?;
        let payload = download(&*self.bucket, section).await?;
        Ok(match payload.len() <= COPIED_BYTES_MAX {
            true => Bytes::copy_from_slice(&payload),
            false => payload,
        })
    }

    fn finish(&self, section: &Section, result: Result<Bytes>) {
        let state = &mut *self.state.lock();
        state.loading -= 1;
        if let Err(error) = &result
            && state
                .warned_at
                .is_none_or(|at| at.elapsed() > WARNING_INTERVAL)
        {
            state.warned_at = Some(Instant::now());
            tracing::warn!(%error, "cannot read tiered records; consumers wait for them");
        }
        if let Some(slot) = state.slots.get_mut(&key_of(section)) {
            slot.used_at = Instant::now();
            slot.outcome
                .send_replace(Some(result.map(|bytes| Payload(Arc::new(bytes)))));
        }
    }
}
