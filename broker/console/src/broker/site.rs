//! Runs the console on threads of its own, so that rendering a large page delays neither replication nor health probes.

use super::account::{ConsoleParts, accepts_certificates};
use super::backend::BrokerBackend;
use crate::{Console, Peer, Settings};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use logd_base::config::live::DynamicConfig;
use logd_base::config::start::ConsoleConfig;
use logd_network::http::{Client, MountedSite};
use logd_schemas::{Credentials, Registry, RegistrySettings};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{self, Handle, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

const THREADS: usize = 2;
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// For one schema with its references. A page does not wait as long.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(10);

/// Browsers keep up to six connections each.
const CONNECTIONS_MAX: usize = 256;
const CONNECTIONS_MIN: usize = 64;

pub struct ConsoleSite {
    console: Arc<Console>,
    settings: DynamicConfig,
    connections: usize,
    /// Half of the port's connections. The others are idle, so a new connection never cuts off a probe or a scrape.
    requests: Arc<Semaphore>,
    handle: Handle,
    runtime: Option<Runtime>,
}

impl ConsoleSite {
    /// # Errors
    /// If the system provides no threads or no random numbers, or the settings of the schema registry are unusable.
    pub fn start(parts: ConsoleParts) -> io::Result<Self> {
        let live = parts.settings.clone();
        let config = &live.snapshot().config;
        let settings = Settings {
            path_prefix: config.console.path_prefix.clone(),
            allowed_hosts: config.console.allowed_hosts.clone(),
            behind_tls_proxy: config.console.behind_tls_proxy,
        };
        let schema_registry = schema_registry(&config.console).map_err(io::Error::other)?;
        let backend = Arc::new(BrokerBackend::new(Arc::new(parts)));
        let console = Arc::new(Console::new(backend, settings, schema_registry)?);
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("logd-console")
            .enable_all()
            .build()?;
        let maintained = console.clone();
        runtime.spawn(async move { maintained.maintain().await });
        // Under a low limit of open files, the storage needs the descriptors more.
        let connections = (config.connections_room / 16).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
        Ok(Self {
            console,
            settings: live,
            connections,
            requests: Arc::new(Semaphore::new(connections / 2)),
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// The path of the overview.
    pub fn home(&self) -> String {
        self.console.home()
    }
}

fn schema_registry(config: &ConsoleConfig) -> Result<Option<Registry>, String> {
    let (user, password_file) = (
        &config.schema_registry_user,
        &config.schema_registry_password_file,
    );
    if user.is_some() != password_file.is_some() {
        return Err("set both console.schema_registry_user and console.schema_registry_password_file, or neither".into());
    }
    let token_file = config.schema_registry_token_file.clone();
    if user.is_some() && token_file.is_some() {
        return Err(
            "set only one of console.schema_registry_user and console.schema_registry_token_file"
                .into(),
        );
    }
    let credentials = Credentials::select(user.clone().zip(password_file.clone()), token_file);
    let Some(url) = config.schema_registry_url.clone() else {
        return match credentials.is_some() || config.schema_registry_tls.is_some() {
            true => Err(
                "the console.schema_registry_* settings need console.schema_registry_url".into(),
            ),
            false => Ok(None),
        };
    };
    let registry = Registry::new(RegistrySettings {
        urls: vec![url],
        credentials,
        tls: config.schema_registry_tls.clone(),
        default_tls: None,
        allow_cleartext: false,
        timeout: SCHEMA_TIMEOUT,
    });
    registry
        .map(Some)
        .map_err(|error| format!("{error} (see the console.schema_registry_* settings)"))
}

impl Drop for ConsoleSite {
    fn drop(&mut self) {
        // The console's tasks keep the data directory locked, so a stop waits for them. Tokio allows that only outside a runtime.
        if let Some(runtime) = self.runtime.take() {
            let stopping = std::thread::spawn(|| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
            drop(stopping.join());
        }
    }
}

impl MountedSite for ConsoleSite {
    fn owns(&self, path: &str, headers: &HeaderMap) -> bool {
        self.console.owns(path, headers)
    }

    fn connections(&self) -> usize {
        self.connections
    }

    fn wants_certificates(&self) -> bool {
        accepts_certificates(&self.settings.snapshot().config)
    }

    fn respond(&self, request: Request, client: &Client) -> BoxFuture<'static, Response> {
        let busy = || {
            let why = "the console is busy; try again in a moment\n";
            (
                StatusCode::SERVICE_UNAVAILABLE,
                [(header::RETRY_AFTER, "1")],
                why,
            )
                .into_response()
        };
        let Ok(permit) = self.requests.clone().try_acquire_owned() else {
            return Box::pin(async move { busy() });
        };
        let peer = Peer {
            address: client.address,
            encrypted: client.encrypted,
            certificate: client.certificate.clone(),
        };
        // Dropping the set stops the page when its browser disconnects.
        let (console, mut task) = (self.console.clone(), JoinSet::new());
        let responding = async move {
            let _permit = permit;
            console.respond(request, &peer).await
        };
        task.spawn_on(responding, &self.handle);
        Box::pin(async move {
            match task.join_next().await {
                Some(Ok(response)) => response,
                _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
            }
        })
    }
}
