//! The lifecycle of tiered storage. Without `remote.url` it starts no task and no thread.

use crate::admin::BackupService;
use crate::archiver::UploadLimits;
use crate::bucket::{BucketUrl, Directory, StoreBucket};
use crate::context::{LocalObjectLookup, TieredContext};
use crate::reader::RemoteReader;
use crate::{health, supervisor};
use logd_base::tasks::TaskSupervisor;
use logd_coordinator::RegistrationError;
use logd_proto::rpc::backup::backup_server::{Backup, BackupServer};
use logd_replication::raft::Throttle;
use logd_service::{BindContext, BrokerContext, OptionalService, ServiceError, StartContext};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

const CONCURRENT_RESTORES: usize = 4;
const CONCURRENT_VERIFICATIONS: usize = 2;

type FindLocalObjects = fn(&[Box<dyn OptionalService>]) -> Option<LocalObjectLookup>;

pub struct TieredService {
    find_local_objects: FindLocalObjects,
    admin: BackupService,
    bucket: Option<(BucketUrl, StoreBucket)>,
}

impl TieredService {
    /// The function finds the broker's own object store among the services that have started, if it has one.
    pub fn new(find_local_objects: FindLocalObjects) -> Self {
        Self {
            find_local_objects,
            admin: BackupService::default(),
            bucket: None,
        }
    }

    /// Calls within the process are not authorized.
    pub fn admin(&self) -> Arc<dyn Backup> {
        Arc::new(self.admin.clone())
    }
}

#[async_trait::async_trait]
impl OptionalService for TieredService {
    async fn bind(&mut self, context: &mut BindContext<'_>) -> Result<(), ServiceError> {
        self.admin.operators = context.operators.clone();
        context
            .rpc_routes
            .add_service(BackupServer::new(self.admin.clone()));
        if let Some(url) = &context.config.remote.url {
            let url = url
                .parse()
                .map_err(|why| ServiceError::Other(format!("remote.url: {why}")))?;
            let bucket = StoreBucket::open(&url, &context.config.remote).await;
            self.bucket = Some((
                url,
                bucket.map_err(|error| ServiceError::Other(error.into()))?,
            ));
        }
        Ok(())
    }

    fn register(
        &mut self,
        broker: &BrokerContext<'_>,
        _: &mut TaskSupervisor,
    ) -> Result<(), RegistrationError> {
        let context = self.bucket.take().map(|(url, bucket)| {
            let prefix = Directory {
                bucket: Arc::new(bucket),
                path: url.prefix.clone(),
            };
            let (directory, fetch_throttle) =
                (prefix.join(broker.cluster.cluster_id()), Throttle::new(0));
            let reader = Arc::new(RemoteReader::new(
                directory.clone(),
                broker.config.remote.cache_bytes,
                fetch_throttle.clone(),
            ));
            broker.registry.set_remote_storage(reader.clone());
            Arc::new(TieredContext {
                url,
                directory,
                reader,
                fetch_throttle,
                limits: UploadLimits::default(),
                restores: Semaphore::new(CONCURRENT_RESTORES),
                verifications: Semaphore::new(CONCURRENT_VERIFICATIONS),
                cluster: broker.cluster.clone(),
                registry: broker.registry.clone(),
                disk: broker.disk.clone(),
                settings: broker.settings.clone(),
                tasks: Mutex::default(),
            })
        });
        if let (None, Some(pinned)) = (&context, &broker.cluster.view().remote.bucket) {
            tracing::warn!(
                url = pinned.url,
                "the cluster has a bucket, but this broker has no remote.url: it neither uploads nor serves tiered records"
            );
        }
        self.admin.context.get_or_init(|| context);
        Ok(())
    }

    fn start(
        &mut self,
        start: &mut StartContext<'_>,
        started: &[Box<dyn OptionalService>],
    ) -> Result<(), ServiceError> {
        if let Some(Some(context)) = self.admin.context.get() {
            start.health_sources.add(health::source(context));
            let local_objects = (self.find_local_objects)(started);
            start
                .tasks
                .spawn("tiered-storage", context, move |context| {
                    supervisor::run(context, local_objects.clone())
                });
        }
        Ok(())
    }
}
