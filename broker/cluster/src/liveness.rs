//! The failure detector's results by broker ID, and the brokers that Metadata responses omit.
//!
//! Tools contact every listed broker and wait for each, so unreachable ones are omitted, like Kafka's fenced
//! brokers. A broker omits another only while it reaches a majority, itself included, and none of its peers
//! reaches that one. An isolated broker therefore omits none, which matters because clients keep the last
//! response. A broker that is named as a leader is always listed, and one that was just lost stays listed for
//! librdkafka (`kafka/src/api/metadata.rs`).

use super::metadata_client::MetadataClient;
use logd_proto::collect::CollectBTree;
use logd_replication::peers::{FailureDetector, PeerState};
use logd_replication::raft::DiskId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reachability {
    /// The broker responds, or is this one.
    Direct,
    /// Only a peer reaches the broker.
    Indirect,
    /// No connection attempt has ended yet.
    Unknown,
    Dead,
}

fn unreachable_brokers(brokers: &[(i32, Reachability)]) -> BTreeSet<i32> {
    let direct = brokers
        .iter()
        .filter(|(_, k)| *k == Reachability::Direct)
        .count();
    if direct * 2 <= brokers.len() {
        return BTreeSet::new();
    }
    let dead = brokers.iter().filter(|(_, k)| *k == Reachability::Dead);
    dead.map(|(node, _)| *node).collect_btree()
}

/// Combines the registered brokers with the failure detector.
pub struct BrokerLiveness {
    pub(super) metadata: Arc<MetadataClient>,
    pub(super) detector: FailureDetector,
}

impl BrokerLiveness {
    /// Whether a broker is alive, as far as this one knows.
    pub fn is_alive(&self, node: i32) -> bool {
        let view = self.metadata.view();
        let broker = view.brokers.get(&node);
        broker.is_some_and(|b| self.is_disk_alive(b.replica))
    }

    /// As [`Self::is_alive`], and also true if only this broker's own connections to it fail.
    pub(super) fn is_working(&self, node: i32) -> bool {
        let view = self.metadata.view();
        view.brokers.get(&node).is_some_and(|broker| {
            let disk = broker.replica;
            self.is_disk_alive(disk)
                || (self.detector.has_heartbeat_from(disk)
                    && self.detector.is_reachable_indirectly(disk))
        })
    }

    /// Whether a broker's heartbeats report a slow or full disk.
    pub fn disk_is_slow(&self, node: i32) -> bool {
        let view = self.metadata.view();
        view.brokers.get(&node).is_some_and(|b| {
            if b.replica == self.metadata.disk() {
                self.detector.own_disk_is_slow()
            } else {
                self.detector.disk_is_slow(b.replica)
            }
        })
    }

    /// Whether a broker is alive and its disk keeps up, so that it may be given more.
    pub(super) fn is_healthy(&self, node: i32) -> bool {
        self.is_alive(node) && !self.disk_is_slow(node)
    }

    pub(super) fn is_disk_alive(&self, disk: DiskId) -> bool {
        disk == self.metadata.disk() || self.detector.is_alive(disk)
    }

    /// The brokers whose connection ended less than `age` ago and has not been replaced.
    pub fn recently_disconnected(&self, age: Duration) -> BTreeSet<i32> {
        let view = self.metadata.view();
        let disconnects = self.detector.recent_disconnects(age).into_iter();
        disconnects
            .filter_map(|disk| view.node_of(disk))
            .collect_btree()
    }

    /// The brokers that Metadata responses omit.
    pub fn unreachable_brokers(&self) -> BTreeSet<i32> {
        let (view, detector) = (self.metadata.view(), &self.detector);
        let peer_states = self.detector.states();
        let reachability = view.brokers.values().map(|broker| {
            let disk = broker.replica;
            let reachability = match peer_states.get(&disk) {
                _ if disk == self.metadata.disk() => Reachability::Direct,
                Some(PeerState::Alive { .. }) => Reachability::Direct,
                _ if detector.is_reachable_indirectly(disk) => Reachability::Indirect,
                Some(PeerState::Dead { .. }) => Reachability::Dead,
                Some(PeerState::Unknown) | None => Reachability::Unknown,
            };
            (broker.id, reachability)
        });
        unreachable_brokers(&reachability.collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Reachability::{Dead, Direct, Indirect, Unknown};

    fn omitted(reachability: &[Reachability]) -> Vec<i32> {
        let brokers: Vec<_> = (1..).zip(reachability.iter().copied()).collect();
        unreachable_brokers(&brokers).into_iter().collect()
    }

    #[test]
    fn dead_brokers_are_omitted_while_a_majority_is_reachable() {
        assert_eq!(omitted(&[Direct, Direct, Dead]), [3]);
        assert_eq!(omitted(&[Direct, Dead, Direct, Dead, Direct]), [2, 4]);
        assert!(omitted(&[Direct, Direct, Direct]).is_empty());
    }

    #[test]
    fn an_isolated_broker_omits_none() {
        assert!(omitted(&[Direct, Dead, Dead]).is_empty());
        assert!(omitted(&[Direct, Dead]).is_empty(), "half is no majority");
        assert!(omitted(&[Direct, Indirect, Dead]).is_empty());
        assert!(omitted(&[]).is_empty());
    }

    #[test]
    fn indirectly_reachable_and_unknown_brokers_are_listed() {
        assert!(omitted(&[Direct, Direct, Indirect]).is_empty());
        assert!(omitted(&[Direct, Direct, Unknown]).is_empty());
    }
}
