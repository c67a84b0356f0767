//! Recovers a partition by force for an operator: asks what all brokers have, chooses the survivor,
//! and carries it out.
//!
//! Promise: every broker is asked each time, also those that seem to be gone. A broker that is
//! alive and does not say what it has holds the recovery up. Nothing is done unless the loss is
//! accepted.
//! Not here: the decision (`cluster::forced_recovery::rules`), and what becomes of it.

use super::{QUERY_TIMEOUT, Ready, status};
use crate::cluster::{ReplicaReport, Topic, decide_recovery};
use logd_proto::rpc::admin::{self as api};
use tonic::Status;

/// A broker's replica, for another broker and for an operator.
pub(super) fn told(held: ReplicaReport) -> api::Replica {
    let electorates = held.voter_sets.into_iter();
    api::Replica {
        node_id: held.node,
        disk: held.disk,
        generation: held.generation,
        last_term: held.last.0,
        last_index: held.last.1,
        end_offset: held.end_offset,
        high_watermark: held.high_watermark,
        term: held.term,
        leads: held.leads,
        votes: held.votes,
        damage: held.damage.unwrap_or_default(),
        electorates: electorates
            .map(|voters| api::Electorate {
                disks: voters.into_iter().collect(),
            })
            .collect(),
    }
}

fn understood(told: api::Replica) -> ReplicaReport {
    let electorates = told.electorates.into_iter();
    ReplicaReport {
        node: told.node_id,
        disk: told.disk,
        generation: told.generation,
        last: (told.last_term, told.last_index),
        end_offset: told.end_offset,
        high_watermark: told.high_watermark,
        term: told.term,
        leads: told.leads,
        votes: told.votes,
        damage: Some(told.damage).filter(|why| !why.is_empty()),
        voter_sets: electorates.map(|e| e.disks.into_iter().collect()).collect(),
    }
}

/// What was heard of a partition's replicas.
struct Heard {
    held: Vec<ReplicaReport>,
    /// Brokers that are there and did not answer.
    silent: Vec<i32>,
    away: Vec<i32>,
}

impl Ready {
    async fn replicas(&self, topic: &Topic, index: i32) -> Heard {
        let request = api::DescribeReplicaRequest {
            topic: topic.name.clone(),
            partition: index,
        };
        let cluster = &self.cluster;
        let responses = cluster
            .for_others(|node| cluster.query_even_if_dead(node, request.clone(), QUERY_TIMEOUT))
            .await;
        let mut replicas: Vec<_> = responses
            .into_iter()
            .map(|(node, response)| (node, response.ok().map(understood)))
            .collect();
        let (local, replica) = (
            self.cluster.node_id(),
            self.cluster.recovery.local_replica(&topic.id, index),
        );
        replicas.insert(
            replicas.partition_point(|(node, _)| *node < local),
            (local, Some(replica)),
        );
        let mut heard = Heard {
            held: Vec::new(),
            silent: Vec::new(),
            away: Vec::new(),
        };
        for (node, answer) in replicas {
            match answer {
                Some(held) => heard.held.push(held),
                None if self.cluster.liveness.is_alive(node) => heard.silent.push(node),
                None => heard.away.push(node),
            }
        }
        heard
    }

    pub(super) async fn recover(
        &self,
        topic: &Topic,
        wanted: &api::RecoverPartitionRequest,
    ) -> Result<api::RecoverPartitionResponse, Status> {
        if !wanted.accept_data_loss && !wanted.dry_run {
            let why = "recovering a partition from one replica loses the records held only by other replicas: accept this \
                 loss, or request a dry run";
            return Err(Status::invalid_argument(why));
        }
        let index = wanted.partition;
        let may_decide = self.cluster.recovery.check_metadata_quorum();
        may_decide.map_err(|e| status::recovered(&e))?;
        let heard = self.replicas(topic, index).await;
        let choice = decide_recovery(&heard.held, &heard.silent, wanted.from);
        let choice = choice.map_err(|e| status::recovery(&e))?;
        let survivor = heard.held.iter().find(|held| held.disk == choice.survivor);
        let checked = self.cluster.recovery.check_backup(
            topic,
            index,
            survivor.map_or(0, |held| held.end_offset),
        );
        checked.await.map_err(Status::failed_precondition)?;
        let target = self
            .cluster
            .recovery
            .recovery_target(topic, index, choice.node);
        let mut answer = api::RecoverPartitionResponse {
            survivor: choice.node,
            target: target.clone(),
            away: heard.away,
            ..api::RecoverPartitionResponse::default()
        };
        let some = heard.held.into_iter().filter(|h| h.last != (0, 0));
        answer.replicas = some.map(told).collect();
        if wanted.dry_run {
            return Ok(answer);
        }
        let decided = self
            .cluster
            .recovery
            .recover(topic, index, choice, target)
            .await;
        let decided = decided.map_err(|e| status::recovered(&e))?;
        (answer.generation, answer.led) = (decided.generation, decided.has_leader);
        Ok(answer)
    }
}
