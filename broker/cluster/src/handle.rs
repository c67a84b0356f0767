//! The composition root: builds the parts of this module, and starts their tasks.

use super::admin::access::AccessAdmin;
use super::admin::brokers::BrokerAdmin;
use super::admin::reassignments::ReassignmentAdmin;
use super::admin::topic_configs::ConfigAdmin;
use super::admin::topics::TopicAdmin;
use super::balance::measure::LoadBalancer;
use super::controller::Controller;
use super::failover::host::TwoReplicaFailover;
use super::failover::{TwoReplicaFailoverTask, monitor_controller};
use super::forced_recovery::partition::PartitionRecovery;
use super::freshness::MetadataFreshness;
use super::leaders::disk_monitor::{SyncLatencies, monitor_slow_disk, monitor_stalled_disk};
use super::leaders::manager::LeadershipManager;
use super::leaders::stalled_writes::monitor_stalled_writes;
use super::leaders::table::LeaderTable;
use super::liveness::BrokerLiveness;
use super::load::monitor::LoadMonitor;
use super::membership::context::BrokerContext;
use super::membership::lifecycle::BrokerLifecycle;
use super::metadata::machine::View;
use super::metadata::state::ClusterState;
use super::metadata_client::MetadataClient;
use super::placement_controller::decommission::Decommissioner;
use super::placement_controller::repair::PlacementRepairer;
use super::producer_ids::ProducerIdAllocator;
use super::reassignment::copies::CopyMonitor;
use super::reassignment::planner::ReassignmentPlanner;
use super::replica_controller::run_replica_controller;
use super::replicas::acknowledged::AcknowledgedPositions;
use super::replicas::reconcile::{ReplicaReconciler, SpecFactory};
use crate::data_dir::DataDir;
use logd_base::config::live::DynamicConfig;
use logd_base::tasks::TaskSupervisor;
use logd_base::watch;
use logd_replication::partition::PartitionRegistry;
use logd_replication::peers::Peers;
use logd_replication::raft::DiskId;
use logd_storage::Disk;
use parking_lot::Mutex;
use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// One broker's part of the cluster. Each part holds only what it uses, and none refers back to this.
///
/// The trait object saves compile time: rustc would visit every part's types to prove each `async_trait` method `Send`.
pub struct Cluster(Box<dyn Borrow<ClusterParts> + Send + Sync>);

impl Deref for Cluster {
    type Target = ClusterParts;

    fn deref(&self) -> &ClusterParts {
        (*self.0).borrow()
    }
}

/// The fields of a [`Cluster`].
pub struct ClusterParts {
    pub metadata: Arc<MetadataClient>,
    pub freshness: Arc<MetadataFreshness>,
    pub peers: Peers,
    pub leaders: Arc<LeaderTable>,
    pub copies: Arc<CopyMonitor>,
    pub liveness: Arc<BrokerLiveness>,
    pub leadership: Arc<LeadershipManager>,
    pub load: Arc<LoadMonitor>,
    pub reassignments: Arc<ReassignmentAdmin>,
    pub balancer: Arc<LoadBalancer>,
    pub controller: Arc<Controller>,
    pub decommissioner: Arc<Decommissioner>,
    pub repairer: Arc<PlacementRepairer>,
    pub lifecycle: Arc<BrokerLifecycle>,
    pub failover: Arc<TwoReplicaFailover>,
    pub recovery: Arc<PartitionRecovery>,
    pub producer_ids: Arc<ProducerIdAllocator>,
    pub topics: Arc<TopicAdmin>,
    pub configs: Arc<ConfigAdmin>,
    pub access: Arc<AccessAdmin>,
    pub brokers: Arc<BrokerAdmin>,
    pub(super) planner: Arc<ReassignmentPlanner>,
    pub(super) acknowledged: Arc<AcknowledgedPositions>,
    pub(super) registry: Arc<PartitionRegistry>,
    settings: DynamicConfig,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster")
            .field("id", &self.cluster_id())
            .field("node", &self.node_id())
            .finish()
    }
}

impl Cluster {
    pub(super) fn new(metadata: Arc<MetadataClient>, context: &BrokerContext) -> Self {
        let BrokerContext {
            disk: storage,
            data_dir,
            registry,
            reconciled,
            leaders,
            peers,
            settings,
            ..
        } = context;
        let (detector, stale_disk_check) = (peers.detector(), context.stale_disk_check.clone());
        let liveness = Arc::new(BrokerLiveness {
            metadata: metadata.clone(),
            detector: detector.clone(),
        });
        let leadership = Arc::new(LeadershipManager {
            metadata: metadata.clone(),
            liveness: liveness.clone(),
            leaders: leaders.clone(),
            peers: peers.clone(),
            detector: detector.clone(),
            registry: registry.clone(),
            may_vote: Arc::new(move || stale_disk_check.is_done()),
            queue: Arc::default(),
            leaderless: Default::default(),
            unreconciled: Mutex::default(),
            needs_reconciler: Default::default(),
            first_elections: Mutex::default(),
            disk_is_degraded: false.into(),
            shutdowns: Arc::default(),
        });
        let load = Arc::new(LoadMonitor {
            metadata: metadata.clone(),
            liveness: liveness.clone(),
            peers: peers.clone(),
            table: Arc::default(),
            gossip_inbox: Arc::default(),
            baseline: Mutex::default(),
        });
        let planner = Arc::new(ReassignmentPlanner {
            metadata: metadata.clone(),
            liveness: liveness.clone(),
            leadership: leadership.clone(),
            leaders: leaders.clone(),
            peers: peers.clone(),
            registry: registry.clone(),
            storage: storage.clone(),
            settings: settings.clone(),
            planning: Arc::default(),
        });
        let reassignments = Arc::new(ReassignmentAdmin {
            metadata: metadata.clone(),
            planner: planner.clone(),
            leadership: leadership.clone(),
            leaders: leaders.clone(),
            registry: registry.clone(),
            settings: settings.clone(),
        });
        let balancer = Arc::new(LoadBalancer {
            metadata: metadata.clone(),
            liveness: liveness.clone(),
            reassignments: reassignments.clone(),
            leaders: leaders.clone(),
            planner: planner.clone(),
            settings: settings.clone(),
        });
        let controller = Arc::new(Controller {
            metadata: metadata.clone(),
            liveness: liveness.clone(),
            balancer: balancer.clone(),
            leadership: leadership.clone(),
            leaders: leaders.clone(),
            detector: detector.clone(),
            registry: registry.clone(),
            settings: settings.clone(),
            balancer_status: Mutex::default(),
            unbound_certificates: Mutex::default(),
        });
        Self(Box::new(ClusterParts {
            copies: Arc::default(),
            decommissioner: Arc::new(Decommissioner {
                metadata: metadata.clone(),
                planner: planner.clone(),
                leadership: leadership.clone(),
                leaders: leaders.clone(),
                registry: registry.clone(),
                blocked: Mutex::default(),
            }),
            repairer: Arc::new(PlacementRepairer {
                metadata: metadata.clone(),
                controller: controller.clone(),
                planner: planner.clone(),
                registry: registry.clone(),
                settings: settings.clone(),
                last_failure: Mutex::default(),
            }),
            lifecycle: Arc::new(BrokerLifecycle {
                metadata: metadata.clone(),
                leaders: leaders.clone(),
                peers: peers.clone(),
                detector: detector.clone(),
                data_dir: data_dir.clone(),
                dismissed: watch::Sender::default(),
            }),
            failover: Arc::new(TwoReplicaFailover {
                metadata: metadata.clone(),
                leadership: leadership.clone(),
                leaders: leaders.clone(),
                peers: peers.clone(),
                detector: detector.clone(),
                storage: storage.clone(),
                flapping: Mutex::default(),
            }),
            recovery: Arc::new(PartitionRecovery {
                metadata: metadata.clone(),
                liveness: liveness.clone(),
                leaders: leaders.clone(),
                registry: registry.clone(),
                storage: storage.clone(),
                data_dir: data_dir.clone(),
                settings: settings.clone(),
            }),
            producer_ids: Arc::new(ProducerIdAllocator {
                metadata: metadata.clone(),
                block: Mutex::default(),
                refill: Arc::default(),
            }),
            topics: Arc::new(TopicAdmin {
                metadata: metadata.clone(),
                liveness: liveness.clone(),
                load: load.clone(),
                leaders: leaders.clone(),
                registry: registry.clone(),
                settings: settings.clone(),
                reconciled: reconciled.clone(),
            }),
            configs: Arc::new(ConfigAdmin {
                metadata: metadata.clone(),
                registry: registry.clone(),
                settings: settings.clone(),
                reconciled: reconciled.clone(),
            }),
            access: Arc::new(AccessAdmin {
                metadata: metadata.clone(),
                detector: detector.clone(),
            }),
            brokers: Arc::new(BrokerAdmin {
                planner: planner.clone(),
                metadata: metadata.clone(),
            }),
            freshness: Arc::new(MetadataFreshness::new(metadata.clone(), peers.clone())),
            acknowledged: Arc::new(AcknowledgedPositions {
                stale_disk_check: context.stale_disk_check.clone(),
                metadata: metadata.clone(),
                peers: peers.clone(),
                detector: detector.clone(),
                registry: registry.clone(),
            }),
            metadata,
            liveness,
            leadership,
            load,
            reassignments,
            balancer,
            controller,
            planner,
            peers: peers.clone(),
            leaders: leaders.clone(),
            registry: registry.clone(),
            settings: settings.clone(),
        }))
    }

    /// The latest committed metadata that this broker has applied.
    pub fn view(&self) -> Arc<ClusterState> {
        self.metadata.view()
    }

    pub fn watch(&self) -> View {
        self.metadata.watch()
    }

    pub fn cluster_id(&self) -> &str {
        self.metadata.cluster_id()
    }

    pub fn node_id(&self) -> i32 {
        self.metadata.node_id()
    }

    pub fn disk(&self) -> DiskId {
        self.metadata.disk()
    }

    /// The reconciler of the replicas on `storage`. It counts its rounds in `done`.
    pub fn reconciler(
        &self,
        storage: Disk,
        data_dir: DataDir,
        spec: SpecFactory,
        done: watch::Sender<u64>,
    ) -> ReplicaReconciler {
        ReplicaReconciler {
            metadata: self.metadata.clone(),
            leadership: self.leadership.clone(),
            leaders: self.leaders.clone(),
            detector: self.peers.detector().clone(),
            registry: self.registry.clone(),
            storage,
            data_dir,
            settings: self.settings.clone(),
            spec,
            done,
        }
    }

    /// Starts the tasks of a member of the metadata group. The controller's run everywhere, and wait for leadership.
    pub fn spawn_metadata_tasks(self: &Arc<Self>, tasks: &mut TaskSupervisor) {
        tasks.spawn("membership", self, |c| c.lifecycle.clone().follow_brokers());
        tasks.spawn_critical("metadata-freshness", self.freshness.clone().run());
        tasks.spawn("removal-check", self, |c| {
            c.lifecycle.clone().poll_for_removal()
        });
        tasks.spawn("metadata-quorum", self, |c| {
            c.controller.clone().maintain_quorum()
        });
        tasks.spawn("acknowledgement-reports", self, |c| {
            c.acknowledged.clone().report_to_peers()
        });
        tasks.spawn("marker-cleanup", self, |c| {
            let stale_disk_check = c.acknowledged.stale_disk_check.clone();
            stale_disk_check.clean_up_markers(c.metadata.clone())
        });
        tasks.spawn("metadata-compaction", self, |c| {
            c.metadata.clone().compact_periodically()
        });
    }

    /// Starts the tasks that announce, fail over, reassign and balance partitions.
    pub fn spawn_partition_tasks(self: &Arc<Self>, tasks: &mut TaskSupervisor) {
        let leadership = &self.leadership;
        tasks.spawn("claims", leadership, LeadershipManager::exchange_claims);
        tasks.spawn("stalled-writes", leadership, monitor_stalled_writes);
        let failover = TwoReplicaFailoverTask::new(self.failover.clone(), self.registry.clone());
        tasks.spawn_critical("two-replica-failover", failover.run());
        tasks.spawn("controller-monitor", &self.failover, monitor_controller);
        tasks.spawn("replica-controller", self, |c| {
            run_replica_controller(c.failover.clone(), c.copies.clone())
        });
        tasks.spawn("decommissioning", self, |c| c.decommissioner.clone().run());
        tasks.spawn("placement-repair", self, |c| c.repairer.clone().run());
        tasks.spawn("balancer", self, |c| {
            c.controller.clone().balance_continuously()
        });
    }

    /// Starts the tasks that move leadership away while `disk` is slow, full or stalled.
    pub fn spawn_disk_monitors(
        &self,
        disk: Disk,
        syncs: Arc<SyncLatencies>,
        tasks: &mut TaskSupervisor,
    ) {
        let slow = monitor_slow_disk(self.leadership.clone(), syncs.clone(), disk.clone());
        tasks.spawn_critical("slow-disk", slow);
        let stalled = monitor_stalled_disk(self.leadership.clone(), syncs, disk);
        tasks.spawn_critical("stalled-disk", stalled);
    }

    /// Disconnects from the peers, and closes all Raft groups. End the tasks first.
    pub async fn close(&self) {
        self.peers.disconnect();
        for partition in self.registry.all() {
            partition.raft().close().await;
        }
        self.metadata.close().await;
    }

    /// Starts holding elections. Call it after the reconciler's first round, which opens the replicas.
    pub fn spawn_elections(self: &Arc<Self>, tasks: &mut TaskSupervisor) {
        let leadership = &self.leadership;
        tasks.spawn("elections", leadership, LeadershipManager::run_elections);
        tasks.spawn_once("former-terms", leadership.clone().pass_former_terms());
    }
}
