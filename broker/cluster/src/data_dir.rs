//! The small files that this crate keeps in the data directory, beside those of the storage engine.

use logd_storage::vfs::{OpenFlags, RealFs, Vfs};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A data directory and its file system. All methods block.
#[derive(Debug, Clone)]
pub struct DataDir {
    pub fs: Arc<dyn Vfs>,
    pub root: PathBuf,
}

impl DataDir {
    /// A directory of the operating system.
    pub fn local(root: &Path) -> Self {
        Self {
            fs: Arc::new(RealFs),
            root: root.to_owned(),
        }
    }

    /// `None` if the file does not exist.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        let how = OpenFlags {
            read: true,
            ..OpenFlags::default()
        };
        let file = match self.fs.open(path, how) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let (mut bytes, len) = (Vec::new(), file.len()? as usize);
        bytes.try_reserve_exact(len)?;
        bytes.resize(len, 0);
        file.read_exact_at(&mut bytes, 0)?;
        Ok(Some(bytes))
    }

    /// Replaces a file atomically and durably.
    pub(crate) fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = path.with_added_extension("new");
        let how = OpenFlags {
            write: true,
            create: true,
            truncate: true,
            ..OpenFlags::default()
        };
        let file = self.fs.open(&temporary, how)?;
        file.write_all_at(&[IoSlice::new(bytes)], 0)?;
        file.sync_data()?;
        self.fs.rename(&temporary, path)?;
        self.fs.sync_dir(path.parent().unwrap_or(&self.root))
    }
}
