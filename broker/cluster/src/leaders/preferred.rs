//! When leadership may return to preferred leaders, the first of each partition's replicas.
//!
//! A broker leads nothing after an outage. Nothing waits for the return, so it proceeds a few partitions at a
//! time, and only to brokers that have stayed connected and have caught up everywhere.

use super::manager::LeadershipManager;
use super::policy::transfer::TransferReason;
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Paces the return of leaderships.
pub(crate) struct PreferredLeaderChecks {
    next: Instant,
    /// The connection to each live peer, and when it was first seen.
    connections: BTreeMap<DiskId, (u64, Instant)>,
}

impl PreferredLeaderChecks {
    pub fn new(leadership: &LeadershipManager, now: Instant) -> Self {
        Self {
            next: now + leadership.registry.scan_interval(CHECK_INTERVAL),
            connections: BTreeMap::new(),
        }
    }

    pub fn next(&self) -> Instant {
        self.next
    }

    /// The peers that may get leaderships back now. There are none between two checks.
    pub fn eligible(&mut self, leadership: &LeadershipManager, now: Instant) -> BTreeSet<DiskId> {
        if now < self.next {
            return BTreeSet::new();
        }
        self.next = now + leadership.registry.scan_interval(CHECK_INTERVAL);
        let states = leadership.detector.states();
        let current = states.into_iter().filter_map(|(disk, state)| {
            let connection = state.connection()?;
            let known = self.connections.get(&disk);
            let known = known.filter(|(known, _)| *known == connection);
            Some((disk, *known.unwrap_or(&(connection, now))))
        });
        self.connections = current.collect();
        // A disk that is catching up is busy, so the partitions that it led would have to wait.
        let catching_up = leadership
            .leaders
            .catching_up(|topic, index| leadership.live_claim(topic, index).is_some());
        let delay = leadership.metadata.leader_return_delay();
        let eligible = self.connections.iter().filter(|(disk, (_, since))| {
            now - *since >= delay
                && !catching_up.contains(disk)
                && TransferReason::PreferredLeader.accepts(leadership.detector.health(**disk))
        });
        eligible.map(|(disk, _)| *disk).collect()
    }

    /// Only the search for work gets rarer with the number of replicas. Otherwise the return would take quadratic time.
    pub fn record_transfer(&mut self, now: Instant) {
        self.next = self.next.min(now + CHECK_INTERVAL);
    }
}
