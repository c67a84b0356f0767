//! Operators' requests about brokers: drain, resume, decommission, unregister, and trust a certificate.
//!
//! They only record the intent. The controller moves the replicas and unregisters the broker.

use crate::command_error::CommandError;
use crate::metadata::command::{Command, LifecycleState, Refusal};
use crate::metadata::state::ClusterState;
use crate::metadata_client::MetadataClient;
use crate::reassignment::plan::BlockedPartitions;
use crate::reassignment::planner::ReassignmentPlanner;
use crate::reassignment::rebalance::evacuate;
use futures_util::future::BoxFuture;
use logd_base::text::plural;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;

/// How long a request waits for a broker without replicas to be unregistered.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LifecycleError {
    #[error("there is no broker {0}")]
    Unknown(i32),
    #[error(
        "broker {node} cannot be decommissioned: topic {topic:?} has {}, and {} can accept replicas; add a \
         broker first, or lower the topic's replication factor",
        plural(.replicas, "replica"),
        plural(.left, "other broker")
    )]
    TooFewBrokers {
        node: i32,
        topic: String,
        replicas: usize,
        left: usize,
    },
    #[error("broker {node} cannot be decommissioned: {blocked}")]
    NoSpace {
        node: i32,
        blocked: BlockedPartitions,
    },
    #[error("broker {0} is the only one that accepts replicas; add a broker first")]
    LastBroker(i32),
    #[error("{0}")]
    Unavailable(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnregisterError {
    #[error("there is no broker {0}")]
    Unknown(i32),
    #[error(
        "broker {node} is assigned {}, which unregistering would not move; decommission it \
         instead (logctl node decommission {node})",
        plural(.partitions, "partition")
    )]
    StillNeeded { node: i32, partitions: usize },
    #[error(transparent)]
    Lifecycle(#[from] LifecycleError),
    #[error(
        "broker {0} is being decommissioned, and is unregistered once it has left all Raft groups"
    )]
    TimedOut(i32),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrustError {
    #[error("there is no broker {0}")]
    Unknown(i32),
    #[error("{0}")]
    Unavailable(String),
}

fn check_remaining_brokers(state: &ClusterState, node: i32) -> Result<(), LifecycleError> {
    let left = state
        .brokers
        .keys()
        .filter(|n| **n != node && state.accepts_replicas(**n));
    let left = left.count();
    if left == 0 {
        return Err(LifecycleError::LastBroker(node));
    }
    for topic in state.topics.values() {
        let mut on = topic.partitions.iter().filter(|r| r.contains(&node));
        if let Some(replicas) = on.find(|r| r.len() > left) {
            return Err(LifecycleError::TooFewBrokers {
                node,
                topic: topic.name.clone(),
                replicas: replicas.len(),
                left,
            });
        }
    }
    Ok(())
}

/// Changes brokers' lifecycle states and certificate identities.
pub struct BrokerAdmin {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) planner: Arc<ReassignmentPlanner>,
}

impl BrokerAdmin {
    /// Sets a broker's lifecycle state.
    ///
    /// # Errors
    /// If there is no such broker, or no other broker can take its replicas.
    pub async fn set_lifecycle(
        &self,
        node: i32,
        lifecycle: LifecycleState,
    ) -> Result<(), LifecycleError> {
        let view = self.metadata.view();
        if !view.brokers.contains_key(&node) {
            return Err(LifecycleError::Unknown(node));
        }
        if lifecycle == LifecycleState::Leaving && !view.is_witness(node) {
            check_remaining_brokers(&view, node)?;
            // A repeated request only follows the progress.
            if view.lifecycle(node) != LifecycleState::Leaving && view.partitions_on(node) > 0 {
                self.check_remaining_space(node).await?;
            }
        }
        match self
            .metadata
            .propose(Command::SetLifecycle { node, lifecycle })
            .await
        {
            Ok(()) => {
                info!(
                    node,
                    duty = lifecycle.name(),
                    "broker lifecycle state changed"
                );
                Ok(())
            }
            Err(CommandError::Refused(_)) => Err(LifecycleError::Unknown(node)),
            Err(error) => Err(LifecycleError::Unavailable(error.to_string())),
        }
    }

    /// Only a lack of space is a reason to refuse. The controller waits for other obstacles to pass, and reports them.
    fn check_remaining_space(&self, node: i32) -> BoxFuture<'_, Result<(), LifecycleError>> {
        Box::pin(async move {
            let plan = self.planner.plan(move |input| evacuate(input, node)).await;
            let plan = plan.map_err(|error| LifecycleError::Unavailable(error.to_string()))?;
            let blocked = plan
                .blocked
                .into_iter()
                .find(BlockedPartitions::lacks_space);
            blocked.map_or(Ok(()), |blocked| {
                Err(LifecycleError::NoSpace { node, blocked })
            })
        })
    }

    /// Unregisters a broker that holds no replicas, and waits until that is done.
    ///
    /// # Errors
    /// If there is no such broker, it has partitions assigned, it is the last one, or the wait times out.
    pub fn unregister(&self, node: i32) -> BoxFuture<'_, Result<(), UnregisterError>> {
        Box::pin(async move {
            let state = self.metadata.view();
            if !state.brokers.contains_key(&node) {
                return Err(UnregisterError::Unknown(node));
            }
            let partitions = state.partitions_on(node);
            if partitions > 0 {
                return Err(UnregisterError::StillNeeded { node, partitions });
            }
            self.set_lifecycle(node, LifecycleState::Leaving).await?;
            let mut view = self.metadata.watch();
            let forgotten = view.wait_for(|s| !s.brokers.contains_key(&node));
            match tokio::time::timeout(UNREGISTER_TIMEOUT, forgotten).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(UnregisterError::TimedOut(node)),
            }
        })
    }

    /// Binds a broker to a certificate name. Without `identity`, the broker is bound to the next name that it presents.
    ///
    /// # Errors
    /// If there is no such broker, or the metadata group does not accept the command.
    pub async fn trust(&self, node: i32, identity: Option<String>) -> Result<(), TrustError> {
        let first = false;
        let command = Command::TrustBroker {
            node,
            identity,
            first,
        };
        match self.metadata.propose(command).await {
            Ok(()) => Ok(()),
            Err(CommandError::Refused(Refusal::UnknownBroker(node))) => {
                Err(TrustError::Unknown(node))
            }
            Err(error) => Err(TrustError::Unavailable(error.to_string())),
        }
    }
}
