//! The file `tls.crl_file`, and the copy of its last usable contents in the data directory.
//!
//! Revocation never fails open: while the file is unusable, the previous lists stay in force, also after a restart. All methods block.

use super::contents::TlsError;
use logd_crypto::{RevocationLists, read_file};
use rustls::pki_types::CertificateDer;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const SAVED_COPY: &str = "revocation-lists";

#[derive(Debug, Clone)]
pub(super) struct RevocationFile {
    path: PathBuf,
    data_dir: PathBuf,
    /// The bytes from which `lists` was parsed.
    contents: Arc<[u8]>,
    is_saved: bool,
    pub lists: Arc<RevocationLists>,
    /// Why `lists` may differ from the file, or from the saved copy.
    pub error: Option<TlsError>,
}

impl RevocationFile {
    /// Falls back to the saved copy.
    pub fn open(
        path: &Path,
        data_dir: &Path,
        trusted: &[CertificateDer<'_>],
    ) -> Result<Self, TlsError> {
        let mut file = Self {
            path: path.to_owned(),
            data_dir: data_dir.to_owned(),
            contents: Arc::default(),
            is_saved: false,
            lists: Arc::default(),
            error: None,
        };
        if let Err(error) = file.load(path, trusted) {
            // The copy was checked against the CAs of its time.
            file.load(&data_dir.join(SAVED_COPY), &[])
                .map_err(|_| error.clone())?;
            (file.is_saved, file.error) = (true, Some(error));
        }
        Ok(file)
    }

    /// `may_save` is false until the broker has locked the data directory.
    pub fn reload(&mut self, trusted: &[CertificateDer<'_>], may_save: bool) {
        self.error = self.load(&self.path.clone(), trusted).err();
        if may_save && !self.is_saved {
            match self.save() {
                Ok(()) => self.is_saved = true,
                Err(why) => self.error = Some(TlsError::new(&self.data_dir.join(SAVED_COPY), why)),
            }
        }
    }

    fn load(&mut self, path: &Path, trusted: &[CertificateDer<'_>]) -> Result<(), TlsError> {
        let contents = read_file(path).map_err(|why| TlsError::new(path, why))?;
        if !contents.is_empty() && contents == *self.contents {
            return Ok(());
        }
        let lists = RevocationLists::parse(&contents).map_err(|why| TlsError::new(path, why))?;
        lists
            .check_signatures(trusted)
            .map_err(|why| TlsError::new(path, why))?;
        (self.contents, self.lists, self.is_saved) = (contents.into(), Arc::new(lists), false);
        Ok(())
    }

    /// Each attempt writes a new file, so it does not depend on an earlier fsync that failed.
    fn save(&self) -> io::Result<()> {
        let copy = self.data_dir.join(SAVED_COPY);
        let temporary = copy.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&self.contents)?;
        file.sync_data()?;
        fs::rename(temporary, copy)?;
        File::open(&self.data_dir)?.sync_all()
    }
}
