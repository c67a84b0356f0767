//! Storage tasks that cannot proceed, on this broker or on all live ones.

use super::{QUERY_TIMEOUT, Ready};
use crate::cluster::QueryError;
use crate::partition::list_blocked_tasks;
use logd_proto::rpc::admin as api;

const TASKS_PER_BROKER_MAX: usize = 1_000;

impl Ready {
    pub(super) async fn list_blocked_tasks(
        &self,
        request: api::ListBlockedTasksRequest,
    ) -> api::ListBlockedTasksResponse {
        let node_id = self.cluster.node_id();
        let mut listed = api::ListBlockedTasksResponse::default();
        let local = list_blocked_tasks(
            &self.registry,
            &self.disk,
            self.cluster.metadata.compaction_error(),
        );
        for blocked in local.into_iter().take(TASKS_PER_BROKER_MAX) {
            let name = |(topic, partition)| api::PartitionName { topic, partition };
            listed.tasks.push(api::BlockedTask {
                node_id,
                task: blocked.task.name().to_owned(),
                cause: blocked.blockage.cause.name().to_owned(),
                partition: blocked.partition.map(name),
                detail: blocked.blockage.detail,
            });
        }
        if request.local {
            return listed;
        }
        let request = api::ListBlockedTasksRequest { local: true };
        let responses = self.cluster.query_others(request, QUERY_TIMEOUT);
        for (node, response) in responses.await {
            match response {
                Ok(response) => listed.tasks.extend(response.tasks),
                Err(QueryError::Dead) => {}
                Err(_) => listed.unreported_brokers.push(node),
            }
        }
        listed
    }
}
