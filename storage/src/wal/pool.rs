//! The life cycle of WAL files: prepared, in use until a checkpoint frees them, then spare.

use super::{WalFile, WalFolder};
use crate::scheduler::DiskScheduler;
use crate::types::BLOCK_BYTES;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tracing::warn;

/// A file that a recovery would read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UsedWalFile {
    pub number: u64,
    pub bytes: u64,
}

struct PooledFiles {
    /// In order, the one being written last.
    used: VecDeque<UsedWalFile>,
    /// The highest number that was ever among them.
    newest: u64,
    prepared: Option<WalFile>,
    spares: Vec<PathBuf>,
    next_number: u64,
    next_spare: u64,
}

impl PooledFiles {
    fn name_spare(&mut self, folder: &WalFolder) -> PathBuf {
        self.next_spare += 1;
        folder
            .dir
            .join(format!("{:020}.spare", self.next_spare - 1))
    }
}

pub(crate) struct WalFilePool {
    pub folder: Arc<WalFolder>,
    files: Mutex<PooledFiles>,
}

impl WalFilePool {
    pub fn new(
        folder: Arc<WalFolder>,
        next_number: u64,
        used: Vec<UsedWalFile>,
        spares: Vec<PathBuf>,
    ) -> Self {
        let files = Mutex::new(PooledFiles {
            newest: used.last().map_or(0, |file| file.number),
            used: used.into(),
            prepared: None,
            spares,
            next_number,
            // Spares of earlier starts keep their names, which have lower numbers.
            next_spare: next_number,
        });
        Self { folder, files }
    }

    pub fn used_files(&self) -> usize {
        self.files.lock().used.len()
    }

    /// Calls `publish` under the pool's lock, so that a stale size cannot overwrite a newer one.
    pub fn with_used_bytes<T>(&self, publish: impl FnOnce(u64) -> T) -> T {
        let files = self.files.lock();
        publish(files.used.iter().map(|file| file.bytes).sum())
    }

    pub fn has_file_before(&self, number: u64) -> bool {
        let files = self.files.lock();
        files.used.front().is_some_and(|used| used.number < number)
    }

    pub fn wants_preparing(&self) -> bool {
        self.files.lock().prepared.is_none()
    }

    /// Starts the next file, long enough for a group of `group_bytes`.
    pub(super) fn take_file(&self, group_bytes: u64) -> io::Result<WalFile> {
        let files = &mut *self.files.lock();
        let file = match files.prepared.take() {
            Some(file) => file,
            None => prepare_next(&self.folder, files)?,
        };
        let number = file.number;
        assert!(number > files.newest, "files are written in their order");
        let bytes = (BLOCK_BYTES as u64 + group_bytes).max(self.folder.file_bytes);
        if bytes > self.folder.file_bytes
            && let Err(error) = self.folder.lengthen(&file, bytes)
        {
            retire(&self.folder, files, number)?;
            return Err(error);
        }
        files.newest = number;
        files.used.push_back(UsedWalFile { number, bytes });
        Ok(file)
    }

    /// Gets the next file ready, so that the committer need not.
    pub fn prepare_ahead(&self, scheduler: &DiskScheduler) -> io::Result<()> {
        let (number, spare) = {
            let mut files = self.files.lock();
            if files.prepared.is_some() {
                return Ok(());
            }
            // The number is taken before the work, outside the lock: the committer may need one meanwhile.
            files.next_number += 1;
            (files.next_number - 1, files.spares.pop())
        };
        let free = self.folder.fs.free_space(&self.folder.dir);
        if spare.is_none() && free.is_ok_and(|(free, _)| free < self.folder.file_bytes) {
            // To try would take all that is left, if only for a moment, and others need some of it.
            return Err(io::ErrorKind::StorageFull.into());
        }
        let prepared = self
            .folder
            .prepare(number, spare.as_deref(), Some(scheduler));
        let mut files = self.files.lock();
        match prepared {
            // The committer has already used a higher number: groups in this file would be read out of
            // order.
            Ok(_) if files.newest > number => retire(&self.folder, &mut files, number),
            Ok(file) => {
                files.prepared = Some(file);
                Ok(())
            }
            Err(e) => {
                keep_spare(&self.folder, &mut files, spare);
                Err(e)
            }
        }
    }

    /// Files below `first_needed` become spares, at most `spares_max`. The rest is removed, and so are
    /// files of more than the usual length.
    pub fn recycle(&self, first_needed: u64, spares_max: usize) -> io::Result<()> {
        loop {
            let (path, spare) = {
                let mut files = self.files.lock();
                let first = files.used.front().copied();
                let Some(UsedWalFile { number, bytes }) = first.filter(|u| u.number < first_needed)
                else {
                    return Ok(());
                };
                let stays = files.spares.len() < spares_max && bytes <= self.folder.file_bytes;
                let spare = stays.then(|| files.name_spare(&self.folder));
                (self.folder.path(number), spare)
            };
            // Without the lock, which the committer takes after every group: a removal may take long.
            let freed = match &spare {
                Some(spare) => self.folder.fs.rename(&path, spare),
                None => self.folder.fs.remove_file(&path),
            };
            let spare = match freed {
                Ok(()) => spare,
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Err(error) => return Err(error),
            };
            let mut files = self.files.lock();
            files.used.pop_front();
            files.spares.extend(spare);
        }
    }

    /// Removes all spare files but one if that frees `missing_bytes`. Otherwise they stay, for the WAL of a full disk.
    pub fn release_spares(&self, missing_bytes: u64) {
        let surplus = {
            let spares = &mut self.files.lock().spares;
            let count = spares.len().saturating_sub(1) as u64;
            if !(1..=count * self.folder.file_bytes).contains(&missing_bytes) {
                return;
            }
            spares.split_off(1)
        };
        for path in surplus {
            if let Err(error) = self.folder.fs.remove_file(&path) {
                warn!(path = %path.display(), %error, "could not remove a spare write-ahead file");
            }
        }
    }
}

fn prepare_next(folder: &WalFolder, files: &mut PooledFiles) -> io::Result<WalFile> {
    let spare = files.spares.pop();
    let prepared = folder.prepare(files.next_number, spare.as_deref(), None);
    match prepared {
        Ok(_) => files.next_number += 1,
        Err(_) => keep_spare(folder, files, spare),
    }
    prepared
}

/// After an attempt that failed: it may have had to remove the file.
fn keep_spare(folder: &WalFolder, files: &mut PooledFiles, spare: Option<PathBuf>) {
    let spare = spare.filter(|spare| folder.fs.exists(spare));
    files.spares.extend(spare);
}

fn retire(folder: &WalFolder, files: &mut PooledFiles, number: u64) -> io::Result<()> {
    let spare = files.name_spare(folder);
    folder.fs.rename(&folder.path(number), &spare)?;
    files.spares.push(spare);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vfs::{Fault, SimFs, Vfs, is_shortage};
    use crate::wal::writer::Wal;
    use std::time::Duration;

    const FILE_BYTES: u64 = 64 << 10;

    fn idle() -> DiskScheduler {
        DiskScheduler::new(crate::Pump::Manual)
    }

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
    fn both_try(folder: &Arc<WalFolder>, pool: &WalFilePool) -> [io::Error; 2] {
        let mut wal = Wal::new(folder.clone(), 1);
        let ahead = pool.prepare_ahead(&idle()).unwrap_err();
        [ahead, wal.make_room(100, pool).unwrap_err()]
    }

    #[test]
    fn a_file_that_finds_no_room_keeps_none() {
        let fs = SimFs::new(1);
        let folder = Arc::new(folder(Arc::new(fs.clone())));
        let pool = WalFilePool::new(folder.clone(), 1, Vec::new(), Vec::new());
        fs.inject(Fault::Space(FILE_BYTES - 1));
        for _ in 0..3 {
            let errors = both_try(&folder, &pool);
            assert!(errors.iter().all(is_shortage), "{errors:?}");
            assert!(fs.files().is_empty(), "{:?}", fs.files());
        }
        fs.inject(Fault::Space(FILE_BYTES));
        pool.prepare_ahead(&idle()).unwrap();
        assert_eq!(fs.files().len(), 1);
    }

    #[test]
    fn a_spare_file_outlives_a_shortage_of_descriptors_and_serves_a_full_disk() {
        let fs = SimFs::new(1);
        let folder = Arc::new(folder(Arc::new(fs.clone())));
        let pool = WalFilePool::new(folder.clone(), 1, Vec::new(), Vec::new());
        pool.prepare_ahead(&idle()).unwrap();
        let prepared = pool.files.lock().prepared.take().unwrap();
        retire(&folder, &mut pool.files.lock(), prepared.number).unwrap();
        let spare = fs.files();
        fs.inject(Fault::Descriptors(true));
        for _ in 0..3 {
            let errors = both_try(&folder, &pool);
            assert!(errors.iter().all(is_shortage), "{errors:?}");
            assert_eq!(fs.files(), spare);
        }
        fs.inject(Fault::Descriptors(false));
        fs.inject(Fault::Space(0));
        pool.prepare_ahead(&idle()).unwrap();
        assert_eq!(fs.files().len(), 1);
    }

    #[test]
    fn the_committer_need_not_wait_while_old_files_go() {
        let fs = SimFs::new(1);
        let folder = Arc::new(folder(Arc::new(fs.clone())));
        let pool = WalFilePool::new(folder.clone(), 1, Vec::new(), Vec::new());
        for _ in 0..3 {
            let mut wal = Wal::new(folder.clone(), 1);
            wal.make_room(100, &pool).unwrap();
        }
        let next_spare = || {
            let pool = pool.files.try_lock_for(Duration::from_secs(30));
            pool.expect("nobody holds it while the disk hangs")
                .next_spare
        };
        let before = next_spare();
        std::thread::scope(|scope| {
            let hangs = fs.hang();
            let recycling = scope.spawn(|| pool.recycle(3, 1));
            while next_spare() == before {
                std::thread::yield_now();
            }
            drop(hangs);
            recycling.join().unwrap().unwrap();
        });
        assert_eq!(fs.files().len(), 2, "{:?}", fs.files());
        let files = pool.files.lock();
        assert_eq!((files.used.len(), files.spares.len()), (1, 1));
    }
}
