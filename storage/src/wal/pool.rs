//! The life cycle of WAL files: prepared, in use until a checkpoint frees them, then spare.

use super::{SpareFile, WalDirectory, WalFile};
use crate::scheduler::DiskScheduler;
use crate::types::BLOCK_BYTES;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::warn;

/// A file that a recovery would read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UsedWalFile {
    pub number: u64,
    pub bytes: u64,
}

#[cfg_attr(debug_assertions, derive(Debug))]
struct PooledFiles {
    /// In order, the one being written last.
    used: VecDeque<UsedWalFile>,
    /// The highest number that was ever in use.
    newest: u64,
    prepared: Option<WalFile>,
    /// The last is used first. Those with unwritten blocks are at the front.
    spares: Vec<SpareFile>,
    next_number: u64,
    next_spare: u64,
}

impl PooledFiles {
    fn add_spare(&mut self, path: PathBuf, file: &WalFile) {
        let written_bytes = file.written_bytes;
        let at = self
            .spares
            .partition_point(|spare| spare.written_bytes <= written_bytes);
        self.spares.insert(
            at,
            SpareFile {
                path,
                written_bytes,
            },
        );
        #[cfg(debug_assertions)]
        self.check_invariants();
    }

    fn name_spare(&mut self, folder: &WalDirectory) -> PathBuf {
        self.next_spare += 1;
        folder
            .dir
            .join(format!("{:020}.spare", self.next_spare - 1))
    }

    /// Takes time in proportion to the number of files, but the pool changes only a few times for each WAL file.
    #[cfg(debug_assertions)]
    fn check_invariants(&self) {
        let used = self.used.iter().map(|file| file.number);
        assert!(
            used.is_sorted_by(|a, b| a < b)
                && self.used.back().is_none_or(|f| f.number == self.newest),
            "WAL files are used and recycled in the order of their numbers: {self:?}"
        );
        let prepared = self.prepared.as_ref().map(|file| file.number);
        assert!(
            prepared.is_none_or(|number| number > self.newest),
            "the prepared WAL file follows all that were written: {self:?}"
        );
        assert!(
            prepared.unwrap_or(self.newest) < self.next_number,
            "no WAL file number is assigned twice: {self:?}"
        );
        let mut paths = std::collections::HashSet::new();
        assert!(
            self.spares.iter().all(|spare| paths.insert(&spare.path)),
            "each spare WAL file has a name of its own: {self:?}"
        );
    }
}

pub(crate) struct WalFilePool {
    pub folder: Arc<WalDirectory>,
    files: Mutex<PooledFiles>,
}

impl WalFilePool {
    pub fn new(
        folder: Arc<WalDirectory>,
        next_number: u64,
        used: Vec<UsedWalFile>,
        spares: Vec<PathBuf>,
    ) -> Self {
        // Spares of earlier runs keep their names, and a rename onto one of them would delete it.
        let spare_numbers = spares.iter().filter_map(|path| spare_number(path));
        let next_spare = spare_numbers.fold(next_number, |next, taken| next.max(taken + 1));
        let spares = spares.into_iter().map(|path| written_spare(&folder, path));
        let files = PooledFiles {
            newest: used.last().map_or(0, |file| file.number),
            used: used.into(),
            prepared: None,
            spares: spares.collect(),
            next_number,
            next_spare,
        };
        #[cfg(debug_assertions)]
        files.check_invariants();
        let files = Mutex::new(files);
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

    pub fn needs_prepared_file(&self) -> bool {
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
            retire(&self.folder, files, &file)?;
            return Err(error);
        }
        files.newest = number;
        files.used.push_back(UsedWalFile { number, bytes });
        #[cfg(debug_assertions)]
        files.check_invariants();
        Ok(file)
    }

    /// Makes the prepared file a spare if it has unwritten blocks, and a spare without any can take its place.
    fn retire_unwritten(&self) -> io::Result<()> {
        let is_written = |bytes| bytes >= self.folder.file_bytes;
        let mut files = self.files.lock();
        let has_better = files
            .spares
            .last()
            .is_some_and(|spare| is_written(spare.written_bytes));
        let Some(file) = files
            .prepared
            .take_if(|file| has_better && !is_written(file.written_bytes))
        else {
            return Ok(());
        };
        let path = files.name_spare(&self.folder);
        // Without the lock, which the committer takes after every group.
        let rename = || self.folder.fs.rename(&self.folder.path(file.number), &path);
        let renamed = MutexGuard::unlocked(&mut files, rename);
        match renamed {
            Ok(()) => files.add_spare(path, &file),
            Err(_) if files.newest < file.number => files.prepared = Some(file),
            // The next start finds the file.
            Err(_) => {}
        }
        #[cfg(debug_assertions)]
        files.check_invariants();
        renamed
    }

    /// Prepares the next file, so that the committer does not have to.
    pub fn prepare_ahead(&self, scheduler: &DiskScheduler) -> io::Result<()> {
        self.retire_unwritten()?;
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
            // An attempt would briefly take all the free space, and other writers need some of it.
            return Err(io::ErrorKind::StorageFull.into());
        }
        let prepared = self.folder.prepare(number, spare.as_ref(), Some(scheduler));
        let mut files = self.files.lock();
        let outcome = match prepared {
            // The committer has already used a higher number: groups in this file would be read out of
            // order.
            Ok(file) if files.newest > number => retire(&self.folder, &mut files, &file),
            Ok(file) => {
                files.prepared = Some(file);
                Ok(())
            }
            Err(e) => {
                keep_spare(&self.folder, &mut files, spare);
                Err(e)
            }
        };
        #[cfg(debug_assertions)]
        files.check_invariants();
        outcome
    }

    /// Files below `first_needed` become spares, at most `spares_max`. The rest goes to `remove`, and so do
    /// files of more than the usual length.
    pub fn recycle(
        &self,
        first_needed: u64,
        spares_max: usize,
        remove: impl Fn(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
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
                None => remove(&path),
            };
            let spare = match freed {
                Ok(()) => spare,
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Err(error) => return Err(error),
            };
            let mut files = self.files.lock();
            files.used.pop_front();
            files
                .spares
                .extend(spare.map(|path| written_spare(&self.folder, path)));
            #[cfg(debug_assertions)]
            files.check_invariants();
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
            Vec::from_iter(spares.drain(..count as usize))
        };
        for SpareFile { path, .. } in surplus {
            if let Err(error) = self.folder.fs.remove_file(&path) {
                warn!(path = %path.display(), %error, "could not remove a spare write-ahead file");
            }
        }
    }
}

/// `None` for a number that no run can have reached, and that could overflow when incremented.
fn spare_number(path: &Path) -> Option<u64> {
    let number: i64 = path.file_stem()?.to_str()?.parse().ok()?;
    number.try_into().ok()
}

fn prepare_next(folder: &WalDirectory, files: &mut PooledFiles) -> io::Result<WalFile> {
    let spare = files.spares.pop();
    let prepared = folder.prepare(files.next_number, spare.as_ref(), None);
    match prepared {
        Ok(_) => files.next_number += 1,
        Err(_) => keep_spare(folder, files, spare),
    }
    prepared
}

/// Returns a spare to the pool after a failed preparation, unless that had to remove it.
fn keep_spare(folder: &WalDirectory, files: &mut PooledFiles, spare: Option<SpareFile>) {
    let spare = spare.filter(|spare| folder.fs.exists(&spare.path));
    files.spares.extend(spare);
    #[cfg(debug_assertions)]
    files.check_invariants();
}

/// A spare whose blocks were all written. For a file of an earlier run this is an assumption, which
/// affects only speed.
fn written_spare(folder: &WalDirectory, path: PathBuf) -> SpareFile {
    SpareFile {
        path,
        written_bytes: folder.file_bytes,
    }
}

/// Makes a file without groups a spare.
fn retire(folder: &WalDirectory, files: &mut PooledFiles, file: &WalFile) -> io::Result<()> {
    let path = files.name_spare(folder);
    folder.fs.rename(&folder.path(file.number), &path)?;
    files.add_spare(path, file);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::window::WalWrite;
    use crate::vfs::{Fault, SimFs, Vfs, is_shortage};
    use crate::wal::active::ActiveWalRecorder;
    use crate::wal::writer::WalWriter;
    use std::time::Duration;

    const FILE_BYTES: u64 = 64 << 10;

    fn idle() -> DiskScheduler {
        DiskScheduler::new(crate::Pump::Manual)
    }

    fn folder(fs: Arc<dyn Vfs>) -> WalDirectory {
        let dir = PathBuf::from("/data/wal");
        fs.create_dir_all(&dir).unwrap();
        WalDirectory {
            fs,
            dir,
            disk: 7,
            file_bytes: FILE_BYTES,
        }
    }

    /// The record of the active file is on a file system of its own, so that the tests count only WAL files.
    fn writer(folder: &Arc<WalDirectory>) -> WalWriter {
        let (fs, root): (Arc<dyn Vfs>, _) = (Arc::new(SimFs::new(1)), Path::new("/data"));
        fs.create_dir_all(root).unwrap();
        let recorder = ActiveWalRecorder::open(&fs, root, folder.disk).unwrap();
        WalWriter::new(folder.clone(), recorder, 1)
    }

    /// The maintenance thread and the committer each try to get the next file.
    fn both_try(folder: &Arc<WalDirectory>, pool: &WalFilePool) -> [io::Error; 2] {
        let mut wal = writer(folder);
        let ahead = pool.prepare_ahead(&idle()).unwrap_err();
        [ahead, wal.ensure_space(100, pool).unwrap_err()]
    }

    #[test]
    fn a_file_that_does_not_fit_is_removed() {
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
        retire(&folder, &mut pool.files.lock(), &prepared).unwrap();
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
    fn a_written_spare_is_used_before_a_file_whose_zeroing_was_given_up() {
        let folder = Arc::new(folder(Arc::new(SimFs::new(1))));
        let pool = WalFilePool::new(folder.clone(), 1, Vec::new(), Vec::new());
        let next_is_unwritten = || {
            let mut wal = writer(&folder);
            wal.ensure_space(4_096, &pool).unwrap();
            wal.reaches_unwritten_blocks(4_096)
        };
        let busy = idle();
        busy.record(&WalWrite {
            took: Duration::from_millis(5),
            bytes: 4 << 20,
            light_bytes: 0,
            beside_bulk: false,
        });
        for _ in 0..2 {
            pool.prepare_ahead(&busy).unwrap();
            assert!(next_is_unwritten());
        }
        pool.prepare_ahead(&busy).unwrap();
        pool.recycle(2, 4, |_| unreachable!()).unwrap();
        pool.prepare_ahead(&busy).unwrap();
        assert!(!next_is_unwritten(), "the first file is used again");
        pool.prepare_ahead(&idle()).unwrap();
        assert!(!next_is_unwritten(), "the replaced file is zeroed now");
        assert_eq!(folder.fs.read_dir(&folder.dir).unwrap().len(), 3);
    }

    #[test]
    fn a_new_spare_does_not_replace_one_of_an_earlier_run() {
        let fs = SimFs::new(1);
        let folder = Arc::new(folder(Arc::new(fs.clone())));
        let (mut used, mut spares) = (Vec::new(), Vec::new());
        // The second run recycles more files than it starts, so its spares have numbers above all WAL files.
        for (next_number, new_files, first_needed) in [(1, 4, 1), (5, 0, 3), (5, 0, 5)] {
            let pool = WalFilePool::new(folder.clone(), next_number, used, spares);
            for _ in 0..new_files {
                pool.take_file(100).unwrap();
            }
            pool.recycle(first_needed, 4, |_| unreachable!()).unwrap();
            let files = pool.files.lock();
            used = files.used.iter().copied().collect();
            spares = files.spares.iter().map(|s| s.path.clone()).collect();
        }
        assert_eq!((fs.files().len(), spares.len()), (4, 4));
    }

    #[cfg(debug_assertions)]
    fn check_after(bug: fn(&mut PooledFiles)) {
        let folder = Arc::new(folder(Arc::new(SimFs::new(1))));
        let pool = WalFilePool::new(folder, 1, Vec::new(), Vec::new());
        for _ in 0..2 {
            pool.take_file(100).unwrap();
        }
        pool.prepare_ahead(&idle()).unwrap();
        let mut files = pool.files.lock();
        bug(&mut files);
        files.check_invariants();
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "in the order of their numbers")]
    fn recycling_the_newest_file_is_detected() {
        check_after(|files| _ = files.used.pop_back());
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "follows all that were written")]
    fn an_overtaken_prepared_file_is_detected() {
        check_after(|files| files.prepared.as_mut().unwrap().number = 1);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "assigned twice")]
    fn a_reused_file_number_is_detected() {
        check_after(|files| files.next_number -= 1);
    }

    #[test]
    fn the_committer_need_not_wait_while_old_files_go() {
        let fs = SimFs::new(1);
        let folder = Arc::new(folder(Arc::new(fs.clone())));
        let pool = WalFilePool::new(folder.clone(), 1, Vec::new(), Vec::new());
        for _ in 0..3 {
            let mut wal = writer(&folder);
            wal.ensure_space(100, &pool).unwrap();
        }
        let next_spare = || {
            let pool = pool.files.try_lock_for(Duration::from_secs(30));
            pool.expect("nobody holds it while the disk hangs")
                .next_spare
        };
        let before = next_spare();
        std::thread::scope(|scope| {
            let hangs = fs.hang();
            let recycling = scope.spawn(|| pool.recycle(3, 1, |path| fs.remove_file(path)));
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
