//! Takes new certificates from their files while the broker runs.
//!
//! Promise: new connections get what the files held a few seconds ago; old ones go on. The contents are compared, and not
//! the files' times: orchestrators swap a link above them.

use super::material::{Contents, Material, TlsError};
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

/// Looks after the files. There is one.
#[derive(Debug)]
pub struct Keeper {
    files: TlsFiles,
    live: watch::Sender<Arc<Material>>,
}

impl Keeper {
    /// # Errors
    /// If the files cannot be used.
    pub fn open(files: TlsFiles) -> Result<(Self, Certificates), TlsError> {
        let material = Material::read(&files)?;
        for warning in &material.warnings {
            warn!("{warning}");
        }
        info!(names = ?material.names, days_left = seconds_left(&material) / 86_400, "TLS is on");
        let (live, reader) = watch::channel(Arc::new(material));
        Ok((Self { files, live }, Certificates(reader)))
    }

    /// Looks until the broker stops. `validate` gets the material in use and its replacement, and may refuse the latter.
    pub async fn follow(self, validate: impl Fn(&Material, &Material) -> Result<(), TlsError>) {
        let mut refused: Option<TlsError> = None;
        for look in 0_u64.. {
            let now = self.live.borrow().clone();
            let left = seconds_left(&now);
            metrics::tls_certificate_left(left as f64);
            if left < EXPIRES_SOON && look % LOOKS_PER_WARNING == 0 {
                let days = left / 86_400;
                warn!(names = ?now.names, days, "this broker's certificate is about to expire, or has");
            }
            tokio::time::sleep(LOOK_EVERY).await;
            let loaded = match self.look(&now).await {
                Ok(Some(new)) => validate(&now, &new).map(|()| Some(new)),
                other => other,
            };
            if loaded.is_err() {
                self.reload_ca(&now).await;
            }
            match loaded {
                Ok(None) => refused = None,
                Ok(Some(new)) => {
                    // Publish first: the log line and the metric imply that the new certificate is in use.
                    let new = Arc::new(new);
                    self.live.send_replace(new.clone());
                    info!(names = ?new.names, days_left = seconds_left(&new) / 86_400, "a new certificate is in use");
                    for warning in &new.warnings {
                        warn!("{warning}");
                    }
                    metrics::tls_reloaded(true);
                    refused = None;
                }
                // A key and its certificate may be written one after the other: what is wrong twice is said.
                Err(why) if refused.as_ref() == Some(&why) => {}
                Err(why) => {
                    error!(%why, "the new certificate cannot be used; the old one stays in use");
                    metrics::tls_reloaded(false);
                    refused = Some(why);
                }
            }
        }
    }

    /// Applies a changed `tls.ca_file` to the certificate in use: a refused certificate must not keep
    /// a removed CA trusted.
    async fn reload_ca(&self, current: &Material) {
        let files = self.files.clone();
        let read = tokio::task::spawn_blocking(move || Contents::read(&files)).await;
        if let Ok(Ok(read)) = read
            && let contents = current.contents.with_ca_of(read)
            && contents != current.contents
            && let Ok(material) = Material::new(&self.files, contents)
        {
            info!("a new tls.ca_file is in use, with the previous certificate");
            self.live.send_replace(Arc::new(material));
        }
    }

    async fn look(&self, now: &Material) -> Result<Option<Material>, TlsError> {
        let files = self.files.clone();
        let read = tokio::task::spawn_blocking(move || {
            let contents = Contents::read(&files)?;
            Ok((files, contents))
        });
        let (files, contents) = read.await.unwrap_or_else(|why| {
            let path = self.files.cert.clone();
            let why = why.to_string();
            Err(TlsError { path, why })
        })?;
        match contents == now.contents {
            true => Ok(None),
            false => Material::new(&files, contents).map(Some),
        }
    }
}

/// Seconds until a certificate expires.
fn seconds_left(material: &Material) -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |d| i64::try_from(d.as_secs()).unwrap_or(i64::MAX));
    material.expires.saturating_sub(now)
}
