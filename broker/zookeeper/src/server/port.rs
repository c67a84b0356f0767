//! What the connections of the ZooKeeper port share, and its responses to four-letter commands.

use super::commands::{self, Command, Query, Quorum};
use super::credentials::Credentials;
use super::login::Authenticator;
use super::router::Router;
use super::traffic::Traffic;
use crate::tree::{self, Leader};
use bytes::Bytes;
use logd_base::config::live::DynamicConfig;
use logd_base::config::start::{Config, TlsMode};
use logd_base::metrics::{self, ZooKeeperTraffic};
use logd_network::{ConnectionLimits, ProtocolQuotas, SharedLimits};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The parts of the broker that the port uses.
pub struct PortParts {
    /// The bound port.
    pub number: u16,
    pub router: Arc<Router>,
    pub authenticator: Authenticator,
    /// Shared with the Kafka listeners.
    pub limits: SharedLimits,
    pub connection_limits: watch::Receiver<ConnectionLimits>,
    pub settings: DynamicConfig,
    pub quotas: ProtocolQuotas,
}

pub struct Port {
    pub(super) parts: PortParts,
    pub(super) traffic: Traffic,
    started: Instant,
}

pub fn tree_limits(config: &Config) -> tree::Limits {
    let z = &config.zookeeper;
    tree::Limits {
        min_session_timeout_ms: z.min_session_timeout_ms,
        max_session_timeout_ms: z.max_session_timeout_ms,
        max_tree_bytes: z.max_tree_bytes as u64,
        max_watch_bytes: z.max_watch_bytes as u64,
        max_unread_bytes: config.limits.unread_bytes,
        container_check_interval_ms: z.container_check_interval_ms,
        ..tree::Limits::default()
    }
}

impl Port {
    pub fn new(parts: PortParts) -> Self {
        Self {
            parts,
            traffic: Traffic::default(),
            started: Instant::now(),
        }
    }

    pub fn traffic(&self) -> ZooKeeperTraffic {
        self.traffic.totals()
    }

    pub(super) fn request_bytes_max(&self) -> usize {
        let settings = self.parts.settings.snapshot();
        settings.config.zookeeper.max_request_bytes
    }

    /// The response to four lowercase letters.
    pub(super) async fn run_command(&self, word: &str, credentials: &Credentials) -> Bytes {
        let router = &self.parts.router;
        let Some(command) = Command::parse(word) else {
            return format!("{word} is not executed because logd does not support it.\n").into();
        };
        match command {
            Command::Ruok => "imok".into(),
            // It has only the version, which clients need.
            Command::Envi => commands::envi().into(),
            _ if !command.is_public() && !router.local.access.may_inspect(credentials) => {
                format!("{word} is not executed because it needs a client certificate with Describe on the cluster.\n").into()
            }
            Command::Conf => self.conf().into(),
            Command::Tree(command) => {
                let response = router.query(|leader| self.query(word, leader)).await;
                response.unwrap_or_else(|_| command.unavailable().into())
            }
        }
    }

    fn conf(&self) -> String {
        let config = &self.parts.settings.snapshot().config;
        let listener = config.zookeeper.listener.as_ref();
        commands::conf(
            self.parts.number,
            listener.is_some_and(|l| l.terms.tls != TlsMode::Off),
            config.limits.max_connections_per_address,
            &tree_limits(config),
            self.parts.router.cluster.node_id(),
        )
    }

    fn query(&self, word: &str, leader: Leader) -> Query {
        let cluster = &self.parts.router.cluster;
        let mode = match leader {
            Leader::Local if cluster.view().brokers.len() == 1 => "standalone",
            Leader::Local => "leader",
            _ => "follower",
        };
        let (totals, latency) = (self.traffic.totals(), self.traffic.latency());
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        // Counting them reads a directory, which health checks should not pay for.
        let open_files = (word == "mntr").then(metrics::open_fds).flatten();
        Query {
            word: word.to_owned(),
            broker: cluster.node_id(),
            mode: mode.to_owned(),
            connections: totals.local_connections + totals.relayed_connections,
            received: totals.requests,
            sent: self.traffic.frames_out(),
            min_latency_ms: millis(latency.min),
            mean_latency_ms: latency.mean().as_secs_f64() * 1e3,
            max_latency_ms: millis(latency.max),
            uptime_ms: millis(self.started.elapsed()),
            open_files,
            open_files_max: open_files.and_then(|_| metrics::max_fds()),
            quorum: (mode == "leader").then(|| self.quorum()).flatten(),
        }
    }

    fn quorum(&self) -> Option<Quorum> {
        let router = &self.parts.router;
        let (cluster, view) = (&router.cluster, router.cluster.view());
        let claim = cluster.leaders.get(&router.local.tree.topic()?.id, 0)?;
        let mut quorum = Quorum {
            voters: claim.voters.len() as u64,
            ..Quorum::default()
        };
        for broker in view.data_brokers() {
            if broker.id != cluster.node_id() && cluster.liveness.is_alive(broker.id) {
                quorum.learners += 1;
                quorum.synced_followers += u64::from(claim.in_sync.contains(&broker.replica));
                quorum.synced_observers += u64::from(!claim.voters.contains(&broker.replica));
            }
        }
        Some(quorum)
    }
}
