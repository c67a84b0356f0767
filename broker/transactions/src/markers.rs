//! Writes a transaction's markers to its partitions, wherever they are led.
//!
//! Partitions are retried until they have the marker or the shard is unloaded; one without a leader
//! does not hold up the others, and deleted ones are skipped. A deposed coordinator writes nothing,
//! because the producer may have begun its next transaction. Each request names the leader's term
//! and has no effect in another.

use crate::host::TransactionHost;
use crate::metadata::{Name, TransactionState};
use crate::shard::PendingMarkers;
use futures_util::future::join_all;
use logd_base::backoff::Backoff;
use logd_coordinator::Lease;
use logd_groups::OFFSETS_TOPIC;
use logd_proto::Uuid;
use logd_proto::rpc::peer as rpc;
use logd_proto::rpc::peer::envelope::Body;
use logd_replication::partition::{AppendError, Clock, MarkerRequest, Partition};
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// How long a peer or a group coordinator may take to commit markers.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A topic that stays unknown for this long was deleted. Until then, the local metadata may lag.
const DELETED_AFTER: Duration = Duration::from_secs(10);

type TopicPartition = (Name, i32);

/// For each broker, the partitions that it leads.
type ByLeader = BTreeMap<DiskId, Vec<(TopicPartition, rpc::LedPartition)>>;

pub(super) struct MarkerWriter {
    pub host: Arc<dyn TransactionHost>,
    pub groups: Arc<logd_groups::GroupCoordinator>,
    pub clock: Clock,
}

impl MarkerWriter {
    /// Returns when every partition of the transaction has committed its marker.
    pub async fn write_all(&self, pending: &PendingMarkers, lease: &Lease) {
        let mut remaining = BTreeSet::new();
        for (topic, indexes) in &pending.metadata.partitions {
            remaining.extend(indexes.iter().map(|index| (topic.clone(), *index)));
        }
        let started = Instant::now();
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut leader_changes = self.host.leader_changes();
        loop {
            leader_changes.mark_unchanged();
            if started.elapsed() >= DELETED_AFTER && self.host.has_metadata_leader() {
                self.skip_deleted(&mut remaining);
            }
            let send = |leader, partitions| self.send(leader, request(pending, partitions));
            for written in fan_out(self.by_leader(&remaining), lease.is_held(), send).await {
                remaining.remove(&written);
            }
            if remaining.is_empty() {
                return;
            }
            drop(timeout(backoff.advance(), leader_changes.changed()).await);
        }
    }

    fn topic_id(&self, (topic, index): &TopicPartition) -> Option<Uuid> {
        let topic = self.host.topic(topic)?;
        (0..topic.partitions).contains(index).then_some(topic.id)
    }

    fn skip_deleted(&self, partitions: &mut BTreeSet<TopicPartition>) {
        for (topic, partition) in partitions.extract_if(.., |p| self.topic_id(p).is_none()) {
            tracing::info!(%topic, partition, "skipping the transaction marker of a deleted partition");
        }
    }

    fn by_leader(&self, partitions: &BTreeSet<TopicPartition>) -> ByLeader {
        let mut by_leader = ByLeader::new();
        for partition @ (_, index) in partitions {
            if let Some(topic) = self.topic_id(partition)
                && let Some(leader) = self.host.leader(topic, *index)
            {
                let target = rpc::LedPartition {
                    topic_id: topic.to_bytes().to_vec().into(),
                    partition: index.unsigned_abs(),
                    term: leader.term,
                };
                by_leader
                    .entry(leader.disk)
                    .or_default()
                    .push((partition.clone(), target));
            }
        }
        by_leader
    }

    /// Returns, for each partition of the request, whether it committed the marker.
    async fn send(&self, leader: DiskId, request: rpc::EndTransaction) -> Vec<bool> {
        if leader == self.host.disk() {
            return self.write_requested(&request).await;
        }
        let request = Body::EndTransaction(request);
        match self.host.call_peer(leader, request, WRITE_TIMEOUT).await {
            Ok(Body::TransactionEnded(response)) => response.ended,
            _ => Vec::new(),
        }
    }

    /// Serves a coordinator's request for partitions that this broker leads.
    pub async fn write_requested(&self, request: &rpc::EndTransaction) -> Vec<bool> {
        let marker = MarkerRequest {
            producer_id: request.producer_id,
            epoch: i16::try_from(request.producer_epoch).unwrap_or(-1),
            bumps_epoch: request.raises_epoch,
            commits: request.commits,
            coordinator_epoch: request.coordinator_epoch,
            transaction_number: request.round,
            first_offset: None,
            timestamp: (self.clock)(),
        };
        let writes = request.partitions.iter().map(|target| async move {
            match self.replica(target) {
                Some(partition) => self.write_local(&partition, marker, target.term).await,
                None => false,
            }
        });
        join_all(writes).await
    }

    fn replica(&self, target: &rpc::LedPartition) -> Option<Arc<Partition>> {
        let topic = Uuid::from_bytes(target.topic_id[..].try_into().ok()?);
        self.host
            .registry()
            .get(&topic, target.partition.try_into().ok()?)
    }

    /// Ends a transaction in a partition that this broker leads in `term`. False if it must be retried.
    pub async fn write_local(
        &self,
        replica: &Arc<Partition>,
        marker: MarkerRequest,
        term: u64,
    ) -> bool {
        let leadership = replica.leadership();
        if leadership.term != term {
            return false;
        }
        let (topic, partition) = (replica.topic(), replica.index());
        if topic == OFFSETS_TOPIC {
            let written = self
                .groups
                .end_transaction(partition, marker, Some(leadership.epoch));
            return matches!(timeout(WRITE_TIMEOUT, written).await, Ok(Ok(())));
        }
        match replica
            .writer()
            .end_transaction(marker, Some(term), Arc::default())
            .await
        {
            Ok(()) => true,
            // The open transaction is a later one.
            Err(why @ AppendError::InvalidProducerEpoch { .. }) => {
                tracing::warn!(topic, partition, %why, "a transaction marker is no longer needed");
                true
            }
            // A deposed coordinator stops by itself. A current one must not count this as written.
            Err(why @ AppendError::OutdatedCoordinator { .. }) => {
                tracing::error!(topic, partition, producer = marker.producer_id, %why, "a transaction marker was refused");
                false
            }
            Err(_) => false,
        }
    }
}

fn request(pending: &PendingMarkers, partitions: Vec<rpc::LedPartition>) -> rpc::EndTransaction {
    let metadata = &pending.metadata;
    rpc::EndTransaction {
        producer_id: metadata.producer_id,
        producer_epoch: metadata.epoch.into(),
        raises_epoch: metadata.new_epochs,
        commits: metadata.state == TransactionState::PrepareCommit,
        coordinator_epoch: pending.coordinator_epoch,
        round: metadata.round,
        partitions,
    }
}

/// Sends to all leaders at once, and returns the partitions that committed the marker.
///
/// The lease is checked after the leaders' terms are fixed. So a leader that is elected after this
/// coordinator was deposed gets no request for its term.
async fn fan_out<F: Future<Output = Vec<bool>>>(
    by_leader: ByLeader,
    holds_lease: impl Future<Output = bool>,
    send: impl Fn(DiskId, Vec<rpc::LedPartition>) -> F,
) -> Vec<TopicPartition> {
    if !holds_lease.await {
        return Vec::new();
    }
    let (mut partitions, mut requests) = (Vec::new(), Vec::new());
    for (leader, led) in by_leader {
        let (names, targets): (Vec<_>, Vec<_>) = led.into_iter().unzip();
        partitions.push(names);
        requests.push(send(leader, targets));
    }
    let responses = join_all(requests).await;
    let results = partitions.into_iter().zip(responses);
    let results = results.flat_map(|(names, written)| names.into_iter().zip(written));
    results
        .filter_map(|(name, written)| written.then_some(name))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    #[tokio::test]
    async fn a_deposed_coordinator_sends_no_markers() {
        let partition = |index| (("t".into(), index), rpc::LedPartition::default());
        for (holds_lease, written) in [(false, vec![]), (true, vec![partition(1).0])] {
            let leaders = ByLeader::from([(2, vec![partition(0), partition(1)])]);
            let send = |_, _| {
                assert!(holds_lease);
                ready(vec![false, true])
            };
            assert_eq!(fan_out(leaders, ready(holds_lease), send).await, written);
        }
    }
}
