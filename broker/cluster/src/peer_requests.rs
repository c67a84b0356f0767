//! Routes peers' requests to the parts of the cluster, from before this broker is a member until it stops.

use super::command_error::CommandError;
use super::failover::replica_statuses;
use super::handle::Cluster;
use super::identity::{BrokerIdentity, NOT_A_MEMBER};
use super::leaders::table::{Delivery, LeaderTable};
use super::lineage::Lineage;
use super::metadata::command::{BrokerInfo, UNASSIGNED};
use super::metadata::level::FeatureLevel;
use super::replicas::stale_disk::StaleDiskCheck;
use futures_util::future::{BoxFuture, FutureExt};
use logd_base::blocking::run_blocking;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::{
    self as rpc, JoinRequest, JoinResponse, ProposeRequest, ProposeResponse,
};
use logd_replication::peers::{
    AddressBook, PeerRequestHandler, PeerResponse, check_compatibility, disk_id,
};
use logd_replication::raft::DiskId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Just longer than a joining broker waits: a late registration could take the ID of that broker's replacement.
const JOIN_RETRY_TIMEOUT: Duration = Duration::from_secs(11);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub struct PeerRequestRouter {
    identity: Arc<BrokerIdentity>,
    leaders: Arc<LeaderTable>,
    stale_disk_check: Arc<StaleDiskCheck>,
    cluster: OnceLock<Weak<Cluster>>,
    service_handler: OnceLock<ServiceHandler>,
    /// Certificate names that peers presented before there was a controller to bind them. A peer does not
    /// present its certificate again while its connection lasts.
    early_certificates: Mutex<BTreeMap<DiskId, String>>,
}

/// Handles the requests of services outside this module; `None` for an unknown one.
pub type ServiceHandler = Box<dyn Fn(&Body) -> Option<BoxFuture<'static, Body>> + Send + Sync>;

impl std::fmt::Debug for PeerRequestRouter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("PeerRequestRouter")
            .field(&self.identity)
            .finish()
    }
}

impl PeerRequestRouter {
    pub fn new(
        identity: Arc<BrokerIdentity>,
        leaders: Arc<LeaderTable>,
        stale_disk_check: Arc<StaleDiskCheck>,
    ) -> Arc<Self> {
        Arc::new(Self {
            identity,
            leaders,
            stale_disk_check,
            cluster: OnceLock::new(),
            service_handler: OnceLock::new(),
            early_certificates: Mutex::default(),
        })
    }

    /// Starts routing requests to `cluster`.
    pub(super) fn open(&self, cluster: &Arc<Cluster>) {
        let mut early = self.early_certificates.lock();
        // A second call could only set the same cluster.
        let _ = self.cluster.set(Arc::downgrade(cluster));
        for (disk, name) in std::mem::take(&mut *early) {
            cluster.controller.record_certificate(disk, &name);
        }
    }

    /// Sets the handler of all messages that are not about the cluster itself.
    ///
    /// # Errors
    /// Returns `handler` if one is already set.
    pub fn set_service_handler(&self, handler: ServiceHandler) -> Result<(), ServiceHandler> {
        self.service_handler.set(handler)
    }

    fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.get()?.upgrade()
    }

    fn handle_as_member(&self, cluster: Arc<Cluster>, from: DiskId, request: Body) -> PeerResponse {
        use PeerResponse::{Pending, Ready};
        let leadership = cluster.leadership.clone();
        match request {
            Body::PreVoteRequest(request) => {
                Ready(Body::PreVoteResponse(leadership.handle_pre_vote(&request)))
            }
            Body::CommitIndexRequest(request) => {
                leadership.send_commit_indexes(&request.groups);
                PeerResponse::DONE
            }
            Body::LeadershipLost(lost) => {
                leadership.on_leadership_lost(&lost);
                PeerResponse::DONE
            }
            Body::Gossip(gossip) => {
                let inbox = &cluster.load.gossip_inbox;
                inbox.deliver(&cluster.view(), from, gossip.message);
                PeerResponse::DONE
            }
            Body::HandOver(request) => PeerResponse::pending(async move {
                let done = leadership.handle_transfer_request(&request).await;
                let refused = done.err().unwrap_or_default();
                Body::HandedOver(rpc::HandedOver { refused })
            }),
            Body::TransferProbe(request) => PeerResponse::pending(async move {
                Body::TransferProbeResponse(leadership.handle_probe(request).await)
            }),
            Body::ReplicaStatusRequest(request) => {
                let statuses = replica_statuses(&cluster.failover, &cluster.registry, &request);
                Ready(Body::ReplicaStatusResponse(statuses))
            }
            Body::PartitionLoadRequest(_) => Ready(Body::PartitionLoadResponse(
                cluster.planner.local_partition_load(),
            )),
            Body::MetadataFetchRequest(_) => Pending(cluster.freshness.serve_fetch()),
            Body::AskQuorum(request) => Ready(Body::Quorum(rpc::Quorum {
                dismissed: cluster.view().removed.contains(&request.disk),
                ..cluster.metadata.local_quorum()
            })),
            other => {
                let response = self.service_handler.get().and_then(|handle| handle(&other));
                response.map_or(PeerResponse::DONE, Pending)
            }
        }
    }
}

fn join_refusal(why: impl ToString) -> JoinResponse {
    JoinResponse {
        refused: why.to_string(),
        ..JoinResponse::default()
    }
}

fn broker_of(request: JoinRequest, caller: &rpc::Identity, disk: DiskId) -> BrokerInfo {
    let listener = |l: rpc::Listener| {
        let port = u16::try_from(l.port).unwrap_or(0);
        (l.name, (l.host, port))
    };
    BrokerInfo {
        id: UNASSIGNED,
        replica: disk,
        start: caller.start,
        rack: Some(request.rack).filter(|r| !r.is_empty()),
        listeners: request.listeners.into_iter().map(listener).collect(),
        rpc: request.rpc_address,
        features: FeatureLevel::new(caller.feature_version),
    }
}

async fn handle_join(
    us: rpc::Identity,
    cluster: Arc<Cluster>,
    mut request: JoinRequest,
    witness: bool,
) -> JoinResponse {
    let Some(caller) = request.caller.take() else {
        return join_refusal("the request has no broker identity");
    };
    let Ok(disk) = <[u8; 16]>::try_from(&caller.disk_incarnation[..]) else {
        return join_refusal("the request has no disk id");
    };
    if let Err(error) = check_compatibility(&us, &caller) {
        return join_refusal(error);
    }
    if !caller.cluster_id.is_empty() && caller.cluster_id != cluster.cluster_id() {
        return join_refusal(format!(
            "its data belongs to cluster {}, this is cluster {}",
            caller.cluster_id,
            cluster.cluster_id()
        ));
    }
    let info = broker_of(request, &caller, disk_id(u128::from_be_bytes(disk)));
    // The caller takes any refusal as final. A registration is idempotent, so it is repeated until the caller has given up.
    let retries = async {
        loop {
            match cluster.metadata.register(info.clone(), witness).await {
                Err(CommandError::Unavailable(_)) => sleep(RETRY_BACKOFF).await,
                decided => break decided,
            }
        }
    };
    match timeout(JOIN_RETRY_TIMEOUT, retries).await {
        Ok(Ok(registration)) => JoinResponse {
            refused: String::new(),
            cluster_id: cluster.cluster_id().to_owned(),
            node_id: registration.node_id,
            index: registration.index,
        },
        Ok(Err(why)) => join_refusal(why),
        Err(_) => join_refusal("the metadata quorum does not respond"),
    }
}

impl PeerRequestHandler for PeerRequestRouter {
    fn identity(&self) -> rpc::Identity {
        let cluster = self.cluster();
        let level = cluster.as_ref().map_or(0, |c| c.view().features.number());
        rpc::Identity {
            feature_level: level,
            metadata_led: cluster.is_some_and(|c| c.recovery.check_metadata_quorum().is_ok()),
            ..self.identity.to_wire()
        }
    }

    fn known_start(&self, disk: DiskId) -> u64 {
        let remembered = self.identity.peer_start(disk);
        let Some(cluster) = self.cluster() else {
            return remembered;
        };
        let view = cluster.view();
        let known = view.brokers.values().find(|b| b.replica == disk);
        known.map_or(0, |b| b.start).max(remembered)
    }

    fn check_certificate(
        &self,
        names: &[String],
        disk: DiskId,
        address: Option<&str>,
    ) -> Result<(), String> {
        let mut early = self.early_certificates.lock();
        let Some(cluster) = self.cluster() else {
            early.extend(names.first().map(|name| (disk, name.clone())));
            return Ok(());
        };
        drop(early);
        let checked = cluster.view().check_certificate(names, disk, address);
        checked.map_err(|why| why.to_string())?;
        if let Some(name) = names.first() {
            cluster.controller.record_certificate(disk, name);
        }
        Ok(())
    }

    fn address_book(&self) -> Option<Arc<AddressBook>> {
        Some(self.cluster()?.peers.address_book().clone())
    }

    fn on_known_start(&self, start: u64) {
        self.identity.on_known_start(start);
    }

    fn on_newer_generation(&self, generation: u32) {
        self.identity.on_newer_generation(generation);
    }

    fn join(&self, request: JoinRequest, witness: bool) -> BoxFuture<'static, JoinResponse> {
        match self.cluster() {
            Some(cluster) => Box::pin(handle_join(
                PeerRequestHandler::identity(self),
                cluster,
                request,
                witness,
            )),
            None => Box::pin(std::future::ready(join_refusal(NOT_A_MEMBER))),
        }
    }

    fn propose(
        &self,
        request: ProposeRequest,
        by: Option<Arc<[String]>>,
    ) -> BoxFuture<'static, ProposeResponse> {
        let (cluster, ours) = (self.cluster(), self.identity.lineage());
        Box::pin(async move {
            match cluster {
                Some(_) if Lineage::from_wire(request.lineage) != ours => ProposeResponse {
                    failed: "it is for metadata of another generation".into(),
                    retriable: true,
                    ..ProposeResponse::default()
                },
                Some(cluster) => {
                    let by = by.as_deref();
                    cluster.metadata.propose_for_peer(request.command, by).await
                }
                None => ProposeResponse {
                    failed: NOT_A_MEMBER.into(),
                    retriable: true,
                    ..ProposeResponse::default()
                },
            }
        })
    }

    fn handle(&self, from: DiskId, request: Body) -> PeerResponse {
        let (leaders, cluster) = (self.leaders.clone(), self.cluster());
        match (request, cluster) {
            (Body::ClaimsRequest(request), _) => {
                PeerResponse::pending(async move { Body::Leaders(leaders.serve(request).await) })
            }
            (Body::Leaders(claims), _) => {
                leaders.record(from, claims, Delivery::Announced);
                PeerResponse::DONE
            }
            (Body::Acknowledged(positions), cluster) => {
                let stale_disk_check = self.stale_disk_check.clone();
                let compare = move || {
                    stale_disk_check.check_report(from, &positions, |log, floor| {
                        if let Some(cluster) = &cluster {
                            cluster.acknowledged.raise_floor(log, floor);
                        }
                    });
                };
                // A panic there is a bug, and the peer still gets its response.
                PeerResponse::pending(run_blocking(compare).map(|_| Body::Done(rpc::Done {})))
            }
            (request, Some(cluster)) => self.handle_as_member(cluster, from, request),
            (_, None) => PeerResponse::DONE,
        }
    }
}
