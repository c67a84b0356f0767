//! Plans an offset reset for one partition. Pure.
//!
//! A planned offset is always within the log; otherwise a consumer would apply its
//! `auto.offset.reset`. The plan has a note if another offset was requested.

use logd_client_core::CommittedOffset;
use serde::Serialize;

use super::destination::Destination;

/// A partition's log start offset and end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetRange {
    pub start: i64,
    pub end: i64,
}

/// The requested position in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTarget {
    Start,
    End,
    Offset(i64),
    Shift(i64),
    /// The offset of the requested timestamp, or `None` if all records are older.
    Timestamp(Option<i64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ResetStatus {
    Planned,
    Moved,
    /// The offset cannot be reset; `note` says why.
    LeftOut,
    /// The broker refused it; `note` says why.
    Failed,
}

/// One partition of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PartitionReset {
    pub topic: String,
    pub partition: i32,
    /// The group's committed offset before the reset.
    pub committed_offset: Option<i64>,
    /// The committed offset after the reset.
    pub new_offset: Option<i64>,
    /// The number of records that the group would skip. Unknown if it has committed nothing.
    pub skipped: Option<i64>,
    /// The number of records that the group would read again.
    pub repeated: Option<i64>,
    pub status: ResetStatus,
    pub note: Option<String>,
}

impl ResetTarget {
    /// `at_time` is the partition's offset for [`Destination::Time`].
    pub fn new(destination: Destination, at_time: Option<i64>) -> ResetTarget {
        match destination {
            Destination::Start => ResetTarget::Start,
            Destination::End => ResetTarget::End,
            Destination::Offset(offset) => ResetTarget::Offset(offset),
            Destination::Shift(count) => ResetTarget::Shift(count),
            Destination::Time(_) => ResetTarget::Timestamp(at_time),
        }
    }
}

impl PartitionReset {
    /// `log` is `None` if the partition does not exist.
    pub fn new(
        (topic, partition): (String, i32),
        committed: Option<i64>,
        log: Option<OffsetRange>,
        target: ResetTarget,
    ) -> PartitionReset {
        let gone = || "does not exist".to_owned();
        let found = log.ok_or_else(gone).and_then(|log| {
            let (to, note) = log.resolve(committed, target)?;
            Ok((log, to, note))
        });
        let mut row = PartitionReset {
            topic,
            partition,
            committed_offset: committed,
            new_offset: None,
            skipped: None,
            repeated: None,
            status: ResetStatus::Planned,
            note: None,
        };
        match found {
            Ok((log, to, note)) => {
                // Records that have been deleted are neither skipped nor read again.
                let skipped = |from: i64| (to - from.max(log.start)).max(0);
                let repeated = |from: i64| (from.min(log.end) - to).max(0);
                row.new_offset = Some(to);
                row.skipped = committed.map(skipped);
                row.repeated = committed.map(repeated);
                row.note = note;
            }
            Err(why) => {
                row.status = ResetStatus::LeftOut;
                row.note = Some(format!("left out: {why}"));
            }
        }
        row
    }

    /// The offset to commit, if the partition can be reset.
    pub fn commit(&self) -> Option<CommittedOffset> {
        Some(CommittedOffset {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: self.new_offset?,
            metadata: String::new(),
        })
    }
}

impl OffsetRange {
    /// Returns the new offset with an optional note, or the reason why there is none.
    fn resolve(
        self,
        committed: Option<i64>,
        target: ResetTarget,
    ) -> Result<(i64, Option<String>), String> {
        match target {
            ResetTarget::Start => Ok((self.start, None)),
            ResetTarget::End => Ok((self.end, None)),
            ResetTarget::Offset(offset) => Ok(self.clamp_to_log(offset)),
            ResetTarget::Shift(count) => match committed {
                Some(from) => Ok(self.clamp_to_log(from.saturating_add(count))),
                None => Err("nothing is committed from which to count".to_owned()),
            },
            ResetTarget::Timestamp(Some(offset)) => Ok((self.clamp_to_log(offset).0, None)),
            ResetTarget::Timestamp(None) if self.start == self.end => {
                Ok((self.end, Some("the partition is empty".to_owned())))
            }
            ResetTarget::Timestamp(None) => {
                Ok((self.end, Some("all records are older".to_owned())))
            }
        }
    }

    fn clamp_to_log(self, offset: i64) -> (i64, Option<String>) {
        let OffsetRange { start, end } = self;
        if offset < start {
            let note = format!("the log begins at {start}, {offset} is not there");
            (start, Some(note))
        } else if offset > end {
            let note = format!("the log ends at {end}, {offset} is not there yet");
            (end, Some(note))
        } else {
            (offset, None)
        }
    }
}
