//! The replication factors of existing topics, which change through the admin API instead of Kafka's protocol.

use logctl_common::failure::{Exit, Failure};
use logd_client_core::Admin;
use logd_client_tools::resources::{Action, Change, Resources, Summary};
use logd_proto::rpc::admin as api;
use tonic::Code;

use crate::operator::{OperatorClient, RpcError};

pub(super) struct FactorChange {
    line: usize,
    topic: String,
    from: u32,
    to: u32,
}

/// Removes from `file` the replication factors that differ from the cluster's, and returns them.
pub(super) async fn extract(
    admin: &Admin,
    file: &mut Resources,
) -> Result<Vec<FactorChange>, Failure> {
    let Some(declared) = &mut file.topics else {
        return Ok(Vec::new());
    };
    let existing = admin.list_topics().await?;
    let changes = declared.iter_mut().filter_map(|entry| {
        let at = existing.binary_search_by(|topic| topic.name.cmp(&entry.value.name));
        let topic = existing.get(at.ok()?)?;
        // A partition that is being reassigned lists both its old and its new replicas.
        let from = topic.partitions.iter().map(|p| p.replicas.len()).min()? as u32;
        let to = entry
            .value
            .replication_factor
            .take_if(|to| *to as u32 != from)?;
        Some(FactorChange {
            line: entry.line,
            topic: topic.name.clone(),
            from,
            to: to as u32,
        })
    });
    Ok(changes.collect())
}

impl FactorChange {
    pub fn removes_replicas(&self) -> bool {
        self.to < self.from
    }

    pub fn summary(&self) -> Summary {
        Summary {
            action: Action::Update,
            kind: "topic",
            name: self.topic.clone(),
            detail: format!("replication_factor: {} -> {}", self.from, self.to),
        }
    }

    /// Asks a broker to validate the change, which will run after the changes in `earlier`. Returns
    /// false if it is already in progress.
    pub async fn validate(
        &mut self,
        operator: &mut OperatorClient,
        earlier: &[Change],
    ) -> Result<bool, Failure> {
        let planned = self.request(operator, true).await;
        // Partitions can differ, so one may lose replicas while another gains some.
        let sizes = planned.iter().flatten().map(|m| m.from.len() as u32);
        if let Some(largest) = sizes.max().filter(|size| *size > self.to) {
            self.from = largest;
        }
        let new_min_isr = earlier.iter().find_map(|change| match change {
            Change::AlterTopicConfig { topic, new, .. } if topic.value == self.topic => {
                new.get("min.insync.replicas")
            }
            _ => None,
        });
        // The broker compares with the current min.insync.replicas.
        let fits = |value: &String| value.parse().is_ok_and(|min: u32| min <= self.to);
        let will_fit = new_min_isr
            .filter(|_| self.removes_replicas())
            .map(|value| value.as_ref().is_none_or(fits));
        if will_fit == Some(false) {
            return Err(self.failure("it is below the declared min.insync.replicas"));
        }
        match planned {
            Err(refused)
                if will_fit.is_some() && refused.code == Some(Code::FailedPrecondition) =>
            {
                Ok(true)
            }
            moves => Ok(!moves?.is_empty()),
        }
    }

    /// Starts the reassignments.
    pub async fn execute(&self, operator: &mut OperatorClient) -> Result<(), Failure> {
        let moves = self.request(operator, false).await?;
        match moves.iter().find(|m| !m.refused.is_empty()) {
            Some(m) => Err(self.failure(&format!("partition {}: {}", m.partition, m.refused))),
            None => Ok(()),
        }
    }

    async fn request(
        &self,
        operator: &mut OperatorClient,
        dry_run: bool,
    ) -> Result<Vec<api::PlannedMove>, RpcError> {
        let request = api::AlterReplicationFactorRequest {
            topic: self.topic.clone(),
            replication_factor: self.to,
            dry_run,
        };
        let subject = self.subject();
        let response = operator.call_admin(&subject, |mut client| async move {
            client.alter_replication_factor(request).await
        });
        Ok(response.await?.moves)
    }

    fn subject(&self) -> String {
        format!(
            "line {}: replication factor of topic {:?}",
            self.line, self.topic
        )
    }

    fn failure(&self, why: &str) -> Failure {
        Failure::new(Exit::Failed, format!("{}: {why}", self.subject()))
    }
}
