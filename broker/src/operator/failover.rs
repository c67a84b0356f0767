//! Partitions with two replicas that run on a single copy, or are offline because neither replica may continue.

use super::Ready;
use crate::cluster::FailoverStatus;
use futures_util::future::join_all;
use logd_proto::rpc::admin::{self as api};

impl Ready {
    pub(super) async fn list_failovers(
        &self,
        request: api::ListFailoversRequest,
    ) -> api::ListFailoversResponse {
        let (view, node_id) = (self.cluster.view(), self.cluster.node_id());
        let mut replicas = Vec::new();
        for partition in self.registry.all() {
            if !request.topic.is_empty() && request.topic != partition.topic() {
                continue;
            }
            let offline_reason = match self.cluster.failover.failover_status(&view, &partition) {
                None => continue,
                Some(FailoverStatus::SingleCopy) => None,
                Some(FailoverStatus::Offline(reason)) => Some(reason),
            };
            replicas.push(api::FailoverReplica {
                topic: partition.topic().to_owned(),
                partition: partition.index(),
                node_id,
                offline_reason,
            });
        }
        let is_asked =
            |node| !request.local && node != node_id && self.cluster.liveness.is_alive(node);
        let others = view.brokers.values().filter(|broker| is_asked(broker.id));
        let responses = others.map(|broker| {
            let (topic, local) = (request.topic.clone(), true);
            self.ask(&broker.rpc, move |mut client| async move {
                let request = api::ListFailoversRequest { topic, local };
                client.list_failovers(request).await
            })
        });
        for response in join_all(responses).await.into_iter().flatten() {
            replicas.extend(response.replicas);
        }
        replicas.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        api::ListFailoversResponse { replicas }
    }
}
