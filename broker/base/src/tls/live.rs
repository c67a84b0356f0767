//! Takes new certificates from their files while the broker runs.
//!
//! Promise: new connections get what the files held a few seconds ago; old ones go on. The contents are compared, and not
//! the files' times: orchestrators swap a link above them.

use super::contents::{Contents, TlsError};
use super::material::Material;
use crate::config::start::TlsFiles;
use crate::metrics;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tracing::{error, info, warn};

const LOOK_EVERY: Duration = Duration::from_secs(10);

/// From here on each look is a line in the log.
const EXPIRES_SOON: i64 = 7 * 86_400;

/// Expiry is said this often.
const LOOKS_PER_WARNING: u64 = 360;

/// The certificates, to use. Clones see the same.
#[derive(Debug, Clone)]
pub struct Certificates(watch::Receiver<Arc<Material>>);

impl Certificates {
    pub fn now(&self) -> Arc<Material> {
        self.0.borrow().clone()
    }
}

/// Reloads the files of the broker and of its listeners. There is one.
#[derive(Debug, Default)]
pub struct Keeper {
    watched: Vec<WatchedFiles>,
}

#[derive(Debug)]
struct WatchedFiles {
    files: TlsFiles,
    live: watch::Sender<Arc<Material>>,
    /// Why the last reload failed, so that it is logged once.
    refused: Option<TlsError>,
}

impl Keeper {
    /// Loads a set of files, and from now on reloads it.
    ///
    /// # Errors
    /// If the files cannot be used.
    pub fn open(&mut self, files: &TlsFiles) -> Result<Certificates, TlsError> {
        let material = Material::read(files)?;
        announce("TLS is on", files, &material);
        let (live, reader) = watch::channel(Arc::new(material));
        self.watched.push(WatchedFiles {
            files: files.clone(),
            live,
            refused: None,
        });
        Ok(Certificates(reader))
    }

    /// Looks until the broker stops. `validate` gets the material in use and its replacement, and may refuse the latter.
    pub async fn follow(
        mut self,
        validate: impl Fn(&TlsFiles, &Material, &Material) -> Result<(), TlsError>,
    ) {
        for look in 0_u64.. {
            let left = self
                .watched
                .iter()
                .map(|watched| watched.check_expiry(look));
            let Some(least) = left.min() else { return };
            metrics::tls_certificate_left(least as f64);
            tokio::time::sleep(LOOK_EVERY).await;
            for watched in &mut self.watched {
                watched.reload(&validate).await;
            }
        }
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
        &mut self,
        validate: &impl Fn(&TlsFiles, &Material, &Material) -> Result<(), TlsError>,
    ) {
        let now = self.live.borrow().clone();
        let loaded = match self.load_if_changed(&now, Contents::read).await {
            Ok(Some(new)) => validate(&self.files, &now, &new).map(|()| Some(new)),
            other => other,
        };
        match loaded {
            Ok(None) => self.refused = None,
            Ok(Some(new)) => {
                // Publish first: the log line and the metric imply that the new certificate is in use.
                let new = Arc::new(new);
                self.live.send_replace(new.clone());
                announce("a new certificate is in use", &self.files, &new);
                metrics::tls_reloaded(true);
                self.refused = None;
            }
            Err(why) => {
                self.reload_ca(&now).await;
                if self.refused.as_ref() != Some(&why) {
                    let listener = self.files.listener.as_deref();
                    error!(listener, %why, "the new certificate cannot be used; the old one stays in use");
                    metrics::tls_reloaded(false);
                    self.refused = Some(why);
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
        let (files, current) = (self.files.clone(), current.contents.clone());
        let loading = tokio::task::spawn_blocking(move || match read(&files)? {
            contents if contents == current => Ok(None),
            contents => Material::new(&files, contents).map(Some),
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
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |d| i64::try_from(d.as_secs()).unwrap_or(i64::MAX));
    material.expires.saturating_sub(now)
}
