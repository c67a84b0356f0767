//! Uses the WAL to locate the payloads that have bypassed it since the last checkpoint. Recovery
//! does the same in `crate::recovery::bypassed`.

use super::{DataDirectory, Finding, LogImage};
use crate::segment::index_format::IndexEntry;
use crate::vfs::OpenFlags;
use crate::wal::group::{Operation, decode_partial_block};
use crate::{LogEntryKind, LogKey};
use bytes::Bytes;
use std::path::PathBuf;

/// The bypassed payloads of one log, according to the operations applied so far.
#[derive(Debug)]
pub(super) struct BypassedPayloads {
    folder: PathBuf,
    /// Operations up to this one are in the checkpoint.
    last_op: u64,
    /// The active segment's `.log`, and where its next payload begins.
    segment: PathBuf,
    end: u64,
    /// The bypassed entries that were not truncated or purged since.
    entries: Vec<(PathBuf, IndexEntry)>,
    /// The partial blocks that recovery would restore. See
    /// [`crate::wal::group::encode_partial_block`].
    partial_blocks: Vec<(PathBuf, u64, Bytes)>,
}

impl BypassedPayloads {
    pub fn new(dir: &DataDirectory, key: LogKey) -> Self {
        Self {
            folder: dir.root().join("logs").join(key.to_string()),
            last_op: 0,
            segment: PathBuf::new(),
            end: 0,
            entries: Vec::new(),
            partial_blocks: Vec::new(),
        }
    }

    pub fn from(dir: &DataDirectory, image: &LogImage) -> Self {
        let mut new = Self::new(dir, image.key);
        new.last_op = image.last_op;
        if let Some(active) = image.segments.last() {
            new.begin(active.base_offset, active.id);
            new.end = active.bytes;
        }
        new
    }

    fn begin(&mut self, base_offset: i64, segment: u64) {
        let name = format!("{base_offset:020}.{segment:016x}.log");
        (self.segment, self.end) = (self.folder.join(name), 0);
    }

    pub fn apply(&mut self, number: u64, operation: &Operation) {
        if number <= self.last_op {
            return;
        }
        match operation {
            Operation::Begin {
                segment,
                base_offset,
                ..
            } => self.begin(*base_offset, *segment),
            Operation::Entry {
                index_entry,
                bypassed,
                ..
            } if index_entry.kind == LogEntryKind::Data => {
                let index_entry = IndexEntry {
                    position: self.end,
                    ..*index_entry
                };
                self.end = index_entry.end_position();
                if let Some(bypassed) = bypassed {
                    let partial_block = decode_partial_block(bypassed).unwrap_or_default();
                    let at = self.end - partial_block.len() as u64;
                    self.partial_blocks
                        .push((self.segment.clone(), at, partial_block));
                    self.entries.push((self.segment.clone(), index_entry));
                }
            }
            Operation::Truncate { keep, .. } => {
                let kept =
                    |index_entry: &IndexEntry| keep.is_some_and(|keep| index_entry.index <= keep);
                self.entries.retain(|(_, index_entry)| kept(index_entry));
            }
            Operation::Purge { upto, .. }
            | Operation::MoveToBase {
                upto: Some(upto), ..
            } => {
                self.entries
                    .retain(|(_, index_entry)| index_entry.index > upto.index);
            }
            Operation::Delete | Operation::Snapshot { .. } | Operation::Replace { .. } => {
                self.entries.clear();
            }
            _ => {}
        }
    }

    /// Each payload, or what is wrong with it.
    pub fn payloads<'a>(
        &'a self,
        dir: &'a DataDirectory,
    ) -> impl Iterator<Item = Result<(&'a PathBuf, IndexEntry, Bytes), Finding>> + 'a {
        let one = |(path, index_entry): &'a (PathBuf, IndexEntry)| {
            let bytes = self.read(dir, path, index_entry)?;
            if crc32fast::hash(&bytes) == index_entry.payload_crc {
                return Ok((path, *index_entry, bytes.into()));
            }
            let what = format!("entry {} does not match its checksum", index_entry.index);
            Err(Finding::damage(path, index_entry.position, what))
        };
        self.entries.iter().map(one)
    }

    fn read(
        &self,
        dir: &DataDirectory,
        path: &PathBuf,
        index_entry: &IndexEntry,
    ) -> Result<Vec<u8>, Finding> {
        let flags = OpenFlags {
            read: true,
            ..OpenFlags::default()
        };
        let mut bytes = vec![0; index_entry.length as usize];
        let file = dir.fs.open(path, flags);
        file.and_then(|file| file.read_exact_at(&mut bytes, index_entry.position))
            .map_err(|e| Finding::unreadable(path, &e))?;
        for (_, at, partial_block) in self.partial_blocks.iter().filter(|(of, ..)| of == path) {
            let (from, to) = (
                index_entry.position.max(*at),
                index_entry
                    .end_position()
                    .min(at + partial_block.len() as u64),
            );
            if from < to {
                let source = (from - at) as usize..(to - at) as usize;
                let target =
                    (from - index_entry.position) as usize..(to - index_entry.position) as usize;
                bytes[target].copy_from_slice(&partial_block[source]);
            }
        }
        Ok(bytes)
    }
}
