//! The values that all kinds of consumers share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use logd_proto::Uuid;

use crate::offsets::OffsetAt;

pub(crate) type PartitionKey = (Arc<str>, i32);

/// The next offset to process. It is valid only for the topic with this id, not for a recreated one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub offset: i64,
    pub topic_id: Option<Uuid>,
    /// The leader epoch of the record before the offset.
    pub leader_epoch: Option<i32>,
}

pub(crate) type Positions = BTreeMap<PartitionKey, Position>;

/// The start position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// The log start offset: the oldest retained record (`earliest`).
    Start,
    /// The end of the log: only new records are read (`latest`).
    End,
    /// A specific offset.
    Offset(i64),
    /// The first record at or after this time, in milliseconds since the Unix epoch; the end of the log if there is
    /// none.
    Timestamp(i64),
}

impl From<OffsetAt> for StartAt {
    fn from(at: OffsetAt) -> StartAt {
        match at {
            OffsetAt::Start => StartAt::Start,
            OffsetAt::End => StartAt::End,
            OffsetAt::Timestamp(at) => StartAt::Timestamp(at),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct FetchOptions {
    pub max_wait: Duration,
    pub min_bytes: i32,
    pub bytes_max: i32,
    pub partition_bytes_max: i32,
    pub buffered_bytes_max: usize,
    /// For polls that have no limit of their own.
    pub poll_records_max: usize,
    pub reset: Option<OffsetAt>,
    pub read_committed: bool,
    pub rack: Option<Arc<str>>,
    /// Partitions are assigned by topic id, so those of a recreated topic may belong to another member.
    pub assigns_by_id: bool,
}

impl Default for FetchOptions {
    fn default() -> FetchOptions {
        FetchOptions {
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            bytes_max: 16 << 20,
            partition_bytes_max: 1 << 20,
            buffered_bytes_max: 64 << 20,
            poll_records_max: usize::MAX,
            reset: None,
            read_committed: false,
            rack: None,
            assigns_by_id: false,
        }
    }
}
