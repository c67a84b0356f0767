//! The file `wal-active`, which names the WAL file that groups go to.
//!
//! A later group reveals a missing one, but nothing in the WAL reveals that its last file is missing. So the committer
//! records each file here before it writes the first group to it. The record is overwritten in place, within one
//! sector, so it needs no free space and a power cut leaves the old or the new one.
//!
//! A build that does not know this file leaves it unchanged. The record then names an earlier file, and stays true.

use crate::codec::{Decoder, Encoder, crc};
use crate::error::OpenError;
use crate::identity::{SMALL_FILE_BYTES_MAX, read_file, replace};
use crate::vfs::{OpenFlags, Vfs, VfsFile};
use bytes::Bytes;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

pub(crate) const FILE: &str = "wal-active";

/// The default stands for a WAL of which nothing is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ActiveWal {
    pub file: u64,
    /// The number of the file's first group. All earlier groups are durable.
    pub first_sequence: u64,
}

impl ActiveWal {
    /// # Errors
    /// If the file exists and cannot be read, or is damaged.
    pub fn read(fs: &Arc<dyn Vfs>, root: &Path, disk: u128) -> Result<Self, OpenError> {
        let path = root.join(FILE);
        let bytes = read_file(fs, &path, SMALL_FILE_BYTES_MAX);
        let Some(bytes) = bytes.map_err(|error| OpenError::reading(&path, error))? else {
            return Ok(Self::default());
        };
        Self::decode(&bytes, disk).ok_or_else(|| OpenError::Corrupt {
            path,
            position: 0,
            what: "the number of the active write-ahead file does not match its checksum".into(),
        })
    }

    fn encode(self, disk: u128) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.u64(self.file);
        encoder.u64(self.first_sequence);
        let sum = crc(crc(0, &disk.to_le_bytes()), &encoder.0);
        encoder.u32(sum);
        encoder.0
    }

    fn decode(bytes: &Bytes, disk: u128) -> Option<Self> {
        let mut decoder = Decoder(bytes.clone());
        let active = Self {
            file: decoder.u64()?,
            first_sequence: decoder.u64()?,
        };
        (active.encode(disk) == bytes[..]).then_some(active)
    }
}

/// The open file. It stays open, so that a shortage of descriptors cannot stop the committer.
#[derive(Debug)]
pub(crate) struct ActiveWalRecorder {
    file: Arc<dyn VfsFile>,
    disk: u128,
}

impl ActiveWalRecorder {
    /// Creates the file if it is missing.
    pub fn open(fs: &Arc<dyn Vfs>, root: &Path, disk: u128) -> io::Result<Self> {
        let path = root.join(FILE);
        if !fs.exists(&path) {
            replace(fs, root, FILE, &ActiveWal::default().encode(disk))?;
        }
        let flags = OpenFlags {
            read: true,
            write: true,
            ..OpenFlags::default()
        };
        let file = fs.open(&path, flags)?;
        Ok(Self { file, disk })
    }

    /// Durable on return.
    pub fn record(&self, active: ActiveWal) -> io::Result<()> {
        let bytes = active.encode(self.disk);
        self.file.write_all_at(&[IoSlice::new(&bytes)], 0)?;
        self.file.sync_data()
    }
}
