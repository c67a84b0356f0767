//! The optional services of this build. The rest of `node` drives them through [`OptionalService`] alone.

use crate::config::start::Config;
use crate::config::topic::BACKUP;
use crate::tasks::TaskSupervisor;
use logd_coordinator::RegistrationError;
use logd_service::{BindContext, BrokerContext, OptionalService, ServiceError, StartContext};
use std::time::Duration;

pub(super) struct OptionalServices(Vec<Box<dyn OptionalService>>);

impl OptionalServices {
    /// Services start in this order, and each may use those before it.
    pub fn new(config: &Config) -> Result<Self, ServiceError> {
        check_features(config)?;
        Ok(Self(vec![
            // Not a cargo feature: programs that embed a broker without default features rely on it.
            Box::new(logd_zookeeper::ZooKeeperService::default()),
            #[cfg(feature = "s3")]
            Box::new(logd_s3::S3Service::default()),
            #[cfg(feature = "tiered")]
            Box::new(logd_tiered::TieredService::new(local_objects)),
            #[cfg(feature = "mirror")]
            Box::new(logd_mirror::MirrorService::default()),
            #[cfg(feature = "registry")]
            Box::new(logd_registry::RegistryService::default()),
            #[cfg(feature = "console")]
            Box::new(logd_console::ConsoleService::default()),
        ]))
    }

    /// Binds the services, with `bind_kafka` at its place among them.
    pub async fn bind<T>(
        &mut self,
        mut context: BindContext<'_>,
        bind_kafka: impl FnOnce(&mut logd_service::Bound) -> Result<T, ServiceError>,
    ) -> Result<T, ServiceError> {
        for service in self.0.iter_mut().filter(|s| s.binds_before_kafka()) {
            service.bind(&mut context).await?;
        }
        let kafka = bind_kafka(context.bound)?;
        for service in self.0.iter_mut().filter(|s| !s.binds_before_kafka()) {
            service.bind(&mut context).await?;
        }
        Ok(kafka)
    }

    pub fn register(
        &mut self,
        broker: &BrokerContext<'_>,
        tasks: &mut TaskSupervisor,
    ) -> Result<(), RegistrationError> {
        self.0
            .iter_mut()
            .try_for_each(|s| s.register(broker, tasks))
    }

    pub fn start(&mut self, mut context: StartContext<'_>) -> Result<(), ServiceError> {
        for mut service in std::mem::take(&mut self.0) {
            service.start(&mut context, &self.0)?;
            self.0.push(service);
        }
        Ok(())
    }

    pub async fn shutdown(&mut self, timeout: Duration) {
        futures_util::future::join_all(self.0.iter_mut().map(|s| s.shutdown(timeout))).await;
    }

    #[cfg(any(feature = "console", feature = "s3"))]
    pub fn find<S: OptionalService>(&self) -> Option<&S> {
        logd_service::find_service(&self.0)
    }

    pub fn console_url(&self) -> Option<&str> {
        #[cfg(feature = "console")]
        return self.find::<logd_console::ConsoleService>()?.url();
        #[cfg(not(feature = "console"))]
        None
    }
}

impl std::fmt::Debug for OptionalServices {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OptionalServices")
    }
}

/// Lets tiered storage recognize the cluster's own S3 endpoint.
#[cfg(all(feature = "tiered", feature = "s3"))]
fn local_objects(started: &[Box<dyn OptionalService>]) -> Option<logd_tiered::LocalObjectLookup> {
    use logd_s3::store::{ObjectStore, StoreError};
    let store = logd_service::find_service::<logd_s3::S3Service>(started)?
        .store()
        .clone();
    Some(std::sync::Arc::new(move |bucket, key| {
        let store = store.clone();
        Box::pin(async move {
            match store.head(&bucket, &key).await {
                Ok(_) => Ok(true),
                Err(StoreError::NoSuchBucket | StoreError::NoSuchKey) => Ok(false),
                Err(error) => Err(format!("the cluster's own object store: {error}")),
            }
        })
    }))
}

#[cfg(all(feature = "tiered", not(feature = "s3")))]
fn local_objects(_: &[Box<dyn OptionalService>]) -> Option<logd_tiered::LocalObjectLookup> {
    None
}

/// Refuses a configuration that enables a service which cannot run.
fn check_features(config: &Config) -> Result<(), ServiceError> {
    let why = if cfg!(not(feature = "s3")) && config.s3.listener.is_some() {
        "s3.listen is set, but this logd was built without the cargo feature `s3`; unset it, or use a default build"
    } else if cfg!(not(feature = "console")) && config.console.enable == Some(true) {
        "the console cannot start: this logd was built without the cargo feature `console`; unset console.enable, or use a default build"
    } else if cfg!(not(feature = "tiered")) && config.remote.url.is_some() {
        "remote.url is set, but this logd was built without the cargo feature `tiered`; unset it, or use a default build"
    } else if cfg!(not(feature = "mirror")) && config.mirror.config_dir.is_some() {
        "mirror.config_dir is set, but this logd was built without the cargo feature `mirror`; unset it, or use a default build"
    } else if cfg!(not(feature = "registry")) && config.schema_registry.listener.is_some() {
        "schema_registry.listen is set, but this logd was built without the cargo feature `registry`; unset it, or use a default build"
    } else if config.remote.url.is_none()
        && config
            .written
            .kafka_names
            .get(BACKUP)
            .is_some_and(|value| value == "true")
    {
        "logd.backup.enable needs a bucket: set remote.url"
    } else {
        return Ok(());
    };
    Err(ServiceError::Other(why.into()))
}
