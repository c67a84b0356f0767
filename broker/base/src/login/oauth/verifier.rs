//! Keeps the key set current, and validates tokens against it.

use super::fetch::{JwksSource, OAuthSetupError};
use super::keys::{KeyError, KeySet};
use super::ring_provider;
use super::token::{TokenError, ValidToken, validate};
use crate::backoff::Backoff;
use crate::config::start::OAuthConfig;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// The pause between two loads, however many tokens have unknown keys.
const RELOAD_PAUSE: Duration = Duration::from_secs(2);

/// After a failure, the delay doubles from `RELOAD_PAUSE` up to this.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// How long a token with an unknown key waits for a load. Shorter than the deadline of a login.
const RELOAD_WAIT: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
struct LoadState {
    keys: Arc<KeySet>,
    /// Counts of loads. They differ while one is running.
    started: u64,
    finished: u64,
    /// Why the last load failed.
    failure: Option<String>,
}

#[derive(Debug)]
pub struct TokenVerifier {
    config: OAuthConfig,
    state: watch::Receiver<LoadState>,
    reload: Arc<Notify>,
}

/// The background task of a [`TokenVerifier`].
pub struct JwksRefresher {
    source: JwksSource,
    interval: Duration,
    state: watch::Sender<LoadState>,
    reload: Arc<Notify>,
}

impl TokenVerifier {
    /// Does not contact the provider, so a broker starts while it is down.
    ///
    /// # Errors
    /// If a local file that the settings name is unusable.
    pub fn new(config: &OAuthConfig) -> Result<(Self, JwksRefresher), OAuthSetupError> {
        ring_provider::install_unless_present();
        let (source, keys) = JwksSource::open(config)?;
        let (sender, state) = watch::channel(LoadState {
            keys: Arc::new(keys),
            ..LoadState::default()
        });
        let reload = Arc::new(Notify::new());
        let refresher = JwksRefresher {
            source,
            interval: config.refresh,
            state: sender,
            reload: reload.clone(),
        };
        let verifier = Self {
            config: config.clone(),
            state,
            reload,
        };
        Ok((verifier, refresher))
    }

    /// A token's key counts as unknown only after a load that began after the token arrived. Clients treat a rejection as
    /// final, so a new key must not be rejected for being new.
    ///
    /// # Errors
    /// If the token is invalid, or its key cannot be loaded.
    pub async fn verify(&self, token: &str) -> Result<ValidToken, TokenError> {
        let mut state = self.state.clone();
        let earlier_loads = state.borrow().started;
        let reloading = async {
            // The key set that lacked the token's key. It is not tried twice.
            let mut missed: Option<(Arc<KeySet>, TokenError)> = None;
            loop {
                let (keys, is_fresh, failure) = {
                    let state = state.borrow_and_update();
                    let is_fresh = state.finished > earlier_loads;
                    (state.keys.clone(), is_fresh, state.failure.clone())
                };
                let error = match missed.take() {
                    Some((tried, error)) if Arc::ptr_eq(&tried, &keys) => error,
                    _ => match validate(token, &keys, &self.config, unix_time()) {
                        Err(
                            error @ (TokenError::UnknownKey(_)
                            | TokenError::UnusableKey(..)
                            | TokenError::NoMatchingKey),
                        ) => error,
                        result => return Some(result),
                    },
                };
                if is_fresh {
                    return Some(Err(failure.map_or(error, TokenError::KeysUnavailable)));
                }
                missed = Some((keys, error));
                if state.borrow().started == earlier_loads {
                    self.reload.notify_one();
                }
                state.changed().await.ok()?;
            }
        };
        let result = timeout(RELOAD_WAIT, reloading).await.ok().flatten();
        result.unwrap_or_else(|| Err(TokenError::KeysUnavailable("no response yet".into())))
    }
}

fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl JwksRefresher {
    /// Never returns.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut backoff = Backoff::new(RELOAD_PAUSE * 2, RETRY_DELAY_MAX);
            loop {
                self.state.send_modify(|state| state.started += 1);
                let loaded = self.source.load().await;
                self.log(&loaded);
                let delay = match loaded {
                    Ok(_) => {
                        backoff.reset();
                        self.interval
                    }
                    Err(_) => backoff.advance().min(self.interval),
                };
                self.state.send_modify(|state| {
                    state.finished += 1;
                    state.failure = loaded.map(|keys| state.keys = Arc::new(keys)).err();
                });
                let pause = RELOAD_PAUSE.min(delay);
                sleep(pause).await;
                timeout(delay - pause, self.reload.notified()).await.ok();
            }
        })
    }

    /// Logs only changes.
    fn log(&self, loaded: &Result<KeySet, String>) {
        let (before, jwks) = (self.state.borrow(), self.source.location());
        let was_loaded = before.finished > 0 && before.failure.is_none();
        for key in loaded.iter().flat_map(|keys| &keys.skipped) {
            match key.reason {
                _ if was_loaded && before.keys.skipped.contains(key) => {}
                KeyError::NotForSignatures => info!(%jwks, "oauth.jwks: {key}"),
                _ => warn!(%jwks, "oauth.jwks: {key}"),
            }
        }
        match loaded {
            Err(error) if before.failure.as_ref() == Some(error) => {}
            Err(error) => {
                let keys = before.keys.usable.len();
                warn!(%jwks, error, keys, "oauth.jwks cannot be loaded; keeping the previous keys and retrying");
            }
            Ok(keys) if was_loaded && keys.ids() == before.keys.ids() => {}
            Ok(keys) if keys.usable.is_empty() => {
                warn!(%jwks, "oauth.jwks has no usable signing key, so all tokens are rejected");
            }
            Ok(keys) => {
                info!(%jwks, key_ids = ?keys.ids(), "loaded the signing keys for OAUTHBEARER")
            }
        }
    }
}
