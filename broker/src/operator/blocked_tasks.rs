//! Storage tasks that cannot proceed, on this broker or on all live ones.

use super::Ready;
use crate::partition::list_blocked_tasks;
use futures_util::future::join_all;
use logd_proto::rpc::admin as api;

const TASKS_PER_BROKER_MAX: usize = 1_000;

impl Ready {
    pub(super) async fn list_blocked_tasks(
        &self,
        request: api::ListBlockedTasksRequest,
    ) -> api::ListBlockedTasksResponse {
        let (view, node_id) = (self.cluster.view(), self.cluster.node_id());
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
        let is_asked =
            |node| !request.local && node != node_id && self.cluster.liveness.is_alive(node);
        let others: Vec<_> = view.brokers.values().filter(|b| is_asked(b.id)).collect();
        let responses = others.iter().map(|broker| {
            self.ask(&broker.rpc, |mut client| async move {
                let request = api::ListBlockedTasksRequest { local: true };
                client.list_blocked_tasks(request).await
            })
        });
        for (response, broker) in join_all(responses).await.into_iter().zip(&others) {
            match response {
                Some(response) => listed.tasks.extend(response.tasks),
                None => listed.unreported_brokers.push(broker.id),
            }
        }
        listed
    }
}
