//! Builds the validated [`Config`] from all sections, at startup and after a dynamic change.

use super::listeners::{self, check_exposure, service_address, service_listener, socket_address};
use super::ranges::check_ranges;
use super::{security, tls_files};
use crate::config::convert::optional;
use crate::config::error::ConfigError;
use crate::config::group::GroupDefaults;
use crate::config::raw::RawConfig;
use crate::config::sections::auth::{Acls, AuthConfig, FirstUsers};
use crate::config::sections::kerberos::{self, KerberosConfig};
use crate::config::sections::limits::{LimitsConfig, RawLimits};
use crate::config::sections::oauth::{self, OAuthConfig};
use crate::config::sections::tls::{TlsFiles, TlsMode};
use crate::config::sections::{
    admin::AdminConfig, balance::BalanceConfig, console::ConsoleConfig, group::GroupConfig,
    kafka::KafkaConfig, listener::ListenerConfig, log::LogConfig, mirror::MirrorConfig,
    node::NodeConfig, remote::RemoteConfig, resources::ResourcesConfig, rpc::RpcConfig,
    s3::S3Config, schema_registry::SchemaRegistryConfig, share::ShareConfig,
    storage::StorageConfig, topics::TopicsConfig, transactions::TransactionsConfig,
    zookeeper::ZooKeeperConfig,
};
use std::net::SocketAddr;

/// The validated settings, in the types that the broker uses.
#[derive(Debug, Clone)]
pub struct Config {
    pub node: NodeConfig,
    pub kafka: KafkaConfig,
    pub topics: TopicsConfig,
    pub admin: AdminConfig,
    pub console: ConsoleConfig,
    pub rpc: RpcConfig,
    /// For all ports but the listeners that have files of their own.
    pub tls: Option<TlsFiles>,
    /// `tls.crl_file`, which applies to every port.
    pub crl_file: Option<std::path::PathBuf>,
    pub auth: AuthConfig,
    pub oauth: Option<OAuthConfig>,
    pub kerberos: Option<KerberosConfig>,
    pub first_users: FirstUsers,
    pub group: GroupConfig,
    pub share: ShareConfig,
    pub balance: BalanceConfig,
    pub transactions: TransactionsConfig,
    pub zookeeper: ZooKeeperConfig,
    pub s3: S3Config,
    pub schema_registry: SchemaRegistryConfig,
    pub remote: RemoteConfig,
    pub mirror: MirrorConfig,
    pub resources: ResourcesConfig,
    pub storage: StorageConfig,
    pub limits: LimitsConfig,
    pub log: LogConfig,
    /// Settings that will probably not work as intended; logged at startup.
    pub warnings: Vec<String>,
    /// Settings that are correct but may surprise; logged at startup.
    pub notes: Vec<String>,
    pub ineffective_settings: Vec<IneffectiveSetting>,
    /// Ports that are closed, because they would be a way around another port's login.
    pub unguarded_ports: Vec<UnguardedPort>,
    /// The static configuration says `auth.required = true` itself, and does not merely leave the default.
    pub requires_login: bool,
    /// The static configuration. Dynamic changes do not alter it.
    pub written: RawConfig,
    /// The cap on `limits.max_connections` that follows from the limit of open files.
    pub connections_room: usize,
}

/// A stored security setting that is not, or not everywhere, in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IneffectiveSetting {
    /// The name in Kafka's APIs.
    pub name: &'static str,
    /// Names the setting and the cause.
    pub message: String,
    /// It does not fit the broker's other settings, and restricts a listener all the same.
    pub is_forced: bool,
    /// The own settings of every listener take precedence, so it changes nothing.
    pub is_overridden_everywhere: bool,
}

/// A port beyond loopback that would serve everybody, although the broker restricts its clients elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnguardedPort {
    /// A listener's name, or `rpc`.
    pub port: String,
    /// Says what to do.
    pub reason: String,
}

/// The ports of a broker. Their addresses are looked up only at startup.
struct ResolvedPorts {
    kafka: Vec<ListenerConfig>,
    rpc: RpcConfig,
    admin: SocketAddr,
    zookeeper: Option<SocketAddr>,
    s3: Option<SocketAddr>,
    schema_registry: Option<SocketAddr>,
}

impl TryFrom<RawConfig> for Config {
    type Error = ConfigError;

    fn try_from(raw: RawConfig) -> Result<Self, ConfigError> {
        check_ranges(&raw)?;
        let mut warnings = security::without_effect(&raw);
        let kafka = listeners::resolve(&raw, &mut warnings)?;
        let tls = security::rpc_tls(&raw)?;
        let rpc = rpc(&raw, socket_address("rpc.addr", &raw.rpc.addr)?, tls, false)?;
        // With TLS, a name from the certificate is advertised.
        let has_name = rpc.advertise.is_some() || tls != TlsMode::Off;
        if !has_name && rpc.addr.ip().is_unspecified() && !raw.node.seeds.is_empty() {
            return Err(ConfigError::NoRpcAdvertise(rpc.addr));
        }
        let ports = ResolvedPorts {
            kafka,
            rpc,
            admin: socket_address("admin.addr", &raw.admin.addr)?,
            zookeeper: service_address("zookeeper.listen", &raw.zookeeper.listen)?,
            s3: service_address("s3.listen", &raw.s3.listen)?,
            schema_registry: service_address(
                "schema_registry.listen",
                &raw.schema_registry.listen,
            )?,
        };
        let config = Self::resolve(&raw, &raw, ports)?;
        Ok(Self { warnings, ..config })
    }
}

impl Config {
    /// `started` is the static configuration, and `raw` the same with any dynamic changes.
    fn resolve(
        started: &RawConfig,
        raw: &RawConfig,
        ports: ResolvedPorts,
    ) -> Result<Self, ConfigError> {
        let tls = tls_files::of_broker(raw)?;
        let service = |name, addr: Option<_>| addr.map(|addr| service_listener(raw, name, addr));
        let zookeeper = service("zookeeper", ports.zookeeper).transpose()?;
        let registry = service("schema_registry", ports.schema_registry).transpose()?;
        let s3 = service("s3", ports.s3).transpose()?;
        if s3.is_some() && raw.s3.key_file.is_empty() {
            let why = "the S3 endpoint needs s3.key_file: a file with the same random secret on all \
                       brokers, for example from `openssl rand -hex 32`";
            return Err(ConfigError::security("s3.listen", why));
        }

        // If `auth.acls = "auto"` meant on at startup, no change of another setting turns ACLs off.
        let mut authenticates = false;
        for (index, listener) in ports.kafka.iter().enumerate() {
            let before = security::of_listener(started, started.kafka.listeners.get(index))?;
            authenticates |= before.authenticates() || listener.terms.authenticates();
        }
        for listener in zookeeper.iter().chain(&s3).chain(&registry) {
            let before = security::of_listener(started, None)?;
            security::check_still_authenticates(&before, &listener.terms, raw, None)?;
            authenticates |= before.authenticates() || listener.terms.authenticates();
        }

        let probes_only = !ports.admin.ip().is_loopback() && !raw.node.insecure;
        let in_flight_is_set =
            raw.limits.requests_in_flight != RawLimits::default().requests_in_flight;
        Ok(Self {
            node: NodeConfig::resolve(&raw.node)?,
            kafka: KafkaConfig::resolve(&raw.kafka, ports.kafka)?,
            topics: raw.topics.clone(),
            admin: AdminConfig::resolve(&raw.admin, ports.admin, probes_only)?,
            console: ConsoleConfig::resolve(&raw.console)?,
            rpc: ports.rpc,
            tls,
            crl_file: tls_files::crl_file(raw)?,
            auth: security::auth(raw, authenticates)?,
            oauth: oauth::resolve(&raw.oauth)?,
            kerberos: kerberos::resolve(&raw.kerberos)?,
            first_users: FirstUsers {
                file: optional(&raw.auth.first_user_file)?,
                ..FirstUsers::default()
            },
            group: GroupConfig::resolve(&raw.group, (&raw.group).into())?,
            share: raw.share.clone(),
            balance: raw.balance.clone(),
            transactions: raw.transactions.clone(),
            zookeeper: ZooKeeperConfig::resolve(&raw.zookeeper, zookeeper)?,
            s3: S3Config::resolve(&raw.s3, s3)?,
            schema_registry: SchemaRegistryConfig::resolve(&raw.schema_registry, registry)?,
            remote: RemoteConfig::resolve(&raw.remote)?,
            mirror: MirrorConfig::resolve(&raw.mirror)?,
            resources: ResourcesConfig::resolve(&raw.resources)?,
            storage: StorageConfig::resolve(&raw.storage, usize::MAX)?,
            limits: LimitsConfig::resolve(&raw.limits, in_flight_is_set)?,
            log: LogConfig::resolve(&raw.log)?,
            warnings: Vec::new(),
            notes: Vec::new(),
            ineffective_settings: Vec::new(),
            unguarded_ports: Vec::new(),
            requires_login: false,
            written: started.clone(),
            connections_room: usize::MAX,
        })
    }

    /// The configuration after a dynamic change. `raw` differs from `self.written` only in dynamic settings.
    ///
    /// # Errors
    /// An invalid value, or a change that would leave a secured port unprotected.
    pub fn changed(&self, raw: &RawConfig) -> Result<Self, ConfigError> {
        check_ranges(raw)?;
        let mut kafka = self.kafka.listeners.clone();
        listeners::reconfigure(&mut kafka, &self.written, raw)?;
        let tls = match self.rpc.by_flag {
            true => self.rpc.tls,
            false => security::rpc_tls(raw)?,
        };
        let ports = ResolvedPorts {
            kafka,
            rpc: rpc(raw, self.rpc.addr, tls, self.rpc.by_flag)?,
            admin: self.admin.addr,
            zookeeper: self.zookeeper.listener.as_ref().map(|l| l.addr),
            s3: self.s3.listener.as_ref().map(|l| l.addr),
            schema_registry: self.schema_registry.listener.as_ref().map(|l| l.addr),
        };
        let mut next = Self::resolve(&self.written, raw, ports)?;

        // Startup adjusts these from outside the settings: Kafka's configuration, origins and the limit of open files.
        next.tls.clone_from(&self.tls);
        next.first_users.clone_from(&self.first_users);
        next.warnings.clone_from(&self.warnings);
        next.notes.clone_from(&self.notes);
        next.requires_login = self.requires_login;
        next.admin.probes_only |= self.admin.probes_only;
        next.storage.open_segments_max = self.storage.open_segments_max;
        next.connections_room = self.connections_room;
        next.limits.max_connections = next.limits.max_connections.min(self.connections_room);
        next.limits.requests_in_flight_is_set |= self.limits.requests_in_flight_is_set;
        Ok(next)
    }

    /// The defaults and limits of a group's configuration.
    pub fn group_defaults(&self) -> GroupDefaults {
        GroupDefaults {
            consumer: self.group.consumer,
            share: self.share.clone(),
        }
    }

    /// Whether any listener has an authentication method.
    pub fn authenticates(&self) -> bool {
        self.listeners().any(|l| l.terms.authenticates())
    }

    /// Whether any client has to log in, could log in, is subject to ACLs, or finds its port closed.
    pub fn is_secured(&self) -> bool {
        let is_restricted = |l: &ListenerConfig| l.terms.required || l.terms.closed.is_some();
        self.authenticates() || self.auth.acls != Acls::Off || self.listeners().any(is_restricted)
    }

    /// The Kafka listeners, then those of ZooKeeper, S3 and the schema registry.
    pub fn listeners(&self) -> impl Iterator<Item = &ListenerConfig> + Clone {
        let others = self.zookeeper.listener.iter().chain(&self.s3.listener);
        let others = others.chain(&self.schema_registry.listener);
        self.kafka.listeners.iter().chain(others)
    }
}

fn rpc(
    raw: &RawConfig,
    addr: SocketAddr,
    tls: TlsMode,
    by_flag: bool,
) -> Result<RpcConfig, ConfigError> {
    check_exposure("rpc.addr", addr, raw.node.insecure || tls == TlsMode::On)?;
    RpcConfig::resolve(&raw.rpc, addr, tls, by_flag)
}

#[cfg(test)]
mod tests;
