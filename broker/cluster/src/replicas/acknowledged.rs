//! Reports to each connecting peer the log positions that it has acknowledged, for its `stale_disk` check.

use super::stale_disk::StaleDiskCheck;
use crate::metadata::machine::METADATA_TOPIC;
use crate::metadata_client::MetadataClient;
use bytes::Bytes;
use logd_proto::Uuid;
use logd_proto::rpc::peer as rpc;
use logd_replication::partition::PartitionRegistry;
use logd_replication::peers::{FailureDetector, PeerState, Peers};
use logd_replication::raft::DiskId;
use logd_storage::LogKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;

/// The most groups in one message.
const GROUPS_MAX: usize = 4_096;

/// How long a peer may take to compare its logs.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Exchanges the log positions for the stale-disk check.
pub struct AcknowledgedPositions {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) peers: Peers,
    pub(crate) detector: FailureDetector,
    pub(crate) registry: Arc<PartitionRegistry>,
    pub(crate) stale_disk_check: Arc<StaleDiskCheck>,
}

impl AcknowledgedPositions {
    /// Reports to each peer that connects how far it has acknowledged the logs that this broker leads.
    pub(crate) async fn report_to_peers(self: Arc<Self>) {
        let mut peer_states = self.detector.subscribe();
        let mut reported: BTreeMap<DiskId, u64> = BTreeMap::new();
        loop {
            let now = peer_states.borrow_and_update().clone();
            for (disk, peer_state) in now {
                let PeerState::Alive { connection, .. } = peer_state else {
                    continue;
                };
                if reported.insert(disk, connection) != Some(connection) {
                    tokio::spawn(self.clone().report_to(disk));
                }
            }
            if peer_states.changed().await.is_err() {
                return;
            }
        }
    }

    async fn report_to(self: Arc<Self>, disk: DiskId) {
        let groups = self.acknowledged_by(disk);
        // A message without groups is sent too, because it marks the report as complete.
        let mut rest = &groups[..];
        loop {
            let (part, left) = rest.split_at(rest.len().min(GROUPS_MAX));
            rest = left;
            let message = rpc::Acknowledged {
                groups: part.to_vec(),
                complete: rest.is_empty(),
            };
            if let Err(error) = self.peers.call(disk, message, REPORT_TIMEOUT).await {
                debug!(%error, "cannot send a peer its acknowledged log positions");
                return;
            }
            if rest.is_empty() {
                return;
            }
        }
    }

    fn acknowledged_by(&self, disk: DiskId) -> Vec<rpc::AcknowledgedGroup> {
        let entry = |topic: &[u8], partition: u32, index: u64| rpc::AcknowledgedGroup {
            group: Some(rpc::GroupId {
                topic_id: Bytes::copy_from_slice(topic),
                partition,
                generation: 0,
            }),
            index,
        };
        let led = self
            .registry
            .all()
            .into_iter()
            .filter(|p| p.election_state().leads);
        let mut groups: Vec<_> = led
            .filter_map(|p| {
                let index = *p.raft().members().matched.get(&disk)?;
                Some(entry(p.topic_id().as_bytes(), p.index() as u32, index))
            })
            .collect();
        if self.metadata.group.election_state().leads
            && let Some(index) = self.metadata.group.members().matched.get(&disk)
        {
            groups.push(entry(&METADATA_TOPIC, 0, *index));
        }
        groups
    }

    /// The replica of this log votes again once it has reached this index.
    pub(crate) fn raise_floor(&self, log: LogKey, floor: u64) {
        if log.topic == METADATA_TOPIC {
            self.metadata.group.raise_floor(floor);
        }
        let topic = Uuid::from_bytes(log.topic);
        if let Some(partition) = self.registry.get(&topic, log.partition as i32) {
            partition.raise_floor(floor);
        }
    }
}
