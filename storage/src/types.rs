//! Plain types that all layers share.

use bytes::Bytes;
use std::fmt;
use std::io;
use std::str::FromStr;

/// Identifies a log by topic id and partition. It is also the name of the log's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogKey {
    pub topic: [u8; 16],
    pub partition: u32,
}

impl fmt::Display for LogKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = u128::from_be_bytes(self.topic);
        write!(f, "{topic:032x}-{}", self.partition)
    }
}

/// A directory name that is not a [`LogKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a log is named by 32 hexadecimal digits, a dash and a partition, such as 0102030405060708090a0b0c0d0e0f10-0"
)]
pub struct ParseLogKeyError;

impl FromStr for LogKey {
    type Err = ParseLogKeyError;

    /// Reads what `Display` writes.
    fn from_str(name: &str) -> Result<Self, ParseLogKeyError> {
        let (digits, partition) = name.split_once('-').ok_or(ParseLogKeyError)?;
        let topic = u128::from_str_radix(digits, 16).map_err(|_| ParseLogKeyError)?;
        let key = LogKey {
            topic: topic.to_be_bytes(),
            partition: partition.parse().map_err(|_| ParseLogKeyError)?,
        };
        // One name per log: no signs, no capitals, no zeros in front.
        if key.to_string() == name {
            Ok(key)
        } else {
            Err(ParseLogKeyError)
        }
    }
}

/// An entry's Raft term and index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    pub term: u64,
    pub index: u64,
}

/// What an entry is to its owner. Data lies in the `.log`, byte for byte; control payloads are
/// small, consume no offset and no byte of the `.log`, and live in the write-ahead log and the checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LogEntryKind {
    Data,
    /// Only the owner knows what the number means.
    Control(u8),
}

/// One entry. `head` and `body` are contiguous on disk; two parts so that a patched header
/// needs no copy of the records behind it.
#[derive(Debug, Clone)]
pub struct Entry {
    pub id: EntryId,
    pub kind: LogEntryKind,
    /// Offset of the first record; must equal the log's `end_offset` when appended.
    pub base_offset: i64,
    /// How far this entry advances the offset; 0 for control.
    pub records: u32,
    /// Milliseconds since the epoch, -1 if none.
    pub max_timestamp: i64,
    pub head: Bytes,
    pub body: Bytes,
}

/// Reports that an operation is durable or has failed. Called once, in order per log, on the
/// committer's thread, so it must be quick.
pub type DoneCallback = Box<dyn FnOnce(io::Result<()>) + Send + 'static>;

/// The position of a chunk in a transfer of segment files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransferPosition {
    /// The segment's position in the manifest.
    pub segment: u32,
    pub part: SegmentPart,
    pub position: u64,
}

/// Which of a segment's two files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentPart {
    Index,
    Log,
}

/// The unit that a disk writes without reading first.
pub(crate) const BLOCK_BYTES: usize = 4096;
