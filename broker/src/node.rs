//! A broker as a whole: it starts, serves, and stops in the reverse order.
//!
//! Not here: the steps of the start (`start`), how rooms are joined (`wiring`), what goes on beside requests (`duties`).

mod again;
mod audit;
mod authentication;
mod certificate_check;
mod certificates;
#[cfg(feature = "console")]
mod console;
mod coordinators;
mod dials;
mod disk;
mod doorkeeper;
mod duties;
mod failure_marker;
mod gauges;
mod high_watermarks;
mod kafka_ports;
mod load_sampler;
mod log_lines;
mod log_targets;
pub mod logging;
mod member;
#[cfg(feature = "s3")]
mod objects;
pub mod open_files;
mod record_timestamps;
mod rescue;
mod resources;
#[cfg(feature = "s3")]
mod s3;
mod seeds;
pub mod service;
mod start;
mod stored_config;
mod topic_catalog;
mod vitals;
mod wiring;
mod zookeeper;

pub use authentication::check_authentication;
pub use certificate_check::check_certificates;
pub use rescue::{RecoverError, recover_metadata};
pub use resources::{ResourcesError, load_resources};

use crate::admin::{Health, Phase};
use crate::cluster::{self, Cluster};
use crate::config::address::join_host_port;
use crate::config::start::{Config, Terms, TlsMode};
use crate::http::HttpServer;
use crate::metrics;
use crate::partition::Registry;
use crate::server::{BindError, Server};
use disk::disk_options;
use futures_util::future::LocalBoxFuture;
use logd_storage::Disk;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{error, info};

/// How long a start waits for another process that holds its ports or its disk.
const PREDECESSOR: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Kafka(#[from] BindError),
    #[error("the {port} port cannot bind {address}: {source}")]
    Port {
        port: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    #[error("the data directory {path} cannot be used: {source}")]
    Disk {
        path: PathBuf,
        source: Box<logd_storage::OpenError>,
    },
    #[error("admin.token_file {path}: {source}")]
    Token { path: PathBuf, source: io::Error },
    #[error("s3.key_file {path}: {source}")]
    S3KeyFile { path: PathBuf, source: io::Error },
    #[error("the S3 endpoint cannot start its threads: {0}")]
    S3Threads(io::Error),
    #[error(
        "s3.listen is set, but this logd was built without the cargo feature `s3`; unset it, or use a default build"
    )]
    S3NotBuilt,
    #[error("the console cannot start: {0}")]
    Console(io::Error),
    #[error(transparent)]
    Resources(#[from] ResourcesError),
    #[error("TLS cannot be used: {0}")]
    Tls(#[from] crate::tls::TlsError),
    #[error(transparent)]
    OAuth(#[from] crate::login::OAuthSetupError),
    #[error(transparent)]
    FirstUsers(#[from] crate::login::FirstUsersError),
    #[error("the first users cannot be created: {0}")]
    FirstUsersRefused(cluster::AlterAccessError),
    #[error("this broker cannot join its cluster: {0}")]
    Cluster(#[from] cluster::StartError),
    #[error("a coordinator service cannot start: {0}")]
    Service(#[from] crate::coordinators::RegistrationError),
    #[error("a start-up task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl StartError {
    /// True if another process holds what this one needs: most likely its predecessor, which is ending.
    pub fn is_busy(&self) -> bool {
        let in_use = |source: &io::Error| source.kind() == io::ErrorKind::AddrInUse;
        match self {
            StartError::Kafka(error) => in_use(&error.source),
            StartError::Port { source, .. } => in_use(source),
            StartError::Disk { source, .. } => {
                matches!(**source, logd_storage::OpenError::Locked { .. })
            }
            StartError::Cluster(_)
            | StartError::OAuth(_)
            | StartError::FirstUsers(_)
            | StartError::FirstUsersRefused(_)
            | StartError::Service(_)
            | StartError::Task(_)
            | StartError::Resources(_)
            | StartError::Token { .. }
            | StartError::S3KeyFile { .. }
            | StartError::S3Threads(_)
            | StartError::S3NotBuilt
            | StartError::Console(_)
            | StartError::Tls(_) => false,
        }
    }
}

/// A listener as it was bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundListener {
    pub name: String,
    pub address: SocketAddr,
    /// Host and port that clients are told.
    pub advertised: (String, u16),
    /// What it asked of clients when the broker started.
    pub terms: Terms,
}

/// Where everything listens, also when port 0 was asked for.
#[derive(Debug, Clone)]
pub struct Bound {
    pub kafka: Vec<BoundListener>,
    /// `None` unless `zookeeper.listen` is set.
    pub zookeeper: Option<BoundListener>,
    /// `None` unless `s3.listen` is set.
    pub s3: Option<BoundListener>,
    pub admin: SocketAddr,
    pub rpc: SocketAddr,
    /// The certificate's name for this broker, where brokers speak TLS.
    pub rpc_host: Option<String>,
}

impl Bound {
    /// The URL that S3 clients are given, by the TLS mode at the start.
    pub fn s3_endpoint(&self) -> Option<String> {
        let listener = self.s3.as_ref()?;
        let scheme = match listener.terms.tls {
            TlsMode::Off => "http",
            TlsMode::Optional | TlsMode::On => "https",
        };
        let (host, port) = &listener.advertised;
        Some(format!("{scheme}://{}", join_host_port(host, *port)))
    }
}

/// A running broker.
#[derive(Debug)]
pub struct Node {
    bound: Bound,
    console_url: Option<String>,
    health: Health,
    server: Server,
    s3: Option<HttpServer>,
    coordinators: Arc<crate::coordinators::Runtime>,
    #[cfg(feature = "s3")]
    objects: Arc<crate::objects::ClusterObjectStore>,
    cluster: Arc<Cluster>,
    registry: Arc<Registry>,
    disk: Disk,
    tasks: JoinSet<()>,
    /// Tells requests that are parked to end.
    stopping: watch::Sender<bool>,
    /// Tells the other ports to close.
    stop: watch::Sender<bool>,
    failed: watch::Receiver<Option<String>>,
    _sampling: [metrics::Sampling; 2],
}

fn now_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}

/// Starting and stopping are boxed: an `async fn` is compiled again in each program that awaits it, and behind these two
/// is nearly all of logd.
impl Node {
    /// As [`Node::start`]; a predecessor that is still ending is given a moment to let go of its ports and
    /// its disk.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start_after_predecessor(
        config: Config,
    ) -> LocalBoxFuture<'static, Result<Node, StartError>> {
        Box::pin(Self::start_patiently(config))
    }

    async fn start_patiently(config: Config) -> Result<Node, StartError> {
        let (begun, mut said) = (Instant::now(), String::new());
        let health = Health::default();
        loop {
            let start = Box::pin(start::start(config.clone(), health.clone()));
            let start = again::unless_surpassed(start);
            match service::starting(start, &health).await {
                Err(error) if error.is_busy() && begun.elapsed() < PREDECESSOR => {
                    let why = error.to_string();
                    if why != said {
                        info!(why, "waiting for another process to end");
                        said = why;
                    }
                    tokio::time::sleep(PREDECESSOR / 10).await;
                }
                started => return started,
            }
        }
    }

    /// Starts a broker; returns when it serves.
    ///
    /// # Errors
    /// A port or data directory that cannot be used, or data that must not be served.
    pub fn start(config: Config) -> LocalBoxFuture<'static, Result<Node, StartError>> {
        Box::pin(start::start(config, Health::default()))
    }

    pub fn bound(&self) -> &Bound {
        &self.bound
    }

    /// `None` if the console is disabled.
    pub fn console_url(&self) -> Option<&str> {
        self.console_url.as_deref()
    }

    /// The coordinator runtime, with which further services can register.
    pub fn coordinators(&self) -> &crate::coordinators::Runtime {
        &self.coordinators
    }

    /// The object store, without the S3 protocol or its permissions.
    #[cfg(feature = "s3")]
    pub fn object_store(&self) -> &Arc<crate::objects::ClusterObjectStore> {
        &self.objects
    }

    pub fn cluster_id(&self) -> &str {
        self.cluster.cluster_id()
    }

    pub fn node_id(&self) -> i32 {
        self.cluster.node_id()
    }

    /// Resolves when this broker cannot go on and its process must end. Either the disk has failed,
    /// so that nothing can be acknowledged any more, or the cluster has a feature level that this
    /// build does not understand. If the metadata was recovered by force without this broker, the
    /// process restarts itself instead (`again`).
    pub async fn failed(&self) -> String {
        let mut failed = self.failed.clone();
        tokio::select! {
            failed = failed.wait_for(Option::is_some) => match failed {
                Ok(why) => format!("the disk has failed: {}", why.clone().unwrap_or_default()),
                Err(_) => std::future::pending().await,
            },
            outgrown = self.cluster.outgrown() => outgrown.to_string(),
            surpassed = self.cluster.surpassed() => again::begin(surpassed).await,
        }
    }

    /// Resolves when this broker has been decommissioned: the cluster goes on without it.
    pub async fn removed(&self) {
        self.cluster.removed().await;
    }

    /// Stops in the reverse order: hands over what it leads, takes no new requests, finishes those
    /// in flight, syncs, and marks a clean stop.
    pub fn stop(self, deadline: Duration) -> LocalBoxFuture<'static, ()> {
        Box::pin(self.wind_down(deadline))
    }

    async fn wind_down(mut self, deadline: Duration) {
        let begun = Instant::now();
        self.health.set(Phase::Draining);
        // First, while this broker still leads the partitions that its uploads write to.
        if let Some(s3) = self.s3.take() {
            s3.drain(deadline / 3).await;
        }
        cluster::hand_over_all(&self.cluster, deadline / 3).await;
        self.stopping.send_replace(true);
        self.server
            .drain(deadline.saturating_sub(begun.elapsed()))
            .await;
        self.stop.send_replace(true);
        self.tasks.shutdown().await;
        self.cluster.disconnect();
        for partition in self.registry.all() {
            partition.close().await;
        }
        self.cluster.close().await;
        let disk = self.disk;
        match tokio::task::spawn_blocking(move || disk.close()).await {
            Ok(Ok(())) => info!(seconds = begun.elapsed().as_secs_f64(), "stopped cleanly"),
            Ok(Err(error)) => {
                error!(%error, "the disk was not closed cleanly; the next start recovers")
            }
            Err(error) => error!(%error, "closing the disk ended badly; the next start recovers"),
        }
    }
}
