//! Passes changed settings on to the parts that do not look them up each time.
//!
//! Promise: once a setting is in force on this broker, every part goes by it; none keeps the value
//! from the start.
//! Not here: what settings there are, and who sets them (`config::live`, `cluster`).

use super::logging;
use super::member::Member;
use crate::access::Users;
use crate::cluster::Cluster;
use crate::config::live::ConfigPublisher;
use crate::config::start::{Config, ListenerConfig, TlsMode};
use crate::login::{Admission, LoginService};
use crate::metrics;
use crate::raft::Throttle;
use logd_kafka::api::{FetchSessionLimits, Services};
use logd_network::{ConnectionLimits, ConnectionTimeouts, ListenerSettings, SharedLimits};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::{error, warn};

/// A fetch session that was not used for this long may make room for any other, as in Kafka. One
/// that is this old may make room for a larger one.
const FETCH_SESSION_EVICTION_AGE: Duration = Duration::from_secs(120);

/// Holds every component that must be told of a change.
pub(super) struct ConfigUpdater {
    throttle: Throttle,
    limits: SharedLimits,
    services: Arc<Services>,
    rpc_mode: watch::Sender<TlsMode>,
    in_flight_bytes: watch::Sender<usize>,
    /// One per listener, in the order of `Config::listeners`.
    connections: Vec<watch::Sender<ConnectionLimits>>,
    admissions: Vec<watch::Sender<Arc<Admission>>>,
    logins: Arc<LoginService>,
    /// What was last logged about closed ports and ineffective security settings.
    reported: Mutex<Vec<String>>,
}

impl ConfigUpdater {
    pub fn new(
        config: &Config,
        throttle: Throttle,
        limits: SharedLimits,
        services: Arc<Services>,
        rpc_mode: watch::Sender<TlsMode>,
        logins: Arc<LoginService>,
    ) -> Self {
        let listeners = config.listeners();
        let connections = listeners
            .clone()
            .map(|l| watch::channel(connection_limits(config, l)).0);
        let users = services.cluster.view().users.clone();
        let admissions = listeners.map(|l| watch::channel(admission(config, l, &users, &logins)).0);
        let config_updater = Self {
            throttle,
            limits,
            services,
            rpc_mode,
            in_flight_bytes: watch::channel(config.limits.in_flight_bytes).0,
            connections: connections.collect(),
            admissions: admissions.collect(),
            logins,
            reported: Mutex::default(),
        };
        // `follow` reports later changes only.
        config_updater.apply(config);
        config_updater
    }

    /// In the order of `Config::listeners`.
    pub fn listeners(&self) -> Vec<ListenerSettings> {
        let senders = self.admissions.iter().zip(&self.connections);
        let settings = senders.map(|(admission, limits)| ListenerSettings {
            admission: admission.subscribe(),
            limits: limits.subscribe(),
        });
        settings.collect()
    }

    /// Authentication depends on the users as well as on settings.
    fn update_admissions(&self, config: &Config, users: &Arc<Users>) {
        for (sender, listener) in self.admissions.iter().zip(config.listeners()) {
            set(sender, admission(config, listener, users, &self.logins));
        }
    }

    /// Applies changes of how many bytes requests may take. It may take long until there are fewer.
    pub fn resize_request_budget(&self) -> impl Future<Output = ()> + Send + use<> {
        let (limits, mut bytes) = (self.limits.clone(), self.in_flight_bytes.subscribe());
        async move {
            while bytes.changed().await.is_ok() {
                let wanted = *bytes.borrow_and_update();
                // A newer change does not wait for this one.
                tokio::select! {
                    () = limits.set_request_bytes(wanted) => {}
                    Ok(()) = bytes.changed() => bytes.mark_changed(),
                }
            }
        }
    }

    fn apply(&self, config: &Config) {
        let l = &config.limits;
        apply_early(config, &self.throttle, &self.rpc_mode);
        self.report_security(config);
        self.limits
            .set_max_connections(l.max_connections, l.max_connections_per_address);
        self.limits.set_unread_bytes(l.unread_bytes);
        let accept_rate = self.limits.accept_rate();
        accept_rate.set(config.kafka.connection_rate_max);
        self.services
            .fetch_sessions
            .set_limits(fetch_session_limits(config));
        set(&self.in_flight_bytes, l.in_flight_bytes);
        for (sender, listener) in self.connections.iter().zip(config.listeners()) {
            set(sender, connection_limits(config, listener));
        }
    }

    /// Logs each closed port and ineffective security setting once.
    fn report_security(&self, config: &Config) {
        let (closed, mut reported) = (config.closed_ports(), self.reported.lock());
        metrics::set_ports_closed(closed.len());
        let before = std::mem::take(&mut *reported);
        for port in closed.iter().map(ToString::to_string) {
            if !before.contains(&port) {
                error!("{port}");
            }
            reported.push(port);
        }
        for setting in &config.ineffective_settings {
            if !before.contains(&setting.message) {
                warn!("{}", setting.message);
            }
            reported.push(setting.message.clone());
        }
    }

    /// Applies the settings that the cluster has, until the metadata group is gone. Once a setting
    /// counts as this broker's, it has been passed on.
    pub async fn follow(self, cluster: Arc<Cluster>, keeper: ConfigPublisher) {
        let mut view = cluster.watch();
        loop {
            let state = view.borrow_and_update().clone();
            let changed = keeper.update(cluster.node_id(), &state.settings, |now| {
                self.apply(&now.config);
                self.update_admissions(&now.config, &state.users);
            });
            if !changed {
                self.update_admissions(&self.services.settings.snapshot().config, &state.users);
            }
            if view.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Publishes changes until the `ConfigUpdater` exists. Opening the replicas can take long, and the controller and the
/// operators' API already work meanwhile.
pub async fn follow_early(
    member: &Member,
    publisher: &ConfigPublisher,
    rpc_mode: &watch::Sender<TlsMode>,
) -> Infallible {
    let mut view = member.cluster.watch();
    loop {
        let overrides = view.borrow_and_update().settings.clone();
        publisher.update(member.cluster.node_id(), &overrides, |now| {
            apply_early(&now.config, &member.links.throttle, rpc_mode);
        });
        if view.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Applies dynamic configuration to the components that start before the metadata is loaded.
pub(super) fn apply_early(config: &Config, throttle: &Throttle, rpc_mode: &watch::Sender<TlsMode>) {
    set(rpc_mode, config.rpc.tls);
    throttle.set(config.rpc.learner_bytes_per_second);
    logging::change(&config.log.level);
}

/// Tells the receivers only if the value has changed; returns whether it has.
pub(super) fn set<T: PartialEq>(sender: &watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|now| {
        let other = *now != value;
        *now = value;
        other
    })
}

fn connection_limits(config: &Config, listener: &ListenerConfig) -> ConnectionLimits {
    let l = &config.limits;
    ConnectionLimits {
        frame_bytes_max: listener.max_frame_bytes,
        in_flight_max: l.requests_in_flight,
        extra_produce_max: l.produce_requests_in_flight(),
        timeouts: ConnectionTimeouts {
            idle: l.idle_timeout,
            handshake: l.handshake_timeout,
            stalled: l.stalled_timeout,
            frame_bytes_per_second: l.min_frame_bytes_per_second,
        },
    }
}

fn admission(
    config: &Config,
    listener: &ListenerConfig,
    users: &Arc<Users>,
    logins: &Arc<LoginService>,
) -> Arc<Admission> {
    let auth = &config.auth;
    Arc::new(Admission {
        terms: listener.terms.clone(),
        frame_bytes_max: auth.frame_bytes_max,
        failure_delay: auth.failure_delay,
        users: users.clone(),
        logins: logins.clone(),
    })
}

pub(super) fn fetch_session_limits(config: &Config) -> FetchSessionLimits {
    FetchSessionLimits {
        sessions: config.limits.fetch_sessions,
        partitions: config.limits.fetch_session_partitions,
        eviction_age: FETCH_SESSION_EVICTION_AGE,
    }
}

/// What all connections share.
pub(super) fn limits(config: &Config) -> SharedLimits {
    let l = &config.limits;
    let limits = SharedLimits::new(
        l.max_connections,
        l.max_connections_per_address,
        l.in_flight_bytes,
    );
    limits.set_unread_bytes(l.unread_bytes);
    limits
}
