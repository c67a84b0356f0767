//! Keeps a member's connections and membership file current, and notices its decommissioning.

use super::file::MembershipFile;
use crate::data_dir::DataDir;
use crate::leaders::table::LeaderTable;
use crate::metadata::command::LifecycleState;
use crate::metadata_client::MetadataClient;
use futures_util::future::join_all;
use logd_base::blocking::run_blocking;
use logd_base::watch;
use logd_proto::collect::CollectBTree;
use logd_replication::peers::{FailureDetector, Peers};
use logd_replication::raft::DiskId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

const REMOVAL_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// This broker's membership, from its registration to its removal.
pub struct BrokerLifecycle {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) leaders: Arc<LeaderTable>,
    pub(crate) peers: Peers,
    pub(crate) detector: FailureDetector,
    pub(crate) data_dir: DataDir,
    /// A peer has reported that this broker was decommissioned.
    pub(crate) dismissed: watch::Sender<bool>,
}

impl BrokerLifecycle {
    /// Keeps a connection to every registered broker, and their addresses in the membership file.
    pub(crate) async fn follow_brokers(self: Arc<Self>) {
        let mut view = self.metadata.watch();
        let mut written: Option<MembershipFile> = None;
        loop {
            view.borrow_and_update();
            let addresses = self.metadata.peer_addresses();
            self.peers.set(&addresses);
            let now = tokio::time::Instant::now();
            self.leaders
                .retain_topics(&self.metadata.view().topics, now);
            let peers = addresses
                .into_iter()
                .map(|(disk, a)| (disk, (a.node_id, a.rpc)));
            let (node_id, starts) = (self.metadata.node_id(), self.update_peer_starts());
            let membership = MembershipFile {
                starts,
                cluster_id: self.metadata.cluster_id().to_owned(),
                node_id,
                address: self
                    .metadata
                    .view()
                    .brokers
                    .get(&node_id)
                    .map(|b| b.rpc.clone()),
                peers: peers.collect_btree::<BTreeMap<_, _>>(),
                lineage: self.metadata.lineage(),
                unfinished: None,
            };
            if written.as_ref() != Some(&membership) {
                let (to, new) = (self.data_dir.clone(), membership.clone());
                match run_blocking(move || new.write(&to)).await {
                    Ok(Ok(())) => written = Some(membership),
                    Ok(Err(error)) => {
                        warn!(%error, "cannot update cluster.json; keeping the previous version")
                    }
                    Err(_) => return,
                }
            }
            if view.changed().await.is_err() {
                return;
            }
        }
    }

    /// A replaced disk stays listed, because it may return. The cluster refuses a removed one anyway.
    fn update_peer_starts(&self) -> BTreeMap<DiskId, u64> {
        let (identity, state) = (&self.metadata.identity, self.metadata.view());
        let mut starts = identity.peer_starts();
        for broker in state.brokers.values() {
            let start = starts.entry(broker.replica).or_default();
            *start = broker.start.max(*start);
        }
        starts.retain(|disk, _| *disk != self.metadata.disk() && !state.removed.contains(disk));
        identity.set_peer_starts(starts.clone());
        starts
    }

    /// Resolves when another process has registered with a copy of this broker's data directory.
    pub async fn replaced_by_copy(&self) {
        self.metadata.identity.stale_disk_detected().await;
    }

    /// Resolves when this broker is no member of the cluster any more.
    pub async fn removed(&self) {
        let (mut view, mut dismissed) = (self.metadata.watch(), self.dismissed.subscribe());
        let me = self.metadata.disk();
        let is_closed = tokio::select! {
            biased;
            is_closed = view.wait_for(|s| s.removed.contains(&me)) => is_closed.is_err(),
            is_closed = dismissed.wait_for(|is_removed| *is_removed) => is_closed.is_err(),
        };
        if is_closed {
            std::future::pending::<()>().await;
        }
    }

    /// A removed broker receives no more metadata, so one that is leaving polls its peers. It may also have missed the
    /// start of its decommissioning, so it always polls the peers that answer its heartbeats and send none.
    pub(crate) async fn poll_for_removal(self: Arc<Self>) {
        loop {
            let is_leaving =
                self.metadata.view().lifecycle(self.metadata.node_id()) == LifecycleState::Leaving;
            let peers = self
                .detector
                .live_peers()
                .into_iter()
                .filter(|peer| is_leaving || !self.detector.has_heartbeat_from(*peer));
            let quorums =
                join_all(peers.map(|peer| self.metadata.quorum_at(peer, REMOVAL_POLL_INTERVAL)))
                    .await;
            if quorums.iter().flatten().any(|quorum| quorum.dismissed) {
                self.dismissed.send_replace(true);
            }
            tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
        }
    }
}
