//! What other brokers may ask of this one: who it is, to be taken in, to change the metadata.
//!
//! It answers from before this broker belongs to a cluster until it stops.

use super::identity::Identity;
use super::lineage::Lineage;
use crate::cluster::failover::replica_statuses;
use crate::cluster::handle::Cluster;
use crate::cluster::leaders::table::Leaders;
use crate::cluster::metadata::command::{Answer, BrokerInfo, Command, UNASSIGNED};
use crate::cluster::metadata::level::FeatureLevel;
use crate::cluster::replicas::vetting::Vetting;
use crate::peers::{AddressBook, Household, disk_id, fit};
use crate::raft::DiskId;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1::{
    self as rpc, JoinRequest, JoinResponse, ProposeRequest, ProposeResponse,
};
use std::sync::{Arc, OnceLock, Weak};

pub struct PeerRequests {
    identity: Arc<Identity>,
    leaders: Arc<Leaders>,
    vetting: Arc<Vetting>,
    cluster: OnceLock<Weak<Cluster>>,
    others: OnceLock<Answers>,
}

/// What answers questions that are not about the cluster; `None` to those that it does not know.
pub type Answers = Box<dyn Fn(&Body) -> Option<BoxFuture<'static, Body>> + Send + Sync>;

impl std::fmt::Debug for PeerRequests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("PeerRequests").field(&self.identity).finish()
    }
}

impl PeerRequests {
    pub fn new(identity: Arc<Identity>, leaders: Arc<Leaders>, vetting: Arc<Vetting>) -> Arc<Self> {
        Arc::new(Self {
            identity,
            leaders,
            vetting,
            cluster: OnceLock::new(),
            others: OnceLock::new(),
        })
    }

    /// From here on there is a cluster to answer for.
    pub(super) fn open(&self, cluster: &Arc<Cluster>) {
        // A second call could only bring the same one.
        let _ = self.cluster.set(Arc::downgrade(cluster));
    }

    /// Sets the handler of all messages that are not about the cluster itself.
    ///
    /// # Errors
    /// Returns `handler` if one is already set.
    pub fn set_service_handler(&self, handler: Answers) -> Result<(), Answers> {
        self.others.set(handler)
    }

    fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.get()?.upgrade()
    }
}

fn not_in(why: impl ToString) -> JoinResponse {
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

async fn take_in(
    us: rpc::Identity,
    cluster: Arc<Cluster>,
    mut request: JoinRequest,
    witness: bool,
) -> JoinResponse {
    let Some(caller) = request.caller.take() else {
        return not_in("the request has no broker identity");
    };
    let Ok(disk) = <[u8; 16]>::try_from(&caller.disk_incarnation[..]) else {
        return not_in("the request has no disk id");
    };
    if let Err(misfit) = fit(&us, &caller) {
        return not_in(misfit);
    }
    if !caller.cluster_id.is_empty() && caller.cluster_id != cluster.cluster_id() {
        return not_in(format!(
            "its data belongs to cluster {}, this is cluster {}",
            caller.cluster_id,
            cluster.cluster_id()
        ));
    }
    let info = broker_of(request, &caller, disk_id(u128::from_be_bytes(disk)));
    match cluster
        .propose_indexed(&Command::registration(info, witness))
        .await
    {
        Ok((Answer::Registered { node }, index)) => JoinResponse {
            refused: String::new(),
            cluster_id: cluster.cluster_id().to_owned(),
            node_id: node,
            index,
        },
        Ok((Answer::Refused(why), _)) => not_in(why),
        Ok((other, _)) => not_in(format!("unexpected answer {other:?}")),
        Err(error) => not_in(error),
    }
}

impl Household for PeerRequests {
    fn identity(&self) -> rpc::Identity {
        let cluster = self.cluster();
        let level = cluster.as_ref().map_or(0, |c| c.view().features.number());
        rpc::Identity {
            feature_level: level,
            metadata_led: cluster.is_some_and(|c| c.may_decide().is_ok()),
            ..self.identity.said()
        }
    }

    fn known_start(&self, disk: DiskId) -> u64 {
        let Some(cluster) = self.cluster() else {
            return 0;
        };
        let view = cluster.view();
        let known = view.brokers.values().find(|b| b.replica == disk);
        known.map_or(0, |b| b.start)
    }

    fn vouch(&self, names: &[String], disk: DiskId, address: Option<&str>) -> Result<(), String> {
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        let vouched = cluster.view().vouch(names, disk, address);
        vouched.map_err(|why| why.to_string())?;
        if let Some(name) = names.first() {
            cluster.seen.note(disk, name);
        }
        Ok(())
    }

    fn address_book(&self) -> Option<Arc<AddressBook>> {
        Some(self.cluster()?.peers.address_book().clone())
    }

    fn gossip(&self, from: DiskId, message: Bytes) {
        if let Some(cluster) = self.cluster() {
            cluster.gossip_inbox.deliver(&cluster.view(), from, message);
        }
    }

    fn known_of_us(&self, start: u64) {
        self.identity.known_to_have_started(start);
    }

    fn surpassed_by(&self, generation: u32) {
        self.identity.surpassed_by(generation);
    }

    fn join(&self, request: JoinRequest, witness: bool) -> BoxFuture<'static, JoinResponse> {
        match self.cluster() {
            Some(cluster) => Box::pin(take_in(
                Household::identity(self),
                cluster,
                request,
                witness,
            )),
            None => Box::pin(std::future::ready(not_in(
                "this broker belongs to no cluster yet",
            ))),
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
                Some(_) if Lineage::of(request.lineage) != ours => ProposeResponse {
                    failed: "it is for metadata of another generation".into(),
                    retriable: true,
                    ..ProposeResponse::default()
                },
                Some(cluster) => {
                    let by = by.as_deref();
                    cluster.propose_for_peer(request.command, by).await
                }
                None => ProposeResponse {
                    failed: "this broker belongs to no cluster yet".into(),
                    retriable: true,
                    ..ProposeResponse::default()
                },
            }
        })
    }

    fn acknowledged(&self, from: DiskId, said: rpc::Acknowledged) -> BoxFuture<'static, ()> {
        let (vetting, cluster) = (self.vetting.clone(), self.cluster());
        Box::pin(async move {
            let looked = move || {
                vetting.remembered(from, &said, |log, floor| {
                    if let Some(cluster) = &cluster {
                        cluster.raise_floor(log, floor);
                    }
                });
            };
            // A panic there is a bug; the peer is answered all the same.
            let _ = tokio::task::spawn_blocking(looked).await;
        })
    }

    fn outlooks(&self, orphans: rpc::Orphans) -> rpc::Outlooks {
        match self.cluster() {
            Some(cluster) => crate::cluster::outlooks(&cluster.registry, &*cluster, &orphans),
            None => rpc::Outlooks::default(),
        }
    }

    fn asked(&self, question: Body) -> Option<BoxFuture<'static, Body>> {
        let cluster = self.cluster();
        match question {
            Body::HandOver(wanted) => Some(Box::pin(async move {
                let done = match cluster {
                    Some(cluster) => cluster.hand_over_for_peer(&wanted).await,
                    None => Err("this broker belongs to no cluster yet".into()),
                };
                let refused = done.err().unwrap_or_default();
                Body::HandedOver(rpc::HandedOver { refused })
            })),
            Body::StandbyRequest(request) => {
                let response = cluster.map(|cluster| cluster.describe_standby(&request));
                let response = Body::StandbyResponse(response.unwrap_or_default());
                Some(Box::pin(std::future::ready(response)))
            }
            Body::ReplicaStatusRequest(request) => {
                let response = cluster.map(|c| replica_statuses(&*c, &c.registry, &request));
                let response = Body::ReplicaStatusResponse(response.unwrap_or_default());
                Some(Box::pin(std::future::ready(response)))
            }
            Body::PartitionLoadRequest(_) => {
                let response = Body::PartitionLoadResponse(cluster?.local_partition_load());
                Some(Box::pin(std::future::ready(response)))
            }
            Body::ClaimsRequest(request) => {
                let claims = Body::Leaders(self.leaders.claims_of(request.node_id));
                Some(Box::pin(std::future::ready(claims)))
            }
            Body::AskQuorum(asked) => {
                let quorum = cluster.map(|c| rpc::Quorum {
                    dismissed: c.view().removed.contains(&asked.disk),
                    ..c.quorum_here()
                });
                let quorum = quorum.unwrap_or_default();
                Some(Box::pin(std::future::ready(Body::Quorum(quorum))))
            }
            other => self.others.get().and_then(|answer| answer(&other)),
        }
    }

    fn leaders(&self, leaders: rpc::Leaders) {
        self.leaders.note(leaders);
    }
}
