//! Reads what recovery would give a log's owner: the last captured state, and the data entries
//! after it.

use super::bypassed::BypassedPayloads;
use super::{DataDirectory, Finding, LogImage};
use crate::segment::index_format::IndexEntry;
use crate::wal::WalPosition;
use crate::wal::group::Operation;
use crate::{CapturedState, LogEntryKind, LogKey};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The result of [`DataDirectory::read_log`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LogContents {
    pub captured: Option<CapturedState>,
    /// The data entries after the captured state, with their payloads, by index.
    pub entries: BTreeMap<u64, (IndexEntry, Bytes)>,
}

impl DataDirectory {
    /// Holds the whole result in memory, so it suits logs whose owner captures its state often. A log that does not exist is empty.
    ///
    /// # Errors
    /// If a needed file is damaged, or a running process has just replaced it.
    pub fn read_log(&self, key: LogKey) -> Result<LogContents, Finding> {
        self.format()?;
        let mut image = LogImage::empty(key);
        let mut from = WalPosition {
            sequence: 1,
            ..WalPosition::default()
        };
        if let Some(checkpoint) = self.checkpoint()? {
            from = checkpoint.head.position;
            for found in checkpoint.logs() {
                let found = found?;
                if found.key == key {
                    image = found;
                }
            }
        }
        let mut replay = LogReplay {
            contents: LogContents {
                captured: image.captured.clone(),
                entries: BTreeMap::new(),
            },
            start: image.purged.map_or(0, |id| id.index + 1),
            checkpointed_end: u64::MAX,
        };
        let (files, mut bypassed) = (self.wal()?, BypassedPayloads::from(self, &image));
        for group in &files.valid_chain(from)?.groups {
            let damaged = || {
                let what = "a group does not match its checksums";
                Finding::damage(&files.path(group.file), group.at, what)
            };
            let operations = files.operations(group)?.ok_or_else(damaged)?;
            for (number, (log, operation)) in (group.header.first_op..).zip(operations) {
                if log == key && number > image.last_op {
                    bypassed.apply(number, &operation);
                    replay.apply(operation);
                }
            }
        }

        let mut contents = replay.contents;
        let captured = contents.captured.as_ref();
        let first = captured.map_or(0, |captured| captured.applied.index + 1);
        let first = first.max(replay.start);
        for found in bypassed.payloads(self) {
            let (_, index_entry, payload) = found?;
            contents
                .entries
                .insert(index_entry.index, (index_entry, payload));
        }
        let needed = first..replay.checkpointed_end;
        for segment in &image.segments {
            if segment.last.index < needed.start || segment.base_index >= needed.end {
                continue;
            }
            let reader = self.segment(&self.index_path(key, segment))?;
            let entry_count = segment.entry_count.min(needed.end - segment.base_index);
            for found in reader.index_entries(entry_count) {
                let index_entry = found?.index_entry;
                if index_entry.kind == LogEntryKind::Data && needed.contains(&index_entry.index) {
                    let payload = reader.payload(&index_entry)?;
                    contents
                        .entries
                        .insert(index_entry.index, (index_entry, payload));
                }
            }
        }
        contents.entries = contents.entries.split_off(&first);
        Ok(contents)
    }
}

/// Follows one log through the WAL.
struct LogReplay {
    contents: LogContents,
    /// The first index that has not been purged.
    start: u64,
    /// The checkpoint's entries from this index on have been truncated.
    checkpointed_end: u64,
}

impl LogReplay {
    fn apply(&mut self, operation: Operation) {
        let (applied, state) = match operation {
            Operation::Entry {
                index_entry,
                body,
                bypassed: None,
                ..
            } if index_entry.kind == LogEntryKind::Data => {
                self.contents
                    .entries
                    .insert(index_entry.index, (index_entry, body));
                return;
            }
            Operation::Truncate { keep, .. } => return self.truncate(keep.map_or(0, |i| i + 1)),
            Operation::Purge { upto, .. }
            | Operation::MoveToBase {
                upto: Some(upto), ..
            } => {
                self.start = self.start.max(upto.index + 1);
                return;
            }
            Operation::Delete => {
                (self.contents.captured, self.start) = (None, 0);
                return self.truncate(0);
            }
            Operation::Replace { upto, state, .. }
            | Operation::Snapshot {
                upto,
                state,
                replaces: Some(true),
                ..
            } => {
                self.truncate(0);
                self.start = upto.index + 1;
                (upto, state)
            }
            Operation::Snapshot { upto, state, .. } => (upto, state),
            Operation::Capture { applied, state } => (applied, state),
            _ => return,
        };
        self.contents.captured = Some(CapturedState { applied, state });
    }

    fn truncate(&mut self, end: u64) {
        self.contents.entries.retain(|index, _| *index < end);
        self.checkpointed_end = self.checkpointed_end.min(end);
    }
}
