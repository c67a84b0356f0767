//! A broker as a whole: it starts, serves, and stops in the reverse order.
//!
//! `start` has the steps of the start, `services` the list of optional services, and `background` the background tasks.

mod audit;
mod authentication;
mod background;
mod catch_up;
mod certificate_check;
mod certificates;
mod coordinators;
pub mod decommissioned;
mod disk;
mod dynamic_config;
mod error;
mod failure_marker;
mod gauges;
mod jaas_users;
mod join;
mod kafka;
#[cfg(feature = "kerberos")]
mod kerberos;
mod load_sampler;
mod log_lines;
pub mod logging;
mod member;
pub mod open_files;
mod ports;
mod principals;
mod producer_expiration;
mod rescue;
mod resources;
mod restart;
mod security_report;
mod services;
mod shared_addresses;
mod stale_disk;
mod start;
mod start_reserve;
mod startup_topics;
mod storage_monitor;
mod storage_tasks;
mod stored_config;
pub mod systemd;
mod topic_catalog;
mod vitals;
mod wiring;

pub use crate::operator::{OperatorService, Vitals};
pub use authentication::check_authentication;
pub use certificate_check::check_certificates;
pub use dynamic_config::follow_early;
pub use error::StartError;
pub use jaas_users::JaasUsersError;
pub use join::{BrokerEnvironment, JoiningBroker, open_operator_service, open_partitions};
pub use logd_service::{Bound, BoundListener};
pub use member::Member;
pub use principals::accept_principals;
pub use rescue::{RecoverError, recover_metadata};
pub use resources::{ResourcesError, load_resources};
pub use stale_disk::accept_stale_disk;
pub use storage_tasks::spawn_storage_tasks;
pub use stored_config::{stored_metadata, with_stored_settings};

use crate::admin::{Health, Phase};
use crate::cluster::Cluster;
use crate::config::start::Config;
use crate::metrics;
use crate::tasks::TaskSupervisor;
use futures_util::future::LocalBoxFuture;
use logd_network::SocketServer;
use logd_service::now_ms;
use logd_storage::Disk;
use services::OptionalServices;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tracing::{error, info};

/// How long a start waits for another process that holds its ports or its disk.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(3);

/// A running broker.
#[derive(Debug)]
pub struct Node {
    bound: Bound,
    health: Health,
    server: SocketServer,
    services: OptionalServices,
    coordinators: Arc<crate::coordinators::Runtime>,
    cluster: Arc<Cluster>,
    disk: Disk,
    tasks: TaskSupervisor,
    /// Tells requests that are parked to end.
    stopping: watch::Sender<bool>,
    /// Tells the other ports to close.
    stop: watch::Sender<bool>,
    failed: watch::Receiver<Option<String>>,
    _sampling: metrics::Sampling,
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
        Box::pin(Self::start_with_retries(config))
    }

    async fn start_with_retries(config: Config) -> Result<Node, StartError> {
        let (begun, mut logged) = (Instant::now(), String::new());
        let health = Health::default();
        loop {
            let start = Box::pin(start::start(config.clone(), health.clone()));
            let start = restart::unless_surpassed(start);
            match systemd::starting(start, &health).await {
                Err(error) if error.is_busy() && begun.elapsed() < PREDECESSOR_TIMEOUT => {
                    let why = error.to_string();
                    if why != logged {
                        info!(why, "waiting for another process to end");
                        logged = why;
                    }
                    tokio::time::sleep(PREDECESSOR_TIMEOUT / 10).await;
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
        self.services.console_url()
    }

    /// The coordinator runtime, with which further services can register.
    pub fn coordinators(&self) -> &crate::coordinators::Runtime {
        &self.coordinators
    }

    /// The object store, without the S3 protocol or its permissions.
    #[cfg(feature = "s3")]
    pub fn object_store(&self) -> &Arc<crate::objects::ClusterObjectStore> {
        let s3 = self.services.find::<logd_s3::S3Service>();
        s3.expect("the feature adds the service").store()
    }

    /// The number of metadata views that this broker has taken, for tests.
    #[cfg(debug_assertions)]
    pub fn metadata_views_taken(&self) -> u64 {
        self.cluster.metadata.views_taken()
    }

    pub fn cluster_id(&self) -> &str {
        self.cluster.cluster_id()
    }

    pub fn node_id(&self) -> i32 {
        self.cluster.node_id()
    }

    pub fn supervisor(&self) -> &TaskSupervisor {
        &self.tasks
    }

    /// Resolves when this broker cannot go on and its process must end: the disk has failed, a
    /// critical task has panicked, or the cluster has a feature level that this build does not
    /// understand. If the metadata was recovered by force without this broker, the process restarts
    /// itself instead (`restart`).
    pub async fn failed(&self) -> String {
        let mut failed = self.failed.clone();
        tokio::select! {
            failed = failed.wait_for(Option::is_some) => match failed {
                Ok(why) => format!("the disk has failed: {}", why.clone().unwrap_or_default()),
                Err(_) => std::future::pending().await,
            },
            task = self.tasks.failed() => format!("the background task {task} panicked"),
            unsupported = self.cluster.metadata.unsupported_level() => unsupported.to_string(),
            () = self.cluster.lifecycle.replaced_by_copy() => {
                "another process has registered as this broker, with a copy of its data directory".to_owned()
            }
            surpassed = self.cluster.metadata.superseded() => restart::exec(surpassed).await,
        }
    }

    /// Resolves when this broker has been decommissioned: the cluster goes on without it.
    pub async fn removed(&self) {
        self.cluster.lifecycle.removed().await;
    }

    /// Stops in the reverse order: hands over what it leads, takes no new requests, finishes those
    /// in flight, syncs, and marks a clean stop.
    pub fn stop(self, deadline: Duration) -> LocalBoxFuture<'static, ()> {
        Box::pin(self.shutdown(deadline))
    }

    async fn shutdown(mut self, deadline: Duration) {
        let begun = Instant::now();
        self.cluster.leadership.announce_shutdown();
        self.health.set(Phase::Draining);
        self.services.shutdown(deadline / 3).await;
        self.cluster.leadership.transfer_all(deadline / 3).await;
        self.stopping.send_replace(true);
        self.server
            .drain(deadline.saturating_sub(begun.elapsed()))
            .await;
        self.stop.send_replace(true);
        self.tasks.shutdown().await;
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
