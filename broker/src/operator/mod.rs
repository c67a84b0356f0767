//! What an operator asks of the cluster, over gRPC on the broker-to-broker port.
//!
//! Promise: any broker answers. It asks the others for what it does not know itself, each within a
//! deadline, and says which were silent. If something cannot be done, the status says why.
//! Not here: deciding anything (`cluster`), HTTP (`admin`).

mod balance;
mod blocked_tasks;
mod copies;
mod describe;
mod failover;
mod health;
mod load;
mod partitions;
mod placement;
mod recover;
mod scheduling;
mod security;
mod share_records;
mod status;
mod user_import;

pub use scheduling::with_request_pool;
pub use security::SecurityReporter;

use crate::cluster::{Cluster, ClusterState, LifecycleState, Move, Topic, TopicId};
use crate::config::live::DynamicConfig;
use crate::partition::PartitionRegistry;
use logd_proto::rpc::admin::admin_server::Admin;
use logd_proto::rpc::admin::{self as api};
use logd_service::{HealthSources, OperatorApi, OperatorAuthorizer, OperatorPermission};
use logd_share::ShareGroups;
use logd_storage::Disk;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

type Answer<T> = Result<Response<T>, Status>;

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The service. Until the broker belongs to a cluster, it says only how the search for one goes.
/// Clones share it.
#[derive(Debug, Clone, Default)]
pub struct OperatorService {
    authorizer: OperatorAuthorizer,
    ready: Arc<OnceLock<Ready>>,
    search: Arc<watch::Sender<api::Search>>,
    security_reporter: Arc<OnceLock<SecurityReporter>>,
    share_groups: Arc<OnceLock<Weak<ShareGroups>>>,
    health_sources: HealthSources,
}

/// How the broker looks up what it knows of its machine.
#[derive(Clone)]
pub struct Vitals(pub Arc<dyn Fn() -> api::Vitals + Send + Sync>);

impl std::fmt::Debug for Vitals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Vitals")
    }
}

#[derive(Debug)]
struct Ready {
    cluster: Arc<Cluster>,
    registry: Arc<PartitionRegistry>,
    disk: Disk,
    vitals: Vitals,
    settings: DynamicConfig,
    serves_clients: AtomicBool,
}

impl OperatorService {
    pub fn authorizer(&self) -> &OperatorAuthorizer {
        &self.authorizer
    }

    /// The optional services that add to the health report.
    pub fn health_sources(&self) -> &HealthSources {
        &self.health_sources
    }

    /// From here on it answers.
    pub fn open(
        &self,
        cluster: Arc<Cluster>,
        registry: Arc<PartitionRegistry>,
        disk: &Disk,
        vitals: Vitals,
        settings: DynamicConfig,
    ) {
        // A second call could only bring the same ones.
        let _ = self.ready.set(Ready {
            cluster,
            registry,
            disk: disk.clone(),
            vitals,
            settings,
            serves_clients: AtomicBool::new(false),
        });
    }

    /// From here on it says who uses this broker.
    pub fn set_security_reporter(&self, security_reporter: SecurityReporter) {
        // As above.
        let _ = self.security_reporter.set(security_reporter);
    }

    /// Until then, the cluster is unhealthy.
    pub fn set_serving_clients(&self) {
        if let Some(ready) = self.ready.get() {
            ready.serves_clients.store(true, Ordering::Relaxed);
        }
    }

    pub fn set_share_groups(&self, share: &Arc<ShareGroups>) {
        self.share_groups.get_or_init(|| Arc::downgrade(share));
    }

    /// Where the search for a cluster says how it goes.
    pub fn search(&self) -> &watch::Sender<api::Search> {
        &self.search
    }

    fn ready(&self) -> Result<&Ready, Status> {
        let not_yet = || Status::unavailable("this broker belongs to no cluster yet");
        let ready = self.ready.get().ok_or_else(not_yet)?;
        match ready.cluster.freshness.is_stale() {
            true => Err(Status::unavailable(
                "this broker serves nobody, because it cannot get the newer metadata that other brokers have",
            )),
            false => Ok(ready),
        }
    }

    /// The service, for whoever may ask it this.
    fn ready_for<T: std::fmt::Debug>(
        &self,
        request: &Request<T>,
        needed: OperatorPermission,
    ) -> Result<&Ready, Status> {
        let ready = self.ready()?;
        self.authorizer.authorize(request, needed)?;
        Ok(ready)
    }

    /// As [`Self::ready_for`], once this broker has the metadata changes that other brokers have confirmed.
    async fn ready_for_change<T: std::fmt::Debug + Sync>(
        &self,
        request: &Request<T>,
        needed: OperatorPermission,
    ) -> Result<&Ready, Status> {
        let ready = self.ready_for(request, needed)?;
        ready.cluster.metadata.catch_up().await;
        Ok(ready)
    }

    async fn set_duty(
        &self,
        request: Request<api::NodeRequest>,
        duty: LifecycleState,
    ) -> Answer<api::Done> {
        let ready = self.ready()?;
        let (caller, audited) = (request.extensions().get(), (duty, request.get_ref()));
        self.authorizer
            .authorize_caller(caller, OperatorPermission::Alter, &audited)?;
        let node = request.into_inner().node_id;
        ready.cluster.metadata.catch_up().await;
        let set = ready.cluster.brokers.set_lifecycle(node, duty).await;
        set.map_err(|e| status::duty(&e))?;
        Ok(Response::new(api::Done {}))
    }
}

#[tonic::async_trait]
impl OperatorApi for OperatorService {
    async fn collect_record_timestamps(
        &self,
        positions: Vec<api::LogPosition>,
    ) -> Answer<api::ListRecordTimestampsResponse> {
        let collected = self.ready()?.collect_record_timestamps(positions).await;
        Ok(Response::new(collected))
    }
}

impl Ready {
    fn topic(&self, name: &str) -> Result<Arc<Topic>, Status> {
        let view = self.cluster.view();
        let topic = view.topic(name).cloned();
        topic.ok_or_else(|| Status::not_found(format!("there is no topic {name:?}")))
    }

    fn partition(&self, name: &str, index: i32) -> Result<Arc<Topic>, Status> {
        let topic = self.topic(name)?;
        match topic.target(index) {
            Some(_) => Ok(topic),
            None => {
                let why = format!("topic {name:?} has no partition {index}");
                Err(Status::not_found(why))
            }
        }
    }
}

/// Moves as operators read them, beside the replicas as they were in `view`, before the moves began.
fn planned<'a>(
    view: &ClusterState,
    moves: impl Iterator<Item = (&'a Move, String)>,
) -> api::RebalanceResponse {
    let shown = moves.filter_map(|(m, refused)| {
        let topic = view.topic_by_id(&m.topic.0)?;
        let before = topic.moves.get(&m.partition);
        let from = match &m.target {
            Some(_) => before.or(topic.target(m.partition))?.clone(),
            None => topic.target(m.partition)?.clone(),
        };
        let to = m.target.clone().or(before.cloned()).unwrap_or_default();
        Some(api::PlannedMove {
            topic: topic.name.clone(),
            partition: m.partition,
            from,
            to,
            refused,
        })
    });
    api::RebalanceResponse {
        moves: shown.collect(),
    }
}

#[warn(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl Admin for OperatorService {
    async fn describe_cluster(
        &self,
        request: Request<api::DescribeClusterRequest>,
    ) -> Answer<api::DescribeClusterResponse> {
        let described = self
            .ready_for(&request, OperatorPermission::Describe)?
            .describe_cluster()
            .await;
        Ok(Response::new(described))
    }

    async fn describe_broker(
        &self,
        request: Request<api::DescribeBrokerRequest>,
    ) -> Answer<api::DescribeBrokerResponse> {
        Ok(Response::new(
            self.ready_for(&request, OperatorPermission::Describe)?
                .describe_broker(),
        ))
    }

    async fn list_partitions(
        &self,
        request: Request<api::ListPartitionsRequest>,
    ) -> Answer<api::ListPartitionsResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let listed = ready.list_partitions(request.into_inner()).await?;
        Ok(Response::new(listed))
    }

    async fn list_record_timestamps(
        &self,
        request: Request<api::ListRecordTimestampsRequest>,
    ) -> Answer<api::ListRecordTimestampsResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let listed = ready.list_record_timestamps(request.into_inner()).await?;
        Ok(Response::new(listed))
    }

    async fn list_log_offsets(
        &self,
        request: Request<api::ListLogOffsetsRequest>,
    ) -> Answer<api::ListLogOffsetsResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        Ok(Response::new(
            ready.list_log_offsets(&request.get_ref().topic),
        ))
    }

    async fn count_share_records(
        &self,
        request: Request<api::CountShareRecordsRequest>,
    ) -> Answer<api::CountShareRecordsResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let share = self.share_groups.get().and_then(Weak::upgrade);
        let share =
            share.ok_or_else(|| Status::unavailable("this broker is starting or stopping"))?;
        let counts = ready.count_share_records(&share, request.get_ref()).await?;
        Ok(Response::new(counts))
    }

    async fn list_failovers(
        &self,
        request: Request<api::ListFailoversRequest>,
    ) -> Answer<api::ListFailoversResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        Ok(Response::new(
            ready.list_failovers(request.into_inner()).await,
        ))
    }

    async fn list_copies(
        &self,
        request: Request<api::ListCopiesRequest>,
    ) -> Answer<api::ListCopiesResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        Ok(Response::new(ready.list_copies(request.into_inner()).await))
    }

    async fn list_blocked_tasks(
        &self,
        request: Request<api::ListBlockedTasksRequest>,
    ) -> Answer<api::ListBlockedTasksResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let listed = ready.list_blocked_tasks(request.into_inner()).await;
        Ok(Response::new(listed))
    }

    async fn list_placement_problems(
        &self,
        request: Request<api::ListPlacementProblemsRequest>,
    ) -> Answer<api::ListPlacementProblemsResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let listed = ready.list_placement_problems(request.into_inner()).await;
        Ok(Response::new(listed))
    }

    async fn health(&self, request: Request<api::HealthRequest>) -> Answer<api::HealthResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        Ok(Response::new(self.health_report(ready).await))
    }

    async fn describe_load(
        &self,
        request: Request<api::DescribeLoadRequest>,
    ) -> Answer<api::DescribeLoadResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        Ok(Response::new(ready.describe_load()))
    }

    async fn drain(&self, request: Request<api::NodeRequest>) -> Answer<api::Done> {
        self.set_duty(request, LifecycleState::Draining).await
    }

    async fn resume(&self, request: Request<api::NodeRequest>) -> Answer<api::Done> {
        self.set_duty(request, LifecycleState::Active).await
    }

    async fn decommission(&self, request: Request<api::NodeRequest>) -> Answer<api::Done> {
        self.set_duty(request, LifecycleState::Leaving).await
    }

    async fn transfer_leader(
        &self,
        request: Request<api::TransferLeaderRequest>,
    ) -> Answer<api::Done> {
        let ready = self
            .ready_for_change(&request, OperatorPermission::Alter)
            .await?;
        let wanted = request.into_inner();
        let (topic, index) = (
            ready.partition(&wanted.topic, wanted.partition)?,
            wanted.partition,
        );
        let handed = match wanted.to {
            Some(to) => {
                ready
                    .cluster
                    .leadership
                    .transfer(&topic.id, index, to)
                    .await
            }
            None => {
                ready
                    .cluster
                    .leadership
                    .elect_preferred(&topic.id, index)
                    .await
            }
        };
        handed.map_err(|e| status::elect(&e))?;
        Ok(Response::new(api::Done {}))
    }

    async fn alter_replication_factor(
        &self,
        request: Request<api::AlterReplicationFactorRequest>,
    ) -> Answer<api::AlterReplicationFactorResponse> {
        let cluster = &self
            .ready_for_change(&request, OperatorPermission::Alter)
            .await?
            .cluster;
        let (wanted, view) = (request.into_inner(), cluster.view());
        let unknown = || Status::not_found(format!("there is no topic {:?}", wanted.topic));
        let topic = view.topic(&wanted.topic).ok_or_else(unknown)?;
        let results = cluster
            .reassignments
            .alter_replication_factor(topic, wanted.replication_factor, wanted.dry_run)
            .await
            .map_err(|e| status::replication_factor(&e))?;
        let moves = results.iter().map(|(m, r)| (m, status::refusal(r)));
        let moves = planned(&view, moves).moves;
        Ok(Response::new(api::AlterReplicationFactorResponse { moves }))
    }

    async fn move_partition(
        &self,
        request: Request<api::MovePartitionRequest>,
    ) -> Answer<api::Done> {
        let ready = self
            .ready_for_change(&request, OperatorPermission::Alter)
            .await?;
        let wanted = request.into_inner();
        let topic = ready.partition(&wanted.topic, wanted.partition)?;
        let moves = vec![Move {
            topic: TopicId(topic.id),
            partition: wanted.partition,
            target: Some(wanted.replicas).filter(|r| !r.is_empty()),
        }];
        for result in ready
            .cluster
            .reassignments
            .move_partitions(moves, true)
            .await
        {
            result.map_err(|e| status::moved(&e))?;
        }
        Ok(Response::new(api::Done {}))
    }

    async fn plan_rebalance(
        &self,
        request: Request<api::RebalanceRequest>,
    ) -> Answer<api::RebalanceResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let (view, moves) = (
            ready.cluster.view(),
            ready.cluster.reassignments.plan_rebalance().await,
        );
        let moves = moves.map_err(|e| Status::unavailable(format!("planning stopped: {e}")))?;
        let moves = moves.iter().map(|(m, r)| (m, status::refusal(r)));
        Ok(Response::new(planned(&view, moves)))
    }

    async fn run_rebalance(
        &self,
        request: Request<api::RebalanceRequest>,
    ) -> Answer<api::RebalanceResponse> {
        let ready = self
            .ready_for_change(&request, OperatorPermission::Alter)
            .await?;
        let view = ready.cluster.view();
        let results = ready.cluster.reassignments.run_rebalance().await;
        let results = results.map_err(|e| Status::unavailable(format!("planning stopped: {e}")))?;
        let moves = results.iter().map(|(m, r)| (m, status::refusal(r)));
        Ok(Response::new(planned(&view, moves)))
    }

    async fn cancel_rebalance(
        &self,
        request: Request<api::RebalanceRequest>,
    ) -> Answer<api::RebalanceResponse> {
        let ready = self
            .ready_for_change(&request, OperatorPermission::Alter)
            .await?;
        let view = ready.cluster.view();
        let results = ready.cluster.reassignments.cancel_moves().await;
        let moves = results.iter().map(|(m, r)| (m, status::refusal(r)));
        Ok(Response::new(planned(&view, moves)))
    }

    async fn plan_load_rebalance(
        &self,
        request: Request<api::LoadRebalanceRequest>,
    ) -> Answer<api::LoadRebalanceResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        Ok(Response::new(ready.plan_load_rebalance().await?))
    }

    async fn run_load_rebalance(
        &self,
        request: Request<api::LoadRebalanceRequest>,
    ) -> Answer<api::LoadRebalanceResponse> {
        let ready = self
            .ready_for_change(&request, OperatorPermission::Alter)
            .await?;
        Ok(Response::new(ready.run_load_rebalance().await?))
    }

    async fn describe_balancer(
        &self,
        request: Request<api::DescribeBalancerRequest>,
    ) -> Answer<api::DescribeBalancerResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let status = ready.describe_balancer(request.into_inner()).await?;
        Ok(Response::new(status))
    }

    async fn recover_partition(
        &self,
        request: Request<api::RecoverPartitionRequest>,
    ) -> Answer<api::RecoverPartitionResponse> {
        let ready = self
            .ready_for_change(&request, OperatorPermission::SuperUser)
            .await?;
        let wanted = request.into_inner();
        let topic = ready.partition(&wanted.topic, wanted.partition)?;
        Ok(Response::new(ready.recover(&topic, &wanted).await?))
    }

    async fn describe_replica(
        &self,
        request: Request<api::DescribeReplicaRequest>,
    ) -> Answer<api::Replica> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let wanted = request.into_inner();
        let topic = ready.partition(&wanted.topic, wanted.partition)?;
        let held = ready
            .cluster
            .recovery
            .local_replica(&topic.id, wanted.partition);
        Ok(Response::new(recover::told(held)))
    }

    async fn describe_security(
        &self,
        request: Request<api::DescribeSecurityRequest>,
    ) -> Answer<api::DescribeSecurityResponse> {
        let ready = self.ready_for(&request, OperatorPermission::Describe)?;
        let told = self.security(ready, request.into_inner()).await?;
        Ok(Response::new(told))
    }

    async fn trust_broker(&self, request: Request<api::TrustBrokerRequest>) -> Answer<api::Done> {
        let ready = self
            .ready_for_change(&request, OperatorPermission::SuperUser)
            .await?;
        let api::TrustBrokerRequest { node_id, identity } = request.into_inner();
        let identity = Some(identity).filter(|name| !name.is_empty());
        let trusted = ready.cluster.brokers.trust(node_id, identity).await;
        trusted.map_err(|e| status::trust(&e))?;
        Ok(Response::new(api::Done {}))
    }

    async fn import_users(
        &self,
        request: Request<api::ImportUsersRequest>,
    ) -> Answer<api::ImportUsersResponse> {
        user_import::import(&self.authorizer, request)
            .await
            .map(Response::new)
    }

    async fn describe_search(&self, _: Request<api::DescribeSearchRequest>) -> Answer<api::Search> {
        Ok(Response::new(self.search.borrow().clone()))
    }
}
