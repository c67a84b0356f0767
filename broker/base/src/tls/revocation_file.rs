//! The file `tls.crl_file`, and the copy of its last usable contents in the data directory.
//!
//! Revocation never fails open: while the file is unusable, the previous lists stay in force, also after a restart. So does the
//! base of a delta list that has replaced it. All methods block.

use super::contents::TlsError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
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
    /// The last usable contents, and their lists.
    contents: Arc<[u8]>,
    parsed: Arc<RevocationLists>,
    is_saved: bool,
    /// The lists in force.
    pub lists: Arc<RevocationLists>,
    /// Why `lists` may differ from the file, or from the saved copy.
    pub error: Option<TlsError>,
    /// Why the file's lists may miss revocations.
    pub gaps: Vec<TlsError>,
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
            parsed: Arc::default(),
            is_saved: false,
            lists: Arc::default(),
            error: None,
            gaps: Vec::new(),
        };
        if let Err(error) = file.load(path, trusted) {
            // The copy was checked against the CAs of its time.
            file.load(&data_dir.join(SAVED_COPY), &[])
                .map_err(|_| error.clone())?;
            (file.is_saved, file.error) = (true, Some(error));
        }
        file.find_gaps(trusted);
        Ok(file)
    }

    /// `may_save` is false until the broker has locked the data directory.
    pub fn reload(&mut self, trusted: &[CertificateDer<'_>], may_save: bool) {
        self.error = self.load(&self.path.clone(), trusted).err();
        self.find_gaps(trusted);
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
        let parsed = Arc::new(lists);
        self.lists = match parsed.lacks_base() {
            true => Arc::new(parsed.with_bases_from(&*self.earlier_lists()?)),
            false => parsed.clone(),
        };
        (self.contents, self.parsed, self.is_saved) = (contents.into(), parsed, false);
        Ok(())
    }

    /// The lists in force, or at the start those of the saved copy.
    fn earlier_lists(&self) -> Result<Arc<RevocationLists>, TlsError> {
        if !self.contents.is_empty() {
            return Ok(self.lists.clone());
        }
        let path = self.data_dir.join(SAVED_COPY);
        let unusable = |why: &dyn std::fmt::Display| {
            let remedy = "tls.crl_file has a delta list without its base, which only this copy may hold: add the base list to the file";
            TlsError::new(&path, format!("{why}; {remedy}"))
        };
        match read_file(&path) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Arc::default()),
            Err(why) => Err(unusable(&why)),
            Ok(copy) => RevocationLists::parse(&copy)
                .map(Arc::new)
                .map_err(|why| unusable(&why)),
        }
    }

    fn find_gaps(&mut self, trusted: &[CertificateDer<'_>]) {
        let gaps = self.parsed.gaps(trusted).into_iter();
        self.gaps = gaps.map(|gap| TlsError::new(&self.path, gap)).collect();
    }

    /// Each attempt writes a new file, so it does not depend on an earlier fsync that failed.
    fn save(&self) -> io::Result<()> {
        let copy = self.data_dir.join(SAVED_COPY);
        let temporary = copy.with_extension("new");
        let mut file = File::create(&temporary)?;
        if Arc::ptr_eq(&self.lists, &self.parsed) {
            file.write_all(&self.contents)?;
        } else {
            for list in self.lists.encoded() {
                let lines: Vec<_> = list.chunks(48).map(|line| BASE64.encode(line)).collect();
                let body = lines.join("\n");
                file.write_all(
                    format!("-----BEGIN X509 CRL-----\n{body}\n-----END X509 CRL-----\n")
                        .as_bytes(),
                )?;
            }
        }
        file.sync_data()?;
        fs::rename(temporary, copy)?;
        File::open(&self.data_dir)?.sync_all()
    }
}
