//! The files of the shared write-ahead log: numbered, written in order, recycled. All have one
//! size, except a file that was made longer for one large group: it ends with that group, and is
//! removed when it is no longer needed.
//!
//! Promise: what [`Wal::write`] was given is durable when it returns `Ok`. An error is final: the
//! same bytes are never written twice, because a disk that failed once may say success the next time.
//! Invariant: a file's number is never used again; one group is in flight at a time; a group lies in
//! one file.
//! Not here: what groups say (see `wal::group`), who waits for them (see `commit`).

pub(crate) mod group;
pub(crate) mod reader;

use crate::codec::{Put, crc, u32_at, u64_at};
use crate::mmap::AlignedBuf;
use crate::types::BLOCK_BYTES;
use crate::vfs::{Open, Vfs, VfsFile};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::warn;

const MAGIC: [u8; 8] = *b"logd.wal";
const VERSION: u32 = 1;
const HEADER_CRC_AT: usize = 60;
/// New files are zeroed, and old groups written again, in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;

/// Where the next group goes: a checkpoint says from where to replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Position {
    pub sequence: u64,
    pub file: u64,
    pub at: u64,
}

/// A buffer for direct writes that grows as it must.
#[derive(Debug, Default)]
pub(crate) struct Aligned(Option<AlignedBuf>);

impl Aligned {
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
    let mut put = Put::default();
    put.u128(disk);
    put.u64(number);
    crc(0, &put.0)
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

/// What a file's first bytes say of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WalHead {
    pub number: u64,
    /// How long the file was made before anything was written to it.
    pub file_bytes: u64,
}

/// `None` if these are not the first bytes of a file of this disk.
pub(crate) fn decode_header(b: &[u8], disk: u128) -> Option<WalHead> {
    let sound = b.len() >= HEADER_CRC_AT + 4
        && b[..8] == MAGIC
        && u32_at(b, 8) == VERSION
        && b[16..32] == disk.to_le_bytes()
        && crc(0, &b[..HEADER_CRC_AT]) == u32_at(b, HEADER_CRC_AT);
    sound.then(|| WalHead {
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
}

/// What the committer and the keeper, which prepares files, both need.
#[derive(Debug)]
pub(crate) struct WalFolder {
    pub fs: Arc<dyn Vfs>,
    pub dir: PathBuf,
    pub disk: u128,
    pub file_bytes: u64,
}

impl WalFolder {
    pub fn path(&self, number: u64) -> PathBuf {
        self.dir.join(file_name(number))
    }

    fn open(&self, path: &Path, create: bool) -> io::Result<(Arc<dyn VfsFile>, bool)> {
        let how = Open {
            read: true,
            write: true,
            create,
            direct: true,
            ..Open::default()
        };
        match self.fs.open(path, how) {
            Err(e) if e.kind() == io::ErrorKind::InvalidInput => {
                let how = Open {
                    direct: false,
                    ..how
                };
                Ok((self.fs.open(path, how)?, false))
            }
            other => Ok((other?, true)),
        }
    }

    /// Writes what was read back from a file once more to where it lies; durable on return.
    pub fn write_again(&self, number: u64, at: u64, bytes: &[u8]) -> io::Result<()> {
        let (file, direct) = self.open(&self.path(number), false)?;
        let wal_file = WalFile {
            number,
            file,
            direct,
        };
        let mut buffer = Aligned::default();
        for (piece, at) in bytes.chunks(PIECE_BYTES).zip((at..).step_by(PIECE_BYTES)) {
            let aligned = buffer.get(piece.len());
            aligned.copy_from_slice(piece);
            wal_file.write(aligned, at)?;
        }
        Ok(())
    }

    /// Makes a file of this number: a spare one if there is one, else a new one, zeroed if there is time. An error
    /// leaves the spare, and nothing else.
    fn prepare(&self, number: u64, spare: Option<&Path>, zero: bool) -> io::Result<WalFile> {
        let path = self.path(number);
        let recycled = match spare.map(|spare| self.fs.rename(spare, &path)) {
            // It is not there any more: a new one does as well.
            Some(Err(e)) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            Some(Ok(())) => true,
            _ => false,
        };
        let prepared = self.make_ready(number, &path, recycled, zero);
        prepared.inspect_err(|_| self.take_back(&path, spare.filter(|_| recycled)))
    }

    /// Undoes the beginning of a file. Only a whole one is worth its space: of one that found too little, file systems
    /// keep what they got.
    fn take_back(&self, path: &Path, spare: Option<&Path>) {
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

    fn make_ready(
        &self,
        number: u64,
        path: &Path,
        recycled: bool,
        zero: bool,
    ) -> io::Result<WalFile> {
        let (file, direct) = self.open(path, !recycled)?;
        if file.len()? < self.file_bytes {
            file.allocate(self.file_bytes)?;
        }
        let wal_file = WalFile {
            number,
            file,
            direct,
        };
        if zero && !recycled {
            self.zero(&wal_file)?;
        }
        self.begin(&wal_file, self.file_bytes)?;
        self.fs.sync_dir(&self.dir)?;
        Ok(wal_file)
    }

    /// Writes the head of a file that is this long.
    fn begin(&self, file: &WalFile, file_bytes: u64) -> io::Result<()> {
        let mut block = Aligned::default();
        let header = block.get(BLOCK_BYTES);
        encode_header(header, self.disk, file.number, file_bytes);
        file.write(header, 0)?;
        file.file.sync_data()
    }

    /// Makes a file longer in which no group is yet.
    fn lengthen(&self, file: &WalFile, file_bytes: u64) -> io::Result<()> {
        if let Err(error) = file.file.allocate(file_bytes) {
            // Some of the space may have been allocated.
            file.file.set_len(self.file_bytes)?;
            return Err(error);
        }
        self.begin(file, file_bytes)
    }

    /// A write into allocated but never written blocks costs a second write for the file system's
    /// metadata.
    fn zero(&self, file: &WalFile) -> io::Result<()> {
        let mut zeroes = Aligned::default();
        let mut at = 0;
        while at < self.file_bytes {
            let len = PIECE_BYTES.min((self.file_bytes - at) as usize);
            let piece = zeroes.get(len);
            piece.fill(0);
            if file.direct {
                file.file.write_aligned_at(piece, at)?;
            } else {
                file.file.write_all_at(&[IoSlice::new(piece)], at)?;
            }
            at += len as u64;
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

/// A file that a recovery would read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Used {
    pub number: u64,
    pub bytes: u64,
}

/// Files beside the one that is written: those still needed, one prepared, spares.
#[derive(Debug, Default)]
pub(crate) struct Shelf {
    /// In order, the one being written last.
    used: VecDeque<Used>,
    /// The highest number that was ever among them.
    newest: u64,
    prepared: Option<WalFile>,
    spares: Vec<PathBuf>,
    next_number: u64,
    next_spare: u64,
}

impl Shelf {
    pub fn new(next_number: u64, used: Vec<Used>, spares: Vec<PathBuf>) -> Self {
        Self {
            newest: used.last().map_or(0, |u| u.number),
            used: used.into(),
            prepared: None,
            spares,
            next_number,
            // Spares of earlier starts keep their names; new ones are numbered from the first
            // number never used.
            next_spare: next_number,
        }
    }

    pub fn used_files(&self) -> usize {
        self.used.len()
    }

    pub fn used_bytes(&self) -> u64 {
        self.used.iter().map(|u| u.bytes).sum()
    }

    pub fn has_file_before(&self, number: u64) -> bool {
        self.used.front().is_some_and(|used| used.number < number)
    }

    pub fn wants_preparing(&self) -> bool {
        self.prepared.is_none()
    }

    fn name_spare(&mut self, folder: &WalFolder) -> PathBuf {
        self.next_spare += 1;
        folder
            .dir
            .join(format!("{:020}.spare", self.next_spare - 1))
    }
}

/// What is written to.
#[derive(Debug)]
pub(crate) struct Wal {
    pub folder: Arc<WalFolder>,
    current: Option<WalFile>,
    /// No group goes to a file before this one.
    next_file: u64,
    at: u64,
    pub sequence: u64,
    told_fallback: bool,
}

impl Wal {
    pub fn new(folder: Arc<WalFolder>, sequence: u64) -> Self {
        Self {
            folder,
            current: None,
            next_file: 0,
            at: 0,
            sequence,
            told_fallback: false,
        }
    }

    pub fn position(&self) -> Position {
        Position {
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
    pub fn make_room(&mut self, len: usize, shelf: &parking_lot::Mutex<Shelf>) -> io::Result<()> {
        let fits = self.current.is_some() && self.at + len as u64 <= self.folder.file_bytes;
        if fits {
            return Ok(());
        }
        let file = self.take_file(len as u64, &mut shelf.lock())?;
        if !file.direct && !self.told_fallback {
            self.told_fallback = true;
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

    fn take_file(&self, group_bytes: u64, shelf: &mut Shelf) -> io::Result<WalFile> {
        let file = match shelf.prepared.take() {
            Some(file) => file,
            None => prepare_next(&self.folder, shelf, false)?,
        };
        let number = file.number;
        assert!(number > shelf.newest, "files are written in their order");
        let bytes = (BLOCK_BYTES as u64 + group_bytes).max(self.folder.file_bytes);
        if bytes > self.folder.file_bytes
            && let Err(error) = self.folder.lengthen(&file, bytes)
        {
            retire(&self.folder, shelf, number)?;
            return Err(error);
        }
        shelf.newest = number;
        shelf.used.push_back(Used { number, bytes });
        Ok(file)
    }

    /// Writes a group, or the next piece of it, at the current position; it is durable on return.
    pub fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        let Some(file) = self.current.as_ref() else {
            return Err(io::Error::other("no write-ahead log file is open"));
        };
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

fn prepare_next(folder: &WalFolder, shelf: &mut Shelf, zero: bool) -> io::Result<WalFile> {
    let spare = shelf.spares.pop();
    let prepared = folder.prepare(shelf.next_number, spare.as_deref(), zero);
    match prepared {
        Ok(_) => shelf.next_number += 1,
        Err(_) => keep_spare(folder, shelf, spare),
    }
    prepared
}

/// After an attempt that failed: it may have had to remove the file.
fn keep_spare(folder: &WalFolder, shelf: &mut Shelf, spare: Option<PathBuf>) {
    let spare = spare.filter(|spare| folder.fs.exists(spare));
    shelf.spares.extend(spare);
}

/// Gets the next file ready, so that the committer need not.
pub(crate) fn prepare_ahead(
    folder: &WalFolder,
    shelf: &parking_lot::Mutex<Shelf>,
    zero: bool,
) -> io::Result<()> {
    let (number, spare) = {
        let mut shelf = shelf.lock();
        if !shelf.wants_preparing() {
            return Ok(());
        }
        // The number is taken before the work, outside the lock: the committer may need one meanwhile.
        shelf.next_number += 1;
        (shelf.next_number - 1, shelf.spares.pop())
    };
    let free = folder.fs.free_space(&folder.dir);
    if spare.is_none() && free.is_ok_and(|(free, _)| free < folder.file_bytes) {
        // To try would take all that is left, if only for a moment, and others need some of it.
        return Err(io::ErrorKind::StorageFull.into());
    }
    let prepared = folder.prepare(number, spare.as_deref(), zero);
    let mut shelf = shelf.lock();
    match prepared {
        // The committer has already used a higher number: groups in this file would be read out of
        // order.
        Ok(_) if shelf.newest > number => retire(folder, &mut shelf, number),
        Ok(file) => {
            shelf.prepared = Some(file);
            Ok(())
        }
        Err(e) => {
            keep_spare(folder, &mut shelf, spare);
            Err(e)
        }
    }
}

/// Files below `first_needed` become spares, at most `spares_max`. The rest is removed, and so are
/// files of more than the usual length.
pub(crate) fn recycle(
    folder: &WalFolder,
    shelf: &parking_lot::Mutex<Shelf>,
    first_needed: u64,
    spares_max: usize,
) -> io::Result<()> {
    loop {
        let (path, spare) = {
            let mut shelf = shelf.lock();
            let first = shelf.used.front().copied();
            let Some(Used { number, bytes }) = first.filter(|u| u.number < first_needed) else {
                return Ok(());
            };
            let stays = shelf.spares.len() < spares_max && bytes <= folder.file_bytes;
            let spare = stays.then(|| shelf.name_spare(folder));
            (folder.path(number), spare)
        };
        // Without the lock, which the committer takes after every group: a removal may take long.
        let freed = match &spare {
            Some(spare) => folder.fs.rename(&path, spare),
            None => folder.fs.remove_file(&path),
        };
        let spare = match freed {
            Ok(()) => spare,
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let mut shelf = shelf.lock();
        shelf.used.pop_front();
        shelf.spares.extend(spare);
    }
}

/// Removes all spare files but one if that frees `missing_bytes`. Otherwise they stay, for the WAL of a full disk.
pub(crate) fn release_spares(
    folder: &WalFolder,
    shelf: &parking_lot::Mutex<Shelf>,
    missing_bytes: u64,
) {
    let surplus = {
        let spares = &mut shelf.lock().spares;
        let count = spares.len().saturating_sub(1) as u64;
        if !(1..=count * folder.file_bytes).contains(&missing_bytes) {
            return;
        }
        spares.split_off(1)
    };
    for path in surplus {
        if let Err(error) = folder.fs.remove_file(&path) {
            warn!(path = %path.display(), %error, "could not remove a spare write-ahead file");
        }
    }
}

fn retire(folder: &WalFolder, shelf: &mut Shelf, number: u64) -> io::Result<()> {
    let spare = shelf.name_spare(folder);
    folder.fs.rename(&folder.path(number), &spare)?;
    shelf.spares.push(spare);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vfs::{Fault, SimFs, is_shortage};
    use parking_lot::Mutex;
    use std::time::Duration;

    const FILE_BYTES: u64 = 64 << 10;

    fn folder(fs: Arc<dyn Vfs>) -> WalFolder {
        let dir = PathBuf::from("/data/wal");
        fs.create_dir_all(&dir).unwrap();
        WalFolder {
            fs,
            dir,
            disk: 7,
            file_bytes: FILE_BYTES,
        }
    }

    /// What the keeper and the committer do for a next file.
    fn both_try(folder: &Arc<WalFolder>, shelf: &Mutex<Shelf>) -> [io::Error; 2] {
        let mut wal = Wal::new(folder.clone(), 1);
        let ahead = prepare_ahead(folder, shelf, true).unwrap_err();
        [ahead, wal.make_room(100, shelf).unwrap_err()]
    }

    #[test]
    fn a_file_that_finds_no_room_keeps_none() {
        let fs = SimFs::new(1);
        let folder = Arc::new(folder(Arc::new(fs.clone())));
        let shelf = Mutex::new(Shelf::new(1, Vec::new(), Vec::new()));
        fs.inject(Fault::Space(FILE_BYTES - 1));
        for _ in 0..3 {
            let errors = both_try(&folder, &shelf);
            assert!(errors.iter().all(is_shortage), "{errors:?}");
            assert!(fs.files().is_empty(), "{:?}", fs.files());
        }
        fs.inject(Fault::Space(FILE_BYTES));
        prepare_ahead(&folder, &shelf, true).unwrap();
        assert_eq!(fs.files().len(), 1);
    }

    #[test]
    fn a_spare_file_outlives_a_shortage_of_descriptors_and_serves_a_full_disk() {
        let fs = SimFs::new(1);
        let folder = Arc::new(folder(Arc::new(fs.clone())));
        let shelf = Mutex::new(Shelf::new(1, Vec::new(), Vec::new()));
        prepare_ahead(&folder, &shelf, true).unwrap();
        let prepared = shelf.lock().prepared.take().unwrap();
        retire(&folder, &mut shelf.lock(), prepared.number).unwrap();
        let spare = fs.files();
        fs.inject(Fault::Descriptors(true));
        for _ in 0..3 {
            let errors = both_try(&folder, &shelf);
            assert!(errors.iter().all(is_shortage), "{errors:?}");
            assert_eq!(fs.files(), spare);
        }
        fs.inject(Fault::Descriptors(false));
        fs.inject(Fault::Space(0));
        prepare_ahead(&folder, &shelf, true).unwrap();
        assert_eq!(fs.files().len(), 1);
    }

    #[test]
    fn the_committer_need_not_wait_while_old_files_go() {
        let fs = SimFs::new(1);
        let folder = Arc::new(folder(Arc::new(fs.clone())));
        let shelf = Mutex::new(Shelf::new(1, Vec::new(), Vec::new()));
        for _ in 0..3 {
            let mut wal = Wal::new(folder.clone(), 1);
            wal.make_room(100, &shelf).unwrap();
        }
        let next_spare = || {
            let shelf = shelf.try_lock_for(Duration::from_secs(30));
            shelf
                .expect("nobody holds it while the disk hangs")
                .next_spare
        };
        let before = next_spare();
        std::thread::scope(|scope| {
            let hangs = fs.hang();
            let recycling = scope.spawn(|| recycle(&folder, &shelf, 3, 1));
            while next_spare() == before {
                std::thread::yield_now();
            }
            drop(hangs);
            recycling.join().unwrap().unwrap();
        });
        assert_eq!(fs.files().len(), 2, "{:?}", fs.files());
        let shelf = shelf.lock();
        assert_eq!((shelf.used_files(), shelf.spares.len()), (1, 1));
    }
}
