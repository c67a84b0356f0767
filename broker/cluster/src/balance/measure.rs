//! Measures this broker's replicas, and asks other brokers for their measurements.

use super::reports::{BrokerReport, LoadPlanError};
use crate::admin::reassignments::ReassignmentAdmin;
use crate::leaders::table::LeaderTable;
use crate::liveness::BrokerLiveness;
use crate::metadata::command::BrokerInfo;
use crate::metadata::state::ClusterState;
use crate::metadata_client::MetadataClient;
use bytes::Bytes;
use futures_util::future::try_join_all;
use logd_base::config::live::DynamicConfig;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1::{PartitionLoadRequest, PartitionLoadResponse, ReplicaLoad};
use logd_replication::partition::Registry;
use logd_replication::peers::Peers;
use logd_storage::Disk;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Plans and starts reassignments by load, for operators and for the controller.
pub struct LoadBalancer {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) liveness: Arc<BrokerLiveness>,
    pub(crate) reassignments: Arc<ReassignmentAdmin>,
    pub(crate) leaders: Arc<LeaderTable>,
    pub(crate) peers: Peers,
    pub(crate) registry: Arc<Registry>,
    pub(crate) storage: Disk,
    pub(crate) settings: DynamicConfig,
    /// Held while any plan is computed, so that requests cannot occupy more than one core.
    pub(crate) planning: Arc<tokio::sync::Mutex<()>>,
}

impl LoadBalancer {
    /// Keeps the write rates of this broker's replicas current.
    pub(crate) async fn sample_write_rates(self: Arc<Self>) {
        loop {
            tokio::time::sleep(self.registry.pause(SAMPLE_INTERVAL)).await;
            let now = Instant::now();
            for partition in self.registry.all() {
                let claim = self.leaders.get(&partition.topic_id(), partition.index());
                let in_sync =
                    claim.is_some_and(|claim| claim.in_sync.contains(&self.metadata.disk()));
                partition.write_meter().sample(now, in_sync);
            }
        }
    }

    pub(crate) fn local_partition_load(&self) -> PartitionLoadResponse {
        let replicas = self.registry.all().into_iter().map(|partition| {
            let rate = partition.write_meter().rate();
            ReplicaLoad {
                topic_id: Bytes::copy_from_slice(partition.topic_id().as_bytes()),
                partition: partition.index(),
                bytes: partition.size_bytes(),
                bytes_per_second: rate.bytes_per_second,
                observed_ms: rate.observed.as_millis() as u64,
            }
        });
        let space = self.storage.space();
        PartitionLoadResponse {
            disk_total_bytes: space.total_bytes,
            disk_free_bytes: space.free_bytes,
            replicas: replicas.collect(),
        }
    }

    /// The reports of all brokers that accept replicas.
    pub(super) async fn collect_reports(
        &self,
        state: &ClusterState,
    ) -> Result<BTreeMap<i32, BrokerReport>, LoadPlanError> {
        let brokers = state.brokers.values().filter(|b| state.takes_more(b.id));
        let reports = brokers.map(|broker| async move {
            let node = broker.id;
            let load = self.partition_load_of(broker).await;
            let load = load.map_err(|reason| LoadPlanError::Unreported { node, reason })?;
            let accepts_load = !self.liveness.disk_is_slow(node);
            Ok::<_, LoadPlanError>((node, BrokerReport { load, accepts_load }))
        });
        Ok(try_join_all(reports).await?.into_iter().collect())
    }

    async fn partition_load_of(
        &self,
        broker: &BrokerInfo,
    ) -> Result<PartitionLoadResponse, String> {
        if broker.replica == self.metadata.disk() {
            return Ok(self.local_partition_load());
        }
        let request = Body::PartitionLoadRequest(PartitionLoadRequest {});
        match self
            .peers
            .request(broker.replica, request, REPORT_TIMEOUT)
            .await
        {
            Ok(Body::PartitionLoadResponse(load)) => Ok(load),
            Ok(_) => Err("it is still starting".into()),
            Err(error) => Err(error.to_string()),
        }
    }
}
