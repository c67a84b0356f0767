//! Connects Kerberos to the broker: reads and reloads the keytab, supplies the clock, and maps principals to users.

use super::StartError;
use crate::config::start::{Config, KerberosConfig, ListenerConfig, SaslMechanism, TlsMode};
use crate::login::{GssapiAcceptor, GssapiExchange, GssapiStep};
use crate::tasks::TaskSupervisor;
use crate::tls::Material;
use futures_util::future::BoxFuture;
use logd_kerberos::{Acceptor, Exchange, KEYTAB_BYTES_MAX, Keytab, LoginError, Randomness, Step};
use logd_service::certified_host;
use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The pause between two reloads, however many tickets have unknown keys.
const RELOAD_PAUSE: Duration = Duration::from_millis(200);

/// Shorter than the deadline of a login.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// About 60 MB when it is full, which takes 7,000 logins a second for five minutes.
const REPLAY_CACHE_ENTRIES: usize = 1 << 21;

/// Loads the keytab, and from now on reloads it.
pub(super) fn start(
    config: &Config,
    kerberos: &KerberosConfig,
    tasks: &mut TaskSupervisor,
) -> Result<Arc<dyn GssapiAcceptor>, StartError> {
    let keys = ServiceKeys::read(kerberos).map_err(StartError::Kerberos)?;
    keys.log();
    for warning in keys.warnings(config) {
        warn!("{warning}");
    }
    let verifier = Arc::new(KerberosVerifier {
        config: kerberos.clone(),
        acceptor: Acceptor::new(kerberos.skew, REPLAY_CACHE_ENTRIES),
        keys: Mutex::new(Arc::new(keys)),
        last_reload: Arc::new(tokio::sync::Mutex::new((Instant::now(), Ok(())))),
    });
    tasks.spawn("kerberos-keytab", &verifier, |verifier| async move {
        let mut previous = Ok(());
        loop {
            sleep(RELOAD_INTERVAL).await;
            let result = verifier.reload().await;
            if let (Err(error), true) = (&result, result != previous) {
                warn!(error, "keeping the previous Kerberos keys");
            }
            previous = result;
        }
    });
    Ok(verifier)
}

/// Returns the warnings for `config check`.
pub(super) fn check(config: &Config, kerberos: &KerberosConfig) -> Result<Vec<String>, StartError> {
    Ok(ServiceKeys::read(kerberos)
        .map_err(StartError::Kerberos)?
        .warnings(config))
}

#[derive(Debug, PartialEq)]
struct ServiceKeys {
    keytab: Keytab,
    default_realm: String,
}

impl ServiceKeys {
    fn read(config: &KerberosConfig) -> Result<Self, String> {
        let path = &config.keytab_file;
        let read = || {
            // Opening a pipe would block.
            if !path.metadata()?.is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            let mut bytes = Vec::new();
            File::open(path)?
                .take(KEYTAB_BYTES_MAX as u64 + 1)
                .read_to_end(&mut bytes)?;
            let keytab = Keytab::parse(&bytes, &config.principals).map_err(io::Error::other)?;
            let mut realms: Vec<&String> = keytab
                .principals()
                .map(|principal| &principal.realm)
                .collect();
            realms.dedup();
            let default_realm = match (&config.default_realm, &realms[..]) {
                (Some(realm), _) | (None, &[realm]) => realm.clone(),
                _ => {
                    return Err(io::Error::other(
                        "it has keys of several realms: set kerberos.default_realm",
                    ));
                }
            };
            Ok(Self {
                keytab,
                default_realm,
            })
        };
        read().map_err(|error| {
            format!(
                "kerberos.keytab_file {} cannot be used: {error}",
                path.display()
            )
        })
    }

    fn log(&self) {
        info!(
            keys = self.keytab.summary(),
            default_realm = self.default_realm,
            "loaded the Kerberos keytab"
        );
    }

    /// Clients ask their KDC for a ticket for the host that they connect to.
    fn warnings(&self, config: &Config) -> Vec<String> {
        let listeners = config
            .kafka
            .listeners
            .iter()
            .filter(|l| l.terms.mechanisms.contains(&SaslMechanism::Gssapi));
        let warnings = listeners.filter_map(|listener| {
            let host = advertised_host(config, listener);
            let mut hosts = self.keytab.principals().filter_map(|principal| principal.components.get(1));
            (!hosts.any(|known| known.eq_ignore_ascii_case(&host))).then(|| {
                format!(
                    "listener {:?} advertises {host}, so Kerberos clients ask for a ticket for SERVICE/{host}, but the \
                     broker has keys only of {}: unless it is an alias of one, add that principal or advertise another host",
                    listener.name,
                    self.keytab.summary()
                )
            })
        });
        let realm = &self.default_realm;
        let foreign_realm = self.keytab.principals().all(|principal| principal.realm != *realm).then(|| {
            format!("the Kerberos rule DEFAULT admits only users of {realm:?}, which is not the keytab's realm: check kerberos.default_realm")
        });
        warnings.chain(foreign_realm).collect()
    }
}

fn advertised_host(config: &Config, listener: &ListenerConfig) -> String {
    if let Some((host, _)) = &listener.advertise {
        return host.clone();
    }
    let files = listener
        .tls
        .as_ref()
        .or(config.tls.as_ref())
        .filter(|_| listener.terms.tls != TlsMode::Off);
    let certified =
        files.and_then(|files| certified_host(&Material::read(files).ok()?, listener.addr.ip()));
    certified.unwrap_or_else(|| listener.addr.ip().to_string())
}

#[derive(Debug)]
struct KerberosVerifier {
    config: KerberosConfig,
    acceptor: Acceptor,
    keys: Mutex<Arc<ServiceKeys>>,
    /// When it began, and its result. The lock is held while the file is read.
    last_reload: Arc<tokio::sync::Mutex<(Instant, Result<(), String>)>>,
}

impl KerberosVerifier {
    /// Waits for a reload that begins after this call. Concurrent callers share one.
    async fn reload(self: &Arc<Self>) -> Result<(), String> {
        let (verifier, requested) = (self.clone(), Instant::now());
        let reload = async {
            let mut last = self.last_reload.clone().lock_owned().await;
            if last.0 > requested {
                return last.1.clone();
            }
            sleep_until(last.0 + RELOAD_PAUSE).await;
            let read = tokio::task::spawn_blocking(move || {
                *last = (Instant::now(), verifier.read_keys());
                last.1.clone()
            });
            read.await.map_err(|error| error.to_string())?
        };
        let late = |_| format!("kerberos.keytab_file was not read within {RELOAD_TIMEOUT:?}");
        timeout(RELOAD_TIMEOUT, reload).await.map_err(late)?
    }

    fn read_keys(&self) -> Result<(), String> {
        let keys = Arc::new(ServiceKeys::read(&self.config)?);
        let previous = std::mem::replace(&mut *self.keys.lock(), keys.clone());
        if keys != previous {
            keys.log();
        }
        Ok(())
    }

    fn check_token(&self, token: &[u8]) -> Result<Step, LoginError> {
        let keys = self.keys.lock().clone();
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let random = Randomness {
            subkey: rand::random(),
            confounder: rand::random(),
        };
        self.acceptor.accept(&keys.keytab, token, now, &random)
    }

    fn sasl_step(self: Arc<Self>, result: Result<Step, LoginError>) -> GssapiStep {
        match result {
            Ok(Step::Challenge(bytes, exchange)) => GssapiStep::Challenge(
                bytes,
                Box::new(PendingLogin {
                    verifier: self,
                    exchange,
                }),
            ),
            Ok(Step::Authenticated(client)) => {
                let keys = self.keys.lock().clone();
                match self
                    .config
                    .rules
                    .user(&client.components, &client.realm, &keys.default_realm)
                {
                    Ok(user) => GssapiStep::Authenticated { user },
                    Err(why) => GssapiStep::Rejected(format!("{client} has no user name: {why}")),
                }
            }
            // These pass by themselves.
            Err(error @ (LoginError::ReplayCacheFull(_) | LoginError::NotYetValid(_))) => {
                GssapiStep::Unavailable(error.to_string())
            }
            Err(error) => GssapiStep::Rejected(error.to_string()),
        }
    }
}

impl GssapiAcceptor for KerberosVerifier {
    fn accept(self: Arc<Self>, token: &[u8]) -> BoxFuture<'_, GssapiStep> {
        Box::pin(async move {
            let result = match self.check_token(token) {
                // Clients take a rejection as final, so a key must not be rejected for being new.
                Err(error) if error.depends_on_keytab() => match self.reload().await {
                    Ok(()) => self.check_token(token),
                    Err(why) => return GssapiStep::Unavailable(format!("{error}; {why}")),
                },
                result => result,
            };
            self.sasl_step(result)
        })
    }
}

#[derive(Debug)]
struct PendingLogin {
    verifier: Arc<KerberosVerifier>,
    exchange: Exchange,
}

impl GssapiExchange for PendingLogin {
    fn advance(self: Box<Self>, message: &[u8]) -> GssapiStep {
        self.verifier.sasl_step(self.exchange.advance(message))
    }
}
