//! Which brokers clients are not told of: those that no broker seems to reach.
//!
//! Tools ask every broker they are told of, and wait for each. Kafka leaves out fenced brokers too.
//! Promise: a broker hides another only while it hears a majority of the registered ones, itself
//! included. So a broker that is cut off hides none, which matters because clients keep the last
//! answer. It also hides no broker that one of those it hears can hear.
//! Not here: who leads (`table`). A broker that is named as a leader is always told of; but what it
//! said of its followers holds only while it is alive.

use super::table::Claim;
use crate::cluster::handle::Cluster;
use crate::partition::Partition;
use crate::peers::Standing;
use logd_proto::Uuid;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

/// Long enough for a client to reach the broker that it was told of.
const SUCCESSOR_ROTATION: Duration = Duration::from_secs(3);

/// What is known of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Known {
    /// It answers, or is this one.
    Here,
    /// It does not answer here, but another says that it answers there.
    HereForOthers,
    /// It was not met since this broker's start.
    NotYet,
    Gone,
}

fn away(brokers: &[(i32, Known)]) -> BTreeSet<i32> {
    let here = brokers.iter().filter(|(_, k)| *k == Known::Here).count();
    if here * 2 <= brokers.len() {
        return BTreeSet::new();
    }
    let gone = brokers.iter().filter(|(_, k)| *k == Known::Gone);
    gone.map(|(node, _)| *node).collect()
}

impl Cluster {
    /// The brokers that clients are not told of.
    pub fn away(&self) -> BTreeSet<i32> {
        let (view, hearing) = (self.view(), self.hearing());
        let standings = self.peers.standings();
        let standings = standings.borrow();
        let known = view.brokers.values().map(|broker| {
            let disk = broker.replica;
            let known = match standings.get(&disk) {
                _ if disk == self.disk() => Known::Here,
                Some(Standing::Alive { .. }) => Known::Here,
                _ if hearing.is_heard_elsewhere(disk) => Known::HereForOthers,
                Some(Standing::Dead { .. }) => Known::Gone,
                Some(Standing::Unknown) | None => Known::NotYet,
            };
            (broker.id, known)
        });
        away(&known.collect::<Vec<_>>())
    }

    /// Another voter that may have been elected without this broker's knowledge. The choice rotates, because the
    /// voter may be down.
    pub fn possible_successor(&self, partition: &Partition, now: SystemTime) -> Option<i32> {
        let (view, voters) = (self.view(), partition.members().voters);
        let others = voters.into_iter().filter(|disk| *disk != self.disk());
        let running = others.filter(|disk| self.hearing().may_be_running(*disk));
        let nodes: Vec<i32> = running.filter_map(|disk| view.node_of(disk)).collect();
        let now = now
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let turn = (now.as_secs() / SUCCESSOR_ROTATION.as_secs()) as usize;
        Some(nodes[turn.checked_rem(nodes.len())?])
    }

    /// The last claim of a partition's leader, if this broker hears that leader and a majority of
    /// the voters. Answers about which replicas keep up are based on it.
    pub fn led(&self, topic: &Uuid, index: i32) -> Option<Claim> {
        let view = self.view();
        let there = |node| self.is_alive(node);
        let claim = self.leaders().get(topic, index);
        let claim = claim.filter(|claim| !claim.is_superseded(&view, topic, index));
        claim.filter(|claim| there(claim.node) && claim.may_be_led(&view, there))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Known::{Gone, Here, HereForOthers, NotYet};

    fn told(known: &[Known]) -> Vec<i32> {
        let brokers: Vec<_> = (1..).zip(known.iter().copied()).collect();
        away(&brokers).into_iter().collect()
    }

    #[test]
    fn who_is_gone_is_hidden_while_a_majority_is_heard() {
        assert_eq!(told(&[Here, Here, Gone]), [3]);
        assert_eq!(told(&[Here, Gone, Here, Gone, Here]), [2, 4]);
        assert!(told(&[Here, Here, Here]).is_empty());
    }

    #[test]
    fn who_is_cut_off_hides_nobody() {
        assert!(told(&[Here, Gone, Gone]).is_empty());
        assert!(told(&[Here, Gone]).is_empty(), "half is no majority");
        assert!(told(&[Here, HereForOthers, Gone]).is_empty());
        assert!(told(&[]).is_empty());
    }

    #[test]
    fn whom_others_hear_and_whom_nobody_has_met_yet_are_told_of() {
        assert!(told(&[Here, Here, HereForOthers]).is_empty());
        assert!(told(&[Here, Here, NotYet]).is_empty());
    }
}
