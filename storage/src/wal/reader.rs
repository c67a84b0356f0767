//! Reads the WAL for recovery and inspection: finds its groups and its end, and detects corruption.
//! Nothing is written.
//!
//! One group is in flight at a time, so an invalid group is a torn tail if and only if no valid
//! group has a higher number. Anything else is corruption of data that may have been acknowledged,
//! and recovery refuses to continue.

use crate::LogKey;
use crate::error::OpenError;
use crate::types::BLOCK_BYTES;
use crate::vfs::{OpenFlags, Vfs, VfsFile};
use crate::wal::active::ActiveWal;
use crate::wal::group::{GroupHeader, HEADER_BYTES, Operation};
use crate::wal::{WalHeader, WalPosition, decode_header, file_name, file_number, file_seed};
use bytes::Bytes;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::warn;

const FIRST_GROUP_AT: u64 = BLOCK_BYTES as u64;

/// A group with a valid header, and its position.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LocatedGroup {
    pub file: u64,
    pub at: u64,
    pub header: GroupHeader,
}

/// The groups to replay.
#[derive(Debug)]
pub(crate) struct GroupChain {
    pub groups: Vec<LocatedGroup>,
    pub end: WalPosition,
    /// The last group was torn by a crash, never acknowledged, and is not among the groups.
    pub torn: Option<LocatedGroup>,
}

/// The WAL files of a data directory.
pub(crate) struct WalFiles {
    fs: Arc<dyn Vfs>,
    dir: PathBuf,
    disk: u128,
    active: ActiveWal,
    /// The numbered files with a valid header, in order.
    pub numbers: Vec<u64>,
    /// The numbered files without a valid header, whose preparation a power cut interrupted. See
    /// [`Self::check`].
    pub headerless: Vec<u64>,
    pub spares: Vec<PathBuf>,
    pub highest: u64,
}

pub(crate) fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    let path = path.to_owned();
    move |source| OpenError::Io { what, path, source }
}

impl WalFiles {
    pub fn list(fs: &Arc<dyn Vfs>, root: &Path, disk: u128) -> Result<Self, OpenError> {
        let dir = root.join("wal");
        let mut files = Self {
            fs: fs.clone(),
            dir: dir.clone(),
            disk,
            active: ActiveWal::read(fs, root, disk)?,
            numbers: Vec::new(),
            headerless: Vec::new(),
            spares: Vec::new(),
            highest: 0,
        };
        for name in fs.read_dir(&dir).map_err(io_error("list", &dir))? {
            if let Some(number) = file_number(&name).filter(|n| file_name(*n) == name) {
                files.highest = files.highest.max(number);
                match files.read_header(number)? {
                    Some(head) if head.number == number => files.numbers.push(number),
                    _ => files.headerless.push(number),
                }
            } else if name.ends_with(".spare") {
                files.spares.push(dir.join(&name));
            }
        }
        files.numbers.sort_unstable();
        Ok(files)
    }

    pub fn path(&self, number: u64) -> PathBuf {
        self.dir.join(file_name(number))
    }

    /// Files that hold nothing that is needed.
    pub fn reusable(&self) -> Vec<PathBuf> {
        let headerless = self.headerless.iter().map(|n| self.path(*n));
        self.spares.iter().cloned().chain(headerless).collect()
    }

    pub fn open(&self, number: u64) -> Result<Arc<dyn VfsFile>, OpenError> {
        let path = self.path(number);
        let flags = OpenFlags {
            read: true,
            ..OpenFlags::default()
        };
        self.fs.open(&path, flags).map_err(io_error("open", &path))
    }

    pub fn len(&self, number: u64) -> Result<u64, OpenError> {
        let path = self.path(number);
        self.fs.file_len(&path).map_err(io_error("measure", &path))
    }

    fn read_header(&self, number: u64) -> Result<Option<WalHeader>, OpenError> {
        let head = self.read(&*self.open(number)?, number, 0, BLOCK_BYTES)?;
        Ok(decode_header(&head, self.disk))
    }

    /// Up to `len` bytes; fewer at the end of the file.
    pub fn read(
        &self,
        file: &dyn VfsFile,
        number: u64,
        at: u64,
        len: usize,
    ) -> Result<Bytes, OpenError> {
        let path = self.path(number);
        let available = file
            .len()
            .map_err(io_error("measure", &path))?
            .saturating_sub(at);
        let mut bytes = vec![0; len.min(usize::try_from(available).unwrap_or(usize::MAX))];
        file.read_exact_at(&mut bytes, at)
            .map_err(io_error("read", &path))?;
        Ok(Bytes::from(bytes))
    }

    fn header_at(
        &self,
        file: &dyn VfsFile,
        number: u64,
        at: u64,
        seed: u32,
    ) -> Result<Option<GroupHeader>, OpenError> {
        let bytes = self.read(file, number, at, HEADER_BYTES)?;
        Ok(GroupHeader::decode(&bytes, seed))
    }

    /// The group at a position, if its header is valid.
    pub fn group_at(&self, number: u64, at: u64) -> Result<Option<LocatedGroup>, OpenError> {
        let seed = file_seed(self.disk, number);
        let header = self.header_at(&*self.open(number)?, number, at, seed)?;
        Ok(header.map(|header| LocatedGroup {
            file: number,
            at,
            header,
        }))
    }

    /// A group's operations; `None` if it does not validate as a whole.
    pub fn operations(
        &self,
        found: &LocatedGroup,
    ) -> Result<Option<Vec<(LogKey, Operation)>>, OpenError> {
        let Some(group) = self.bytes(found)? else {
            return Ok(None);
        };
        Ok(found
            .header
            .operations(&group, file_seed(self.disk, found.file)))
    }

    /// A group's bytes; `None` if its header claims an impossible length.
    pub fn bytes(&self, found: &LocatedGroup) -> Result<Option<Bytes>, OpenError> {
        let Some(len) = found.header.group_bytes() else {
            return Ok(None);
        };
        self.read(&*self.open(found.file)?, found.file, found.at, len)
            .map(Some)
    }

    /// Follows the group headers from a position on, until the next sequence number does not
    /// follow.
    fn chain(&self, from: WalPosition) -> Result<Vec<LocatedGroup>, OpenError> {
        let mut chain: Vec<LocatedGroup> = Vec::new();
        for number in self.numbers.iter().copied().filter(|n| *n >= from.file) {
            let file = self.open(number)?;
            let seed = file_seed(self.disk, number);
            let mut at = first_at(number, from);
            while let Some(header) = self.header_at(&*file, number, at, seed)? {
                let next = from.sequence + chain.len() as u64;
                if header.sequence != next && !self.replaces_torn(&chain, number, &header)? {
                    break;
                }
                let Some(len) = header.group_bytes() else {
                    break;
                };
                chain.truncate((header.sequence - from.sequence) as usize);
                chain.push(LocatedGroup {
                    file: number,
                    at,
                    header,
                });
                at += len as u64;
            }
        }
        Ok(chain)
    }

    /// After a crash, the next start gives the torn group's number to its own first group, in a new
    /// file. The torn group must not count too just because its header is whole.
    fn replaces_torn(
        &self,
        chain: &[LocatedGroup],
        number: u64,
        header: &GroupHeader,
    ) -> Result<bool, OpenError> {
        match chain.last() {
            Some(last) if last.file < number && last.header.sequence == header.sequence => {
                Ok(self.operations(last)?.is_none())
            }
            _ => Ok(false),
        }
    }

    /// The first group in a file, from a position on, with a valid header that `matches` accepts.
    /// `seed` may be another file's.
    fn scan(
        &self,
        number: u64,
        mut at: u64,
        seed: u32,
        matches: impl Fn(&GroupHeader) -> bool,
    ) -> Result<Option<LocatedGroup>, OpenError> {
        let file = self.open(number)?;
        let len = self.len(number)?;
        while at < len {
            if let Some(header) = self
                .header_at(&*file, number, at, seed)?
                .filter(|h| matches(h))
            {
                return Ok(Some(LocatedGroup {
                    file: number,
                    at,
                    header,
                }));
            }
            at += BLOCK_BYTES as u64;
        }
        Ok(None)
    }

    /// Finds a valid group anywhere after the chain's end that has a higher number.
    fn find_later_group(&self, end: WalPosition) -> Result<Option<LocatedGroup>, OpenError> {
        for number in self.numbers.iter().copied().filter(|n| *n >= end.file) {
            let seed = file_seed(self.disk, number);
            let later = |h: &GroupHeader| h.sequence > end.sequence;
            if let Some(found) = self.scan(number, first_at(number, end), seed, later)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The groups from a checkpoint's position on, without a torn last one.
    ///
    /// # Errors
    /// If a group or a file is damaged that may have been acknowledged.
    pub fn valid_chain(&self, from: WalPosition) -> Result<GroupChain, OpenError> {
        self.check(from)?;
        let mut groups = self.chain(from)?;
        let mut torn = None;
        if let Some(last) = groups.last().copied()
            && self.operations(&last)?.is_none()
        {
            warn!(file = %self.path(last.file).display(), position = last.at, "the last group was never acknowledged and is cut off");
            torn = groups.pop();
        }
        let end = match groups.last() {
            Some(last) => WalPosition {
                sequence: last.header.sequence + 1,
                file: last.file,
                at: last.at + last.header.group_bytes().unwrap_or(0) as u64,
            },
            None => from,
        };
        match self.find_later_group(end)? {
            None if end.sequence < self.active.first_sequence => {
                let what = format!(
                    "the groups from {} to {}, which were written before this file was begun, are missing or torn",
                    end.sequence,
                    self.active.first_sequence - 1
                );
                Err(self.corrupt(self.active.file, 0, what))
            }
            None => Ok(GroupChain { groups, end, torn }),
            Some(later) => {
                let (file, at) = self.position_of_missing(end, &later);
                let what = format!(
                    "group {} is missing or torn, but group {} behind it is whole",
                    end.sequence, later.header.sequence
                );
                Err(self.corrupt(file, at, what))
            }
        }
    }

    /// Where the missing group should be, if a later one was found.
    fn position_of_missing(&self, end: WalPosition, later: &LocatedGroup) -> (u64, u64) {
        let in_later_file = later.file != end.file
            && (later.at > FIRST_GROUP_AT || !self.numbers.contains(&end.file));
        if in_later_file {
            (later.file, FIRST_GROUP_AT)
        } else {
            (end.file, end.at)
        }
    }

    /// Refuses files whose headers or lengths show that groups are missing. A crash cannot cause
    /// that, because a file has its header and its whole length before its first group is written.
    fn check(&self, from: WalPosition) -> Result<(), OpenError> {
        let needed = from.at > FIRST_GROUP_AT;
        if needed && !self.numbers.contains(&from.file) {
            let what = "the file is missing or its head damaged, and the checkpoint points into it";
            return Err(self.corrupt(from.file, 0, what.into()));
        }
        for number in self.headerless.iter().copied() {
            self.check_headerless(number, from)?;
        }
        let active = self.active.file;
        if active >= from.file.max(1) && !self.numbers.contains(&active) {
            let what = "the file is missing or its head damaged, and it was being written";
            // Only a checkpoint names a file. Without one, it may have been recycled.
            return Err(match from.file {
                0 => OpenError::Corrupt {
                    path: self.dir.with_file_name("checkpoint"),
                    position: 0,
                    what: format!("the checkpoint is missing, and so is {}", file_name(active)),
                },
                _ => self.corrupt(active, 0, what.into()),
            });
        }
        for number in self.numbers.iter().copied().filter(|n| *n >= from.file) {
            self.check_length(number, from)?;
        }
        Ok(())
    }

    /// Recycling renames a file and rewrites its header, and a power cut may keep either change alone.
    /// The checksum seed of a group tells under which of the two numbers it was written.
    fn check_headerless(&self, number: u64, from: WalPosition) -> Result<(), OpenError> {
        let other = self.read_header(number)?.map(|h| h.number);
        for as_number in [Some(number), other].into_iter().flatten() {
            let seed = file_seed(self.disk, as_number);
            // A file before the checkpoint's may end with a torn group, whose sequence number
            // recovery has given to the first group after the checkpoint.
            let needed = |h: &GroupHeader| (h.sequence, as_number) >= (from.sequence, from.file);
            if let Some(found) = self.scan(number, FIRST_GROUP_AT, seed, needed)? {
                let what = format!(
                    "the head is not that of this file, but group {} in it is needed",
                    found.header.sequence
                );
                return Err(self.corrupt(number, 0, what));
            }
        }
        Ok(())
    }

    fn check_length(&self, number: u64, from: WalPosition) -> Result<(), OpenError> {
        let (len, head) = (self.len(number)?, self.read_header(number)?);
        let Some(head) = head.filter(|h| len < h.file_bytes) else {
            return Ok(());
        };
        let file = self.open(number)?;
        let seed = file_seed(self.disk, number);
        let first = self.header_at(&*file, number, FIRST_GROUP_AT, seed)?;
        let written = first.is_some()
            || number == self.active.file
            || (number == from.file && from.at > FIRST_GROUP_AT);
        if written {
            let what = format!("the file ends here, it was {} bytes long", head.file_bytes);
            return Err(self.corrupt(number, len, what));
        }
        Ok(())
    }

    fn corrupt(&self, number: u64, position: u64, what: String) -> OpenError {
        OpenError::Corrupt {
            path: self.path(number),
            position,
            what,
        }
    }
}

/// Where the first group of a file lies that is not before a position.
fn first_at(number: u64, position: WalPosition) -> u64 {
    if number == position.file {
        position.at.max(FIRST_GROUP_AT)
    } else {
        FIRST_GROUP_AT
    }
}
