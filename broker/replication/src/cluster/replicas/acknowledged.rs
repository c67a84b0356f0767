//! Tells peers what they have acknowledged, so that a disk that has come back can prove that it still has it.
//!
//! Not here: what the disk makes of it (`vetting`).

use crate::cluster::handle::Cluster;
use crate::cluster::metadata::machine::METADATA_TOPIC;
use crate::partition::Registry;
use crate::peers::Standing;
use crate::raft::DiskId;
use bytes::Bytes;
use logd_proto::Uuid;
use logd_proto::rpc::v1 as rpc;
use logd_storage::LogKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;

/// Groups in one message.
const GROUPS_MAX: usize = 4_096;

/// How long a peer may take to look.
const ANSWER: Duration = Duration::from_secs(5);

impl Cluster {
    /// The replica of this log votes again once it has reached this index.
    pub(in crate::cluster) fn raise_floor(&self, log: LogKey, floor: u64) {
        if log.topic == METADATA_TOPIC {
            self.group.raise_floor(floor);
        }
        let topic = Uuid::from_bytes(log.topic);
        if let Some(partition) = self.registry.get(&topic, log.partition as i32) {
            partition.raise_floor(floor);
        }
    }
}

/// Tells every peer that (re)connects what it has acknowledged of what this broker leads.
pub async fn tell_acknowledged(cluster: Arc<Cluster>, registry: Arc<Registry>) {
    let peers = cluster.peers.clone();
    let mut standings = peers.standings();
    let mut told: BTreeMap<DiskId, u64> = BTreeMap::new();
    loop {
        let now = standings.borrow_and_update().clone();
        for (disk, standing) in now {
            let Standing::Alive { connection, .. } = standing else {
                continue;
            };
            if told.insert(disk, connection) != Some(connection) {
                tokio::spawn(tell(cluster.clone(), registry.clone(), disk));
            }
        }
        if standings.changed().await.is_err() {
            return;
        }
    }
}

async fn tell(cluster: Arc<Cluster>, registry: Arc<Registry>, disk: DiskId) {
    let groups = acknowledged_by(&cluster, &registry, disk);
    // A message without groups is sent too: it says that there is nothing more.
    let mut rest = &groups[..];
    loop {
        let (part, left) = rest.split_at(rest.len().min(GROUPS_MAX));
        rest = left;
        let message = rpc::Acknowledged {
            groups: part.to_vec(),
            complete: rest.is_empty(),
        };
        if let Err(error) = cluster.peers.acknowledged(disk, message, ANSWER).await {
            debug!(%error, "cannot send a peer its acknowledged log positions");
            return;
        }
        if rest.is_empty() {
            return;
        }
    }
}

fn acknowledged_by(
    cluster: &Cluster,
    registry: &Registry,
    disk: DiskId,
) -> Vec<rpc::AcknowledgedGroup> {
    let entry = |topic: &[u8], partition: u32, index: u64| rpc::AcknowledgedGroup {
        group: Some(rpc::GroupId {
            topic_id: Bytes::copy_from_slice(topic),
            partition,
            generation: 0,
        }),
        index,
    };
    let led = registry.all().into_iter().filter(|p| p.outlook().leads);
    let mut groups: Vec<_> = led
        .filter_map(|p| {
            let index = *p.members().matched.get(&disk)?;
            Some(entry(p.topic_id().as_bytes(), p.index() as u32, index))
        })
        .collect();
    if cluster.group.outlook().leads
        && let Some(index) = cluster.group.members().matched.get(&disk)
    {
        groups.push(entry(&METADATA_TOPIC, 0, *index));
    }
    groups
}
