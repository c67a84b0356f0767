//! The simulated file system as one process sees it.

use logd_storage::vfs::{FileSystemSync, Mapped, OpenFlags, SimFs, Vfs, VfsFile};
use std::any::Any;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Debug, Clone)]
pub struct ProcessFs {
    pub fs: SimFs,
    /// An injected bug.
    pub skips_wal_syncs: bool,
    pub syncfs_calls: Arc<AtomicU64>,
    pub written_bytes: Arc<AtomicU64>,
}

impl FileSystemSync for ProcessFs {
    fn sync(&self) -> io::Result<()> {
        self.syncfs_calls.fetch_add(1, Ordering::Relaxed);
        self.fs.sync()
    }
}

/// Counts the bytes that are written to a file.
#[derive(Debug)]
struct ProcessFile {
    file: Arc<dyn VfsFile>,
    written_bytes: Arc<AtomicU64>,
    /// The file's header is synced, and its groups are not.
    skips_syncs: bool,
    has_groups: AtomicBool,
}

impl ProcessFile {
    fn count_write(&self, bufs: &[IoSlice<'_>], pos: u64) {
        let bytes = bufs.iter().map(|buf| buf.len() as u64).sum();
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.has_groups.fetch_or(pos > 0, Ordering::Relaxed);
    }
}

impl Vfs for ProcessFs {
    fn open(&self, path: &Path, mut how: OpenFlags) -> io::Result<Arc<dyn VfsFile>> {
        let skips_syncs = self.skips_wal_syncs && path.parent() == Some(Path::new("/data/wal"));
        how.direct &= !skips_syncs;
        Ok(Arc::new(ProcessFile {
            file: self.fs.open(path, how)?,
            written_bytes: self.written_bytes.clone(),
            skips_syncs,
            has_groups: AtomicBool::new(false),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.fs.create_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.fs.sync_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // After a power cut, `SimFs` would recreate a renamed directory's unsynced files under its old name.
        if self.fs.read_dir(from).is_ok() {
            self.fs.sync_dir(from)?;
        }
        self.fs.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.fs.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.fs.remove_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        self.fs.read_dir(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.fs.exists(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.fs.file_len(path)
    }

    fn free_space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.fs.free_space(path)
    }

    /// No lock is taken, because the peers of a killed process can still hold references to its disk.
    fn try_lock(&self, _: &Path) -> io::Result<Box<dyn Any + Send + Sync>> {
        Ok(Box::new(()))
    }
    fn open_file_system(&self, _: &Path) -> Option<Box<dyn FileSystemSync>> {
        Some(Box::new(self.clone()))
    }

    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        self.fs.is_locked(path)
    }
}

impl VfsFile for ProcessFile {
    fn read_exact_at(&self, buf: &mut [u8], pos: u64) -> io::Result<()> {
        self.file.read_exact_at(buf, pos)
    }

    fn read_at(&self, buf: &mut [u8], pos: u64) -> io::Result<usize> {
        self.file.read_at(buf, pos)
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], pos: u64) -> io::Result<()> {
        self.file
            .write_all_at(bufs, pos)
            .map(|()| self.count_write(bufs, pos))
    }

    fn write_synced_at(&self, bufs: &[IoSlice<'_>], pos: u64) -> io::Result<()> {
        self.file
            .write_synced_at(bufs, pos)
            .map(|()| self.count_write(bufs, pos))
    }

    fn write_aligned_at(&self, buf: &[u8], pos: u64) -> io::Result<()> {
        self.file
            .write_aligned_at(buf, pos)
            .map(|()| self.count_write(&[IoSlice::new(buf)], pos))
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.skips_syncs && self.has_groups.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.file.sync_data()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.file.reserve(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn map(&self, len: u64) -> io::Result<Mapped> {
        self.file.map(len)
    }
}
