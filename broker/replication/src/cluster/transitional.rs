//! Forwarders for callers that still use the former interface.

use super::admin::access::AlterAccessError;
use super::admin::add_partitions::{CreatePartitionsError, NewPartitions};
use super::admin::brokers::{DutyError, TrustError, UnregisterError};
use super::admin::group_settings::AlterGroupError;
use super::admin::reassignments::MoveError;
use super::admin::replication_factor::ReplicationFactorError;
use super::admin::settings::AlterBrokerError;
use super::admin::topics::{
    CreateTopicError, CreatedTopic, DeleteTopicError, NewTopic, PartitionQuota,
};
use super::balance::policy::BalancerStatus;
use super::balance::rebalance::LoadRebalance;
use super::balance::reports::LoadPlanError;
use super::failover::FailoverStatus;
use super::forced_recovery::partition::{Decided, RecoverError};
use super::forced_recovery::rules::{Choice, Held};
use super::handle::Cluster;
use super::identity::BrokerIdentity;
use super::leaders::claims::ClaimQueue;
use super::leaders::disk_monitor::SyncLatencies;
use super::leaders::table::{Claim, LeaderTable};
use super::leaders::transfer::ElectError;
use super::lineage::{Lineage, MetadataSuperseded};
use super::load::report::{BrokerLoad, LoadView};
use super::load::table::LoadTable;
use super::membership::context::{BrokerContext, BrokerSpec};
use super::membership::discovery::ClusterStartError;
use super::membership::file::{MembershipFile, MembershipFileError, PendingMetadataChange};
use super::metadata::command::{Alteration, Answer, Command, Duty, Move};
use super::metadata::configs::AlterTopicError;
use super::metadata::machine::Outgrown;
use super::metadata::state::{ClusterState, Topic};
use super::metadata_client::QuorumState;
use super::peer_requests::PeerRequestRouter;
use super::producer_ids::ProducerIdError;
use super::replicas::reconcile::{ReplicaReconciler, SpecOf};
use super::replicas::stale_disk::StaleDiskCheck;
use super::start::start_cluster;
use crate::access::{AccessKeyChange, Acl, QuotaChange, UserChange};
use crate::config::live::Live;
use crate::config::replication::ClusterSize;
use crate::partition::{Partition, Registry};
use crate::peers::{Connector, FailureDetector, Peers};
use crate::raft::{Links, ProposeError};
use logd_proto::Uuid;
use logd_proto::rpc::admin;
use logd_storage::Disk;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

/// `MembershipFile`
pub type Card = MembershipFile;
/// `MembershipFileError`
pub type CardError = MembershipFileError;
/// `PendingMetadataChange`
pub type Unfinished = PendingMetadataChange;
/// `StaleDiskCheck`
pub type Vetting = StaleDiskCheck;
/// `PeerRequestRouter`
pub type PeerRequests = PeerRequestRouter;
/// `ClaimQueue`
pub type Claims = ClaimQueue;
/// `SyncLatencies`
pub type Syncs = SyncLatencies;
/// `MetadataSuperseded`
pub type Surpassed = MetadataSuperseded;
/// `LeaderTable`
pub type Leaders = LeaderTable;
/// `BrokerIdentity`
pub type Identity = BrokerIdentity;
/// `ClusterStartError`
pub type StartError = ClusterStartError;
impl Cluster {
    /// `cluster.controller.feature_level_max()`
    pub fn feature_level_max(&self) -> u32 {
        self.controller.feature_level_max()
    }
    /// `cluster.peers.connector()`
    pub fn connector(&self) -> &Connector {
        self.peers.connector()
    }
    /// `cluster.metadata.lineage()`
    pub fn lineage(&self) -> Lineage {
        self.metadata.lineage()
    }
    /// `cluster.metadata.superseded()`
    pub async fn surpassed(&self) -> Surpassed {
        self.metadata.superseded().await
    }
    /// `&cluster.leaders`
    pub fn leaders(&self) -> &Arc<Leaders> {
        &self.leaders
    }
    /// `cluster.load.loads()`
    pub fn loads(&self) -> LoadView {
        self.load.loads()
    }
    /// `cluster.load.load_table()`
    pub fn load_table(&self) -> &Arc<LoadTable> {
        self.load.load_table()
    }
    /// `cluster.peers.detector()`
    pub fn hearing(&self) -> &FailureDetector {
        self.peers.detector()
    }
    /// `cluster.metadata.propose(command)`
    pub async fn propose(&self, command: Command) -> Result<Answer, ProposeError> {
        self.metadata.propose(command).await
    }
    /// `cluster.producer_ids.next_producer_id()`
    pub async fn next_producer_id(self: &Arc<Self>) -> Result<i64, ProducerIdError> {
        self.producer_ids.next_producer_id().await
    }
    /// `cluster.metadata.group.compact()`
    pub async fn compact(&self) -> Result<(), ProposeError> {
        self.metadata.group.compact().await
    }
    /// `cluster.metadata.outgrown()`
    pub async fn outgrown(&self) -> Outgrown {
        self.metadata.outgrown().await
    }
    /// `cluster.metadata.failure()`
    pub fn failure(&self) -> Option<String> {
        self.metadata.failure()
    }
    /// `cluster.peers.disconnect()`
    pub fn disconnect(&self) {
        self.peers.disconnect()
    }
    /// `cluster.metadata.close()`
    pub async fn close(&self) {
        self.metadata.close().await
    }
    /// `cluster.failover.is_single_copy(state, partition)`
    pub fn is_single_copy(&self, state: &ClusterState, partition: &Partition) -> bool {
        self.failover.is_single_copy(state, partition)
    }
    /// `cluster.failover.failover_status(state, partition)`
    pub fn failover_status(
        &self,
        state: &ClusterState,
        partition: &Partition,
    ) -> Option<FailoverStatus> {
        self.failover.failover_status(state, partition)
    }
    /// `cluster.brokers.set_duty(node, duty)`
    pub async fn set_duty(&self, node: i32, duty: Duty) -> Result<(), DutyError> {
        self.brokers.set_duty(node, duty).await
    }
    /// `cluster.brokers.unregister(node)`
    pub async fn unregister(&self, node: i32) -> Result<(), UnregisterError> {
        self.brokers.unregister(node).await
    }
    /// `cluster.lifecycle.removed()`
    pub async fn removed(&self) {
        self.lifecycle.removed().await
    }
    /// `cluster.controller.missing_metadata_voters()`
    pub fn missing_metadata_voters(&self) -> usize {
        self.controller.missing_metadata_voters()
    }
    /// `cluster.brokers.trust(node, identity)`
    pub async fn trust(&self, node: i32, identity: Option<String>) -> Result<(), TrustError> {
        self.brokers.trust(node, identity).await
    }
    /// `cluster.configs.alter_group(group, wanted, validate_only)`
    pub async fn alter_group(
        &self,
        group: &str,
        wanted: Alteration,
        validate_only: bool,
    ) -> Result<(), AlterGroupError> {
        self.configs.alter_group(group, wanted, validate_only).await
    }
    /// `cluster.configs.alter_topic(name, wanted, validate_only)`
    pub async fn alter_topic(
        &self,
        name: &str,
        wanted: Alteration,
        validate_only: bool,
    ) -> Result<(), AlterTopicError> {
        self.configs.alter_topic(name, wanted, validate_only).await
    }
    /// `cluster.topics.create_partitions(quota, wanted, validate_only, deadline)`
    pub async fn create_partitions(
        &self,
        quota: PartitionQuota<'_>,
        wanted: Vec<NewPartitions>,
        validate_only: bool,
        deadline: Duration,
    ) -> Vec<Result<(), CreatePartitionsError>> {
        self.topics
            .create_partitions(quota, wanted, validate_only, deadline)
            .await
    }
    /// `cluster.access.alter_acls(add, remove)`
    pub async fn alter_acls(
        &self,
        add: Vec<Acl>,
        remove: Vec<Acl>,
    ) -> Result<(), AlterAccessError> {
        self.access.alter_acls(add, remove).await
    }
    /// `cluster.access.alter_users(changes)`
    pub async fn alter_users(&self, changes: Vec<UserChange>) -> Result<(), AlterAccessError> {
        self.access.alter_users(changes).await
    }
    /// `cluster.access.create_first_users(changes)`
    pub async fn create_first_users(
        &self,
        changes: Vec<UserChange>,
    ) -> Result<bool, AlterAccessError> {
        self.access.create_first_users(changes).await
    }
    /// `cluster.access.alter_access_keys(change)`
    pub async fn alter_access_keys(&self, change: AccessKeyChange) -> Result<(), AlterAccessError> {
        self.access.alter_access_keys(change).await
    }
    /// `cluster.access.alter_quotas(changes)`
    pub async fn alter_quotas(&self, changes: Vec<QuotaChange>) -> Result<(), AlterAccessError> {
        self.access.alter_quotas(changes).await
    }
    /// `cluster.topics.size()`
    pub fn size(&self) -> ClusterSize {
        self.topics.size()
    }
    /// `cluster.topics.create_topics(topics, validate_only, deadline)`
    pub async fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
        deadline: Duration,
    ) -> Vec<Result<CreatedTopic, CreateTopicError>> {
        self.topics
            .create_topics(topics, validate_only, deadline)
            .await
    }
    /// `cluster.topics.create_topics_within(quota, topics, validate_only, deadline)`
    pub async fn create_topics_within(
        &self,
        quota: PartitionQuota<'_>,
        topics: Vec<NewTopic>,
        validate_only: bool,
        deadline: Duration,
    ) -> Vec<Result<CreatedTopic, CreateTopicError>> {
        self.topics
            .create_topics_within(quota, topics, validate_only, deadline)
            .await
    }
    /// `cluster.topics.delete_topics(ids)`
    pub async fn delete_topics(&self, ids: Vec<Uuid>) -> Vec<Result<(), DeleteTopicError>> {
        self.topics.delete_topics(ids).await
    }
    /// `cluster.configs.alter_brokers(broker, wanted, validate_only)`
    pub async fn alter_brokers(
        &self,
        broker: Option<i32>,
        wanted: Alteration,
        validate_only: bool,
    ) -> Result<(), AlterBrokerError> {
        self.configs
            .alter_brokers(broker, wanted, validate_only)
            .await
    }
    /// `cluster.reassignments.alter_replication_factor(state, topic, factor, dry_run)`
    pub async fn alter_replication_factor(
        &self,
        state: &ClusterState,
        topic: &Topic,
        factor: u32,
        dry_run: bool,
    ) -> Result<Vec<(Move, Result<(), MoveError>)>, ReplicationFactorError> {
        self.reassignments
            .alter_replication_factor(state, topic, factor, dry_run)
            .await
    }
    /// `cluster.liveness.is_alive(node)`
    pub fn is_alive(&self, node: i32) -> bool {
        self.liveness.is_alive(node)
    }
    /// `cluster.liveness.disk_is_slow(node)`
    pub fn disk_is_slow(&self, node: i32) -> bool {
        self.liveness.disk_is_slow(node)
    }
    /// `cluster.reassignments.move_partitions(moves, other_width)`
    pub async fn move_partitions(
        &self,
        moves: Vec<Move>,
        other_width: bool,
    ) -> Vec<Result<(), MoveError>> {
        self.reassignments.move_partitions(moves, other_width).await
    }
    /// `cluster.leadership.elect_preferred(topic, index)`
    pub async fn elect_preferred(&self, topic: &Uuid, index: i32) -> Result<(), ElectError> {
        self.leadership.elect_preferred(topic, index).await
    }
    /// `cluster.leadership.transfer(topic, index, to)`
    pub async fn transfer(&self, topic: &Uuid, index: i32, to: i32) -> Result<(), ElectError> {
        self.leadership.transfer(topic, index, to).await
    }
    /// `cluster.metadata.quorum()`
    pub async fn quorum(&self) -> Result<QuorumState, String> {
        self.metadata.quorum().await
    }
    /// `cluster.reassignments.plan_rebalance()`
    pub async fn plan_rebalance(&self) -> Result<Vec<Move>, JoinError> {
        self.reassignments.plan_rebalance().await
    }
    /// `cluster.reassignments.run_rebalance()`
    pub async fn run_rebalance(&self) -> Result<Vec<(Move, Result<(), MoveError>)>, JoinError> {
        self.reassignments.run_rebalance().await
    }
    /// `cluster.reassignments.cancel_moves()`
    pub async fn cancel_moves(&self) -> Vec<(Move, Result<(), MoveError>)> {
        self.reassignments.cancel_moves().await
    }
    /// `cluster.metadata.controller_id()`
    pub fn controller(&self) -> Option<i32> {
        self.metadata.controller_id()
    }
    /// `cluster.balancer.plan_load_rebalance()`
    pub async fn plan_load_rebalance(&self) -> Result<LoadRebalance, LoadPlanError> {
        self.balancer.plan_load_rebalance().await
    }
    /// `cluster.balancer.start_load_rebalance(rebalance)`
    pub async fn start_load_rebalance(
        &self,
        rebalance: &LoadRebalance,
    ) -> Result<Vec<(Move, Result<(), MoveError>)>, LoadPlanError> {
        self.balancer.start_load_rebalance(rebalance).await
    }
    /// `cluster.controller.balancer_status()`
    pub fn balancer_status(&self) -> Option<BalancerStatus> {
        self.controller.balancer_status()
    }
    /// `cluster.recovery.local_replica(topic, index)`
    pub fn replica_here(&self, topic: &Uuid, index: i32) -> Held {
        self.recovery.local_replica(topic, index)
    }
    /// `cluster.recovery.recovery_target(topic, index, survivor)`
    pub fn recovery_target(&self, topic: &Topic, index: i32, survivor: i32) -> Vec<i32> {
        self.recovery.recovery_target(topic, index, survivor)
    }
    /// `cluster.recovery.check_metadata_quorum()`
    pub fn may_decide(&self) -> Result<(), RecoverError> {
        self.recovery.check_metadata_quorum()
    }
    /// `cluster.recovery.recover(topic, index, choice, target)`
    pub async fn recover(
        &self,
        topic: &Topic,
        index: i32,
        choice: Choice,
        target: Vec<i32>,
    ) -> Result<Decided, RecoverError> {
        self.recovery.recover(topic, index, choice, target).await
    }
    /// `cluster.liveness.unreachable_brokers()`
    pub fn away(&self) -> BTreeSet<i32> {
        self.liveness.unreachable_brokers()
    }
    /// `cluster.leadership.possible_successor(partition, now)`
    pub fn possible_successor(&self, partition: &Partition, now: SystemTime) -> Option<i32> {
        self.leadership.possible_successor(partition, now)
    }
    /// `cluster.leadership.live_claim(topic, index)`
    pub fn led(&self, topic: &Uuid, index: i32) -> Option<Claim> {
        self.leadership.live_claim(topic, index)
    }
    /// Delete the call: `cluster.spawn_metadata_tasks` starts it.
    pub async fn keep_compact(self: Arc<Self>) {
        std::future::pending().await
    }
    /// Delete the call: `cluster.spawn_disk_monitors` starts it.
    pub async fn transfer_controller(self: Arc<Self>) {
        std::future::pending().await
    }
}

impl ClaimQueue {
    /// Delete the call: `cluster.spawn_partition_tasks` starts it.
    pub async fn keep(self: Arc<Self>, _: Arc<Cluster>, _: Arc<Registry>) {
        std::future::pending().await
    }
    /// `push`
    pub fn due(&self, topic: Uuid, index: i32) {
        self.push(topic, index);
    }
}

impl SyncLatencies {
    /// `record`
    pub fn took(&self, time: Duration) {
        self.record(time);
    }
}

/// Delete the call: `cluster.spawn_metadata_tasks` starts it.
pub async fn keep_metadata_members(_: Arc<Cluster>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_metadata_tasks` starts it.
pub async fn tell_acknowledged(_: Arc<Cluster>, _: Arc<Registry>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_partition_tasks` starts it.
pub async fn publish_leaders(_: Arc<Leaders>, _: i32, _: Peers) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_partition_tasks` starts it.
pub async fn fetch_relayed_claims(_: Arc<Cluster>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_partition_tasks` starts it.
pub async fn replace_dead_controller(_: Arc<Cluster>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_partition_tasks` starts it.
pub async fn retire_brokers(_: Arc<Cluster>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_partition_tasks` starts it.
pub async fn sample_write_rates(_: Arc<Cluster>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_partition_tasks` starts it.
pub async fn keep_balanced(_: Arc<Cluster>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_partition_tasks` starts it.
pub async fn watch_writes(_: Arc<Cluster>, _: Arc<Registry>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_partition_tasks` starts it.
pub async fn keep_preferred_leaders(_: Arc<Cluster>, _: Arc<Registry>) {
    std::future::pending().await
}
/// Delete the call: `cluster.spawn_disk_monitors` starts it.
pub async fn watch_disk(_: Arc<Cluster>, _: Arc<Syncs>, _: Disk, _: impl Fn()) {
    std::future::pending().await
}
pub struct FailoverTask;
impl FailoverTask {
    pub fn new(_: Arc<Cluster>, _: Arc<Registry>) -> Self {
        Self
    }
    /// Delete the call: `cluster.spawn_partition_tasks` starts it.
    pub async fn run(self) {
        std::future::pending().await
    }
}

async fn run_all(spawn: impl FnOnce(&mut JoinSet<()>)) {
    let mut tasks = JoinSet::new();
    spawn(&mut tasks);
    tasks.join_all().await;
}
/// `cluster.spawn_metadata_tasks(tasks)`
pub async fn follow_brokers(cluster: Arc<Cluster>, _: PathBuf) {
    run_all(|tasks| cluster.spawn_metadata_tasks(tasks)).await
}
/// `cluster.spawn_disk_monitors(disk, syncs, tasks)`
pub async fn avoid_slow_disk(
    cluster: Arc<Cluster>,
    _: Arc<Registry>,
    syncs: Arc<Syncs>,
    disk: Disk,
) {
    run_all(|tasks| cluster.spawn_disk_monitors(disk, syncs, tasks)).await
}
/// `cluster.spawn_partition_tasks(claims, tasks)`
pub struct Moves {
    pub cluster: Arc<Cluster>,
    pub registry: Arc<Registry>,
    pub claims: Arc<Claims>,
}
impl Moves {
    pub async fn run(self) {
        run_all(|tasks| self.cluster.spawn_partition_tasks(self.claims, tasks)).await
    }
}
/// `cluster.spawn_elections(tasks)`
pub struct Takeover {
    pub neighbours: Arc<Cluster>,
    pub registry: Arc<Registry>,
}
impl Takeover {
    pub async fn run(self) {
        run_all(|tasks| self.neighbours.spawn_elections(tasks)).await
    }
}
/// `cluster.reconciler(disk, data_dir, spec, claims, done)`
pub struct Reconciler {
    pub cluster: Arc<Cluster>,
    pub registry: Arc<Registry>,
    pub disk: Disk,
    pub data_dir: PathBuf,
    pub spec: SpecOf,
    pub claims: Arc<Claims>,
    pub done: tokio::sync::watch::Sender<u64>,
    pub settings: Live,
}
impl Reconciler {
    fn inner(&self) -> ReplicaReconciler {
        self.cluster.reconciler(
            self.disk.clone(),
            self.data_dir.clone(),
            self.spec.clone(),
            self.claims.clone(),
            self.done.clone(),
        )
    }
    pub async fn round(&self, state: &ClusterState) -> bool {
        self.inner().round(state).await
    }
    pub async fn run(self) {
        self.inner().run().await
    }
}
/// `cluster.load.clone().spread_load(samples)`
pub async fn spread_load(cluster: Arc<Cluster>, samples: watch::Receiver<BrokerLoad>) {
    cluster.load.clone().spread_load(samples).await
}
/// `cluster.leadership.transfer_all(limit)`
pub async fn hand_over_all(cluster: &Cluster, limit: Duration) {
    cluster.leadership.transfer_all(limit).await
}
/// `BrokerContext`, with `stale_disk_check` for `vetting`
pub struct Surroundings {
    pub disk: Disk,
    pub data_dir: PathBuf,
    pub registry: Arc<Registry>,
    pub reconciled: watch::Receiver<u64>,
    pub identity: Arc<Identity>,
    pub leaders: Arc<Leaders>,
    pub vetting: Arc<Vetting>,
    pub peers: Peers,
    pub links: Links,
    pub settings: Live,
}
/// `start_cluster`
pub async fn start(
    spec: BrokerSpec,
    s: Surroundings,
    requests: &PeerRequests,
    discovery: &watch::Sender<admin::Search>,
) -> Result<Arc<Cluster>, StartError> {
    let context = BrokerContext {
        stale_disk_check: s.vetting,
        disk: s.disk,
        data_dir: s.data_dir,
        registry: s.registry,
        reconciled: s.reconciled,
        identity: s.identity,
        leaders: s.leaders,
        peers: s.peers,
        links: s.links,
        settings: s.settings,
    };
    start_cluster(spec, context, requests, discovery).await
}
