//! Asks the brokers for the measurements of their replicas.

use super::reports::{BrokerReport, LoadPlanError};
use crate::admin::reassignments::ReassignmentAdmin;
use crate::leaders::table::LeaderTable;
use crate::liveness::BrokerLiveness;
use crate::metadata::state::ClusterState;
use crate::metadata_client::MetadataClient;
use crate::reassignment::planner::ReassignmentPlanner;
use futures_util::future::try_join_all;
use logd_base::config::live::DynamicConfig;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Plans and starts reassignments by load, for operators and for the controller.
pub struct LoadBalancer {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) liveness: Arc<BrokerLiveness>,
    pub(crate) reassignments: Arc<ReassignmentAdmin>,
    pub(crate) leaders: Arc<LeaderTable>,
    pub(crate) planner: Arc<ReassignmentPlanner>,
    pub(crate) settings: DynamicConfig,
}

impl LoadBalancer {
    /// The reports of all brokers that accept replicas.
    pub(super) async fn collect_reports(
        &self,
        state: &ClusterState,
    ) -> Result<BTreeMap<i32, BrokerReport>, LoadPlanError> {
        let brokers = state
            .brokers
            .values()
            .filter(|b| state.accepts_replicas(b.id));
        let reports = brokers.map(|broker| async move {
            let node = broker.id;
            let load = self.planner.partition_load_of(broker).await;
            let load = load.map_err(|reason| LoadPlanError::Unreported { node, reason })?;
            let accepts_load = !self.liveness.disk_is_slow(node);
            Ok::<_, LoadPlanError>((node, BrokerReport { load, accepts_load }))
        });
        Ok(try_join_all(reports).await?.into_iter().collect())
    }
}
