//! Appends groups to the active WAL file.

use super::active::{ActiveWal, ActiveWalRecorder};
use super::pool::WalFilePool;
use super::{WalDirectory, WalFile, WalPosition, file_seed};
use crate::types::BLOCK_BYTES;
use std::io;
use std::sync::Arc;
use tracing::warn;

/// The write side of the WAL.
#[derive(Debug)]
pub(crate) struct WalWriter {
    folder: Arc<WalDirectory>,
    recorder: ActiveWalRecorder,
    current: Option<WalFile>,
    /// No group goes to a file before this one.
    next_file: u64,
    at: u64,
    pub sequence: u64,
    warned_of_fallback: bool,
}

impl WalWriter {
    pub fn new(folder: Arc<WalDirectory>, recorder: ActiveWalRecorder, sequence: u64) -> Self {
        Self {
            folder,
            recorder,
            current: None,
            next_file: 0,
            at: 0,
            sequence,
            warned_of_fallback: false,
        }
    }

    pub fn position(&self) -> WalPosition {
        WalPosition {
            sequence: self.sequence,
            file: self.next_file,
            at: self.at,
        }
    }

    /// The seed for a group written next.
    pub fn seed(&self) -> u32 {
        file_seed(self.folder.disk, self.next_file)
    }

    /// Makes sure that a group of `len` bytes fits into the current file. If it does not, begins
    /// the next one, as long as the group needs.
    ///
    /// # Errors
    /// Nothing was written: a full disk can be tried again.
    pub fn ensure_space(&mut self, len: usize, pool: &WalFilePool) -> io::Result<()> {
        let fits = self.current.is_some() && self.at + len as u64 <= self.folder.file_bytes;
        if fits {
            return Ok(());
        }
        let file = pool.take_file(len as u64)?;
        if !file.direct && !self.warned_of_fallback {
            self.warned_of_fallback = true;
            warn!(
                dir = %self.folder.dir.display(),
                "the file system refuses direct writes: the write-ahead log uses pwrite and fdatasync"
            );
        }
        self.next_file = file.number;
        self.current = Some(file);
        self.at = BLOCK_BYTES as u64;
        Ok(())
    }

    /// Whether a group of `len` bytes would go to blocks that were never written.
    pub fn reaches_unwritten_blocks(&self, len: usize) -> bool {
        let end = self.at + len as u64;
        self.current
            .as_ref()
            .is_some_and(|file| end > file.written_bytes)
    }

    /// Writes a group, or the next piece of it, at the current position; it is durable on return.
    pub fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        let Some(file) = self.current.as_ref() else {
            return Err(io::Error::other("no write-ahead log file is open"));
        };
        if self.at == BLOCK_BYTES as u64 {
            self.recorder.record(ActiveWal {
                file: file.number,
                first_sequence: self.sequence,
            })?;
        }
        file.write(piece, self.at)?;
        self.at += piece.len() as u64;
        Ok(())
    }

    /// The group is complete. If it needed a longer file, the next group goes to a new one, so that
    /// a checkpoint need not keep the long file.
    pub fn end_group(&mut self) {
        self.sequence += 1;
        if self.at > self.folder.file_bytes {
            self.current = None;
            self.next_file += 1;
            self.at = BLOCK_BYTES as u64;
        }
    }
}
