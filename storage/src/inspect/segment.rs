//! Reads a segment entry by entry, from its files alone, with small `pread` calls.
//!
//! Every index entry and payload that is returned matches its checksum. Only a checkpoint knows
//! which entries belong to the log; without one, a segment ends at its first invalid index entry.

use super::Finding;
use crate::LogKey;
use crate::segment::index_format::{
    INDEX_ENTRY_BYTES, IndexEntry, IndexHeader, IndexLayout, index_seed,
};
use crate::vfs::{OpenFlags, Vfs, VfsFile};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The index entries that one read fetches.
const ENTRIES_PER_READ: usize = 1024;

/// A read-only view of a segment.
#[derive(Debug)]
pub struct SegmentReader {
    pub key: LogKey,
    pub base_offset: i64,
    pub base_index: u64,
    pub(super) layout: IndexLayout,
    pub log_path: PathBuf,
    pub index_path: PathBuf,
    /// Lengths of the files, space allocated in advance included.
    pub log_bytes: u64,
    pub index_bytes: u64,
    log: Option<Arc<dyn VfsFile>>,
    index_file: Arc<dyn VfsFile>,
}

/// An index entry and its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocatedIndexEntry {
    pub index_entry: IndexEntry,
    /// The position in the index file.
    pub at: u64,
}

impl SegmentReader {
    /// Opens the segment that a `.log` or an `.idx` file belongs to.
    ///
    /// # Errors
    /// If there is no index file, or its header is corrupt.
    pub fn open(fs: &Arc<dyn Vfs>, path: &Path) -> Result<SegmentReader, Finding> {
        let (log_path, index_path) = (path.with_extension("log"), path.with_extension("idx"));
        let flags = OpenFlags {
            read: true,
            ..OpenFlags::default()
        };
        let open = |path: &Path| {
            fs.open(path, flags)
                .map_err(|e| Finding::unreadable(path, &e))
        };
        let length = |path: &Path, file: &Arc<dyn VfsFile>| {
            file.len().map_err(|e| Finding::unreadable(path, &e))
        };
        let index_file = open(&index_path)?;
        let index_bytes = length(&index_path, &index_file)?;
        // Damage in one file must not hide the other.
        let log = open(&log_path).ok();
        let log_bytes = match &log {
            Some(log) => length(&log_path, log)?,
            None => 0,
        };
        let mut header = [0; INDEX_ENTRY_BYTES];
        let header = match index_file.read_exact_at(&mut header, 0) {
            Ok(()) => IndexHeader::decode(&header),
            Err(_) => None,
        };
        let header = header
            .ok_or_else(|| Finding::damage(&index_path, 0, "the header is not that of a ledger"))?;
        Ok(Self {
            key: header.key,
            base_offset: header.base_offset,
            base_index: header.base_index,
            layout: header.layout,
            log_path,
            index_path,
            log_bytes,
            index_bytes,
            log,
            index_file,
        })
    }

    /// The number of index entries that fit into the file.
    pub fn entry_capacity(&self) -> u64 {
        (self.index_bytes / INDEX_ENTRY_BYTES as u64).saturating_sub(1)
    }

    /// The first `count` index entries, with a finding in place of each invalid one.
    pub fn index_entries(
        &self,
        count: u64,
    ) -> impl Iterator<Item = Result<LocatedIndexEntry, Finding>> + '_ {
        let seed = index_seed(self.key);
        let mut chunk = Vec::new();
        let mut chunk_start = 0;
        (0..count).map(move |ordinal| {
            let at = (ordinal + 1) * INDEX_ENTRY_BYTES as u64;
            let mut inside = (ordinal - chunk_start) as usize * INDEX_ENTRY_BYTES;
            if chunk.get(inside..inside + INDEX_ENTRY_BYTES).is_none() {
                chunk = self.read_chunk(at, count - ordinal)?;
                chunk_start = ordinal;
                inside = 0;
            }
            chunk
                .get(inside..inside + INDEX_ENTRY_BYTES)
                .and_then(|bytes| IndexEntry::decode(bytes, seed))
                .filter(|index_entry| self.layout.allows(self.base_index, ordinal, index_entry.index))
                .map(|index_entry| LocatedIndexEntry { index_entry, at })
                .ok_or_else(|| {
                    let what = format!(
                        "row {ordinal} of the segment that begins with entry {} does not match its checksum",
                        self.base_index
                    );
                    Finding::damage(&self.index_path, at, what)
                })
        })
    }

    fn read_chunk(&self, at: u64, count: u64) -> Result<Vec<u8>, Finding> {
        let count = usize::try_from(count).unwrap_or(ENTRIES_PER_READ);
        let mut bytes = vec![0; count.min(ENTRIES_PER_READ) * INDEX_ENTRY_BYTES];
        let mut filled = 0;
        while filled < bytes.len() {
            match self
                .index_file
                .read_at(&mut bytes[filled..], at + filled as u64)
            {
                Ok(0) => break,
                Ok(n) => filled += n,
                Err(e) => return Err(Finding::unreadable(&self.index_path, &e)),
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    /// The index entries up to the first invalid one.
    pub fn valid_index_entries(&self) -> impl Iterator<Item = LocatedIndexEntry> + '_ {
        self.index_entries(self.entry_capacity())
            .map_while(Result::ok)
    }

    /// An entry's bytes in the `.log`; empty for a control entry.
    ///
    /// # Errors
    /// If they do not match their checksum.
    pub fn payload(&self, index_entry: &IndexEntry) -> Result<Bytes, Finding> {
        if index_entry.length == 0 {
            return Ok(Bytes::new());
        }
        let Some(log) = &self.log else {
            return Err(Finding::damage(&self.log_path, 0, "the file is missing"));
        };
        if index_entry.end_position() > self.log_bytes {
            let what = format!("the file ends before entry {} does", index_entry.index);
            return Err(Finding::damage(&self.log_path, self.log_bytes, what));
        }
        let mut bytes = vec![0; index_entry.length as usize];
        log.read_exact_at(&mut bytes, index_entry.position)
            .map_err(|e| Finding::unreadable(&self.log_path, &e))?;
        if crc32fast::hash(&bytes) != index_entry.payload_crc {
            let what = format!(
                "entry {} (offset {}) does not match its checksum",
                index_entry.index, index_entry.base_offset
            );
            return Err(Finding::damage(&self.log_path, index_entry.position, what));
        }
        Ok(bytes.into())
    }
}
