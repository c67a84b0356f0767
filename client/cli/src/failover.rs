//! The state of two-replica failover, as `topic describe` and `cluster health` show it.

use logctl_common::args::PartitionName;
use logctl_common::output::{OutputWriter, escaped};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::OperatorClient;

/// A replica that leads alone, or that may not take over its offline partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FailoverReplica {
    pub topic: String,
    pub partition: i32,
    pub node: i32,
    /// Absent if the replica leads alone.
    pub offline_reason: Option<String>,
}

impl FailoverReplica {
    pub fn name(&self) -> PartitionName {
        let (topic, partition) = (self.topic.clone(), self.partition);
        PartitionName { topic, partition }
    }

    pub fn summary(&self) -> String {
        let (name, node) = (self.name(), self.node);
        match &self.offline_reason {
            None => format!("{name} runs on a single copy, on broker {node}"),
            Some(reason) => format!("{name} is offline; on broker {node}, {reason}"),
        }
    }
}

#[derive(Debug, Default)]
pub struct FailoverList {
    pub replicas: Vec<FailoverReplica>,
    unreported_brokers: Vec<api::UnreportedBroker>,
    /// The queried broker gave no list.
    is_unknown: bool,
}

impl FailoverList {
    pub fn unknown() -> Self {
        Self {
            is_unknown: true,
            ..Self::default()
        }
    }

    /// Returns the replicas, after warning about each broker that did not report its own.
    pub fn warn_if_partial(self, out: OutputWriter) -> Vec<FailoverReplica> {
        if self.is_unknown {
            out.warn("the failover state is unknown, because the broker did not respond");
        }
        for broker in self.unreported_brokers {
            out.warn(&escaped(&format!(
                "the failover state is unknown on {broker}"
            )));
        }
        self.replicas
    }
}

/// The replicas of one topic, or of all.
pub async fn list(operator: &mut OperatorClient, topic: Option<&str>) -> FailoverList {
    let topic = topic.unwrap_or_default().to_owned();
    let response = operator.call_admin("failovers", |mut client| async move {
        let local = false;
        let request = api::ListFailoversRequest { topic, local };
        client.list_failovers(request).await
    });
    let response = response.await;
    let is_unknown = response.is_err();
    let response = response.unwrap_or_default();
    let replicas = response.replicas.into_iter();
    let shown = replicas.map(|replica| FailoverReplica {
        topic: replica.topic,
        partition: replica.partition,
        node: replica.node_id,
        offline_reason: replica.offline_reason,
    });
    FailoverList {
        replicas: shown.collect(),
        unreported_brokers: response.unreported_brokers,
        is_unknown,
    }
}
