//! The fetch session cache and its eviction rules (KIP-227).
//!
//! The number of sessions and their total number of partitions stay within the limits. A session
//! that has been idle for the eviction age can be evicted by any other. One that is in use but
//! older than that can be evicted by a larger one. A replica's session can always evict a
//! consumer's. The code is pure: the caller supplies the time and random numbers.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// A replica's session can evict a consumer's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Privilege {
    Consumer,
    Replica,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheLimits {
    pub sessions: usize,
    /// The total over all sessions.
    pub partitions: usize,
    /// How long a session is protected from eviction.
    pub eviction_age: Duration,
}

/// The smallest is evicted first.
type Rank = (Privilege, usize, i32);

#[derive(Debug)]
struct Slot<S> {
    session: S,
    privilege: Privilege,
    partitions: usize,
    opened: Instant,
    used: Instant,
}

/// Sessions by ID.
#[derive(Debug)]
pub struct SessionCache<S> {
    limits: CacheLimits,
    slots: HashMap<i32, Slot<S>>,
    partitions: usize,
    evictions: u64,
    by_last_use: BTreeSet<(Instant, i32)>,
    /// Sessions that any larger session may evict.
    evictable_by_all: BTreeSet<Rank>,
    /// Sessions that a replica's session may evict, if it ranks higher.
    evictable_by_replicas: BTreeSet<Rank>,
}

impl<S> SessionCache<S> {
    pub fn new(limits: CacheLimits) -> Self {
        Self {
            limits,
            slots: HashMap::new(),
            partitions: 0,
            evictions: 0,
            by_last_use: BTreeSet::new(),
            evictable_by_all: BTreeSet::new(),
            evictable_by_replicas: BTreeSet::new(),
        }
    }

    /// Applies to new sessions. Existing ones stay until they are evicted.
    pub fn set_limits(&mut self, limits: CacheLimits) {
        self.limits = limits;
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Partitions of all sessions.
    pub fn partitions(&self) -> usize {
        self.partitions
    }

    /// The number of sessions evicted so far.
    pub fn evictions(&self) -> u64 {
        self.evictions
    }

    pub fn get(&self, id: i32) -> Option<&S> {
        self.slots.get(&id).map(|slot| &slot.session)
    }

    /// Adds a session, evicting others if necessary, and returns its ID. `random_id` generates
    /// candidate IDs.
    pub fn insert(
        &mut self,
        now: Instant,
        privilege: Privilege,
        partitions: usize,
        session: S,
        mut random_id: impl FnMut() -> i32,
    ) -> Option<i32> {
        if !self.evict_for_partitions(now, partitions) {
            return None;
        }
        // More than one session is evicted if the limit was lowered.
        while self.slots.len() >= self.limits.sessions {
            if !self.evict_for(now, privilege, partitions) {
                return None;
            }
        }
        let id = loop {
            let id = random_id();
            if id > 0 && !self.slots.contains_key(&id) {
                break id;
            }
        };
        let slot = Slot {
            session,
            privilege,
            partitions,
            opened: now,
            used: now,
        };
        self.add_to_indexes(id, &slot, now);
        self.slots.insert(id, slot);
        Some(id)
    }

    /// Records a use of the session and its current size. Returns false if it does not exist, or
    /// has outgrown the limits and was removed.
    pub fn touch(&mut self, id: i32, now: Instant, partitions: usize) -> bool {
        let Some(mut slot) = self.take(id) else {
            return false;
        };
        if !self.evict_for_partitions(now, partitions) {
            self.evictions += 1;
            return false;
        }
        (slot.used, slot.partitions) = (now, partitions);
        self.add_to_indexes(id, &slot, now);
        self.slots.insert(id, slot);
        true
    }

    pub fn remove(&mut self, id: i32) {
        drop(self.take(id));
    }

    fn take(&mut self, id: i32) -> Option<Slot<S>> {
        let slot = self.slots.remove(&id)?;
        let rank = (slot.privilege, slot.partitions, id);
        self.by_last_use.remove(&(slot.used, id));
        self.evictable_by_all.remove(&rank);
        self.evictable_by_replicas.remove(&rank);
        self.partitions -= slot.partitions;
        Some(slot)
    }

    fn add_to_indexes(&mut self, id: i32, slot: &Slot<S>, now: Instant) {
        let rank = (slot.privilege, slot.partitions, id);
        let is_old = now.duration_since(slot.opened) > self.limits.eviction_age;
        if is_old {
            self.evictable_by_all.insert(rank);
        }
        if is_old || slot.privilege == Privilege::Consumer {
            self.evictable_by_replicas.insert(rank);
        }
        self.by_last_use.insert((slot.used, id));
        self.partitions += slot.partitions;
    }

    /// Evicts only idle sessions, because a large session is worth no more than the many small ones
    /// that it would replace.
    fn evict_for_partitions(&mut self, now: Instant, needed: usize) -> bool {
        let fits = |cache: &Self| cache.partitions + needed <= cache.limits.partitions;
        while !fits(self) && self.evict_unused(now) {}
        fits(self)
    }

    fn evict_for(&mut self, now: Instant, privilege: Privilege, partitions: usize) -> bool {
        self.evict_unused(now) || self.evict_lower_ranked(privilege, partitions)
    }

    fn evict_unused(&mut self, now: Instant) -> bool {
        let oldest = self.by_last_use.first().copied();
        let unused = |used: Instant| now.duration_since(used) > self.limits.eviction_age;
        match oldest.filter(|(used, _)| unused(*used)) {
            Some((_, id)) => self.evict(id),
            None => false,
        }
    }

    fn evict_lower_ranked(&mut self, privilege: Privilege, partitions: usize) -> bool {
        let evictable = match privilege {
            Privilege::Consumer => &self.evictable_by_all,
            Privilege::Replica => &self.evictable_by_replicas,
        };
        match evictable.first().copied() {
            Some(least) if least < (privilege, partitions, 0) => self.evict(least.2),
            _ => false,
        }
    }

    fn evict(&mut self, id: i32) -> bool {
        self.remove(id);
        self.evictions += 1;
        true
    }
}
