//! The steps in the life of an optional service, and what the broker provides at each.

use crate::bound::{Bound, certified_host};
use crate::health::HealthSources;
use crate::operator::{OperatorApi, OperatorAuthorizer};
use logd_base::access::Principal;
use logd_base::config::live::DynamicConfig;
use logd_base::config::start::{Config, ListenerConfig, TlsMode};
use logd_base::login::LoginService;
use logd_base::tasks::TaskSupervisor;
use logd_base::tls::Certificates;
use logd_client_core::ClientBuilder;
use logd_cluster::Cluster;
use logd_coordinator::{RegistrationError, Runtime};
use logd_network::authorizer::Authorizer;
use logd_network::http::MountPoint;
use logd_network::{BindError, ListenerSettings, SocketServer};
use logd_replication::partition::{Clock, PartitionRegistry};
use logd_replication::peers::{Peers, TunnelAcceptor};
use logd_storage::Disk;
use std::any::Any;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tonic::service::RoutesBuilder;

/// The broker calls each step once, in this order, whether or not the service is enabled in its configuration.
/// An error fails the broker's start.
#[tonic::async_trait]
pub trait OptionalService: Any + Send + Sync {
    /// False if [`bind`](Self::bind) needs the addresses of the Kafka listeners.
    fn binds_before_kafka(&self) -> bool {
        true
    }

    /// Binds ports and reads files, so that a mistake shows before the disk is opened.
    async fn bind(&mut self, _context: &mut BindContext<'_>) -> Result<(), ServiceError> {
        Ok(())
    }

    /// Registers coordinators and handlers for other brokers. No client is served yet, so none can take the name of
    /// an internal topic or read a private one.
    fn register(
        &mut self,
        _broker: &BrokerContext<'_>,
        _tasks: &mut TaskSupervisor,
    ) -> Result<(), RegistrationError> {
        Ok(())
    }

    /// Begins to serve clients. `started` holds the services that precede this one.
    fn start(
        &mut self,
        context: &mut StartContext<'_>,
        started: &[Box<dyn OptionalService>],
    ) -> Result<(), ServiceError>;

    /// Finishes the requests that need this broker's leaderships, which are transferred next. The broker later drains the
    /// listeners of [`StartContext::server`], aborts the tasks, and drops the service.
    async fn shutdown(&mut self, _timeout: Duration) {}
}

pub fn find_service<S: OptionalService>(services: &[Box<dyn OptionalService>]) -> Option<&S> {
    services
        .iter()
        .find_map(|service| (&**service as &dyn Any).downcast_ref())
}

#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error(transparent)]
    Listener(#[from] BindError),
    #[error("the {port} port cannot bind {address}: {source}")]
    Port {
        port: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    #[error("{setting} {path}: {source}")]
    File {
        setting: &'static str,
        path: std::path::PathBuf,
        source: io::Error,
    },
    #[error("{0}")]
    Other(String),
}

pub struct BindContext<'a> {
    pub config: &'a Config,
    /// Those of `[tls]`.
    pub certificates: Option<&'a Certificates>,
    pub bound: &'a mut Bound,
    /// The gRPC services of the rpc port, which opens before the broker has joined its cluster.
    pub rpc_routes: &'a mut RoutesBuilder,
    pub operators: &'a OperatorAuthorizer,
}

impl BindContext<'_> {
    /// An endpoint that is bound to all addresses takes the host of the first Kafka listener, unless its certificate lacks that.
    /// A certificate's own names may be those of other brokers, or of a load balancer.
    pub fn advertised_host(&self, tls: TlsMode, bound: IpAddr) -> String {
        let certificates = self.certificates.filter(|_| tls != TlsMode::Off);
        let certificate = certificates.map(Certificates::now);
        let kafka = self.bound.kafka.first().filter(|_| bound.is_unspecified());
        let kafka = kafka.map(|listener| listener.advertised.0.clone());
        let certified = certificate.and_then(|certificate| match &kafka {
            Some(host) if certificate.is_valid_for(host) => None,
            _ => certified_host(&certificate, bound),
        });
        certified.or(kafka).unwrap_or_else(|| bound.to_string())
    }
}

/// A broker that has joined its cluster and opened its replicas.
pub struct BrokerContext<'a> {
    /// The static configuration.
    pub config: &'a Config,
    pub settings: &'a DynamicConfig,
    pub cluster: &'a Arc<Cluster>,
    pub registry: &'a Arc<PartitionRegistry>,
    pub disk: &'a Disk,
    pub peers: &'a Peers,
    pub tunnels: &'a TunnelAcceptor,
    pub authorizer: &'a Arc<Authorizer>,
    pub coordinators: &'a Runtime,
    /// The coordinators' monotonic clock.
    pub clock: &'a Clock,
}

/// Makes a Kafka client with which the named service acts for a user that it has authenticated, at the user's address.
pub type ClientFactory = Arc<dyn Fn(&str, Principal, SocketAddr) -> ClientBuilder + Send + Sync>;

/// A broker that serves Kafka clients.
pub struct StartContext<'a> {
    pub broker: &'a BrokerContext<'a>,
    pub bound: &'a Bound,
    /// Those of `[tls]`.
    pub certificates: Option<&'a Certificates>,
    /// In the order of [`Config::listeners`].
    pub listeners: &'a [ListenerSettings],
    pub server: &'a mut SocketServer,
    pub admin_port: &'a MountPoint,
    pub logins: &'a Arc<LoginService>,
    pub operator: Arc<dyn OperatorApi>,
    pub health_sources: &'a HealthSources,
    pub clients: ClientFactory,
    /// Makes a Kafka client with which the named service acts as a super user.
    pub own_client: &'a dyn Fn(&str) -> ClientBuilder,
    pub tasks: &'a mut TaskSupervisor,
}

impl StartContext<'_> {
    /// The dynamic configuration of the listener that `select` picks.
    pub fn listener_settings(
        &self,
        select: fn(&Config) -> Option<&ListenerConfig>,
    ) -> Option<ListenerSettings> {
        let config = self.broker.config;
        let wanted = select(config)?;
        let index = config.listeners().position(|l| std::ptr::eq(l, wanted))?;
        self.listeners.get(index).cloned()
    }
}
