//! Reloads certificates and revocation lists from their files while the broker runs.
//!
//! New connections get what the files held a few seconds ago. Open ones continue, unless their peer's certificate is revoked.
//! The contents are compared, and not the files' times, because orchestrators swap a link above them.

use super::certificates::Certificates;
use super::contents::{Contents, TlsError};
use super::material::Material;
use super::revocation_file::RevocationFile;
use crate::config::start::TlsFiles;
use crate::metrics;
use rustls::pki_types::CertificateDer;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tracing::{error, info, warn};

const LOOK_EVERY: Duration = Duration::from_secs(10);

/// From here on each look is a line in the log.
const EXPIRES_SOON: i64 = 7 * 86_400;

/// Expiry is said this often.
const LOOKS_PER_WARNING: u64 = 360;

/// Owns the files of the broker and of its listeners. A broker has one.
#[derive(Debug, Default)]
pub struct CertificateReloader {
    watched: Vec<WatchedFiles>,
    revocation_file: Option<RevocationFile>,
    /// Why `tls.crl_file` could not be reloaded.
    revocation_error: watch::Sender<Option<TlsError>>,
    /// Why its lists may miss revocations.
    revocation_gaps: watch::Sender<Vec<TlsError>>,
}

#[derive(Debug)]
struct WatchedFiles {
    files: TlsFiles,
    live: watch::Sender<Arc<Material>>,
    /// Why the last reload failed.
    refused: watch::Sender<Option<TlsError>>,
}

impl CertificateReloader {
    /// Loads a set of files, and from now on reloads it.
    ///
    /// # Errors
    /// If the files cannot be used.
    pub fn open(&mut self, files: &TlsFiles) -> Result<Certificates, TlsError> {
        let material = Material::read(files)?;
        announce("TLS is on", files, &material);
        let watched = WatchedFiles {
            files: files.clone(),
            live: watch::Sender::new(Arc::new(material)),
            refused: watch::Sender::default(),
        };
        let certificates = Certificates {
            listener: files.listener.clone(),
            live: watched.live.subscribe(),
            reload_error: watched.refused.subscribe(),
            revocation_error: self.revocation_error.subscribe(),
            revocation_gaps: self.revocation_gaps.subscribe(),
            clients: Arc::default(),
        };
        self.watched.push(watched);
        Ok(certificates)
    }

    /// Applies `tls.crl_file` to all sets of files that are open. No port may serve before this.
    ///
    /// # Errors
    /// If the file cannot be used, and the data directory has no earlier copy.
    pub fn open_revocation_lists(&mut self, path: &Path, data_dir: &Path) -> Result<(), TlsError> {
        let file = RevocationFile::open(path, data_dir, &self.trusted())?;
        self.apply_revocations(file)
    }

    /// Reloads until the broker stops. `validate` gets the material in use and its replacement, and may refuse the latter.
    /// `has_data_dir` turns true once the broker may write to its data directory.
    pub async fn follow(
        mut self,
        mut has_data_dir: watch::Receiver<bool>,
        validate: impl Fn(&TlsFiles, &Material, &Material) -> Result<(), TlsError>,
    ) {
        for look in 0_u64.. {
            let left = self
                .watched
                .iter()
                .map(|watched| watched.check_expiry(look));
            let Some(least) = left.min() else { return };
            metrics::tls_certificate_left(least as f64);
            self.check_revocation_lists(look);
            tokio::select! {
                () = tokio::time::sleep(LOOK_EVERY) => {}
                Ok(()) = has_data_dir.changed() => {}
            }
            for watched in &self.watched {
                watched.reload(&validate).await;
            }
            let may_save = *has_data_dir.borrow();
            if let Err(why) = self.reload_revocations(may_save).await {
                error!(%why, "the revocation lists could not be applied");
                self.revocation_error.send_replace(Some(why));
            }
        }
    }

    fn trusted(&self) -> Vec<CertificateDer<'static>> {
        self.watched
            .iter()
            .flat_map(|watched| watched.live.borrow().trusted().to_vec())
            .collect()
    }

    async fn reload_revocations(&mut self, may_save: bool) -> Result<(), TlsError> {
        let Some(mut file) = self.revocation_file.clone() else {
            return Ok(());
        };
        let trusted = self.trusted();
        let loading = tokio::task::spawn_blocking(move || {
            file.reload(&trusted, may_save);
            file
        });
        let file = loading
            .await
            .map_err(|why| TlsError::new(Path::new("tls.crl_file"), why))?;
        self.apply_revocations(file)
    }

    fn apply_revocations(&mut self, file: RevocationFile) -> Result<(), TlsError> {
        if self
            .revocation_file
            .as_ref()
            .is_none_or(|before| !Arc::ptr_eq(&before.lists, &file.lists))
        {
            for watched in &self.watched {
                let material = watched
                    .live
                    .borrow()
                    .with_revocations(&watched.files, file.lists.clone())?;
                if material.revokes(&material.chain) {
                    let setting = watched.files.setting("cert_file");
                    error!(
                        "this broker's own certificate in {setting} is revoked: issue one for a new key"
                    );
                }
                watched.live.send_replace(Arc::new(material));
            }
            let issuers: Vec<_> = file
                .lists
                .lists()
                .iter()
                .map(|list| list.issuer())
                .collect();
            info!(?issuers, "revocation lists are in force");
            let withdrawn = self
                .revocation_file
                .as_ref()
                .map_or(0, |before| before.lists.withdrawn_in(&file.lists));
            if withdrawn > 0 {
                warn!(
                    withdrawn,
                    "tls.crl_file lacks entries that it had before; unless their certificates have expired, they are valid again"
                );
            }
        }
        if self.revocation_error.send_replace(file.error.clone()) != file.error
            && let Some(why) = &file.error
        {
            error!(%why, "the revocation lists cannot be reloaded or saved; the last usable ones stay in force");
        }
        if self.revocation_gaps.send_replace(file.gaps.clone()) != file.gaps {
            for why in &file.gaps {
                error!(%why, "a revoked certificate may be admitted");
            }
        }
        self.revocation_file = Some(file);
        Ok(())
    }

    fn check_revocation_lists(&self, look: u64) {
        let lists = self
            .revocation_file
            .iter()
            .flat_map(|file| file.lists.lists());
        let expired: Vec<_> = lists
            .filter(|list| list.next_update().is_some_and(|at| at < unix_seconds()))
            .map(|list| list.issuer())
            .collect();
        if !expired.is_empty() && look.is_multiple_of(LOOKS_PER_WARNING) {
            warn!(issuers = ?expired, "revocation lists in tls.crl_file have expired; they stay in force, but may lack newer revocations");
        }
        metrics::set_tls_revocation_problems(
            !expired.is_empty(),
            !self.revocation_gaps.borrow().is_empty(),
            self.revocation_error.borrow().is_some(),
        );
    }
}

impl WatchedFiles {
    /// Returns the seconds that are left.
    fn check_expiry(&self, look: u64) -> i64 {
        let now = self.live.borrow().clone();
        let left = seconds_left(&now);
        if left < EXPIRES_SOON && look.is_multiple_of(LOOKS_PER_WARNING) {
            let (listener, days) = (self.files.listener.as_deref(), left / 86_400);
            warn!(listener, names = ?now.names, days, "this broker's certificate is about to expire, or has");
        }
        left
    }

    async fn reload(
        &self,
        validate: &impl Fn(&TlsFiles, &Material, &Material) -> Result<(), TlsError>,
    ) {
        let now = self.live.borrow().clone();
        let loaded = match self.load_if_changed(&now, Contents::read).await {
            Ok(Some(new)) => validate(&self.files, &now, &new).map(|()| Some(new)),
            other => other,
        };
        match loaded {
            Ok(None) => drop(self.refused.send_replace(None)),
            Ok(Some(new)) => {
                // Publish first: the log line and the metric imply that the new certificate is in use.
                let new = Arc::new(new);
                self.live.send_replace(new.clone());
                announce("a new certificate is in use", &self.files, &new);
                metrics::tls_reloaded(true);
                self.refused.send_replace(None);
            }
            Err(why) => {
                self.reload_ca(&now).await;
                if self.refused.send_replace(Some(why.clone())).as_ref() != Some(&why) {
                    let listener = self.files.listener.as_deref();
                    error!(listener, %why, "the new certificate cannot be used; the old one stays in use");
                    metrics::tls_reloaded(false);
                }
            }
        }
    }

    /// Applies a changed CA file to the certificate in use: a refused certificate must not keep a removed CA trusted.
    async fn reload_ca(&self, current: &Material) {
        let contents = current.contents.clone();
        let loaded = self.load_if_changed(current, |files| contents.with_current_ca(files));
        if let Ok(Some(material)) = loaded.await {
            self.live.send_replace(Arc::new(material));
            let ca_file = self.files.setting("ca_file");
            info!("a new {ca_file} is in use, with the previous certificate");
        }
    }

    async fn load_if_changed(
        &self,
        current: &Material,
        read: impl FnOnce(&TlsFiles) -> Result<Contents, TlsError> + Send + 'static,
    ) -> Result<Option<Material>, TlsError> {
        let revocations = current.revocations.clone();
        let (files, current) = (self.files.clone(), current.contents.clone());
        let loading = tokio::task::spawn_blocking(move || match read(&files)? {
            contents if contents == current => Ok(None),
            contents => Material::new(&files, contents, revocations).map(Some),
        });
        let loaded = loading.await;
        loaded.unwrap_or_else(|why| Err(TlsError::new(&self.files.cert, why)))
    }
}

fn announce(event: &str, files: &TlsFiles, material: &Material) {
    let (listener, days_left) = (files.listener.as_deref(), seconds_left(material) / 86_400);
    info!(listener, names = ?material.names, days_left, "{event}");
    for warning in &material.warnings {
        warn!("{warning}");
    }
}

/// Seconds until a certificate expires.
fn seconds_left(material: &Material) -> i64 {
    material.expires.saturating_sub(unix_seconds())
}

fn unix_seconds() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |d| i64::try_from(d.as_secs()).unwrap_or(i64::MAX))
}
