//! Uses the WAL to locate the payloads that have bypassed it since the last checkpoint. Recovery
//! does the same in `crate::recovery::bypassed`.

use super::{Directory, Finding, LogImage};
use crate::segment::ledger::Row;
use crate::vfs::Open;
use crate::wal::group::{Operation, edge_of};
use crate::{Kind, LogKey};
use bytes::Bytes;
use std::path::PathBuf;

/// The bypassed payloads of one log, according to the operations applied so far.
#[derive(Debug)]
pub(super) struct Following {
    folder: PathBuf,
    /// Operations up to this one are in the checkpoint.
    last_op: u64,
    /// The active segment's `.log`, and where its next payload begins.
    segment: PathBuf,
    end: u64,
    /// The bypassed entries that were not truncated or purged since.
    rows: Vec<(PathBuf, Row)>,
    /// The partial blocks that recovery would restore. See
    /// [`crate::wal::group::encode_partial_block`].
    edges: Vec<(PathBuf, u64, Bytes)>,
}

impl Following {
    pub fn new(dir: &Directory, key: LogKey) -> Self {
        Self {
            folder: dir.root().join("logs").join(key.to_string()),
            last_op: 0,
            segment: PathBuf::new(),
            end: 0,
            rows: Vec::new(),
            edges: Vec::new(),
        }
    }

    pub fn from(dir: &Directory, image: &LogImage) -> Self {
        let mut new = Self::new(dir, image.key);
        new.last_op = image.last_op;
        if let Some(growing) = image.segments.last() {
            new.begin(growing.base_offset, growing.id);
            new.end = growing.bytes;
        }
        new
    }

    fn begin(&mut self, base_offset: i64, segment: u64) {
        let name = format!("{base_offset:020}.{segment:016x}.log");
        (self.segment, self.end) = (self.folder.join(name), 0);
    }

    pub fn note(&mut self, number: u64, operation: &Operation) {
        if number <= self.last_op {
            return;
        }
        match operation {
            Operation::Begin {
                segment,
                base_offset,
                ..
            } => self.begin(*base_offset, *segment),
            Operation::Entry { row, placed, .. } if row.kind == Kind::Data => {
                let row = Row {
                    position: self.end,
                    ..*row
                };
                self.end = row.end_position();
                if let Some(placed) = placed {
                    let edge = edge_of(placed).unwrap_or_default();
                    let at = self.end - edge.len() as u64;
                    self.edges.push((self.segment.clone(), at, edge));
                    self.rows.push((self.segment.clone(), row));
                }
            }
            Operation::Truncate { keep, .. } => {
                let kept = |row: &Row| keep.is_some_and(|keep| row.index <= keep);
                self.rows.retain(|(_, row)| kept(row));
            }
            Operation::Purge { upto, .. }
            | Operation::Settle {
                upto: Some(upto), ..
            } => {
                self.rows.retain(|(_, row)| row.index > upto.index);
            }
            Operation::Delete | Operation::Snapshot { .. } | Operation::Replace { .. } => {
                self.rows.clear();
            }
            _ => {}
        }
    }

    /// Each payload, or what is wrong with it.
    pub fn payloads<'a>(
        &'a self,
        dir: &'a Directory,
    ) -> impl Iterator<Item = Result<(&'a PathBuf, Row, Bytes), Finding>> + 'a {
        let one = |(path, row): &'a (PathBuf, Row)| {
            let bytes = self.read(dir, path, row)?;
            if crc32fast::hash(&bytes) == row.payload_crc {
                return Ok((path, *row, bytes.into()));
            }
            let what = format!("entry {} does not match its checksum", row.index);
            Err(Finding::damage(path, row.position, what))
        };
        self.rows.iter().map(one)
    }

    fn read(&self, dir: &Directory, path: &PathBuf, row: &Row) -> Result<Vec<u8>, Finding> {
        let how = Open {
            read: true,
            ..Open::default()
        };
        let mut bytes = vec![0; row.length as usize];
        let file = dir.fs.open(path, how);
        file.and_then(|file| file.read_exact_at(&mut bytes, row.position))
            .map_err(|e| Finding::unreadable(path, &e))?;
        for (_, at, edge) in self.edges.iter().filter(|(of, ..)| of == path) {
            let (from, to) = (
                row.position.max(*at),
                row.end_position().min(at + edge.len() as u64),
            );
            if from < to {
                let theirs = (from - at) as usize..(to - at) as usize;
                let ours = (from - row.position) as usize..(to - row.position) as usize;
                bytes[ours].copy_from_slice(&edge[theirs]);
            }
        }
        Ok(bytes)
    }
}
