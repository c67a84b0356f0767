//! Turns the settings as written into plain values, checked against each other.

use super::accept::AcceptConfig;
use super::console::ConsoleConfig;
use super::error::ConfigError;
use super::ranges::check_ranges;
use super::raw::{self, Listener, Raw, Topics};
use super::sasl::{self, FirstUsers, OAuthConfig};
use super::security::{self, AuthConfig, RpcSecurity, Terms, TlsMode};
use super::tls_files::{self, TlsFiles};
use crate::config::address::split_host_port;
use crate::config::group::ConsumerSettings;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

/// Settings as the broker uses them.
#[derive(Debug, Clone)]
pub struct Config {
    pub node: NodeConfig,
    pub kafka: KafkaConfig,
    pub topics: Topics,
    pub admin_addr: SocketAddr,
    pub rpc_addr: SocketAddr,
    /// Host and port that other brokers are told; `None`: what was bound.
    pub rpc_advertise: Option<(String, u16)>,
    pub rpc_learner_bytes_per_second: u64,
    pub rpc: RpcSecurity,
    pub admin: AdminConfig,
    pub console: ConsoleConfig,
    /// For all ports but the listeners that have files of their own.
    pub tls: Option<TlsFiles>,
    pub auth: AuthConfig,
    pub oauth: Option<OAuthConfig>,
    pub first_users: FirstUsers,
    pub group: GroupConfig,
    pub balance: raw::Balance,
    pub transactions: raw::Transactions,
    pub zookeeper: ZooKeeperConfig,
    pub s3: S3Config,
    pub storage: StorageConfig,
    pub limits: LimitsConfig,
    pub log_format: LogFormat,
    /// Where the audit log is written, if it is.
    pub audit_file: Option<PathBuf>,
    pub log_level: String,
    /// What will probably not work as intended; logged at the start.
    pub warnings: Vec<String>,
    /// What is correct but may surprise; logged at the start.
    pub notes: Vec<String>,
    /// The settings as written, from which all of this was made.
    pub written: Raw,
    /// Most connections that the limit of open files has room for, whatever the settings say.
    pub connections_room: usize,
}

/// Who may read metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminConfig {
    pub tls: bool,
    pub token_file: Option<PathBuf>,
    /// Without a token there are only probes: the port is open to others than this machine.
    pub probes_only: bool,
}

#[derive(Debug, Clone)]
pub struct NodeConfig {
    pub data_dir: PathBuf,
    pub seeds: Vec<String>,
    pub rack: Option<String>,
    pub witness: bool,
    pub shutdown_timeout: Duration,
    /// 0: it rises by itself.
    pub feature_level_max: u32,
}

#[derive(Debug, Clone)]
pub struct ListenerConfig {
    pub name: String,
    pub addr: SocketAddr,
    /// Host and port that clients are told; `None`: what was bound.
    pub advertise: Option<(String, u16)>,
    pub accept: AcceptConfig,
    pub max_frame_bytes: usize,
    /// Absent: those of the broker.
    pub tls: Option<TlsFiles>,
    pub terms: Terms,
}

#[derive(Debug, Clone)]
pub struct KafkaConfig {
    pub listeners: Vec<ListenerConfig>,
    /// Connections per second on all listeners together; 0: no limit.
    pub connection_rate_max: u32,
    pub fetch_max_bytes: usize,
    pub replica_selector: ReplicaSelector,
    pub producer_id_expiration_ms: i64,
}

#[derive(Debug, Clone)]
pub struct GroupConfig {
    pub initial_rebalance_delay_ms: i64,
    pub min_session_timeout_ms: i64,
    pub max_session_timeout_ms: i64,
    pub max_size: usize,
    pub offsets_retention_ms: i64,
    pub consumer: ConsumerSettings,
}

#[derive(Debug, Clone)]
pub struct ZooKeeperConfig {
    /// `None` unless `zookeeper.listen` is set. The limits also apply without it, if this broker leads the tree.
    pub listener: Option<ListenerConfig>,
    pub min_session_timeout_ms: i32,
    pub max_session_timeout_ms: i32,
    pub max_tree_bytes: usize,
    pub max_watch_bytes: usize,
    pub max_request_bytes: usize,
    pub container_check_interval_ms: i64,
}

#[derive(Debug, Clone)]
pub struct S3Config {
    /// `None` unless `s3.listen` is set. The times also apply without it, if this broker leads a part of the object store.
    pub listener: Option<ListenerConfig>,
    /// Always set if there is a listener.
    pub key_file: Option<PathBuf>,
    /// In lower case, like the origins.
    pub domains: Vec<String>,
    pub cors_origins: Vec<String>,
    pub garbage_delay: Duration,
    pub upload_expiry: Option<Duration>,
}

#[derive(Debug, Clone)]
pub struct StorageConfig {
    pub wal_budget_bytes: u64,
    pub tail_budget_bytes: usize,
    pub reserve_bytes: u64,
    /// As many as storage wants, unless the limit of open files says less.
    pub open_segments_max: usize,
    pub checkpoint_interval: Duration,
    pub write_once: bool,
    pub retention_check_interval: Duration,
    pub scrub_bytes_per_second: u64,
    pub compaction_check_interval: Duration,
    pub compaction_map_bytes: usize,
    pub compaction_bytes_per_second: u64,
}

#[derive(Debug, Clone)]
pub struct LimitsConfig {
    pub max_connections: usize,
    pub max_connections_per_address: usize,
    pub max_frame_bytes: usize,
    pub in_flight_bytes: usize,
    pub unread_bytes: usize,
    pub requests_in_flight: usize,
    /// The operator chose `requests_in_flight`, even if it equals the default.
    pub requests_in_flight_is_set: bool,
    produce_requests_in_flight: Option<usize>,
    pub fetch_sessions: usize,
    pub fetch_session_partitions: usize,
    pub group_lag_series: usize,
    pub idle_timeout: Duration,
    pub handshake_timeout: Duration,
    pub stalled_timeout: Duration,
    pub min_frame_bytes_per_second: u64,
}

/// Whom consumers read from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaSelector {
    Leader,
    Rack,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

impl TryFrom<Raw> for Config {
    type Error = ConfigError;

    fn try_from(raw: Raw) -> Result<Self, ConfigError> {
        check_ranges(&raw)?;
        let mut warnings = Vec::new();
        let listeners = listeners(&raw, &mut warnings)?;
        let rpc = security::rpc(&raw)?;
        let safe = raw.node.insecure || rpc.tls == TlsMode::On;
        let rpc_addr = guarded("rpc.addr", &raw.rpc.addr, safe)?;
        // Others than this machine see nothing but probes, unless somebody says otherwise.
        let admin_addr = guarded("admin.addr", &raw.admin.addr, true)?;
        let admin = AdminConfig {
            tls: raw.admin.tls,
            token_file: Some(PathBuf::from(&raw.admin.token_file))
                .filter(|_| !raw.admin.token_file.is_empty()),
            probes_only: !admin_addr.ip().is_loopback() && !raw.node.insecure,
        };
        for seed in &raw.node.seeds {
            host_port("node.seeds", seed)?;
        }
        let rpc_advertise = Some(&raw.rpc.advertise)
            .filter(|a| !a.is_empty())
            .map(|a| host_port("rpc.advertise", a))
            .transpose()?;
        let has_a_name = rpc.tls != TlsMode::Off;
        if rpc_advertise.is_none()
            && !has_a_name
            && rpc_addr.ip().is_unspecified()
            && !raw.node.seeds.is_empty()
        {
            return Err(ConfigError::NoRpcAdvertise(rpc_addr));
        }
        let tls = tls_files::of_broker(&raw)?;
        let listen = Some(&raw.zookeeper.listen).filter(|address| !address.is_empty());
        let listen = listen.map(|address| guarded("zookeeper.listen", address, true));
        let zookeeper = zookeeper(&raw, listen.transpose()?)?;
        let listen = Some(&raw.s3.listen).filter(|address| !address.is_empty());
        let listen = listen.map(|address| guarded("s3.listen", address, true));
        let s3 = s3(&raw, listen.transpose()?)?;
        let other_listeners = zookeeper.listener.iter().chain(&s3.listener);
        let mut all_listeners = listeners.iter().chain(other_listeners);
        let auth = security::auth(&raw, all_listeners.any(|l| l.terms.asks()))?;
        let log_format = match raw.log.format.as_str() {
            "text" => LogFormat::Text,
            "json" => LogFormat::Json,
            other => {
                return Err(ConfigError::Range {
                    key: "log.format",
                    value: format!("`{other}`"),
                    allowed: "text or json".into(),
                });
            }
        };
        let (oauth, first_users) = (sasl::oauth(&raw)?, sasl::first_users(&raw));
        let written = raw.clone();
        let (n, s) = (raw.node, raw.storage);
        Ok(Self {
            node: NodeConfig {
                data_dir: PathBuf::from(n.data_dir),
                seeds: n.seeds,
                witness: is_witness(&n.role)?,
                rack: Some(n.rack).filter(|r| !r.is_empty()),
                shutdown_timeout: Duration::from_millis(n.shutdown_timeout_ms),
                feature_level_max: n.feature_level_max,
            },
            kafka: kafka(&raw.kafka, listeners)?,
            topics: raw.topics,
            admin_addr,
            rpc_addr,
            rpc_advertise,
            rpc_learner_bytes_per_second: raw.rpc.learner_bytes_per_second,
            rpc,
            admin,
            console: ConsoleConfig::try_from(raw.console)?,
            tls,
            auth,
            oauth,
            first_users,
            group: group(&raw.group),
            balance: raw.balance.clone(),
            transactions: raw.transactions.clone(),
            zookeeper,
            s3,
            storage: StorageConfig {
                wal_budget_bytes: s.wal_budget_bytes,
                tail_budget_bytes: s.tail_budget_bytes,
                reserve_bytes: s.reserve_bytes,
                open_segments_max: usize::MAX,
                checkpoint_interval: Duration::from_millis(s.checkpoint_interval_ms),
                write_once: s.write_once,
                scrub_bytes_per_second: s.scrub_bytes_per_second,
                compaction_check_interval: Duration::from_millis(s.compaction_check_interval_ms),
                compaction_map_bytes: s.compaction_map_bytes,
                compaction_bytes_per_second: s.compaction_bytes_per_second,
                retention_check_interval: Duration::from_millis(s.retention_check_interval_ms),
            },
            limits: limits(&raw.limits),
            log_format,
            audit_file: Some(PathBuf::from(&raw.log.audit_file))
                .filter(|_| !raw.log.audit_file.is_empty()),
            log_level: level(&raw.log.level)?,
            warnings,
            notes: Vec::new(),
            written,
            connections_room: usize::MAX,
        })
    }
}

impl LimitsConfig {
    /// How many Produce requests a connection may have in flight beyond `requests_in_flight`.
    pub fn produce_requests_in_flight(&self) -> usize {
        let automatic = if self.requests_in_flight_is_set {
            0
        } else {
            1_024
        };
        self.produce_requests_in_flight.unwrap_or(automatic)
    }
}

impl Config {
    /// Whether any listener asks who connects.
    pub fn asks(&self) -> bool {
        self.listeners().any(|l| l.terms.asks())
    }

    /// Whether any client has to log in or is subject to ACLs, or could log in.
    pub fn is_secured(&self) -> bool {
        self.asks() || self.auth.acls != security::Acls::Off
    }

    /// The Kafka listeners, then the ZooKeeper listener, then the S3 listener.
    pub fn listeners(&self) -> impl Iterator<Item = &ListenerConfig> + Clone {
        let others = self.zookeeper.listener.iter().chain(&self.s3.listener);
        self.kafka.listeners.iter().chain(others)
    }

    /// The same broker with other values for what changes while it runs; everything else stays.
    ///
    /// # Errors
    /// A value out of its range, also of what does not change; and whatever opens a broker that is closed, as a start
    /// would refuse it.
    pub fn changed(&self, raw: &Raw) -> Result<Self, ConfigError> {
        check_ranges(raw)?;
        let mut listeners = self.kafka.listeners.clone();
        // Where ACLs counted at the start, no other setting turns them off.
        let mut asked = false;
        for (at, listener) in listeners.iter_mut().enumerate() {
            let own = self.written.kafka.listeners.get(at);
            let terms = security::terms(raw, own)?;
            let key = listener_key(&self.written, &listener.name, "addr");
            let safe = security::may_be_exposed(&self.written, own, &terms)?;
            not_exposed(&key, listener.addr, safe)?;
            let before = security::terms(&self.written, own)?;
            security::still_asks(&before, &terms, raw, own)?;
            asked |= before.asks();
            listener.terms = terms;
            listener.max_frame_bytes = match own {
                Some(own) => frame_limit(own, raw.limits.max_frame_bytes)?,
                None => raw.limits.max_frame_bytes,
            };
        }
        let zookeeper = zookeeper(raw, self.zookeeper.listener.as_ref().map(|l| l.addr))?;
        let s3 = s3(raw, self.s3.listener.as_ref().map(|l| l.addr))?;
        for listener in zookeeper.listener.iter().chain(&s3.listener) {
            let before = security::terms(&self.written, None)?;
            security::still_asks(&before, &listener.terms, raw, None)?;
            asked |= before.asks() || listener.terms.asks();
        }
        let asks = asked || listeners.iter().any(|l| l.terms.asks());
        let rpc = match self.rpc.by_flag {
            true => self.rpc.clone(),
            false => security::rpc(raw)?,
        };
        let safe = raw.node.insecure || rpc.tls == TlsMode::On;
        not_exposed("rpc.addr", self.rpc_addr, safe)?;
        let mut limits = limits(&raw.limits);
        limits.max_connections = limits.max_connections.min(self.connections_room);
        limits.requests_in_flight_is_set |= self.limits.requests_in_flight_is_set;
        let interval = raw.storage.retention_check_interval_ms;
        Ok(Self {
            node: NodeConfig {
                feature_level_max: raw.node.feature_level_max,
                ..self.node.clone()
            },
            kafka: kafka(&raw.kafka, listeners)?,
            topics: raw.topics.clone(),
            rpc_learner_bytes_per_second: raw.rpc.learner_bytes_per_second,
            rpc,
            auth: security::auth(raw, asks)?,
            group: group(&raw.group),
            balance: raw.balance.clone(),
            transactions: raw.transactions.clone(),
            zookeeper,
            s3,
            storage: StorageConfig {
                retention_check_interval: Duration::from_millis(interval),
                scrub_bytes_per_second: raw.storage.scrub_bytes_per_second,
                compaction_check_interval: Duration::from_millis(
                    raw.storage.compaction_check_interval_ms,
                ),
                compaction_map_bytes: raw.storage.compaction_map_bytes,
                compaction_bytes_per_second: raw.storage.compaction_bytes_per_second,
                ..self.storage.clone()
            },
            limits,
            log_level: level(&raw.log.level)?,
            ..self.clone()
        })
    }
}

fn is_witness(role: &str) -> Result<bool, ConfigError> {
    match role {
        "broker" => Ok(false),
        "witness" => Ok(true),
        other => Err(ConfigError::Range {
            key: "node.role",
            value: format!("`{other}`"),
            allowed: "broker or witness".into(),
        }),
    }
}

fn kafka(k: &raw::Kafka, listeners: Vec<ListenerConfig>) -> Result<KafkaConfig, ConfigError> {
    let replica_selector = match k.replica_selector.as_str() {
        "leader" => ReplicaSelector::Leader,
        "rack" => ReplicaSelector::Rack,
        other => {
            return Err(ConfigError::Range {
                key: "kafka.replica_selector",
                value: format!("`{other}`"),
                allowed: "leader or rack".into(),
            });
        }
    };
    Ok(KafkaConfig {
        listeners,
        connection_rate_max: k.connection_rate_max,
        fetch_max_bytes: k.fetch_max_bytes,
        replica_selector,
        producer_id_expiration_ms: k.producer_id_expiration_ms,
    })
}

/// The listener that `NAME.listen` opens. It has the settings that are common to all listeners.
fn service_listener(
    raw: &Raw,
    name: &str,
    addr: SocketAddr,
) -> Result<ListenerConfig, ConfigError> {
    let terms = security::terms(raw, None)?;
    let safe = raw.node.insecure || terms.are_closed();
    not_exposed(&format!("{name}.listen"), addr, safe)?;
    Ok(ListenerConfig {
        name: name.into(),
        addr,
        advertise: None,
        accept: AcceptConfig::default(),
        max_frame_bytes: raw.limits.max_frame_bytes,
        tls: None,
        terms,
    })
}

fn s3(raw: &Raw, addr: Option<SocketAddr>) -> Result<S3Config, ConfigError> {
    let listener = addr.map(|addr| service_listener(raw, "s3", addr));
    let listener = listener.transpose()?;
    let key_file = Some(&raw.s3.key_file).filter(|path| !path.is_empty());
    if listener.is_some() && key_file.is_none() {
        return Err(ConfigError::Security {
            key: "s3.listen",
            why: "the S3 endpoint needs s3.key_file: a file with the same random secret on all brokers, for \
                  example from `openssl rand -hex 32`"
                .into(),
        });
    }
    Ok(S3Config {
        listener,
        key_file: key_file.map(PathBuf::from),
        domains: super::s3::domains(&raw.s3.domains)?,
        cors_origins: super::s3::cors_origins(&raw.s3.cors_origins)?,
        garbage_delay: Duration::from_millis(raw.s3.garbage_delay_ms),
        upload_expiry: Some(Duration::from_millis(raw.s3.upload_expiry_ms))
            .filter(|time| !time.is_zero()),
    })
}

fn zookeeper(raw: &Raw, addr: Option<SocketAddr>) -> Result<ZooKeeperConfig, ConfigError> {
    let listener = addr.map(|addr| service_listener(raw, "zookeeper", addr));
    let z = &raw.zookeeper;
    Ok(ZooKeeperConfig {
        listener: listener.transpose()?,
        min_session_timeout_ms: z.min_session_timeout_ms,
        max_session_timeout_ms: z.max_session_timeout_ms,
        max_tree_bytes: z.max_tree_bytes,
        max_watch_bytes: z.max_watch_bytes,
        max_request_bytes: z.max_request_bytes,
        container_check_interval_ms: z.container_check_interval_ms,
    })
}

/// Applying a filter takes time in proportion to its length, for every place that may log.
const LEVEL_CHARS_MAX: usize = 1_000;

fn level(text: &str) -> Result<String, ConfigError> {
    let understood = tracing_subscriber::EnvFilter::try_new(text).is_ok();
    if understood && text.len() <= LEVEL_CHARS_MAX {
        return Ok(text.to_owned());
    }
    Err(ConfigError::Range {
        key: "log.level",
        value: format!("`{text}`"),
        allowed: format!(
            "a level such as info, or info,logd::server=debug, of at most {LEVEL_CHARS_MAX} characters"
        ),
    })
}

fn group(g: &raw::Group) -> GroupConfig {
    GroupConfig {
        initial_rebalance_delay_ms: g.initial_rebalance_delay_ms,
        min_session_timeout_ms: g.min_session_timeout_ms,
        max_session_timeout_ms: g.max_session_timeout_ms,
        max_size: g.max_size,
        offsets_retention_ms: g.offsets_retention_minutes.saturating_mul(60_000),
        consumer: ConsumerSettings {
            session_timeout_ms: g.consumer_session_timeout_ms,
            min_session_timeout_ms: g.consumer_min_session_timeout_ms,
            max_session_timeout_ms: g.consumer_max_session_timeout_ms,
            heartbeat_interval_ms: g.consumer_heartbeat_interval_ms,
            min_heartbeat_interval_ms: g.consumer_min_heartbeat_interval_ms,
            max_heartbeat_interval_ms: g.consumer_max_heartbeat_interval_ms,
            assignment_interval_ms: g.consumer_assignment_interval_ms,
            migration_policy: g.consumer_migration_policy,
        },
    }
}

fn limits(l: &raw::Limits) -> LimitsConfig {
    LimitsConfig {
        max_connections: l.max_connections,
        max_connections_per_address: l.max_connections_per_address,
        max_frame_bytes: l.max_frame_bytes,
        in_flight_bytes: l.in_flight_bytes,
        unread_bytes: l.unread_bytes,
        requests_in_flight: l.requests_in_flight,
        requests_in_flight_is_set: l.requests_in_flight
            != raw::Limits::default().requests_in_flight,
        produce_requests_in_flight: l.produce_requests_in_flight.try_into().ok(),
        fetch_sessions: l.fetch_sessions,
        fetch_session_partitions: l.fetch_session_partitions,
        group_lag_series: l.group_lag_series,
        idle_timeout: Duration::from_millis(l.idle_timeout_ms),
        handshake_timeout: Duration::from_millis(l.handshake_timeout_ms),
        stalled_timeout: Duration::from_millis(l.stalled_timeout_ms),
        min_frame_bytes_per_second: l.min_frame_bytes_per_second,
    }
}

fn listeners(raw: &Raw, warnings: &mut Vec<String>) -> Result<Vec<ListenerConfig>, ConfigError> {
    let short = [Listener {
        name: "default".into(),
        addr: raw.kafka.addr.clone(),
        advertise: raw.kafka.advertise.clone(),
        ..Listener::default()
    }];
    let written = if raw.kafka.listeners.is_empty() {
        &short[..]
    } else {
        &raw.kafka.listeners
    };
    let mut names = BTreeSet::new();
    let mut resolved = Vec::with_capacity(written.len());
    for l in written {
        if !names.insert(l.name.clone()) {
            return Err(ConfigError::ListenerTwice(l.name.clone()));
        }
        let tls = tls_files::of_listener(raw, l)?;
        let terms = security::terms(raw, Some(l))?;
        let safe = security::may_be_exposed(raw, Some(l), &terms)?;
        let addr = guarded(&listener_key(raw, &l.name, "addr"), &l.addr, safe)?;
        if !addr.ip().is_loopback() {
            warnings.extend(security::plaintext_warning(&l.name, &terms));
        }
        let advertise = Some(&l.advertise)
            .filter(|a| !a.is_empty())
            .map(|a| host_port(&listener_key(raw, &l.name, "advertise"), a))
            .transpose()?;
        // With a certificate clients are told one of its names.
        if terms.tls == TlsMode::Off || advertise.is_some() {
            warnings.extend(advertise_warning(&l.name, addr, advertise.as_ref()));
        }
        resolved.push(ListenerConfig {
            name: l.name.clone(),
            addr,
            advertise,
            accept: AcceptConfig::resolve(raw, l, warnings)?,
            max_frame_bytes: frame_limit(l, raw.limits.max_frame_bytes)?,
            tls,
            terms,
        });
    }
    Ok(resolved)
}

/// The key of a listener's field, in the form in which the listener was written.
fn listener_key(raw: &Raw, name: &str, field: &str) -> String {
    match raw.kafka.listeners.is_empty() {
        true => format!("kafka.{field}"),
        false => format!("kafka.listeners.{name}.{field}"),
    }
}

/// A listener's largest frame may be below the limit for all listeners, not above it.
fn frame_limit(listener: &Listener, of_all: usize) -> Result<usize, ConfigError> {
    match listener.max_frame_bytes {
        0 => Ok(of_all),
        own if (1024..=of_all).contains(&own) => Ok(own),
        own => Err(ConfigError::Range {
            key: "kafka.listeners.max_frame_bytes",
            value: own.to_string(),
            allowed: format!("from 1024 to {of_all} (limits.max_frame_bytes), or 0 for that"),
        }),
    }
}

/// Warns if clients will not be able to connect to the advertised address, as far as this broker
/// can tell.
fn advertise_warning(
    name: &str,
    addr: SocketAddr,
    advertise: Option<&(String, u16)>,
) -> Option<String> {
    let (host, beyond) = (advertise.map(|(h, _)| h.as_str()), !addr.ip().is_loopback());
    let advertised_ip = host.and_then(|h| h.parse::<IpAddr>().ok());
    let unspecified = advertised_ip.map_or(host.is_none() && addr.ip().is_unspecified(), |ip| {
        ip.is_unspecified()
    });
    if unspecified {
        return Some(format!(
            "listener {name} advertises {}, which no other machine can connect to: set --advertise HOST:PORT to a name clients can reach",
            advertised_ip.unwrap_or(addr.ip())
        ));
    }
    let local = host == Some("localhost") || advertised_ip.is_some_and(|ip| ip.is_loopback());
    (local && beyond).then(|| format!("listener {name} binds a non-loopback address but advertises {}: clients elsewhere will connect to themselves", host.unwrap_or_default()))
}

fn host_port(key: &str, text: &str) -> Result<(String, u16), ConfigError> {
    let wrong = || ConfigError::Address {
        key: key.to_owned(),
        value: text.to_owned(),
    };
    let (host, port) = split_host_port(text).ok_or_else(wrong)?;
    Ok((host.to_owned(), port))
}

fn guarded(key: &str, text: &str, safe: bool) -> Result<SocketAddr, ConfigError> {
    let wrong = || ConfigError::Address {
        key: key.to_owned(),
        value: text.to_owned(),
    };
    let address = text
        .to_socket_addrs()
        .map_err(|_| wrong())?
        .next()
        .ok_or_else(wrong)?;
    not_exposed(key, address, safe)?;
    Ok(address)
}

/// `safe`: not everybody who connects may do everything, or that is wanted.
fn not_exposed(key: &str, address: SocketAddr, safe: bool) -> Result<(), ConfigError> {
    if address.ip().is_loopback() || safe {
        Ok(())
    } else {
        Err(ConfigError::Exposed {
            key: key.to_owned(),
            address,
        })
    }
}

#[cfg(test)]
mod tests;
