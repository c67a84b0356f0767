//! A topic as the metadata has it, and the tables of existing and of deleted topics.

use super::command::{Recovery, TopicId};
use super::mirror_state::MirrorTopic;
use super::remote_state::TopicDefinition;
use imbl::OrdMap;
use logd_base::config::replication::SCHEMAS_TOPIC;
use logd_base::config::topic::TopicConfig;
use logd_proto::Uuid;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub type TopicMap = OrdMap<Uuid, Arc<Topic>>;

/// Deleted topics, with the brokers that may still have replicas of them.
pub type Tombstones = OrdMap<Uuid, BTreeSet<i32>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub id: Uuid,
    pub name: String,
    pub internal: bool,
    /// Node ids per partition, the preferred leader first.
    pub partitions: Vec<Vec<i32>>,
    /// The replication factor that was chosen, if there was a choice. `None` means the default.
    pub replication: Option<i16>,
    /// The disks that those brokers had when the topic was created. They bootstrap its Raft groups. A later disk, even
    /// under an old node ID, is added by a group's leader.
    pub disks: BTreeMap<i32, u64>,
    /// The partitions that are being reassigned, with their original replicas.
    pub moves: BTreeMap<i32, Vec<i32>>,
    /// The partitions whose replicas have ever changed. Their groups exist, so no disk bootstraps them again, even if
    /// it has lost all its data.
    pub moved: BTreeSet<i32>,
    /// Partitions whose brokers an operator chose. No automatic repair changes them.
    pub manually_placed: BTreeSet<i32>,
    /// As `disks`, for partitions that were added later. The key is the first partition of each addition.
    pub added_disks: BTreeMap<i32, BTreeMap<i32, u64>>,
    /// The partitions that were recovered by force, with the last recovery of each.
    pub recoveries: BTreeMap<i32, Recovery>,
    /// Its leader epochs are above those of topics that were deleted before. Clients that knew one of the same name would
    /// ignore a leader with an older epoch.
    pub epochs_after: i32,
    pub config: Arc<TopicConfig>,
    pub overrides: BTreeMap<String, String>,
    pub mirror: Option<Box<MirrorTopic>>,
}

impl Topic {
    /// Whether it holds the state of the built-in schema registry.
    pub fn is_schema_registry(&self) -> bool {
        self.internal && self.name == SCHEMAS_TOPIC
    }

    pub fn definition(&self) -> TopicDefinition {
        TopicDefinition {
            id: TopicId(self.id),
            name: self.name.clone(),
            internal: self.internal,
            partitions: self.partitions.len() as u32,
            replication_factor: self.partitions.first().map_or(1, Vec::len) as u32,
            overrides: self.overrides.clone(),
        }
    }
}
