//! The lifecycle of the S3 service.
//!
//! The endpoint opens only if `s3.listen` is set. The object store and the operators' calls run on every broker, because any
//! broker may hold the store's replicas.

use crate::admin::{AdminParts, S3AdminService};
use crate::host_usage::HostUsage;
use crate::objects::ClusterObjectStore;
use crate::server::{LISTENER, S3Site, SecurityParts};
use crate::{EndpointSettings, HostNames};
use logd_base::access::MasterSecret;
use logd_base::tasks::TaskSupervisor;
use logd_coordinator::RegistrationError;
use logd_network::ProtocolQuotas;
use logd_network::http::{HttpListener, HttpServer};
use logd_proto::rpc::s3::s3_admin_server::{S3Admin, S3AdminServer};
use logd_service::{
    BindContext, BoundListener, BrokerContext, OptionalService, ServiceError, StartContext,
};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub struct S3Service {
    admin: S3AdminService,
    master_secret: Option<MasterSecret>,
    listener: Option<(HttpListener, EndpointSettings)>,
    store: Option<Arc<ClusterObjectStore>>,
    server: Option<HttpServer>,
}

impl S3Service {
    /// The object store, without the S3 protocol or its permissions.
    ///
    /// # Panics
    /// Before the service is registered.
    pub fn store(&self) -> &Arc<ClusterObjectStore> {
        self.store.as_ref().expect("the service is registered")
    }

    /// Calls within the process are not authorized.
    pub fn admin(&self) -> Arc<dyn S3Admin> {
        Arc::new(self.admin.clone())
    }
}

#[async_trait::async_trait]
impl OptionalService for S3Service {
    fn binds_before_kafka(&self) -> bool {
        false
    }

    async fn bind(&mut self, context: &mut BindContext<'_>) -> Result<(), ServiceError> {
        let config = &context.config.s3;
        self.admin = S3AdminService::new(context.operators.clone());
        context
            .rpc_routes
            .add_service(S3AdminServer::new(self.admin.clone()));
        if let Some(path) = &config.key_file {
            let secret = MasterSecret::read(path).map_err(|source| ServiceError::File {
                setting: "s3.key_file",
                path: path.clone(),
                source,
            });
            self.master_secret = Some(secret?);
        }
        let Some(wanted) = &config.listener else {
            return Ok(());
        };
        let listener = HttpListener::bind(wanted.addr).await;
        let listener = listener.map_err(|source| ServiceError::Port {
            port: LISTENER,
            address: wanted.addr,
            source,
        })?;
        let address = listener.address();
        let host = context.advertised_host(wanted.terms.tls, address.ip());
        let settings = EndpointSettings {
            hosts: host_names(context, &host),
            cors_origins: config.cors_origins.clone(),
        };
        context.bound.s3 = Some(BoundListener {
            name: wanted.name.clone(),
            address,
            advertised: (host, address.port()),
            terms: wanted.terms.clone(),
        });
        self.listener = Some((listener, settings));
        Ok(())
    }

    fn register(
        &mut self,
        broker: &BrokerContext<'_>,
        tasks: &mut TaskSupervisor,
    ) -> Result<(), RegistrationError> {
        self.store = Some(Arc::new(ClusterObjectStore::start(broker, tasks)?));
        Ok(())
    }

    fn start(
        &mut self,
        context: &mut StartContext<'_>,
        _: &[Box<dyn OptionalService>],
    ) -> Result<(), ServiceError> {
        let (broker, store) = (context.broker, self.store().clone());
        let host_usage = HostUsage::start(broker);
        self.admin.open(AdminParts {
            host_usage: host_usage.clone(),
            store: store.clone(),
            master_secret: self.master_secret.clone(),
            settings: broker.settings.clone(),
        });
        let endpoint = self.listener.take().zip(self.master_secret.take());
        let Some(((listener, settings), master_secret)) = endpoint else {
            return Ok(());
        };
        let security = SecurityParts {
            authorizer: broker.authorizer.clone(),
            settings: broker.settings.clone(),
            logins: context.logins.clone(),
            master_secret,
            limits: context.server.limits().clone(),
            quotas: ProtocolQuotas::new(LISTENER, broker.cluster.watch()),
        };
        let site = S3Site::new(
            store,
            security,
            context.certificates.cloned(),
            settings,
            host_usage,
        );
        let site = site.map_err(|error| {
            ServiceError::Other(format!("the S3 endpoint cannot start its threads: {error}"))
        })?;
        let listener = listener.suspended_by(context.broker.cluster.freshness.watch_stale());
        self.server = Some(listener.serve(Arc::new(site)));
        Ok(())
    }

    /// Uploads write to partitions that this broker leads.
    async fn shutdown(&mut self, timeout: Duration) {
        if let Some(server) = self.server.take() {
            server.drain(timeout).await;
        }
    }
}

fn host_names(context: &BindContext<'_>, own: &str) -> HostNames {
    let kafka = context.bound.kafka.iter().map(|l| l.advertised.0.as_str());
    let advertised = std::iter::once(own).chain(kafka);
    let material = context.certificates.map(|certificates| certificates.now());
    let certified = material.iter().flat_map(|material| &material.names);
    HostNames {
        domains: context.config.s3.domains.clone(),
        advertised: advertised.map(str::to_ascii_lowercase).collect(),
        certified: certified.map(|name| name.to_ascii_lowercase()).collect(),
    }
}
