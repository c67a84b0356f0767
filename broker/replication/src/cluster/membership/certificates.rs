//! Binds brokers to the certificates that they show.
//!
//! The first one that a broker shows counts, and every broker sees those of the others. So the metadata's leader binds
//! the others, and they bind the leader.

use crate::cluster::handle::Cluster;
use crate::cluster::metadata::command::{Answer, Command, Refusal};
use crate::cluster::metadata::level::FeatureLevel;
use crate::raft::DiskId;
use std::time::Duration;
use tracing::{debug, info};

/// The caller has other duties, and comes back soon.
const PATIENCE: Duration = Duration::from_secs(1);

impl Cluster {
    /// Says that a broker is who shows a certificate with this name; without one it is bound to the next that it shows.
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
        match self.propose(command).await {
            Ok(Answer::Done) => Ok(()),
            Ok(Answer::Refused(Refusal::UnknownBroker(node))) => Err(TrustError::Unknown(node)),
            Ok(Answer::Refused(why)) => Err(TrustError::NotNow(why.to_string())),
            Ok(other) => Err(TrustError::NotNow(format!("unexpected answer {other:?}"))),
            Err(error) => Err(TrustError::NotNow(error.to_string())),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrustError {
    #[error("there is no broker {0}")]
    Unknown(i32),
    #[error("{0}")]
    NotNow(String),
}

/// Binds those that this broker is to bind and has seen.
pub(super) async fn bind(cluster: &Cluster) {
    let view = cluster.view();
    if view.features < FeatureLevel::ACCESS {
        return;
    }
    let role = cluster.group.role();
    let unbound = |disk: DiskId| {
        let node = view.node_of(disk)?;
        (!view.certificates.contains_key(&node)).then_some(node)
    };
    cluster.seen.retain(|disk| unbound(disk).is_some());
    for (disk, identity) in cluster.seen.all() {
        let is_ours = role.serving || role.leader == Some(disk);
        let Some(node) = unbound(disk).filter(|_| is_ours) else {
            continue;
        };
        let command = Command::TrustBroker {
            node,
            identity: Some(identity.clone()),
            first: true,
        };
        match tokio::time::timeout(PATIENCE, cluster.propose(command)).await {
            Ok(Ok(Answer::Done)) => {
                info!(node, identity, "bound a broker to its certificate identity")
            }
            other => debug!(?other, "a broker is not bound to its certificate yet"),
        }
    }
}
