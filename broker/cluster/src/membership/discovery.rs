//! The requests of a broker that is not yet a member: identify the seeds, compare what they discovered, and
//! join.
//!
//! `bootstrap` and `rejoin` decide what the responses mean.

use super::bootstrap::{
    BootstrapDecision, DiscoveredBrokers, DiscoveryStatus, LocalBroker, SeedIdentity,
    SeedResponses, decide_bootstrap, decide_from_identities, discovered_brokers, joining_seeds,
    older_builds, responding,
};
use super::context::{BrokerContext, BrokerSpec};
use super::file::{MembershipFile, MembershipFileError};
use super::stale_copy::{StaleCopy, publish_start};
use crate::identity::NOT_A_MEMBER;
use crate::lineage::{Lineage, MetadataSuperseded};
use crate::metadata::command::{Refusal, UNASSIGNED};
use crate::metadata::level::FeatureLevel;
use crate::metadata::machine::{METADATA_LOG, UnsupportedLevel};
use logd_base::config::start::TlsMode;
use logd_proto::collect::CollectBTree;
use logd_proto::rpc::admin;
use logd_proto::rpc::peer::{self as rpc, IdentifyRequest, JoinRequest};
use logd_replication::peers::{Connector, PeerClient, disk_id};
use logd_replication::raft::{DiskId, OpenError, ProposeError};
use logd_storage::{Log, LogOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::info;

pub(super) const SEED_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// How long a seed may take to answer.
pub(super) const SEED_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a join may take, including a proposal on the other side.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum ClusterStartError {
    #[error(transparent)]
    Group(#[from] OpenError),
    #[error(transparent)]
    MembershipFile(#[from] MembershipFileError),
    #[error("the metadata log cannot be opened: {0}")]
    Log(String),
    #[error("the metadata quorum does not respond: {0}")]
    Metadata(#[from] ProposeError),
    #[error("the controller rejected the request: {0}")]
    Refused(Refusal),
    #[error(transparent)]
    StaleCopy(StaleCopy),
    #[error("a file in the data directory cannot be read or written: {0}")]
    DataDir(std::io::Error),
    #[error("the cluster refuses this broker: {0}")]
    JoinRefused(String),
    #[error(
        "the seeds belong to different clusters ({0}): node.seeds must name brokers of one cluster"
    )]
    Split(String),
    #[error(
        "this data directory belongs to cluster {ours}, but seed {seed} to cluster {theirs}: give it the right \
         seeds, or an empty data directory"
    )]
    OtherCluster {
        ours: String,
        seed: String,
        theirs: String,
    },
    #[error(transparent)]
    UnsupportedLevel(#[from] UnsupportedLevel),
    #[error(transparent)]
    Superseded(#[from] MetadataSuperseded),
    #[error(
        "a forced metadata recovery of this data directory is not finished: run `logd \
         recover-metadata --accept-data-loss` again, with the same settings"
    )]
    Unfinished,
    #[error(
        "a witness cannot bootstrap a cluster: set node.seeds (--seed) to the inter-broker addresses of the \
         cluster's brokers"
    )]
    WitnessWithoutSeeds,
}

/// How this broker enters its cluster.
pub(crate) enum StartMode {
    /// The broker creates the cluster. `older` has those of the joining seeds that run older builds.
    Bootstrap {
        older: BTreeSet<DiskId>,
        joining: BTreeSet<DiskId>,
    },
    /// The broker has just joined. `index` is the metadata entry that registered it.
    Joined {
        membership: MembershipFile,
        index: u64,
        joining: BTreeSet<DiskId>,
    },
    /// The broker is a former member.
    Rejoin(MembershipFile),
    /// The broker began a bootstrap, and stopped before it had written its membership file.
    ResumeBootstrap,
}

impl StartMode {
    pub fn membership_file(&self) -> Option<&MembershipFile> {
        match self {
            Self::Joined { membership, .. } | Self::Rejoin(membership) => Some(membership),
            Self::Bootstrap { .. } | Self::ResumeBootstrap => None,
        }
    }

    /// If this broker bootstraps the cluster now: the seeds with older builds.
    pub fn older_seeds(&self) -> Option<&BTreeSet<DiskId>> {
        match self {
            Self::Bootstrap { older, .. } => Some(older),
            _ => None,
        }
    }

    /// If this broker is new: the seeds that belonged to no cluster when it last polled them.
    pub fn joining_seeds(&self) -> Option<&BTreeSet<DiskId>> {
        match self {
            Self::Bootstrap { joining, .. } | Self::Joined { joining, .. } => Some(joining),
            Self::Rejoin(_) | Self::ResumeBootstrap => None,
        }
    }
}

/// Finds the cluster of a broker that has no membership file.
pub(crate) async fn discover(
    spec: &BrokerSpec,
    context: &BrokerContext,
    discovery: &watch::Sender<admin::Search>,
) -> Result<StartMode, ClusterStartError> {
    let log = open_log(context)?;
    let empty = log.bounds().last.is_none() && log.vote().is_none();
    match (empty, spec.seeds.is_empty()) {
        (false, _) => Ok(StartMode::ResumeBootstrap),
        (true, true) if spec.witness => Err(ClusterStartError::WitnessWithoutSeeds),
        (true, true) => Ok(StartMode::Bootstrap {
            older: BTreeSet::new(),
            joining: BTreeSet::new(),
        }),
        (true, false) => poll_seeds(spec, context, discovery).await,
    }
}

/// Polls the seeds until this broker has joined a cluster, or is to bootstrap one.
async fn poll_seeds(
    spec: &BrokerSpec,
    context: &BrokerContext,
    discovery: &watch::Sender<admin::Search>,
) -> Result<StartMode, ClusterStartError> {
    let own = LocalBroker {
        disk: context.identity.disk(),
        address: &spec.rpc_addr,
        witness: spec.witness,
    };
    loop {
        let responses = identify_all(spec.seeds.clone(), context).await;
        compare_starts(context, &responses, Lineage::default());
        // Publish our status before requesting the others': of two concurrent brokers, at least one sees the
        // other's.
        discovery.send_replace(status_to_wire(discovered_brokers(&own, &responses)));
        let decision = match decide_from_identities(&responses) {
            Some(decision) => decision,
            None => decide_bootstrap(
                &own,
                &responses,
                &request_statuses(own.disk, context.peers.connector(), &responses).await,
            ),
        };
        if matches!(
            decision,
            BootstrapDecision::Bootstrap | BootstrapDecision::Join(_)
        ) {
            discovery.send_replace(admin::Search::default());
        }
        let joining = joining_seeds(&responses);
        let why = match decision {
            BootstrapDecision::Bootstrap => {
                let older = older_builds(context.identity.build(), &responses);
                return Ok(StartMode::Bootstrap { older, joining });
            }
            BootstrapDecision::Split(clusters) => return Err(ClusterStartError::Split(clusters)),
            BootstrapDecision::Join(address) => match join(spec, context, &address).await {
                Ok((membership, index)) => {
                    membership.write(&context.data_dir)?;
                    return Ok(StartMode::Joined {
                        membership,
                        index,
                        joining,
                    });
                }
                Err(JoinFailure::Refused(why)) => return Err(ClusterStartError::JoinRefused(why)),
                Err(JoinFailure::DataDir(error)) => return Err(ClusterStartError::DataDir(error)),
                Err(JoinFailure::Retriable(why)) => why,
            },
            BootstrapDecision::Wait(why) => why,
        };
        context.start_status.set_waiting(why);
        sleep(SEED_POLL_INTERVAL).await;
    }
}

/// Tells our identity what the seeds know of our disk. Metadata from before a forced recovery does not count.
pub(super) fn compare_starts(context: &BrokerContext, responses: &SeedResponses, ours: Lineage) {
    for (_, seed) in responding(responses) {
        if seed.lineage.generation >= ours.generation {
            context.identity.on_known_start(seed.known_start);
        }
    }
}

fn status_to_wire(discovered: DiscoveredBrokers) -> admin::Search {
    admin::Search {
        under_way: true,
        disks: discovered.disks.into_iter().collect(),
        rpc_address: discovered.address,
    }
}

/// Requests the discovery status of every other responding seed.
async fn request_statuses(
    me: DiskId,
    connector: &Connector,
    responses: &SeedResponses,
) -> BTreeMap<String, Result<DiscoveryStatus, String>> {
    let others = responses.iter().filter(|(_, response)| {
        let disk = response.as_ref().map(|seed| seed.disk);
        disk.is_ok_and(|disk| disk != me)
    });
    let requests = others.map(|(address, _)| async move {
        let response = tokio::time::timeout(SEED_TIMEOUT, request_status(address, connector)).await;
        let response = response.unwrap_or_else(|_| Err("it did not report its seeds".to_owned()));
        (address.clone(), response)
    });
    let all = futures_util::future::join_all(requests).await;
    all.into_iter().collect_btree()
}

async fn request_status(address: &str, connector: &Connector) -> Result<DiscoveryStatus, String> {
    let client = PeerClient::connect(address, connector)
        .await
        .map_err(|e| e.to_string())?;
    let response = client.discovery_status().await;
    match response.map(tonic::Response::into_inner) {
        Ok(response) if response.under_way => Ok(DiscoveryStatus::InProgress(DiscoveredBrokers {
            disks: response.disks.into_iter().collect(),
            address: response.rpc_address,
        })),
        Ok(_) => Ok(DiscoveryStatus::Finished),
        Err(status) => Err(status.message().to_owned()),
    }
}

pub(super) fn open_log(context: &BrokerContext) -> Result<Log, ClusterStartError> {
    let log = context.disk.open_log(METADATA_LOG, LogOptions::default());
    log.map_err(|e| ClusterStartError::Log(e.to_string()))
}

pub(super) async fn identify_all(addresses: Vec<String>, context: &BrokerContext) -> SeedResponses {
    let caller = context.identity.to_wire();
    let requests = addresses.into_iter().map(|address| {
        let caller = Some(caller.clone());
        async move {
            let response = identify(&address, context.peers.connector(), caller).await;
            (address, response)
        }
    });
    futures_util::future::join_all(requests).await
}

/// Identifies the broker at an address.
pub(crate) async fn identify(
    address: &str,
    connector: &Connector,
    caller: Option<rpc::Identity>,
) -> Result<SeedIdentity, String> {
    let client = PeerClient::connect(address, connector)
        .await
        .map_err(|e| e.to_string())?;
    let response = client
        .identify(IdentifyRequest { caller }, SEED_TIMEOUT)
        .await;
    let response = response.map_err(|e| e.to_string())?;
    let broker = response
        .broker
        .ok_or("its response has no broker identity")?;
    let disk = <[u8; 16]>::try_from(&broker.disk_incarnation[..])
        .map_err(|_| "its response has no disk id")?;
    Ok(SeedIdentity {
        disk: disk_id(u128::from_be_bytes(disk)),
        cluster_id: broker.cluster_id,
        seeds: broker.seeds,
        build: FeatureLevel::new(broker.feature_version),
        features: FeatureLevel::new(broker.feature_level),
        lineage: Lineage::from_wire(broker.lineage),
        metadata_led: broker.metadata_led,
        known_start: response.known_start,
        registered: broker.node_id.map(|node| (node, broker.start)),
    })
}

/// The controller's inter-broker address, if the broker at `seed` knows it.
async fn controller_address(seed: &str, connector: &Connector) -> Option<String> {
    let described = async {
        let mut client = admin::admin_client::AdminClient::new(connector.open(seed).await.ok()?);
        client
            .describe_cluster(admin::DescribeClusterRequest {})
            .await
            .ok()
    };
    let cluster = tokio::time::timeout(JOIN_TIMEOUT, described)
        .await
        .ok()??
        .into_inner();
    let controller = cluster
        .brokers
        .into_iter()
        .find(|broker| Some(broker.node_id) == cluster.controller);
    controller.map(|broker| broker.rpc_address)
}

pub(super) enum JoinFailure {
    Refused(String),
    Retriable(String),
    DataDir(std::io::Error),
}

pub(super) async fn join(
    spec: &BrokerSpec,
    context: &BrokerContext,
    address: &str,
) -> Result<(MembershipFile, u64), JoinFailure> {
    let retriable = |e: logd_replication::peers::RpcError| JoinFailure::Retriable(e.to_string());
    let connector = context.peers.connector();
    // The controller replaces a broker's disk only for that broker's own certificate, which a seed cannot pass on.
    let controller = match context.settings.snapshot().config.rpc.tls {
        TlsMode::Off => None,
        _ => controller_address(address, connector).await,
    };
    let address = controller.as_deref().unwrap_or(address);
    let client = PeerClient::connect(address, connector)
        .await
        .map_err(retriable)?;
    let listeners = spec
        .listeners
        .iter()
        .map(|(name, (host, port))| rpc::Listener {
            name: name.clone(),
            host: host.clone(),
            port: u32::from(*port),
        });
    publish_start(context).await.map_err(JoinFailure::DataDir)?;
    let request = JoinRequest {
        caller: Some(context.identity.to_wire()),
        rpc_address: spec.rpc_addr.clone(),
        rack: spec.rack.clone().unwrap_or_default(),
        listeners: listeners.collect(),
    };
    let response = client
        .join(request, spec.witness, JOIN_TIMEOUT)
        .await
        .map_err(retriable)?;
    if response.refused == NOT_A_MEMBER {
        return Err(JoinFailure::Retriable(format!("{address} to start")));
    }
    if !response.refused.is_empty() {
        return Err(JoinFailure::Refused(response.refused));
    }
    // One peer suffices; the others come with the metadata.
    let caller = Some(context.identity.to_wire());
    let seed = identify(address, connector, caller).await;
    let seed = seed.map_err(JoinFailure::Retriable)?;
    let membership = MembershipFile {
        cluster_id: response.cluster_id,
        node_id: response.node_id,
        address: Some(spec.rpc_addr.clone()),
        peers: BTreeMap::from([(seed.disk, (UNASSIGNED, address.to_owned()))]),
        starts: BTreeMap::new(),
        lineage: seed.lineage,
        unfinished: None,
    };
    info!(
        cluster_id = membership.cluster_id,
        node_id = membership.node_id,
        by = address,
        "joined a cluster"
    );
    Ok((membership, response.index))
}
