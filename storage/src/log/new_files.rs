//! Creates the two files of a segment that the copier does not write: for a rewrite, an import or a
//! transfer.
//!
//! Both files and their directory are synced before a WAL operation refers to them. A failed sync
//! poisons the disk. Abandoned files are removed. A deleted log gets no new files, so that segment
//! ids distinguish its files from those of a later log with the same key (see `trash`).

use crate::engine::Engine;
use crate::error::{FileTransferError, RewriteError, WriteError};
use crate::log::Log;
use crate::segment::SegmentFile;
use crate::types::BLOCK_BYTES;
use crate::vfs::{OpenFlags, VfsFile, is_shortage};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why files were not created or written.
#[derive(Debug)]
pub(crate) enum NewFilesError {
    NoSpace,
    /// The log was deleted, and its folder with it.
    Deleted,
    Io {
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl From<NewFilesError> for FileTransferError {
    fn from(error: NewFilesError) -> Self {
        match error {
            NewFilesError::NoSpace => FileTransferError::NoSpace,
            NewFilesError::Deleted => WriteError::Deleted.into(),
            NewFilesError::Io { what, path, source } => {
                FileTransferError::Io { what, path, source }
            }
        }
    }
}

impl From<NewFilesError> for RewriteError {
    fn from(error: NewFilesError) -> Self {
        match error {
            NewFilesError::NoSpace => RewriteError::NoSpace,
            NewFilesError::Deleted => RewriteError::Changed,
            NewFilesError::Io { what, path, source } => RewriteError::Io { what, path, source },
        }
    }
}

#[derive(Debug)]
pub(crate) struct NewFiles {
    owning_log: Log,
    pub segment: Arc<SegmentFile>,
    pub log: Arc<dyn VfsFile>,
    pub index_file: Arc<dyn VfsFile>,
}

impl NewFiles {
    /// Creates both files with a new segment id, and their directory if needed.
    pub fn create(owner: &Log, base_offset: i64, base_index: u64) -> Result<Self, NewFilesError> {
        let engine = &owner.0.engine;
        let _file_creation = engine.file_creation.lock();
        let segment = {
            let state = owner.0.state.lock();
            if state.deleted.is_some() {
                return Err(NewFilesError::Deleted);
            }
            engine.new_segment(owner.key(), base_offset, base_index)
        };
        let dir = engine.log_dir(owner.key());
        let made = engine.fs.create_dir_all(&dir);
        made.map_err(|e| failed(owner, "create", &dir, e))?;
        let flags = OpenFlags {
            read: true,
            write: true,
            create: true,
            ..OpenFlags::default()
        };
        let open = |path: &Path| {
            let opened = engine.fs.open(path, flags);
            opened.map_err(|e| failed(owner, "create", path, e))
        };
        let log = open(&segment.log_path)?;
        let index_file = open(&segment.index_path).inspect_err(|_| discard(&segment))?;
        Ok(Self {
            owning_log: owner.clone(),
            segment,
            log,
            index_file,
        })
    }

    /// Makes the files and their names durable.
    pub fn sync(&self) -> Result<(), NewFilesError> {
        let engine: &Engine = &self.owning_log.0.engine;
        let dir = engine.log_dir(self.owning_log.key());
        let logs = engine.root.join("logs");
        let synced = (self.log.sync_data())
            .and_then(|()| self.index_file.sync_data())
            .map_err(|e| (self.segment.log_path.clone(), e))
            .and_then(|()| engine.fs.sync_dir(&dir).map_err(|e| (dir, e)))
            // The log's folder may itself be new.
            .and_then(|()| engine.fs.sync_dir(&logs).map_err(|e| (logs, e)));
        synced.map_err(|(path, source)| self.sync_failed(&path, source))
    }

    /// Starts the writeback of payloads that were just written. Writing them all at the end would
    /// delay concurrent syncs.
    pub fn start_writeback(&self, written: Range<u64>) -> Result<(), NewFilesError> {
        let block = BLOCK_BYTES as u64;
        // The last block still grows, and would be written twice.
        let whole = written.start / block * block..written.end / block * block;
        let scheduler = &self.owning_log.0.engine.scheduler;
        scheduler.admit_writeback(whole.end - whole.start);
        let started = self.log.start_writeback(whole);
        started.map_err(|source| self.sync_failed(&self.segment.log_path, source))
    }

    pub fn sync_log(&self) -> Result<(), NewFilesError> {
        let synced = self.log.sync_data();
        synced.map_err(|source| self.sync_failed(&self.segment.log_path, source))
    }

    fn sync_failed(&self, path: &Path, source: io::Error) -> NewFilesError {
        if !is_shortage(&source) && !is_log_deleted(&self.owning_log, &source) {
            // A failed sync is never retried, and no later write can be trusted.
            let why = format!("syncing {}: {source}", path.display());
            self.owning_log.0.engine.poison(why);
        }
        failed(&self.owning_log, "sync", path, source)
    }

    pub fn discard(&self) {
        discard(&self.segment);
    }

    /// The error for a failed write to either file.
    pub fn failed(&self, source: io::Error) -> NewFilesError {
        failed(&self.owning_log, "write", &self.segment.log_path, source)
    }
}

/// Removes the files of a segment that no log uses.
pub(crate) fn discard(segment: &SegmentFile) {
    segment.mark_dropped();
    if let Err(error) = segment.remove() {
        tracing::warn!(
            path = %segment.log_path.display(), %error,
            "files of a segment that is not used stay until the next start"
        );
    }
}

fn is_log_deleted(owner: &Log, source: &io::Error) -> bool {
    source.kind() == io::ErrorKind::NotFound && owner.0.state.lock().deleted.is_some()
}

fn failed(owner: &Log, what: &'static str, path: &Path, source: io::Error) -> NewFilesError {
    if is_shortage(&source) {
        NewFilesError::NoSpace
    } else if is_log_deleted(owner, &source) {
        NewFilesError::Deleted
    } else {
        let path = path.to_owned();
        NewFilesError::Io { what, path, source }
    }
}
