//! Reads a data directory offline, to inspect it or to check it for corruption.
//!
//! Nothing is written, not even the lock file. Corruption is reported as a [`Finding`], never as an
//! error or a panic. Only the checkpoint, one WAL group, one index entry and one payload are in
//! memory at a time, except in [`DataDirectory::read_log`].
//!
//! A directory that a running process has locked is refused by default, because its files change
//! while they are read. Payloads are opaque here; [`DataDirectory::verify`] passes each to its caller.

mod bypassed;
mod log_contents;
mod segment;
mod verify;

pub use crate::checkpoint::format::{LogImage, SegmentImage};
pub use log_contents::LogContents;
pub use segment::{LocatedIndexEntry, SegmentReader};
pub use verify::{Payload, PayloadSource, VerifyStats};

use crate::checkpoint::format::{CheckpointFile, decode_base, decode_segment};
use crate::error::OpenError;
use crate::identity::{self, SMALL_FILE_BYTES_MAX, read_file};
use crate::segment::index_format::IndexEntry;
use crate::types::BLOCK_BYTES;
use crate::vfs::Vfs;
use crate::wal::group::Operation;
use crate::wal::reader::WalFiles;
use crate::{DiskIdentity, EntryId, LogKey, checkpoint};
use bytes::Bytes;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How bad a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Normal after a crash, or no longer needed: nothing is lost.
    Note,
    /// Bytes that were durable have changed or are missing.
    Damage,
}

/// An anomaly and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub path: PathBuf,
    pub position: u64,
    pub what: String,
}

impl Finding {
    pub fn damage(path: &Path, position: u64, what: impl Into<String>) -> Self {
        Self {
            severity: Severity::Damage,
            path: path.to_owned(),
            position,
            what: what.into(),
        }
    }

    pub fn note(path: &Path, position: u64, what: impl Into<String>) -> Self {
        Self {
            severity: Severity::Note,
            ..Self::damage(path, position, what)
        }
    }

    fn unreadable(path: &Path, e: &io::Error) -> Self {
        Self::damage(path, 0, format!("cannot be read: {e}"))
    }
}

impl From<OpenError> for Finding {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Corrupt {
                path,
                position,
                what,
            } => Self::damage(&path, position, what),
            OpenError::Io { what, path, source } => {
                Self::damage(&path, 0, format!("cannot {what} it: {source}"))
            }
            OpenError::Locked { ref path }
            | OpenError::Version { ref path, .. }
            | OpenError::Foreign { ref path, .. } => Self::damage(path, 0, error.to_string()),
        }
    }
}

/// What to do about a process that has the directory open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfRunning {
    Refuse,
    /// The files may change while they are read, so findings may be false.
    ReadAnyway,
}

/// A checkpoint: where replay of the write-ahead log begins, and the logs.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    pub sequence: u64,
    pub file: u64,
    pub position: u64,
    pub last_op: u64,
    pub bytes: u64,
    head: CheckpointFile,
    path: PathBuf,
}

impl Checkpoint {
    /// The images of the logs.
    pub fn logs(&self) -> impl Iterator<Item = Result<LogImage, Finding>> + '_ {
        self.head.images().map(|image| {
            image.ok_or_else(|| Finding::damage(&self.path, 0, "a log does not decode"))
        })
    }
}

/// A group of the write-ahead log.
#[derive(Debug, Clone)]
pub struct WalGroup {
    pub path: PathBuf,
    pub position: u64,
    pub bytes: u64,
    pub sequence: u64,
    /// Recovery would replay it.
    pub needed: bool,
    /// `None` if they do not match their checksums.
    pub operations: Option<Vec<WalOperation>>,
}

/// One operation in the write-ahead log.
#[derive(Debug, Clone)]
pub struct WalOperation {
    pub number: u64,
    pub key: LogKey,
    pub change: LogChange,
}

/// What an operation does to its log.
#[derive(Debug, Clone)]
pub enum LogChange {
    /// The entry's position in its segment is not known before it is copied.
    Entry {
        index_entry: IndexEntry,
        payload: Bytes,
        new_segment: bool,
    },
    /// An entry whose payload is in its segment only.
    BypassedEntry {
        index_entry: IndexEntry,
        new_segment: bool,
    },
    /// Announces the id of the segment that the next entry starts.
    Begin {
        segment: u64,
        base_index: u64,
        base_offset: i64,
    },
    Vote(Bytes),
    Truncate {
        keep: Option<u64>,
        end_offset: Option<i64>,
    },
    Purge {
        upto: EntryId,
        start_offset: Option<i64>,
    },
    Delete,
    Snapshot {
        upto: EntryId,
        next_offset: i64,
        bytes: usize,
        replaces: Option<bool>,
    },
    /// A segment that takes the place of those with the same entries; `None` if it does not decode.
    Rewrite(Option<SegmentImage>),
    /// Segments up to an entry move into the base; the base's segments below an offset are dropped.
    MoveToBase {
        upto: Option<EntryId>,
        floor: i64,
    },
    Capture {
        applied: EntryId,
        bytes: usize,
    },
    /// A snapshot that takes the place of the log, with its base; `None` if that does not decode.
    Replace {
        upto: EntryId,
        next_offset: i64,
        bytes: usize,
        base: Option<Vec<SegmentImage>>,
    },
}

impl From<Operation> for LogChange {
    fn from(operation: Operation) -> Self {
        match operation {
            Operation::Entry {
                index_entry,
                new_segment,
                bypassed: Some(_),
                ..
            } => LogChange::BypassedEntry {
                index_entry,
                new_segment,
            },
            Operation::Begin {
                segment,
                base_index,
                base_offset,
            } => LogChange::Begin {
                segment,
                base_index,
                base_offset,
            },
            Operation::Entry {
                index_entry,
                body,
                new_segment,
                ..
            } => LogChange::Entry {
                index_entry,
                payload: body,
                new_segment,
            },
            Operation::Vote(vote) => LogChange::Vote(vote),
            Operation::Truncate { keep, end_offset } => LogChange::Truncate { keep, end_offset },
            Operation::Purge { upto, start_offset } => LogChange::Purge { upto, start_offset },
            Operation::Delete => LogChange::Delete,
            Operation::Rewrite(bytes) => LogChange::Rewrite(decode_segment(&bytes)),
            Operation::MoveToBase { upto, floor } => LogChange::MoveToBase { upto, floor },
            Operation::Capture { applied, state } => LogChange::Capture {
                applied,
                bytes: state.len(),
            },
            Operation::Replace {
                upto,
                next_offset,
                state,
                base,
            } => LogChange::Replace {
                upto,
                next_offset,
                bytes: state.len(),
                base: decode_base(&base).map(|(segments, _)| segments),
            },
            Operation::Snapshot {
                upto,
                next_offset,
                state,
                replaces,
            } => LogChange::Snapshot {
                upto,
                next_offset,
                bytes: state.len(),
                replaces,
            },
        }
    }
}

/// A read-only view of a data directory.
#[derive(Debug, Clone)]
pub struct DataDirectory {
    fs: Arc<dyn Vfs>,
    root: PathBuf,
    running: bool,
}

impl DataDirectory {
    /// # Errors
    /// If it is not there, or another process has it open and the caller does not insist.
    pub fn open(
        fs: Arc<dyn Vfs>,
        root: &Path,
        if_running: IfRunning,
    ) -> Result<DataDirectory, OpenError> {
        let failed = |what| {
            move |source| OpenError::Io {
                what,
                path: root.to_owned(),
                source,
            }
        };
        fs.read_dir(root).map_err(failed("list"))?;
        let locked = fs.is_locked(&root.join("LOCK"));
        let running = locked.map_err(failed("see who has the lock of"))?;
        if running && if_running == IfRunning::Refuse {
            return Err(OpenError::Locked {
                path: root.to_owned(),
            });
        }
        Ok(Self {
            fs,
            root: root.to_owned(),
            running,
        })
    }

    /// Whether another process has the directory open, so that its files may change while they are
    /// read.
    pub fn is_running(&self) -> bool {
        self.running
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// # Errors
    /// If the file is missing, damaged, or of an unknown version.
    pub fn format(&self) -> Result<u32, Finding> {
        let path = self.root.join(identity::FORMAT_FILE);
        let bytes = self.read_small_file(&path)?;
        let text = String::from_utf8_lossy(&bytes);
        let version = text.strip_prefix(identity::FORMAT).map(str::trim);
        match version.and_then(|v| v.parse().ok()) {
            Some(known @ identity::FORMAT_OLDEST..=identity::FORMAT_NEWEST) => Ok(known),
            Some(other) => Err(Finding::damage(
                &path,
                0,
                format!("format {other} is not one that this program reads"),
            )),
            None => Err(Finding::damage(
                &path,
                0,
                "it does not name a format of logd",
            )),
        }
    }

    /// The disk's identity; its `clean_shutdown` says how the last run ended.
    ///
    /// # Errors
    /// If the file is missing or damaged.
    pub fn identity(&self) -> Result<DiskIdentity, Finding> {
        let path = self.root.join(identity::FILE);
        let bytes = self.read_small_file(&path)?;
        identity::decode(&bytes)
            .map(|stored| stored.identity)
            .ok_or_else(|| Finding::damage(&path, 0, "it does not match its checksum"))
    }

    fn read_small_file(&self, path: &Path) -> Result<Bytes, Finding> {
        match read_file(&self.fs, path, SMALL_FILE_BYTES_MAX) {
            Ok(Some(bytes)) => Ok(bytes),
            Ok(None) => Err(Finding::damage(path, 0, "the file is missing")),
            Err(e) => Err(Finding::unreadable(path, &e)),
        }
    }

    /// `None` if none was ever taken.
    ///
    /// # Errors
    /// If it, or the identity it is checked by, is damaged.
    pub fn checkpoint(&self) -> Result<Option<Checkpoint>, Finding> {
        let path = self.root.join(checkpoint::FILE);
        let bytes = read_file(&self.fs, &path, checkpoint::BYTES_MAX)
            .map_err(|e| Finding::unreadable(&path, &e))?;
        let Some(bytes) = bytes else { return Ok(None) };
        let head = CheckpointFile::decode(&bytes, self.identity()?.id)
            .ok_or_else(|| Finding::damage(&path, 0, "it does not match its checksum"))?;
        Ok(Some(Checkpoint {
            sequence: head.position.sequence,
            file: head.position.file,
            position: head.position.at,
            last_op: head.last_op,
            bytes: bytes.len() as u64,
            head,
            path,
        }))
    }

    fn wal(&self) -> Result<WalFiles, Finding> {
        Ok(WalFiles::list(&self.fs, &self.root, self.identity()?.id)?)
    }

    /// Reports every group with a valid header, in order, also those that recovery no longer needs.
    ///
    /// # Errors
    /// If the write-ahead log cannot be read at all. [`Self::verify`] reports damage inside it.
    pub fn groups(&self, on_group: &mut dyn FnMut(WalGroup)) -> Result<(), Finding> {
        let from = self.checkpoint().ok().flatten().map_or(1, |c| c.sequence);
        let files = self.wal()?;
        for number in files.numbers.iter().copied() {
            let mut at = BLOCK_BYTES as u64;
            while let Some(found) = files.group_at(number, at)? {
                let bytes = found.header.group_bytes().unwrap_or(BLOCK_BYTES) as u64;
                let first_op = found.header.first_op;
                let operations = files.operations(&found)?.map(|operations| {
                    (first_op..)
                        .zip(operations)
                        .map(|(number, (key, operation))| WalOperation {
                            number,
                            key,
                            change: operation.into(),
                        })
                        .collect()
                });
                on_group(WalGroup {
                    path: files.path(number),
                    position: at,
                    bytes,
                    sequence: found.header.sequence,
                    needed: found.header.sequence >= from,
                    operations,
                });
                at += bytes;
            }
        }
        Ok(())
    }

    /// The logs that have a folder, by key.
    ///
    /// # Errors
    /// If `logs` cannot be listed.
    pub fn log_folders(&self) -> Result<Vec<LogKey>, Finding> {
        let dir = self.root.join("logs");
        let names = self.fs.read_dir(&dir);
        let names = names.map_err(|e| Finding::unreadable(&dir, &e))?;
        Ok(names.iter().filter_map(|n| n.parse().ok()).collect())
    }

    /// The index files in a log's directory, in order of their first offset.
    ///
    /// # Errors
    /// If the folder cannot be listed.
    pub fn segments(&self, key: LogKey) -> Result<Vec<PathBuf>, Finding> {
        let dir = self.root.join("logs").join(key.to_string());
        let names = self.fs.read_dir(&dir);
        let names = names.map_err(|e| Finding::unreadable(&dir, &e))?;
        let index_files = names.iter().filter(|n| n.ends_with(".idx"));
        Ok(index_files.map(|n| dir.join(n)).collect())
    }

    fn index_path(&self, key: LogKey, segment: &SegmentImage) -> PathBuf {
        let name = format!("{:020}.{:016x}.idx", segment.base_offset, segment.id);
        self.root.join("logs").join(key.to_string()).join(name)
    }

    /// Reads one segment of this directory, see [`SegmentReader::open`].
    ///
    /// # Errors
    /// If there is no index file, or its header is corrupt.
    pub fn segment(&self, path: &Path) -> Result<SegmentReader, Finding> {
        SegmentReader::open(&self.fs, path)
    }
}
