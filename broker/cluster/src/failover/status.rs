//! Observes replicas for the failover rules, for other brokers and for operators.

use super::host::{TwoReplicaFailover, has_controller};
use super::rules::{Action, ClusterFacts, Obstacle, ReplicaState, is_ready, next_action};
use crate::leaders::group_id::find_replica;
use crate::metadata::machine::METADATA_TOPIC;
use crate::metadata::state::{ClusterState, Topic};
use logd_proto::Uuid;
use logd_proto::collect::CollectBTree;
use logd_proto::rpc::peer as rpc;
use logd_replication::partition::{Partition, PartitionRegistry};
use logd_replication::raft::DiskId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether failover concerns a topic at all.
fn is_concerned(state: &ClusterState, topic: &Topic) -> bool {
    topic.config.single_copy() || state.failovers.has_topic(&topic.id)
}

/// The topics for which [`is_concerned`] holds.
pub(super) fn concerned_topics(state: &ClusterState) -> BTreeSet<Uuid> {
    let indexes = state.indexes();
    let single_copy = indexes.single_copy_topics().iter().copied();
    single_copy.chain(state.failovers.topics()).collect_btree()
}

pub(super) fn is_any_concerned(state: &ClusterState) -> bool {
    !state.indexes().single_copy_topics().is_empty() || state.failovers.topics().next().is_some()
}

/// Applies the rules to an open replica.
pub(super) fn action_of(
    host: &TwoReplicaFailover,
    (state, topic): (&ClusterState, &Topic),
    partition: &Partition,
    has_controller: bool,
    is_suspect: &dyn Fn(DiskId) -> bool,
) -> Action {
    // Read before the log, which a leader can extend only after changing the vote.
    let promised_term = partition.raft().promised_term();
    let election = partition.election_state();
    let is_broken = partition.is_damaged() || partition.raft().failure().is_some();
    let replica = ReplicaState {
        disk: host.metadata.disk(),
        term: election.term,
        promised_term,
        last: election.last,
        voter_sets: &partition.raft().voter_sets(),
        leads: election.leads,
        serving: partition.leadership().serving,
        intact: !is_broken && partition.has_reached_floor(),
        pairing: partition.pairing(),
        holds: &|entry| partition.raft().holds(entry),
    };
    let (index, generation) = (partition.index(), partition.generation());
    let cluster = ClusterFacts {
        permitted: state.permits_failover(topic, index),
        failover: state.failovers.in_generation(&topic.id, index, generation),
        has_controller,
        is_suspect,
    };
    next_action(&replica, &cluster)
}

/// Answers a peer that pairs its replicas, or looks for the next controller.
pub fn replica_statuses(
    host: &TwoReplicaFailover,
    registry: &PartitionRegistry,
    request: &rpc::ReplicaStatusRequest,
) -> rpc::ReplicaStatusResponse {
    let status = |group: &rpc::GroupId| {
        let (election, serving) = if group.topic_id == METADATA_TOPIC[..] {
            (host.metadata.group.election_state(), false)
        } else {
            let partition = find_replica(registry, group)?;
            // A leader's log only grows, so the entry counts if the term is the same before and after.
            let before = partition.leadership();
            let election = partition.election_state();
            let is_unchanged = before.serving && before.term == partition.leadership().term;
            (election, is_unchanged && partition.lease().is_active())
        };
        let has_live_leader = election
            .leader
            .is_some_and(|l| host.detector.has_heartbeat_from(l));
        let (term, index) = election.last;
        Some(rpc::ReplicaStatus {
            votes: election.votes,
            serving,
            has_leader: election.leads || has_live_leader,
            last: Some(rpc::LogId { term, index }),
        })
    };
    let statuses = request.groups.iter().map(|g| status(g).unwrap_or_default());
    rpc::ReplicaStatusResponse {
        statuses: statuses.collect(),
    }
}

/// The status that operators see for a replica of a partition that can fail over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailoverStatus {
    /// It leads alone, so new records are on one disk.
    SingleCopy,
    /// The partition has no leader, and why this replica does not take over.
    Offline(String),
}

impl TwoReplicaFailover {
    /// Whether this broker leads `partition` alone after a failover.
    pub fn is_single_copy(&self, state: &ClusterState, partition: &Partition) -> bool {
        let (topic, index) = (partition.topic_id(), partition.index());
        // Recovered metadata may have forgotten the failover.
        let is_permitted = |topic: &Arc<Topic>| state.permits_failover(topic, index);
        (state.failovers.is_open(&topic, index)
            || state.topic_by_id(&topic).is_some_and(is_permitted))
            && partition.leadership().serving
            && partition.raft().is_only_voter()
    }

    /// Whether the topic lets this replica continue alone, but the replica could not do so yet.
    pub fn is_unpaired(&self, state: &ClusterState, partition: &Partition) -> bool {
        let topic = state.topic_by_id(&partition.topic_id());
        topic.is_some_and(|topic| state.permits_failover(topic, partition.index()))
            && !is_ready(
                self.metadata.disk(),
                partition.pairing(),
                &partition.raft().voter_sets(),
            )
    }

    /// `None` if there is nothing to report.
    pub fn failover_status(
        &self,
        state: &ClusterState,
        partition: &Partition,
    ) -> Option<FailoverStatus> {
        let topic = state.topic_by_id(&partition.topic_id());
        let topic = topic.filter(|topic| is_concerned(state, topic))?;
        if self.is_single_copy(state, partition) {
            return Some(FailoverStatus::SingleCopy);
        }
        if self
            .leadership
            .live_claim(&topic.id, partition.index())
            .is_some()
        {
            return None;
        }
        let is_suspect = |disk| !self.detector.has_heartbeat_from(disk);
        let controller = has_controller(self);
        let obstacle = match action_of(self, (state, topic), partition, controller, &is_suspect) {
            Action::Wait(obstacle) => obstacle,
            Action::AskLeader => Obstacle::Unpaired,
            _ => return None,
        };
        Some(FailoverStatus::Offline(explain(state, obstacle)))
    }
}

fn explain(state: &ClusterState, obstacle: Obstacle) -> String {
    let text = match obstacle {
        Obstacle::Superseded { survivor } => {
            let survivor = match state.node_of(survivor) {
                Some(node) => format!("broker {node}"),
                None => "a disk that has since been replaced".to_owned(),
            };
            return format!(
                "{survivor} continued alone, and may have records that this replica lacks"
            );
        }
        Obstacle::OutdatedDisk => {
            "this replica continued alone, but its log is now shorter; was the data directory restored from a copy?"
        }
        Obstacle::Corrupt => "this replica is corrupt, or lacks records that it had acknowledged",
        Obstacle::Unpaired => {
            "this replica has not been in sync with a leader since it started, so it may lack records"
        }
        Obstacle::OtherVoters => "the other replica failed during a reassignment",
        Obstacle::NoController => "failover needs the controller, and the metadata has no quorum",
    };
    text.to_owned()
}
