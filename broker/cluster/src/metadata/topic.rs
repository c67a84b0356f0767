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

/// Deleted topics, with the brokers on whose disks replicas may still lie.
pub type Tombstones = OrdMap<Uuid, BTreeSet<i32>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub id: Uuid,
    pub name: String,
    pub internal: bool,
    /// Node ids per partition, the preferred leader first.
    pub partitions: Vec<Vec<i32>>,
    /// How many replicas were asked for when there was a choice; absent: the usual number.
    pub replication: Option<i16>,
    /// The disks that those brokers had when the topic was created: they found its groups. A disk that
    /// comes later, also under an old node id, is taken in by a group's leader.
    pub disks: BTreeMap<i32, u64>,
    /// Partitions that are being moved, with the replicas they had before.
    pub moves: BTreeMap<i32, Vec<i32>>,
    /// Partitions whose replicas have ever been changed. Their groups exist, so no disk founds them
    /// again, even if it has forgotten everything.
    pub moved: BTreeSet<i32>,
    /// Partitions whose brokers an operator chose. No automatic repair changes them.
    pub manually_placed: BTreeSet<i32>,
    /// As `disks`, for the partitions from this number on, which were added later.
    pub added_disks: BTreeMap<i32, BTreeMap<i32, u64>>,
    /// Partitions that were recovered by force, and the last time of each.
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
