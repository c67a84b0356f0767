//! Partitions with two replicas that run on a single copy, or are offline because neither replica may continue.

use super::{QUERY_TIMEOUT, Ready};
use crate::cluster::{FailoverStatus, QueryError};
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
        let mut unreported_brokers = Vec::new();
        if !request.local {
            let request = api::ListFailoversRequest {
                local: true,
                ..request
            };
            let responses = self.cluster.query_others(request, QUERY_TIMEOUT);
            for (node, response) in responses.await {
                match response {
                    Ok(response) => replicas.extend(response.replicas),
                    Err(QueryError::Dead) => {}
                    Err(error) => unreported_brokers.push(error.of_broker(node)),
                }
            }
        }
        replicas.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        api::ListFailoversResponse {
            replicas,
            unreported_brokers,
        }
    }
}
