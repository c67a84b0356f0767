//! Opens this broker's replica of the metadata, and registers the broker with the controller.

use super::cluster_id;
use super::context::{BrokerContext, BrokerSpec};
use super::discovery::{ClusterStartError, SEED_POLL_INTERVAL, StartMode, open_log};
use super::file::MembershipFile;
use super::stale_copy::publish_start;
use super::start_status::WAIT_LOG_INTERVAL;
use crate::command_error::CommandError;
use crate::lineage::Lineage;
use crate::metadata::command::{BrokerInfo, Command, Refusal, UNASSIGNED};
use crate::metadata::machine::{Metadata, View};
use crate::metadata_client::{MetadataClient, PROPOSAL_TIMEOUT, propose_locally};
use crate::replicas::rebuild;
use logd_proto::collect::CollectBTree;
use logd_replication::peers::{PeerAddress, PeerState};
use logd_replication::raft::{
    DiskId, ElectionTimers, GroupLinks, GroupSpec, ProposeError, RaftGroup, Throttle, unstamped,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::info;

/// How long a former member waits for a handshake before it registers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to the last known peers and opens the metadata group, creating the cluster if `mode` says so.
pub(crate) async fn open_metadata(
    context: &BrokerContext,
    mode: &StartMode,
) -> Result<MetadataClient, ClusterStartError> {
    let (me, older) = (context.identity.disk(), mode.older_seeds());
    if let Some(membership) = mode.membership_file() {
        // First the lineage, then the cluster: others must not think that this broker is still of
        // the old lineage.
        context.identity.set_lineage(membership.lineage);
        context.identity.set_peer_starts(membership.starts.clone());
        context.identity.set_cluster(&membership.cluster_id, None);
        context.peers.set(&addresses(membership));
    }
    let (log, lineage) = (open_log(context)?, context.identity.lineage());
    if !lineage.is_first() {
        let Lineage {
            generation,
            survivor,
            ..
        } = lineage;
        info!(
            generation,
            survivor, "opening metadata that was recovered by force"
        );
    }
    context
        .stale_disk_check
        .watch_peers(context.peers.detector());
    let (machine, view) = Metadata::new(context.identity.build());
    let publisher = machine.publisher();
    let group = GroupSpec {
        name: "metadata".into(),
        replica: me,
        bootstrap_voters: older.is_some().then(|| BTreeSet::from([me])),
        stamp: Arc::new(unstamped),
        timers: ElectionTimers::Own,
        floor: rebuild::unreached_floor(&context.data_dir, &log)
            .map_err(ClusterStartError::DataDir)?,
        generation: lineage.generation,
        recovery_term: lineage.term,
        client_data: false,
        // Has no limit: a new voter on metadata does not wait for partitions that are being filled.
        links: GroupLinks {
            throttle: Throttle::new(0),
            ..context.links.clone()
        },
        on_role: Arc::new(|_| {}),
    };
    let group = RaftGroup::open(group, log, machine).await?;
    let id = match mode.membership_file() {
        Some(membership) => membership.cluster_id.clone(),
        None => ensure_cluster_id(&group, &view, cluster_id::generate()).await?,
    };
    context.identity.set_cluster(&id, None);
    Ok(MetadataClient::new(
        id,
        context.identity.clone(),
        group,
        view,
        publisher,
        context.peers.clone(),
        context.settings.clone(),
    ))
}

fn addresses(membership: &MembershipFile) -> BTreeMap<DiskId, PeerAddress> {
    let address = |(disk, (node, rpc)): (&DiskId, &(i32, String))| {
        let (node_id, rpc) = (*node, rpc.clone());
        (*disk, PeerAddress { node_id, rpc })
    };
    membership.peers.iter().map(address).collect_btree()
}

/// The cluster's id; it becomes `id` unless there is one.
async fn ensure_cluster_id(
    group: &RaftGroup<Metadata>,
    view: &View,
    id: String,
) -> Result<String, ClusterStartError> {
    group.wait_until_serving(PROPOSAL_TIMEOUT).await?;
    let state = view.borrow().clone();
    if let Some(id) = &state.cluster {
        return Ok(id.clone());
    }
    let cluster = id.clone();
    match propose_locally(group, &Command::Bootstrap { cluster }).await {
        Err(CommandError::Refused(Refusal::AlreadyBootstrapped(existing))) => Ok(existing),
        Err(CommandError::Refused(other)) => Err(ClusterStartError::Refused(other)),
        Err(CommandError::Unavailable(error)) => Err(error.into()),
        Ok(()) => {
            info!(cluster_id = id, "cluster bootstrapped");
            Ok(id)
        }
    }
}

/// Registers this start and its addresses, and waits until that is applied locally. Returns the broker ID.
pub(crate) async fn register(
    metadata: &MetadataClient,
    spec: &BrokerSpec,
    context: &BrokerContext,
    mode: &StartMode,
) -> Result<i32, ClusterStartError> {
    let info = BrokerInfo {
        id: UNASSIGNED,
        replica: context.identity.disk(),
        start: spec.start,
        rack: spec.rack.clone(),
        listeners: spec.listeners.clone(),
        rpc: spec.rpc_addr.clone(),
        features: context.identity.build(),
    };
    let index = if let StartMode::Joined { index, .. } = *mode {
        index
    } else {
        await_handshake(context).await;
        if context.identity.published_start() > 0 {
            check_registered_start(metadata, &info, spec, context).await?;
        }
        publish_start(context)
            .await
            .map_err(ClusterStartError::DataDir)?;
        propose_registration(metadata, &info, spec, context).await?
    };
    let mut view = metadata.watch();
    loop {
        connect_registered(metadata, context);
        let state = view.borrow_and_update().clone();
        let ours = state.brokers.values().find(|b| b.replica == info.replica);
        if let Some(ours) = ours.filter(|b| state.applied >= index && b.start >= info.start) {
            return Ok(ours.id);
        }
        let changed = tokio::time::timeout(WAIT_LOG_INTERVAL, view.changed()).await;
        if let Ok(Err(_)) = changed {
            return Err(ProposeError::Stopped("the metadata Raft group has stopped".into()).into());
        }
        if changed.is_err() {
            let applied = state.applied;
            context.start_status.set_waiting(format!(
                "the metadata to be up to date (applied {applied} of {index} entries)"
            ));
        }
    }
}

/// Fails if the metadata has a start of our disk that we have not published.
///
/// One peer's metadata may lag, so this goes through the log: a registration of start 0 is refused with the registered
/// start. It succeeds only for a disk that the metadata does not list.
async fn check_registered_start(
    metadata: &MetadataClient,
    info: &BrokerInfo,
    spec: &BrokerSpec,
    context: &BrokerContext,
) -> Result<(), ClusterStartError> {
    let query = BrokerInfo {
        start: 0,
        ..info.clone()
    };
    let start = context.identity.published_start();
    match propose_registration(metadata, &query, spec, context).await {
        Err(ClusterStartError::Refused(Refusal::OldDisk { known, .. })) => match known > start {
            true => Err(ClusterStartError::Refused(Refusal::OldDisk {
                start,
                known,
            })),
            false => Ok(()),
        },
        other => other.map(drop),
    }
}

/// Waits for a controller, and returns the index of the registration's entry.
async fn propose_registration(
    metadata: &MetadataClient,
    info: &BrokerInfo,
    spec: &BrokerSpec,
    context: &BrokerContext,
) -> Result<u64, ClusterStartError> {
    loop {
        match metadata.register(info.clone(), spec.witness).await {
            Ok(registration) => return Ok(registration.index),
            Err(CommandError::Refused(why)) => return Err(ClusterStartError::Refused(why)),
            Err(CommandError::Unavailable(error @ ProposeError::Stopped(_))) => {
                return Err(error.into());
            }
            Err(error) => context
                .start_status
                .set_waiting(format!("a majority of the metadata quorum ({error})")),
        }
        connect_registered(metadata, context);
        sleep(SEED_POLL_INTERVAL).await;
    }
}

/// Waits for one handshake, which reveals whether our disk is a stale copy. Without any peer, nobody can vote
/// either.
async fn await_handshake(context: &BrokerContext) {
    let mut peer_states = context.peers.detector().subscribe();
    let met = peer_states.wait_for(|all| all.is_empty() || all.values().any(PeerState::is_alive));
    // If the disk is an older copy, the registration itself is refused too.
    let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, met).await;
}

/// Connects to the registered brokers. Until the metadata names any, those of the membership file stay.
pub(crate) fn connect_registered(metadata: &MetadataClient, context: &BrokerContext) {
    let addresses = metadata.peer_addresses();
    if !addresses.is_empty() {
        context.peers.set(&addresses);
    }
}
