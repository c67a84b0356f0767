//! What the metadata stores about the bucket: its URL, deleted topics, restores and losses. This is a format.

use super::topic_id::TopicId;
use imbl::{OrdMap, Vector};
use logd_base::access::{Acl, QuotaChange, Users};
use logd_proto::Uuid;
use logd_replication::partition::Manifest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteState {
    /// Nothing is uploaded without it.
    pub bucket: Option<PinnedBucket>,
    /// The random tokens with which recent controllers have marked the bucket, oldest first.
    #[serde(default)]
    pub owners: Vec<u64>,
    /// Topics that may still have objects, in the order of their deletion.
    pub deleted: Vector<TopicDefinition>,
    pub restores: OrdMap<TopicId, TopicRestore>,
    /// Not acknowledged yet. Those of deleted topics do not count.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub losses: BTreeSet<RemoteLoss>,
    /// Topics whose records a cluster restore left in its source, with that source's URL, until they are restored or acknowledged.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_behind: BTreeMap<TopicId, String>,
}

impl RemoteState {
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Whether an unfinished restore reads this topic's objects.
    pub fn is_source(&self, topic: Uuid) -> bool {
        self.restores
            .values()
            .any(|restore| restore.source_topic.0 == topic)
    }

    /// Whether a restore has yet to write the partition's first replica.
    pub fn is_copying(&self, topic: Uuid, index: i32) -> bool {
        let restore = self.restores.get(&TopicId(topic));
        restore.is_some_and(|restore| restore.copying.contains(&index))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedBucket {
    pub url: String,
    /// Names an object that exists only in the right bucket.
    pub probe: u64,
}

/// What a restore needs in order to create a topic again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDefinition {
    pub id: TopicId,
    pub name: String,
    pub internal: bool,
    pub partitions: u32,
    pub replication_factor: u32,
    pub overrides: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRestore {
    /// With the source cluster's ID.
    pub source_url: String,
    pub source_topic: TopicId,
    /// The source's, by partition. One without a catalog is restored empty.
    pub manifests: Vec<Manifest>,
    /// The partitions whose first replica is not complete.
    pub copying: BTreeSet<i32>,
    /// The topics of a cluster restore end together, because group offsets are clamped to their ends.
    pub with_cluster: bool,
    /// What is damaged is omitted, and recorded as lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_damaged: bool,
    /// It brings the newest records of a topic in `RemoteState::left_behind`, which then is no loss any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovers_left_behind: bool,
}

/// What a cluster restore brings besides topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterBackup {
    pub settings: BTreeMap<String, String>,
    pub groups: OrdMap<String, BTreeMap<String, String>>,
    pub acls: Vec<Acl>,
    pub users: Users,
    pub quotas: Vec<QuotaChange>,
    pub next_producer_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<ReplacedResources>,
    /// For `RemoteState::left_behind`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_behind: BTreeMap<TopicId, String>,
}

/// What `resources.file` or `resources.create_topics` has put into a new cluster. A restore removes it, with all ACLs and quotas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedResources {
    /// Empty topics, with their highest leader epochs.
    pub topics: Vec<(TopicId, i32)>,
    pub users: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// The object is missing or damaged, and the records have left the brokers.
    Damaged,
    NotRestored,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RemoteLoss {
    pub topic: TopicId,
    pub partition: i32,
    pub cause: LossCause,
    pub start: i64,
    /// Exclusive; `i64::MAX` if it is unknown.
    pub end: i64,
}

impl RemoteLoss {
    /// All losses with this partition and cause.
    pub fn of_same_partition(&self) -> RangeInclusive<Self> {
        let [first, last] = [i64::MIN, i64::MAX].map(|start| Self { start, ..*self });
        first..=last
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.of_same_partition().contains(other) && self.start < other.end && other.start < self.end
    }
}
