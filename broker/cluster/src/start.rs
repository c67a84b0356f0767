//! Takes a broker from its data directory to a registered member of a cluster.
//!
//! An empty broker with seeds creates a cluster only if `membership::bootstrap` allows it. A former member
//! rejoins its own cluster and no other. A stale copy of a disk never takes part.

mod baseline;

use self::baseline::await_baseline;
use super::handle::Cluster;
use super::membership::announce::announce_address;
use super::membership::context::{BrokerContext, BrokerSpec};
use super::membership::discovery::{ClusterStartError, discover};
use super::membership::file::MembershipFile;
use super::membership::registration::{open_metadata, register};
use super::membership::rejoin::rejoin;
use super::membership::stale_copy::StaleCopy;
use super::metadata::command::Refusal;
use super::peer_requests::PeerRequestRouter;
use futures_util::future::{BoxFuture, join};
use logd_proto::rpc::admin;
use logd_replication::raft::{DiskId, ProposeError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

/// How long a new broker waits for the seeds that are about to join.
const JOINING_SEEDS_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns once this broker is registered, its metadata is current, and the feature level is at the baseline.
/// `discovery` publishes its discovery status.
///
/// # Errors
/// If this broker can never register. Transient causes are logged and waited out.
pub fn start_cluster<'a>(
    spec: BrokerSpec,
    context: BrokerContext,
    requests: &'a PeerRequestRouter,
    discovery: &'a watch::Sender<admin::Search>,
) -> BoxFuture<'a, Result<Arc<Cluster>, ClusterStartError>> {
    Box::pin(async move {
        let stored = StaleCopy::read(&context.data_dir).map_err(ClusterStartError::DataDir)?;
        if let Some(copy) = stored {
            return Err(ClusterStartError::StaleCopy(copy));
        }
        let refusal = tokio::select! {
            biased;
            known = context.identity.stale_disk_detected() => {
                Refusal::OldDisk { start: context.identity.published_start(), known }
            }
            entered = enter_cluster(spec, &context, requests, discovery) => match entered {
                Err(ClusterStartError::Refused(refusal)) => refusal,
                other => return other,
            },
        };
        let Some(copy) = StaleCopy::from_refusal(&refusal) else {
            return Err(ClusterStartError::Refused(refusal));
        };
        copy.store(&context.data_dir).await;
        Err(ClusterStartError::StaleCopy(copy))
    })
}

async fn enter_cluster(
    spec: BrokerSpec,
    context: &BrokerContext,
    requests: &PeerRequestRouter,
    discovery: &watch::Sender<admin::Search>,
) -> Result<Arc<Cluster>, ClusterStartError> {
    let membership = MembershipFile::read(&context.data_dir)?;
    context.peers.address_book().advertise(&spec.rpc_addr);
    let mode = match membership {
        Some(membership) => rejoin(&spec, context, membership).await?,
        None => discover(&spec, context, discovery).await?,
    };
    context.start_status.clear();
    let seeds_deadline = Instant::now() + JOINING_SEEDS_TIMEOUT;
    let metadata = Arc::new(open_metadata(context, &mode).await?);
    let cluster = Arc::new(Cluster::new(metadata.clone(), context));
    requests.open(&cluster);
    let entering = async {
        let node_id = register(&metadata, &spec, context, &mode).await?;
        context.start_status.clear();
        metadata.set_node_id(node_id);
        context
            .identity
            .set_cluster(cluster.cluster_id(), Some(node_id));
        if let Some(older) = mode.older_seeds() {
            // The level must not rise above what these seeds understand.
            await_registered(&cluster, older, Instant::now() + JOINING_SEEDS_TIMEOUT).await;
        }
        await_baseline(&cluster.controller, context, mode.older_seeds().is_some()).await?;
        Ok::<_, ClusterStartError>(node_id)
    };
    let node_id = tokio::select! {
        biased;
        // A level that is too high also stops the metadata group, but this error explains the cause better.
        unsupported = metadata.unsupported_level() => return Err(unsupported.into()),
        entered = Box::pin(entering) => entered?,
        superseded = context.identity.superseded() => return Err(superseded.into()),
        never = announce_address(&context.peers, &spec.seeds) => match never {},
        // After a restart of all brokers, none votes before the others have reported what it had acknowledged.
        // The claims of the peers decide how this broker's replicas are opened.
        _ = join(cluster.acknowledged.clone().report_to_peers(), cluster.leadership.clone().exchange_claims()) => {
            return Err(ProposeError::Stopped("the links to peers are gone".into()).into());
        }
    };
    context.start_status.clear();
    // Until the other seeds have registered, this broker would report a healthy cluster without them, and give new
    // topics too few replicas.
    if let Some(joining) = mode.joining_seeds() {
        await_registered(&cluster, joining, seeds_deadline).await;
    }
    let state = cluster.view();
    info!(
        cluster_id = cluster.cluster_id(),
        node_id,
        witness = spec.witness,
        brokers = state.brokers.len(),
        topics = state.topics.len(),
        partitions = state.partitions(),
        "metadata loaded"
    );
    Ok(cluster)
}

/// Waits until these seeds are members. One that fails meanwhile must not keep the others from starting.
async fn await_registered(cluster: &Cluster, seeds: &BTreeSet<DiskId>, deadline: Instant) {
    let mut view = cluster.watch();
    let all = view.wait_for(|state| seeds.iter().all(|d| state.node_of(*d).is_some()));
    if tokio::time::timeout_at(deadline, all).await.is_err() {
        warn!("a seed that was running has not joined the cluster; starting without it");
    }
}
