//! Writes a segment of the base from its entries, which may have gaps. For compaction and imports.

use crate::EntryId;
use crate::error::RewriteError;
use crate::log::Log;
use crate::log::new_files::NewFiles;
use crate::log::state::Segment;
use crate::segment::SegmentOrigin;
use crate::segment::index_format::{IndexEntry, IndexHeader, IndexLayout, index_seed};
use crate::vfs::VfsFile;
use std::io::{self, IoSlice};
use std::sync::Arc;

/// The size of one write.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

/// Buffers appends to a new file.
#[derive(Debug)]
struct BufferedFile {
    file: Arc<dyn VfsFile>,
    written: u64,
    buffer: Vec<u8>,
}

impl BufferedFile {
    fn create(file: Arc<dyn VfsFile>) -> Self {
        Self {
            file,
            written: 0,
            buffer: Vec::new(),
        }
    }

    fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush()
        } else {
            Ok(())
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let piece = [IoSlice::new(&self.buffer)];
            self.file.write_all_at(&piece, self.written)?;
            self.written += self.buffer.len() as u64;
            self.buffer.clear();
        }
        Ok(())
    }
}

/// Dropping it removes its files, unless [`SegmentWriter::keep_files`] was called.
#[derive(Debug)]
pub(super) struct SegmentWriter {
    log: Log,
    files: NewFiles,
    payloads: BufferedFile,
    index: BufferedFile,
    entry_count: u64,
    bytes: u64,
    first_timestamp: i64,
    max_timestamp: i64,
    keeps_files: bool,
}

impl SegmentWriter {
    pub fn create(log: &Log, base_offset: i64, base_index: u64) -> Result<Self, RewriteError> {
        log.0.engine.status.check()?;
        let files = NewFiles::create(log, base_offset, base_index)?;
        let header = IndexHeader {
            layout: IndexLayout::Sparse,
            key: log.key(),
            base_offset,
            base_index,
        };
        let mut writer = Self {
            log: log.clone(),
            payloads: BufferedFile::create(files.log.clone()),
            index: BufferedFile::create(files.index_file.clone()),
            files,
            entry_count: 0,
            bytes: 0,
            first_timestamp: -1,
            max_timestamp: -1,
            keeps_files: false,
        };
        let written = writer.index.push(&header.encode());
        written.map_err(|e| writer.files.failed(e))?;
        Ok(writer)
    }

    /// Bytes of payloads so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds an entry. Its position, length and checksum are computed here.
    pub fn push(&mut self, index_entry: IndexEntry, bytes: &[u8]) -> Result<(), RewriteError> {
        let index_entry = IndexEntry {
            position: self.bytes,
            length: bytes.len() as u32,
            payload_crc: crc32fast::hash(bytes),
            ..index_entry
        };
        let before = self.payloads.written;
        self.payloads
            .push(bytes)
            .map_err(|e| self.files.failed(e))?;
        if self.payloads.written > before {
            self.files.start_writeback(before..self.payloads.written)?;
        }
        let written = self
            .index
            .push(&index_entry.encode(index_seed(self.log.key())));
        written.map_err(|e| self.files.failed(e))?;
        self.entry_count += 1;
        self.bytes += u64::from(index_entry.length);
        if self.first_timestamp < 0 {
            self.first_timestamp = index_entry.max_timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(index_entry.max_timestamp);
        Ok(())
    }

    /// Makes the files durable, and returns them as a segment that ends at `last` and `next_offset`.
    pub fn seal(&mut self, last: EntryId, next_offset: i64) -> Result<Segment, RewriteError> {
        let written = self.payloads.flush().and_then(|()| self.index.flush());
        written.map_err(|e| self.files.failed(e))?;
        self.files.sync()?;
        // The files are complete, so readers find every entry, and check each payload once.
        let origin = SegmentOrigin {
            id: self.files.segment.id,
            base_offset: self.files.segment.base_offset,
            base_index: self.files.segment.base_index,
            entry_count: self.entry_count,
            bytes: self.bytes,
        };
        let file = self.log.0.engine.segment(self.log.key(), origin);
        file.seal(self.entry_count);
        Ok(Segment {
            entry_count: self.entry_count,
            bytes: self.bytes,
            last,
            next_offset,
            max_timestamp: self.max_timestamp,
            first_timestamp: self.first_timestamp,
            last_write: None,
            sealed: true,
            clean: false,
            file,
        })
    }

    pub fn keep_files(mut self) {
        self.keeps_files = true;
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        if !self.keeps_files {
            self.files.discard();
        }
    }
}
