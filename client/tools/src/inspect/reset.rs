//! Plans an offset reset for one partition. Pure.
//!
//! A planned offset is always within the log; otherwise a consumer would apply its
//! `auto.offset.reset`. The plan has a note if another offset was requested.

use logd_client_core::CommittedOffset;
use serde::Serialize;

use super::destination::Destination;

/// A partition's log start offset and end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Log {
    pub start: i64,
    pub end: i64,
}

/// The requested position in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTarget {
    Start,
    End,
    At(i64),
    By(i64),
    /// The offset of the requested timestamp, or `None` if all records are older.
    Since(Option<i64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Planned,
    Moved,
    /// The offset cannot be reset; `note` says why.
    LeftOut,
    /// The broker refused it; `note` says why.
    Failed,
}

/// One partition of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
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
    pub status: Status,
    pub note: Option<String>,
}

impl ResetTarget {
    /// `at_time` is the partition's offset for [`Destination::Time`].
    pub fn new(destination: Destination, at_time: Option<i64>) -> ResetTarget {
        match destination {
            Destination::Start => ResetTarget::Start,
            Destination::End => ResetTarget::End,
            Destination::At(offset) => ResetTarget::At(offset),
            Destination::By(count) => ResetTarget::By(count),
            Destination::Time(_) => ResetTarget::Since(at_time),
        }
    }
}

impl Row {
    /// `log` is `None` if the partition does not exist.
    pub fn new(
        (topic, partition): (String, i32),
        committed: Option<i64>,
        log: Option<Log>,
        wanted: ResetTarget,
    ) -> Row {
        let gone = || "does not exist".to_owned();
        let found = log.ok_or_else(gone).and_then(|log| {
            let (to, note) = log.find(committed, wanted)?;
            Ok((log, to, note))
        });
        let mut row = Row {
            topic,
            partition,
            committed_offset: committed,
            new_offset: None,
            skipped: None,
            repeated: None,
            status: Status::Planned,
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
                row.status = Status::LeftOut;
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

impl Log {
    /// Returns the new offset with an optional note, or the reason why there is none.
    fn find(
        self,
        committed: Option<i64>,
        wanted: ResetTarget,
    ) -> Result<(i64, Option<String>), String> {
        match wanted {
            ResetTarget::Start => Ok((self.start, None)),
            ResetTarget::End => Ok((self.end, None)),
            ResetTarget::At(offset) => Ok(self.keep(offset)),
            ResetTarget::By(count) => match committed {
                Some(from) => Ok(self.keep(from.saturating_add(count))),
                None => Err("nothing is committed from which to count".to_owned()),
            },
            ResetTarget::Since(Some(offset)) => Ok((self.keep(offset).0, None)),
            ResetTarget::Since(None) if self.start == self.end => {
                Ok((self.end, Some("the partition is empty".to_owned())))
            }
            ResetTarget::Since(None) => Ok((self.end, Some("all records are older".to_owned()))),
        }
    }

    fn keep(self, offset: i64) -> (i64, Option<String>) {
        let Log { start, end } = self;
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
