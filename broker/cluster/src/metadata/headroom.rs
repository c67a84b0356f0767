//! Each broker's share of new replicas when the brokers' load differs widely. Pure.
//!
//! A new replica shows in the load only later. So brokers are ranked by the replicas that they received recently,
//! relative to their shares: a burst of topics is spread in proportion, instead of going to the emptiest broker.

use super::roles::Role;
use super::state::ClusterState;
use logd_proto::collect::CollectBTree;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A broker with at least this fraction of the most free space has a full share.
const SIMILAR_FREE_SPACE: f64 = 0.75;

/// A broker's share shrinks if it exceeds the mean produce traffic by this factor, and by this many bytes per second.
const BUSY_FACTOR: f64 = 1.5;
const BUSY_EXCESS: f64 = 10.0 * 1024.0 * 1024.0;

const SHARE_MIN: f64 = 0.001;

/// How long replicas count as recently placed, at most.
const BASELINE_LIFETIME: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    pub leaders: usize,
    pub replicas: usize,
}

pub type CountsByBroker = BTreeMap<i32, ReplicaCounts>;

pub fn count_replicas(state: &ClusterState) -> CountsByBroker {
    let roles = state.indexes().role_counts();
    let count = |role: Role, node: i32| roles.get(&(role, node)).map_or(0, |n| *n as usize);
    let counts = state.brokers.keys().map(|&node| {
        let (leaders, replicas) = (count(Role::Leader, node), count(Role::Replica, node));
        (node, ReplicaCounts { leaders, replicas })
    });
    counts.collect_btree()
}

/// The counts of a while ago. What a broker has beyond them was placed recently, through whichever broker.
#[derive(Debug, Default)]
pub struct Baseline {
    taken: Option<Instant>,
    counts: CountsByBroker,
}

impl Baseline {
    pub fn update(&mut self, now: Instant, state: &ClusterState) -> CountsByBroker {
        let mut counts = count_replicas(state);
        if self.taken.is_none_or(|at| now - at >= BASELINE_LIFETIME) {
            self.taken = Some(now);
            self.counts.clear();
        }
        // The minimum keeps deleted topics from hiding new ones.
        for (node, count) in &mut counts {
            if let Some(earlier) = self.counts.get(node) {
                count.replicas = count.replicas.min(earlier.replicas);
                count.leaders = count.leaders.min(earlier.leaders);
            }
        }
        self.counts.clone_from(&counts);
        counts
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Resources {
    pub free_bytes: u64,
    pub bytes_in_per_second: u64,
}

/// Fractions of a full share.
#[derive(Debug, Clone, Copy)]
struct Share {
    replicas: f64,
    leaders: f64,
}

/// The default ranks all brokers alike, which leaves placement to counting.
#[derive(Debug, Clone, Default)]
pub struct Headroom {
    shares: BTreeMap<i32, Share>,
    baseline: CountsByBroker,
}

/// Ranks all brokers alike.
pub static EVEN_HEADROOM: Headroom = Headroom {
    shares: BTreeMap::new(),
    baseline: BTreeMap::new(),
};

impl Headroom {
    pub fn new(
        brokers: &BTreeMap<i32, Resources>,
        baseline: impl FnOnce() -> CountsByBroker,
    ) -> Self {
        let most_free = brokers.values().map(|b| b.free_bytes).max().unwrap_or(0) as f64;
        let rates = brokers.values().map(|b| b.bytes_in_per_second as f64);
        let mean_rate = rates.sum::<f64>() / brokers.len().max(1) as f64;
        let share = |broker: &Resources| {
            let (free, rate) = (broker.free_bytes as f64, broker.bytes_in_per_second as f64);
            let is_short = free < most_free * SIMILAR_FREE_SPACE;
            let is_busy = rate > mean_rate * BUSY_FACTOR && rate > mean_rate + BUSY_EXCESS;
            let disk = if is_short { free / most_free } else { 1.0 };
            let traffic = if is_busy { mean_rate / rate } else { 1.0 };
            Share {
                replicas: disk.min(traffic).max(SHARE_MIN),
                leaders: traffic.max(SHARE_MIN),
            }
        };
        let shares: BTreeMap<_, _> = brokers
            .iter()
            .map(|(id, b)| (*id, share(b)))
            .collect_btree();
        if shares.values().all(|share| share.replicas >= 1.0) {
            return Self::default();
        }
        let baseline = baseline();
        Self { shares, baseline }
    }

    pub fn is_uneven(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Of brokers with these counts, the one with the lowest rank should get the next replica.
    pub fn replica_rank(&self, node: i32, replicas: usize) -> u64 {
        let earlier = self.baseline.get(&node).map_or(0, |count| count.replicas);
        let share = self.shares.get(&node);
        share.map_or(self.rank_of_unknown(), |share| {
            rank(replicas.saturating_sub(earlier), share.replicas)
        })
    }

    /// With uneven load, only a broker that is down has no share. It comes last.
    fn rank_of_unknown(&self) -> u64 {
        if self.is_uneven() { u64::MAX } else { 0 }
    }

    /// As [`Headroom::replica_rank`], for preferred leaders.
    pub fn leader_rank(&self, node: i32, leaders: usize) -> u64 {
        let earlier = self.baseline.get(&node).map_or(0, |count| count.leaders);
        let share = self.shares.get(&node);
        share.map_or(self.rank_of_unknown(), |share| {
            rank(leaders.saturating_sub(earlier), share.leaders)
        })
    }
}

fn rank(recent: usize, share: f64) -> u64 {
    ((recent + 1) as f64 * 1_000.0 / share) as u64
}

#[cfg(test)]
#[path = "headroom_tests.rs"]
mod tests;
