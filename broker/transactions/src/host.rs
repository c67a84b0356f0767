//! What transactions need of their broker, beyond what every coordinator does.

use futures_util::future::BoxFuture;
use logd_base::watch;
use logd_coordinator::{ClusterHost, Host};
use logd_replication::partition::PartitionRegistry;
use logd_replication::raft::DiskId;

pub trait TransactionHost: Host {
    /// This broker's replicas, which markers are written to.
    fn registry(&self) -> &PartitionRegistry;

    /// The disks of all brokers, including this one.
    fn brokers(&self) -> Vec<DiskId>;

    /// Notifies when a partition may have a new leader.
    fn leader_changes(&self) -> watch::Receiver<()>;

    /// Whether the metadata has a leader, so that this broker's copy of it keeps up.
    fn has_metadata_leader(&self) -> bool;

    /// An unused producer id; `None` if the metadata quorum does not respond.
    fn allocate_producer_id(&self) -> BoxFuture<'_, Option<i64>>;
}

impl TransactionHost for ClusterHost {
    fn registry(&self) -> &PartitionRegistry {
        &self.registry
    }

    fn brokers(&self) -> Vec<DiskId> {
        let view = self.cluster.view();
        view.brokers.values().map(|broker| broker.replica).collect()
    }

    fn leader_changes(&self) -> watch::Receiver<()> {
        self.cluster.leaders.watch()
    }

    fn has_metadata_leader(&self) -> bool {
        self.cluster.recovery.check_metadata_quorum().is_ok()
    }

    fn allocate_producer_id(&self) -> BoxFuture<'_, Option<i64>> {
        Box::pin(async { self.cluster.producer_ids.next_producer_id().await.ok() })
    }
}
