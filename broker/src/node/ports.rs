//! Binds all ports, before the disk is opened. Only the admin port serves at once.

use super::certificate_check::CertificateCheck;
use super::certificates::PortCertificates;
use super::services::OptionalServices;
use super::stored_config::initial_rpc_tls;
use super::{StartError, kafka, wiring};
use crate::admin::{AdminListener, Guard, Health, read_token};
use crate::config::start::{Config, TlsMode};
use crate::operator::{OperatorService, with_request_pool};
use crate::peers::{Connector, PeerTls, RpcListener};
use crate::tasks::TaskSupervisor;
use crate::tls::{CertificateReloader, Certificates};
use logd_kafka::server::KafkaListener;
use logd_network::http::MountPoint;
use logd_proto::rpc::admin::admin_server::AdminServer;
use logd_service::{BindContext, Bound, ServiceError, certified_host};
use logd_storage::Disk;
use std::net::SocketAddr;
use tokio::sync::watch;
use tonic::service::Routes;
use tracing::warn;

pub(super) struct Ports {
    pub bound: Bound,
    pub admin: MountPoint,
    pub admin_guard: Guard,
    pub operator: OperatorService,
    pub kafka: Vec<KafkaListener>,
    pub certificates: PortCertificates,
    /// Lets the reloader keep a copy of the revocation lists in the data directory.
    pub has_data_dir: watch::Sender<bool>,
    pub rpc_mode: watch::Sender<TlsMode>,
    /// Closes the admin and rpc ports.
    pub stop: watch::Sender<bool>,
}

/// Both directions of the traffic between brokers.
pub(super) struct RpcPort {
    pub listener: RpcListener,
    pub routes: Routes,
    pub connector: Connector,
}

impl Ports {
    pub async fn bind(
        config: &Config,
        services: &mut OptionalServices,
        health: &Health,
        tasks: &mut TaskSupervisor,
    ) -> Result<(Self, RpcPort), StartError> {
        let (stop, rpc_mode) = (watch::channel(false).0, watch::channel(config.rpc.tls).0);
        let mut reloader = CertificateReloader::default();
        let certificates = PortCertificates::open(config, &mut reloader)?;
        let of_broker = certificates.broker.as_ref();
        let (admin_address, admin, admin_guard) =
            open_admin(config, of_broker, health, &stop, tasks).await?;

        let rpc = RpcListener::bind(config.rpc.addr).await;
        let rpc = rpc.map_err(|source| ServiceError::Port {
            port: "rpc",
            address: config.rpc.addr,
            source,
        })?;
        // Even with rpc.tls off, because dynamic configuration can turn it on.
        let with_ca = of_broker.filter(|_| config.has_rpc_certificates());
        let security = with_ca.map(|certificates| PeerTls {
            certificates: certificates.clone(),
            mode: rpc_mode.subscribe(),
            peers: config.rpc.peers.clone().into(),
        });
        let (operator, mut routes) = (OperatorService::default(), Routes::builder());
        routes.add_service(AdminServer::new(operator.clone()));

        let certified = of_broker.filter(|_| config.rpc.tls != TlsMode::Off);
        let mut bound = Bound {
            kafka: Vec::new(),
            zookeeper: None,
            s3: None,
            schema_registry: None,
            admin: admin_address,
            rpc: rpc.address(),
            rpc_host: certified.and_then(|c| certified_host(&c.now(), rpc.address().ip())),
        };
        let context = BindContext {
            config,
            certificates: of_broker,
            bound: &mut bound,
            rpc_routes: &mut routes,
            operators: operator.authorizer(),
        };
        let kafka = services
            .bind(context, |bound| kafka::bind(config, &certificates, bound))
            .await?;

        let (check, mode) = (certificate_check(config, &bound), rpc_mode.subscribe());
        let has_data_dir = watch::Sender::new(false);
        tasks.spawn_critical(
            "certificate-reload",
            reloader.follow(has_data_dir.subscribe(), move |files, current, new| {
                let mode = *mode.borrow();
                check.on_reload(files, current, new, mode)
            }),
        );
        let rpc = RpcPort {
            listener: rpc.secured(security.clone(), rpc_mode.subscribe()),
            routes: with_request_pool(routes.routes()),
            connector: Connector::new(security),
        };
        let ports = Self {
            bound,
            admin,
            admin_guard,
            operator,
            kafka,
            certificates,
            has_data_dir,
            rpc_mode,
            stop,
        };
        Ok((ports, rpc))
    }

    /// Applies the `rpc.tls` that is stored on the disk. The rpc port must not serve before this.
    pub async fn restore_rpc_tls(&self, config: &Config, disk: &Disk) -> Result<(), StartError> {
        let mode = initial_rpc_tls(config, disk).await?;
        // With that port closed, the broker could neither join its cluster nor tell an operator why.
        if mode == TlsMode::On && !config.has_rpc_certificates() {
            return Err(StartError::NoRpcCertificates);
        }
        self.rpc_mode.send_replace(mode);
        if let Some(certificates) = &self.certificates.broker {
            let check = certificate_check(config, &self.bound);
            for warning in check.at_start(&certificates.now(), mode)? {
                warn!("{warning}");
            }
        }
        Ok(())
    }
}

fn certificate_check(config: &Config, bound: &Bound) -> CertificateCheck {
    let address = wiring::advertised_rpc(config, bound);
    CertificateCheck::new(config, address.rsplit_once(':').map(|(host, _)| host))
}

pub(super) async fn open_admin(
    config: &Config,
    certificates: Option<&Certificates>,
    health: &Health,
    stop: &watch::Sender<bool>,
    tasks: &mut TaskSupervisor,
) -> Result<(SocketAddr, MountPoint, Guard), ServiceError> {
    let address = config.admin.addr;
    let token = config.admin.token_file.as_deref().map(|path| {
        read_token(path).map_err(|source| ServiceError::File {
            setting: "admin.token_file",
            path: path.to_owned(),
            source,
        })
    });
    let token = token.transpose()?;
    let guard = Guard::new(token.as_deref(), config.admin.probes_only);
    let listener = AdminListener::bind(address)
        .await
        .map_err(|source| ServiceError::Port {
            port: "admin",
            address,
            source,
        })?;
    let certificates = certificates.filter(|_| config.admin.tls).cloned();
    let listener = listener.secured(guard.clone(), certificates);
    let opened = (listener.address(), listener.mount_point(), guard);
    tasks.spawn_critical(
        "admin-listener",
        listener.serve(health.clone(), stopped(stop.subscribe())),
    );
    Ok(opened)
}

pub(super) async fn stopped(mut stop: watch::Receiver<bool>) {
    // An error means that the node is gone, which is a stop too.
    drop(stop.wait_for(|s| *s).await);
}
