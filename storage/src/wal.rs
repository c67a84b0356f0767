//! The files of the shared WAL, which are numbered, written in order and recycled. `wal::group`
//! defines their contents.
//!
//! All files have the same size, except one that was lengthened for a single large group. That one
//! ends with its group, and is removed instead of recycled. A file number is never reused, a group
//! never spans files, and one group is in flight at a time.
//!
//! The bytes given to `Wal::write` are durable when it returns `Ok`. A failed write is never
//! retried, because a disk that failed once may falsely report success the next time.

pub(crate) mod active;
pub(crate) mod group;
pub(crate) mod pool;
pub(crate) mod progress;
pub(crate) mod reader;
pub(crate) mod writer;

use crate::codec::{crc, u32_at, u64_at};
use crate::mmap::AlignedBuf;
use crate::scheduler::DiskScheduler;
use crate::types::BLOCK_BYTES;
use crate::vfs::{OpenFlags, Vfs, VfsFile};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::warn;

const MAGIC: [u8; 8] = *b"logd.wal";
const VERSION: u32 = 1;
const HEADER_CRC_AT: usize = 60;
/// New files are zeroed, and old groups written again, in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;

/// The position of the next group. A checkpoint stores the one at which replay begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct WalPosition {
    pub sequence: u64,
    pub file: u64,
    pub at: u64,
}

/// A growable buffer for direct writes.
#[derive(Debug, Default)]
pub(crate) struct DirectIoBuffer(Option<AlignedBuf>);

impl DirectIoBuffer {
    /// `len` bytes, with whatever they held before.
    pub fn get(&mut self, len: usize) -> &mut [u8] {
        if self.0.as_ref().is_none_or(|b| b.len() < len) {
            self.0 = None;
        }
        &mut self
            .0
            .get_or_insert_with(|| AlignedBuf::new(len.next_power_of_two()))[..len]
    }
}

/// The seed of every checksum in a file of this number on this disk.
pub(crate) fn file_seed(disk: u128, number: u64) -> u32 {
    crc(crc(0, &disk.to_le_bytes()), &number.to_le_bytes())
}

pub(crate) fn encode_header(out: &mut [u8], disk: u128, number: u64, file_bytes: u64) {
    out.fill(0);
    out[0..8].copy_from_slice(&MAGIC);
    out[8..12].copy_from_slice(&VERSION.to_le_bytes());
    out[12..16].copy_from_slice(&(BLOCK_BYTES as u32).to_le_bytes());
    out[16..32].copy_from_slice(&disk.to_le_bytes());
    out[32..40].copy_from_slice(&number.to_le_bytes());
    out[40..48].copy_from_slice(&file_bytes.to_le_bytes());
    let sum = crc(0, &out[..HEADER_CRC_AT]);
    out[HEADER_CRC_AT..HEADER_CRC_AT + 4].copy_from_slice(&sum.to_le_bytes());
}

/// The header of a WAL file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WalHeader {
    pub number: u64,
    /// The length that the file was given before its first group.
    pub file_bytes: u64,
}

/// `None` if these are not the first bytes of a file of this disk.
pub(crate) fn decode_header(b: &[u8], disk: u128) -> Option<WalHeader> {
    let is_valid = b.len() >= HEADER_CRC_AT + 4
        && b[..8] == MAGIC
        && u32_at(b, 8) == VERSION
        && b[16..32] == disk.to_le_bytes()
        && crc(0, &b[..HEADER_CRC_AT]) == u32_at(b, HEADER_CRC_AT);
    is_valid.then(|| WalHeader {
        number: u64_at(b, 32),
        file_bytes: u64_at(b, 40),
    })
}

pub(crate) fn file_name(number: u64) -> String {
    format!("{number:020}.wal")
}

/// The number in a file's name; spare files have none.
pub(crate) fn file_number(name: &str) -> Option<u64> {
    name.strip_suffix(".wal")?.parse().ok()
}

/// An open file and whether its writes are durable when they return.
#[derive(Debug, Clone)]
struct WalFile {
    number: u64,
    file: Arc<dyn VfsFile>,
    direct: bool,
    /// Up to here its blocks were written before, with zeros or with groups.
    written_bytes: u64,
}

/// A file that can be used again.
#[derive(Debug)]
struct SpareFile {
    path: PathBuf,
    /// As [`WalFile::written_bytes`].
    written_bytes: u64,
}

/// The WAL directory, shared by the committer and the maintenance thread, which prepares files.
#[derive(Debug)]
pub(crate) struct WalDirectory {
    pub fs: Arc<dyn Vfs>,
    pub dir: PathBuf,
    pub disk: u128,
    pub file_bytes: u64,
}

impl WalDirectory {
    pub fn path(&self, number: u64) -> PathBuf {
        self.dir.join(file_name(number))
    }

    fn open(&self, path: &Path, create: bool) -> io::Result<(Arc<dyn VfsFile>, bool)> {
        let flags = OpenFlags {
            read: true,
            write: true,
            create,
            direct: true,
            ..OpenFlags::default()
        };
        match self.fs.open(path, flags) {
            Err(e) if e.kind() == io::ErrorKind::InvalidInput => {
                let flags = OpenFlags {
                    direct: false,
                    ..flags
                };
                Ok((self.fs.open(path, flags)?, false))
            }
            other => Ok((other?, true)),
        }
    }

    /// Durably writes bytes that were read from a file back to the same position.
    pub fn rewrite(&self, number: u64, at: u64, bytes: &[u8]) -> io::Result<()> {
        let (file, direct) = self.open(&self.path(number), false)?;
        let wal_file = WalFile {
            number,
            file,
            direct,
            written_bytes: self.file_bytes,
        };
        let mut buffer = DirectIoBuffer::default();
        for (piece, at) in bytes.chunks(PIECE_BYTES).zip((at..).step_by(PIECE_BYTES)) {
            let aligned = buffer.get(piece.len());
            aligned.copy_from_slice(piece);
            wal_file.write(aligned, at)?;
        }
        Ok(())
    }

    /// Prepares the file with this number, from `spare` if there is one. Its unwritten blocks are
    /// zeroed while `zero` admits it. After an error, at most the spare remains.
    fn prepare(
        &self,
        number: u64,
        spare: Option<&SpareFile>,
        zero: Option<&DiskScheduler>,
    ) -> io::Result<WalFile> {
        let path = self.path(number);
        let recycled = match spare.map(|spare| self.fs.rename(&spare.path, &path)) {
            // If the spare is missing, a new file is created.
            Some(Err(e)) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            Some(Ok(())) => true,
            _ => false,
        };
        let spare = spare.filter(|_| recycled);
        let prepared = self.initialize(number, &path, spare, zero);
        prepared.inspect_err(|_| self.undo_prepare(&path, spare.map(|spare| &*spare.path)))
    }

    /// Undoes a failed preparation. Only a full-length spare is kept, because a partly allocated
    /// file would hold space without being usable.
    fn undo_prepare(&self, path: &Path, spare: Option<&Path>) {
        let whole = || {
            let len = self.fs.file_len(path);
            len.is_ok_and(|len| len >= self.file_bytes)
        };
        let undone = match spare.filter(|_| whole()) {
            Some(spare) => self.fs.rename(path, spare),
            None => self.fs.remove_file(path),
        };
        if let Err(error) = undone
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(path = %path.display(), %error, "an unused write-ahead file stays until the next start");
        }
    }

    fn initialize(
        &self,
        number: u64,
        path: &Path,
        spare: Option<&SpareFile>,
        zero: Option<&DiskScheduler>,
    ) -> io::Result<WalFile> {
        let (file, direct) = self.open(path, spare.is_none())?;
        if file.len()? < self.file_bytes {
            file.allocate(self.file_bytes)?;
        }
        let mut wal_file = WalFile {
            number,
            file,
            direct,
            written_bytes: spare.map_or(0, |spare| spare.written_bytes),
        };
        if let Some(scheduler) = zero {
            self.zero(&mut wal_file, scheduler)?;
        }
        self.write_header(&wal_file, self.file_bytes)?;
        self.fs.sync_dir(&self.dir)?;
        Ok(wal_file)
    }

    /// Writes and syncs the header of a file of this length.
    fn write_header(&self, file: &WalFile, file_bytes: u64) -> io::Result<()> {
        let mut block = DirectIoBuffer::default();
        let header = block.get(BLOCK_BYTES);
        encode_header(header, self.disk, file.number, file_bytes);
        file.write(header, 0)?;
        file.file.sync_data()
    }

    /// Lengthens a file that has no group yet.
    fn lengthen(&self, file: &WalFile, file_bytes: u64) -> io::Result<()> {
        if let Err(error) = file.file.allocate(file_bytes) {
            // Some of the space may have been allocated.
            file.file.set_len(self.file_bytes)?;
            return Err(error);
        }
        self.write_header(file, file_bytes)
    }

    /// A write into allocated but never written blocks costs a second write for the file system's
    /// metadata. Such blocks read as zeros too, so this can stop anywhere.
    fn zero(&self, file: &mut WalFile, scheduler: &DiskScheduler) -> io::Result<()> {
        let mut zeroes = DirectIoBuffer::default();
        while file.written_bytes < self.file_bytes {
            let at = file.written_bytes;
            let len = PIECE_BYTES.min((self.file_bytes - at) as usize);
            let Some(_permit) = scheduler.admit_zeroing(len as u64) else {
                break;
            };
            let piece = zeroes.get(len);
            piece.fill(0);
            if file.direct {
                file.file.write_aligned_at(piece, at)?;
            } else {
                file.file.write_all_at(&[IoSlice::new(piece)], at)?;
            }
            file.written_bytes += len as u64;
        }
        Ok(())
    }
}

impl WalFile {
    fn write(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        if self.direct {
            self.file.write_aligned_at(bytes, at)
        } else {
            self.file.write_all_at(&[IoSlice::new(bytes)], at)?;
            self.file.sync_data()
        }
    }
}
