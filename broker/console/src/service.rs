//! Mounts the web console on the admin port, if it is enabled.

use crate::broker::{ConsoleParts, ConsoleSite};
use logd_base::config::start::Config;
use logd_service::{OptionalService, ServiceError, StartContext, find_service};
use logd_zookeeper::ZooKeeperService;
use std::net::Ipv4Addr;
use tracing::warn;

/// Starts after the services that it has pages for. The admin port owns the site, and stops it.
#[derive(Default)]
pub struct ConsoleService {
    url: Option<String>,
}

impl ConsoleService {
    /// `None` if the console is disabled.
    pub fn url(&self) -> Option<&str> {
        self.url.as_deref()
    }
}

impl OptionalService for ConsoleService {
    fn start(
        &mut self,
        context: &mut StartContext<'_>,
        started: &[Box<dyn OptionalService>],
    ) -> Result<(), ServiceError> {
        let (broker, address) = (context.broker, context.bound.admin);
        let config = &broker.settings.snapshot().config;
        if !config.console.enable.unwrap_or(address.ip().is_loopback()) {
            return Ok(());
        }
        if let Some(why) = obstacle(config) {
            warn!(
                "nobody can use the console, because the admin port is not on loopback and {why}"
            );
        }
        #[cfg(feature = "s3")]
        let s3: &logd_s3::S3Service = find_service(started).expect("S3 starts before the console");
        let site = ConsoleSite::start(ConsoleParts {
            cluster: broker.cluster.clone(),
            settings: broker.settings.clone(),
            authorizer: broker.authorizer.clone(),
            logins: context.logins.clone(),
            operator: context.operator.clone(),
            clients: context.clients.clone(),
            tree: find_service(started).and_then(ZooKeeperService::port),
            #[cfg(feature = "tiered")]
            backup: find_service(started)
                .filter(|_| config.remote.url.is_some())
                .map(logd_tiered::TieredService::admin),
            #[cfg(not(feature = "tiered"))]
            backup: None,
            #[cfg(feature = "mirror")]
            mirror: find_service(started)
                .filter(|_| config.mirror.config_dir.is_some())
                .map(logd_mirror::MirrorService::admin),
            #[cfg(not(feature = "mirror"))]
            mirror: None,
            #[cfg(feature = "s3")]
            objects: s3.store().clone(),
            #[cfg(feature = "s3")]
            s3_admin: s3.admin(),
            #[cfg(feature = "registry")]
            registry: find_service(started).and_then(logd_registry::RegistryService::local),
            runtime: tokio::runtime::Handle::current(),
        });
        let site = site
            .map_err(|error| ServiceError::Other(format!("the console cannot start: {error}")))?;
        let scheme = if config.admin.tls { "https" } else { "http" };
        let address = match address.ip().is_unspecified() {
            true => (Ipv4Addr::LOCALHOST, address.port()).into(),
            false => address,
        };
        self.url = Some(format!("{scheme}://{address}{}", site.home()));
        context.admin_port.mount(site);
        Ok(())
    }
}

fn obstacle(config: &Config) -> Option<&'static str> {
    match config.admin.probes_only {
        true if config.admin.token_file.is_none() => Some("admin.token_file is not set"),
        true if !config.authenticates() => Some("the cluster has no logins; set auth.mechanisms"),
        _ => None,
    }
}
