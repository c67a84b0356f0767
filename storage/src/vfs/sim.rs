//! A simulated disk in memory, deterministic for a given seed. It separates volatile from durable
//! bytes, and can lose power, tear and reorder sectors, fail a sync and fill up.
//!
//! Model: written bytes survive a crash for certain only after their file was synced; until then each
//! 512-byte sector of each write survives or not, on its own. A direct write is durable when it returns; the
//! one in flight at the crash is torn by sector. Creations, renames and removals survive in order up to some
//! point after the last `sync_dir` of their directory. Directories themselves are durable at once.

mod file;
mod space;

use super::{FileSystemSync, OpenFlags, Vfs, VfsFile};
use file::SimFile;
use parking_lot::{Mutex, MutexGuard};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const EIO: i32 = 5;
const EMFILE: i32 = 24;

/// The unit that survives or is lost as a whole.
const SECTOR_BYTES: usize = 512;
/// The unit in which a file system writes.
const BLOCK_BYTES: usize = 4096;

/// A fault to inject. Counts start at the injection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Power fails during the n-th operation that changes anything (1 is the next one).
    PowerAfter(u64),
    /// The n-th sync or direct write fails with EIO, later ones succeed; of what it should have made durable some
    /// sectors may be.
    SyncErrorOnce(u64),
    /// No more than this many bytes may be allocated in all.
    Space(u64),
    /// Whether descriptors have run out: nothing can be opened.
    Descriptors(bool),
    /// Whether a write that a power cut interrupts may corrupt the block in which it begins. The
    /// WAL is unaffected, because each of its writes has blocks of its own.
    TornBlocks(bool),
    /// Whether files can only be synced as a whole.
    WholeSyncs(bool),
}

#[derive(Debug, Default)]
struct Inode {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// Space taken, where that is more than the file's length.
    reserved: usize,
    /// Writes and changes of length since the last sync.
    pending: Vec<PendingChange>,
    /// Each open file holds a clone.
    openers: Arc<()>,
}

impl Inode {
    fn flush(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            match change {
                PendingChange::Write { pos, bytes } => put(&mut self.durable, pos, &bytes),
                PendingChange::Len(len) => resize(&mut self.durable, len),
            }
        }
    }
}

#[derive(Debug)]
enum PendingChange {
    Write { pos: usize, bytes: Vec<u8> },
    Len(usize),
}

#[derive(Debug, Clone)]
enum DirectoryChange {
    Link { path: PathBuf, inode: u64 },
    Unlink { path: PathBuf },
    Rename { from: PathBuf, to: PathBuf },
}

#[derive(Debug, Default)]
struct SimDisk {
    inodes: BTreeMap<u64, Inode>,
    names: BTreeMap<PathBuf, u64>,
    durable_names: BTreeMap<PathBuf, u64>,
    changes: Vec<DirectoryChange>,
    dirs: BTreeSet<PathBuf>,
    locks: BTreeSet<PathBuf>,
    next_inode: u64,
    random: u64,
    /// Incremented at each reboot, which invalidates earlier handles.
    boot: u64,
    off: bool,
    operations: u64,
    syncs: u64,
    power_at: Option<u64>,
    sync_error_at: Option<u64>,
    space: Option<u64>,
    lacks_descriptors: bool,
    tears_blocks: bool,
    syncs_whole_files: bool,
    reserves_nothing: bool,
    counts: IoCounts,
    /// Writes were lost, and no sync of the file system has reported it.
    has_writeback_error: bool,
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct IoCounts {
    pub buffered_writes: usize,
    pub written_bytes: usize,
    pub file_syncs: usize,
    pub file_system_syncs: usize,
}

/// The simulated file system. Clones share the disk.
#[derive(Debug, Clone)]
pub struct SimFs {
    disk: Arc<Mutex<SimDisk>>,
    /// The only boot in which this handle works; `None`: it works across reboots.
    process: Option<u64>,
}

struct Lock {
    disk: Arc<Mutex<SimDisk>>,
    path: PathBuf,
    boot: u64,
}

impl Drop for Lock {
    fn drop(&mut self) {
        let mut disk = self.disk.lock();
        if disk.boot == self.boot {
            disk.locks.remove(&self.path);
        }
    }
}

fn power_is_off() -> io::Error {
    io::Error::other("the simulated machine has lost power")
}

impl SimFs {
    pub fn new(seed: u64) -> Self {
        let disk = SimDisk {
            random: seed.wrapping_mul(2).wrapping_add(1),
            ..SimDisk::default()
        };
        Self {
            disk: Arc::new(Mutex::new(disk)),
            process: None,
        }
    }

    /// A handle for one process, which a reboot invalidates. Threads that outlive the reboot cannot
    /// change what the next process finds.
    #[must_use]
    pub fn process(&self) -> Self {
        Self {
            process: Some(self.disk.lock().boot),
            disk: self.disk.clone(),
        }
    }

    fn lock_for_process(&self) -> io::Result<MutexGuard<'_, SimDisk>> {
        let disk = self.disk.lock();
        match self.process.is_none_or(|boot| boot == disk.boot) {
            true => Ok(disk),
            false => Err(power_is_off()),
        }
    }

    pub fn inject(&self, fault: Fault) {
        let mut disk = self.disk.lock();
        match fault {
            Fault::PowerAfter(n) => disk.power_at = Some(disk.operations + n),
            Fault::SyncErrorOnce(n) => disk.sync_error_at = Some(disk.syncs + n),
            Fault::Space(bytes) => disk.space = Some(bytes),
            Fault::Descriptors(exhausted) => disk.lacks_descriptors = exhausted,
            Fault::TornBlocks(may) => disk.tears_blocks = may,
            Fault::WholeSyncs(only) => disk.syncs_whole_files = only,
        }
    }

    /// From now on no space can be reserved, as on some file systems.
    #[cfg(test)]
    pub(crate) fn reserve_nothing(&self) {
        self.disk.lock().reserves_nothing = true;
    }

    #[cfg(test)]
    pub(crate) fn counts(&self) -> IoCounts {
        self.disk.lock().counts
    }

    /// Background writeback loses the unsynced writes of all files. As for files that were closed and evicted, only a sync
    /// of the file system reports it.
    #[cfg(test)]
    pub(crate) fn fail_writeback(&self) {
        let mut disk = self.disk.lock();
        disk.inodes
            .values_mut()
            .for_each(|file| file.pending.clear());
        disk.has_writeback_error = true;
    }

    /// The disk hangs as long as this is held.
    #[cfg(test)]
    pub(crate) fn hang(&self) -> impl Sized + '_ {
        self.disk.lock()
    }

    /// The number of operations so far that changed anything. Power can fail at each.
    pub fn operations(&self) -> u64 {
        self.disk.lock().operations
    }

    /// Whether the power of [`Fault::PowerAfter`] is still there.
    pub fn has_power(&self) -> bool {
        !self.disk.lock().off
    }

    /// Whether the error of [`Fault::SyncErrorOnce`] has struck.
    pub fn has_failed_a_sync(&self) -> bool {
        let disk = self.disk.lock();
        disk.sync_error_at.is_some_and(|at| disk.syncs >= at)
    }

    /// Cuts the power if it is still on, and restarts with the data that survived.
    pub fn reboot(&self) {
        self.disk.lock().reboot();
    }

    /// Flips one bit of what is on the disk.
    pub fn flip_bit(&self, path: &Path, byte: u64, bit: u8) {
        let mut disk = self.disk.lock();
        let Some(inode) = disk.names.get(path).copied() else {
            return;
        };
        let Some(inode) = disk.inodes.get_mut(&inode) else {
            return;
        };
        for image in [&mut inode.live, &mut inode.durable] {
            if let Some(b) = image.get_mut(byte as usize) {
                *b ^= 1 << (bit % 8);
            }
        }
    }

    /// Every file there is, in order.
    pub fn files(&self) -> Vec<PathBuf> {
        self.disk.lock().names.keys().cloned().collect()
    }

    /// A file's bytes as they are now.
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let disk = self.disk.lock();
        disk.inodes
            .get(disk.names.get(path)?)
            .map(|i| i.live.clone())
    }
}

impl SimDisk {
    /// xorshift64*: enough to pick sectors, and the same everywhere.
    fn random(&mut self) -> u64 {
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        self.random.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    fn random_bool(&mut self) -> bool {
        self.random() & (1 << 40) != 0
    }

    /// Counts an operation that changes something. Returns true if the power fails during it.
    fn operation(&mut self) -> io::Result<bool> {
        if self.off {
            return Err(power_is_off());
        }
        self.operations += 1;
        let cut = self.power_at.is_some_and(|at| self.operations >= at);
        self.off |= cut;
        Ok(cut)
    }

    /// Whether anything can be opened now.
    fn check_descriptor(&self) -> io::Result<()> {
        match (self.off, self.lacks_descriptors) {
            (true, _) => Err(power_is_off()),
            (false, true) => Err(io::Error::from_raw_os_error(EMFILE)),
            (false, false) => Ok(()),
        }
    }

    fn check_alive(&self, boot: u64) -> io::Result<()> {
        if self.off || boot != self.boot {
            Err(power_is_off())
        } else {
            Ok(())
        }
    }

    fn write(&mut self, inode: u64, pos: usize, bytes: &[u8], durable: bool) -> io::Result<()> {
        self.check_space(inode, pos + bytes.len())?;
        let cut = self.operation()?;
        self.syncs += u64::from(durable);
        self.counts.buffered_writes += usize::from(!durable);
        self.counts.written_bytes += bytes.len();
        let fails = durable && !cut && self.sync_error_at == Some(self.syncs);
        let keep: Vec<bool> = sectors(pos, bytes.len())
            .map(|_| (cut || fails) && self.random_bool())
            .collect();
        let Some(file) = self.inodes.get_mut(&inode) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        put(&mut file.live, pos, bytes);
        match (cut || fails, durable) {
            (false, true) => put(&mut file.durable, pos, bytes),
            (false, false) => file.pending.push(PendingChange::Write {
                pos,
                bytes: bytes.to_vec(),
            }),
            (true, _) => {
                let torn = sectors(pos, bytes.len())
                    .zip(keep)
                    .filter(|(_, keep)| *keep);
                torn.for_each(|(s, _)| put(&mut file.durable, pos + s.start, &bytes[s]));
            }
        }
        match (cut, fails) {
            (true, _) => Err(power_is_off()),
            (_, true) => Err(io::Error::from_raw_os_error(EIO)),
            _ => Ok(()),
        }
    }

    /// A write that syncs its own range and the file's length. If it fails, the earlier bytes of
    /// its first block may be corrupted.
    fn write_synced(&mut self, inode: u64, pos: usize, bytes: &[u8]) -> io::Result<()> {
        if self.syncs_whole_files {
            return Err(io::ErrorKind::Unsupported.into());
        }
        if let Some(file) = self.inodes.get_mut(&inode) {
            let (lengths, writes) = std::mem::take(&mut file.pending)
                .into_iter()
                .partition::<Vec<_>, _>(|change| matches!(change, PendingChange::Len(_)));
            file.pending = writes;
            for change in lengths {
                if let PendingChange::Len(len) = change {
                    resize(&mut file.durable, len);
                }
            }
        }
        let written = self.write(inode, pos, bytes, true);
        if written.is_err()
            && self.tears_block()
            && let Some(file) = self.inodes.get_mut(&inode)
        {
            tear_block(&mut file.durable, pos);
        }
        written
    }

    fn tears_block(&mut self) -> bool {
        self.tears_blocks && self.random_bool()
    }

    fn sync(&mut self, inode: u64) -> io::Result<()> {
        let cut = self.operation()?;
        self.syncs += 1;
        self.counts.file_syncs += 1;
        let fails = self.sync_error_at == Some(self.syncs);
        let Some(file) = self.inodes.get_mut(&inode) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        if cut {
            return Err(power_is_off());
        }
        if fails {
            // The kernel marks the pages clean: what failed to be written is never tried again.
            file.pending.clear();
            return Err(io::Error::from_raw_os_error(EIO));
        }
        file.flush();
        Ok(())
    }

    /// If it fails, some files lose their unsynced writes for good.
    fn sync_file_system(&mut self) -> io::Result<()> {
        if self.operation()? {
            return Err(power_is_off());
        }
        self.syncs += 1;
        self.counts.file_system_syncs += 1;
        let fails = self.sync_error_at == Some(self.syncs);
        let mut inodes = std::mem::take(&mut self.inodes);
        for file in inodes.values_mut() {
            if fails && self.random_bool() {
                file.pending.clear();
            }
            file.flush();
        }
        self.inodes = inodes;
        if std::mem::take(&mut self.has_writeback_error) || fails {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        self.changes.clear();
        self.durable_names = self.names.clone();
        Ok(())
    }

    fn set_len(&mut self, inode: u64, len: usize, shrink: bool) -> io::Result<()> {
        match shrink {
            true => self.check_space(inode, len)?,
            false => self.allocate_space(inode, len)?,
        }
        let cut = self.operation()?;
        let Some(file) = self.inodes.get_mut(&inode) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        if shrink {
            file.reserved = 0;
        }
        if len > file.live.len() || shrink {
            resize(&mut file.live, len);
            file.pending.push(PendingChange::Len(len));
        }
        if cut { Err(power_is_off()) } else { Ok(()) }
    }

    fn change(&mut self, change: DirectoryChange) -> io::Result<()> {
        let cut = self.operation()?;
        apply(&mut self.names, &change);
        self.changes.push(change);
        if cut { Err(power_is_off()) } else { Ok(()) }
    }

    fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        if !self.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if self.operation()? {
            return Err(power_is_off());
        }
        let inside = |p: &Path| p.parent() == Some(dir);
        // Renames of the folder itself and of its parents become durable too, before what is in a
        // new folder of that name.
        let above = |p: &Path| dir.starts_with(p);
        let (synced, rest): (Vec<DirectoryChange>, Vec<DirectoryChange>) =
            std::mem::take(&mut self.changes)
                .into_iter()
                .partition(|c| match c {
                    DirectoryChange::Link { path, .. } | DirectoryChange::Unlink { path } => {
                        inside(path)
                    }
                    DirectoryChange::Rename { from, to } => {
                        inside(from) || inside(to) || above(from) || above(to)
                    }
                });
        synced
            .iter()
            .for_each(|c| apply(&mut self.durable_names, c));
        self.changes = rest;
        Ok(())
    }

    fn reboot(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        let persist_randomly = if changes.is_empty() {
            0
        } else {
            self.random() as usize % (changes.len() + 1)
        };
        changes[..persist_randomly]
            .iter()
            .for_each(|c| apply(&mut self.durable_names, c));
        self.names = self.durable_names.clone();
        let ids: Vec<u64> = self.inodes.keys().copied().collect();
        for id in ids {
            let Some(mut file) = self.inodes.remove(&id) else {
                continue;
            };
            for change in std::mem::take(&mut file.pending) {
                self.persist_randomly(&mut file.durable, change);
            }
            file.live.clone_from(&file.durable);
            self.inodes.insert(id, file);
        }
        self.locks.clear();
        (self.power_at, self.sync_error_at, self.off) = (None, None, false);
        self.lacks_descriptors = false;
        self.has_writeback_error = false;
        self.boot += 1;
    }

    fn persist_randomly(&mut self, durable: &mut Vec<u8>, change: PendingChange) {
        match change {
            PendingChange::Len(len) => {
                if self.random_bool() {
                    durable.resize(len, 0);
                }
            }
            PendingChange::Write { pos, bytes } => {
                if self.tears_block() {
                    tear_block(durable, pos);
                }
                for s in sectors(pos, bytes.len()) {
                    if self.random_bool() {
                        put(durable, pos + s.start, &bytes[s]);
                    }
                }
            }
        }
    }
}

fn apply(names: &mut BTreeMap<PathBuf, u64>, change: &DirectoryChange) {
    match change {
        DirectoryChange::Link { path, inode } => {
            names.insert(path.clone(), *inode);
        }
        DirectoryChange::Unlink { path } => {
            names.remove(path);
        }
        DirectoryChange::Rename { from, to } => {
            // A directory takes everything below it along.
            let moved: Vec<(PathBuf, u64)> = names
                .iter()
                .filter(|(p, _)| p.starts_with(from))
                .map(|(p, i)| (p.clone(), *i))
                .collect();
            for (path, inode) in moved {
                names.remove(&path);
                let rest = path.strip_prefix(from).unwrap_or(&path);
                names.insert(
                    if rest.as_os_str().is_empty() {
                        to.clone()
                    } else {
                        to.join(rest)
                    },
                    inode,
                );
            }
        }
    }
}

/// Like `Vec::resize`, which fills byte by byte in a debug build.
fn resize(image: &mut Vec<u8>, len: usize) {
    image.truncate(len);
    image.extend_from_slice(&vec![0; len - image.len()]);
}

fn put(image: &mut Vec<u8>, pos: usize, bytes: &[u8]) {
    if image.len() < pos + bytes.len() {
        resize(image, pos + bytes.len());
    }
    image[pos..pos + bytes.len()].copy_from_slice(bytes);
}

/// Corrupts the bytes that precede `pos` in its block.
fn tear_block(image: &mut [u8], pos: usize) {
    let before = pos - pos % BLOCK_BYTES..pos.min(image.len());
    if let Some(bytes) = image.get_mut(before) {
        bytes.fill(0xbd);
    }
}

/// The pieces of a write that lie in different sectors of the disk.
fn sectors(pos: usize, len: usize) -> impl Iterator<Item = std::ops::Range<usize>> {
    let mut start = 0;
    std::iter::from_fn(move || {
        if start == len {
            return None;
        }
        let end = ((pos + start) / SECTOR_BYTES + 1) * SECTOR_BYTES - pos;
        let piece = start..end.min(len);
        start = piece.end;
        Some(piece)
    })
}

impl FileSystemSync for SimFs {
    fn sync(&self) -> io::Result<()> {
        self.lock_for_process()?.sync_file_system()
    }
}

impl Vfs for SimFs {
    fn open(&self, path: &Path, flags: OpenFlags) -> io::Result<Arc<dyn VfsFile>> {
        let mut disk = self.lock_for_process()?;
        disk.check_descriptor()?;
        let inode = match disk.names.get(path).copied() {
            Some(_) if flags.create_new => return Err(io::ErrorKind::AlreadyExists.into()),
            Some(inode) => inode,
            None if flags.create || flags.create_new => {
                if !path.parent().is_some_and(|p| disk.dirs.contains(p)) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                disk.next_inode += 1;
                let inode = disk.next_inode;
                disk.inodes.insert(inode, Inode::default());
                disk.change(DirectoryChange::Link {
                    path: path.to_owned(),
                    inode,
                })?;
                inode
            }
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        if flags.truncate {
            disk.set_len(inode, 0, true)?;
        }
        Ok(Arc::new(SimFile {
            disk: self.disk.clone(),
            inode,
            boot: disk.boot,
            direct: flags.direct,
            _opener: disk.inodes.get(&inode).map(|file| file.openers.clone()),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.lock_for_process()?;
        if disk.off {
            return Err(power_is_off());
        }
        let full = disk.space.is_some_and(|space| disk.used() >= space);
        if full && !disk.dirs.contains(path) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        disk.dirs.extend(path.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.lock_for_process()?;
        disk.check_descriptor()?;
        if !disk.dirs.contains(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        disk.sync_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.lock_for_process()?;
        let is_dir = disk.dirs.contains(from);
        if !is_dir && !disk.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if is_dir {
            let moved: Vec<PathBuf> = disk
                .dirs
                .iter()
                .filter(|d| d.starts_with(from))
                .cloned()
                .collect();
            for dir in moved {
                disk.dirs.remove(&dir);
                let rest = dir
                    .strip_prefix(from)
                    .map(Path::to_owned)
                    .unwrap_or_default();
                disk.dirs.insert(if rest.as_os_str().is_empty() {
                    to.to_owned()
                } else {
                    to.join(rest)
                });
            }
        }
        disk.change(DirectoryChange::Rename {
            from: from.to_owned(),
            to: to.to_owned(),
        })
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.lock_for_process()?;
        if !disk.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        disk.change(DirectoryChange::Unlink {
            path: path.to_owned(),
        })
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.lock_for_process()?;
        let inside: Vec<PathBuf> = disk
            .names
            .keys()
            .filter(|p| p.starts_with(path))
            .cloned()
            .collect();
        for path in inside {
            disk.change(DirectoryChange::Unlink { path })?;
        }
        disk.dirs.retain(|d| !d.starts_with(path));
        Ok(())
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let disk = self.lock_for_process()?;
        disk.check_descriptor()?;
        if !disk.dirs.contains(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let children = disk
            .names
            .keys()
            .chain(&disk.dirs)
            .filter(|p| p.parent() == Some(path));
        let names: BTreeSet<String> = children
            .filter_map(|p| Some(p.file_name()?.to_string_lossy().into_owned()))
            .collect();
        Ok(names.into_iter().collect())
    }

    fn exists(&self, path: &Path) -> bool {
        self.lock_for_process()
            .is_ok_and(|disk| disk.names.contains_key(path) || disk.dirs.contains(path))
    }

    fn truncate_unshared(&self, path: &Path, len: u64) -> io::Result<()> {
        let mut disk = self.lock_for_process()?;
        let inode = *disk.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        let is_open = |file: &Inode| Arc::strong_count(&file.openers) > 1;
        if disk.inodes.get(&inode).is_some_and(is_open) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        disk.set_len(inode, len as usize, true)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        let disk = self.lock_for_process()?;
        let inode = disk.names.get(path).and_then(|i| disk.inodes.get(i));
        inode
            .map(|i| i.live.len() as u64)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn free_space(&self, _path: &Path) -> io::Result<(u64, u64)> {
        let disk = self.lock_for_process()?;
        let total = disk.space.unwrap_or(1 << 40);
        Ok((total.saturating_sub(disk.used()), total))
    }

    fn try_lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>> {
        let mut disk = self.lock_for_process()?;
        if !disk.locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(Lock {
            disk: self.disk.clone(),
            path: path.to_owned(),
            boot: disk.boot,
        }))
    }

    fn open_file_system(&self, _dir: &Path) -> Option<Box<dyn FileSystemSync>> {
        self.lock_for_process().ok()?.check_descriptor().ok()?;
        Some(Box::new(self.process()))
    }

    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        Ok(self.lock_for_process()?.locks.contains(path))
    }
}
