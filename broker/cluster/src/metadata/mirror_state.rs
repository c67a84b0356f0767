//! What the metadata stores about mirroring: no address and no credential. This is a format.

use super::topic_id::TopicId;
use imbl::OrdSet;
use logd_replication::partition::{MirrorPhase, REFUSED_CLIENTS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The client ID of a link, on both clusters.
pub const MIRROR_CLIENT_ID: &str = "logd-mirror";

/// Stored as the leader epoch of a group offset that a link copied. Other clients see -1.
pub const COPIED_OFFSET_EPOCH: i32 = -1000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorLinks {
    pub by_name: BTreeMap<String, MirrorLink>,
    /// A source may have assigned the producer IDs below it.
    pub first_producer_id: i64,
}

impl MirrorLinks {
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorLink {
    pub source_cluster: String,
    pub options: LinkOptions,
    pub adds_topics: bool,
    /// Topics that were deleted here, and must not come back by themselves.
    pub deleted: OrdSet<String>,
}

/// As `LinkSpec` in `mirror.proto`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkOptions {
    pub topics: String,
    pub exclude_topics: String,
    pub groups: String,
    pub bytes_per_second: u64,
    pub from_timestamp: Option<i64>,
    pub replication_factor: Option<i16>,
}

/// A promoted topic keeps this, because its first batches have the source's leader epochs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    /// Empty once the link is deleted.
    pub link: String,
    /// Zero if the source has no topic IDs.
    pub source_id: TopicId,
    pub state: MirrorState,
    pub created_ms: i64,
    /// The source's settings as they were last copied.
    pub settings: BTreeMap<String, String>,
    /// Every group offset that was ever copied has [`COPIED_OFFSET_EPOCH`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub marks_offsets: bool,
    /// By partition: the first offset to copy when the topic was created. Empty if unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub first_offsets: Vec<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<MirrorLoss>,
}

/// A certain or possible loss, of which the log itself keeps no evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorLoss {
    /// The source deleted `count` offsets below `end` before they were copied.
    Missed {
        partition: i32,
        count: i64,
        end: i64,
    },
    /// The source compacted offsets below `end` before they were copied, and the keys have not been compared since.
    Compacted { partition: i32, end: i64 },
    /// A producer's records were refused, and it will not send them again.
    Refused { client: String },
}

impl MirrorLoss {
    /// Keeps one loss of a kind for each partition. Adding the same offsets again changes nothing.
    pub fn add_to(self, losses: &mut Vec<Self>) {
        use MirrorLoss::{Compacted, Missed, Refused};
        let mut clients = 0;
        for known in losses.iter_mut() {
            match (known, &self) {
                (
                    Missed {
                        partition,
                        count,
                        end,
                    },
                    Missed {
                        partition: of,
                        count: more,
                        end: to,
                    },
                ) if partition == of => {
                    *count += (to - *end).min(*more).max(0);
                    *end = (*end).max(*to);
                    return;
                }
                (
                    Compacted { partition, end },
                    Compacted {
                        partition: of,
                        end: to,
                    },
                ) if partition == of => {
                    *end = (*end).max(*to);
                    return;
                }
                (Refused { client }, Refused { client: new }) => {
                    clients += 1;
                    if client == new || clients == REFUSED_CLIENTS_MAX {
                        return;
                    }
                }
                _ => {}
            }
        }
        losses.push(self);
    }
}

/// As `TopicState` in `mirror.proto`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    Mirroring,
    Paused,
    Prepared,
    Failed(String),
    Resyncing,
    Promoted,
}

impl MirrorState {
    pub fn phase(&self) -> MirrorPhase {
        match self {
            Self::Prepared => MirrorPhase::Prepared,
            Self::Promoted => MirrorPhase::Promoted,
            Self::Mirroring | Self::Paused | Self::Failed(_) | Self::Resyncing => {
                MirrorPhase::ReadOnly
            }
        }
    }

    pub fn fetches(&self) -> bool {
        matches!(self, Self::Mirroring | Self::Prepared)
    }

    /// Committed entries cannot be truncated, so a log that may have diverged never mirrors again.
    pub fn may_become(&self, next: &Self) -> bool {
        match self {
            Self::Mirroring | Self::Paused | Self::Prepared => true,
            Self::Failed(_) | Self::Resyncing => matches!(next, Self::Resyncing | Self::Promoted),
            Self::Promoted => *next == Self::Promoted,
        }
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Mirroring => "mirroring",
            Self::Paused => "paused",
            Self::Prepared => "prepared",
            Self::Failed(_) => "failed",
            Self::Resyncing => "resyncing",
            Self::Promoted => "promoted",
        }
    }
}
