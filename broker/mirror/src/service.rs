//! The lifecycle of mirroring.

use crate::admin::MirrorAdmin;
use crate::context::MirrorContext;
use crate::source::Source;
use crate::{health, supervisor};
use logd_cluster::MIRROR_CLIENT_ID;
use logd_proto::rpc::mirror::mirror_server::{Mirror, MirrorServer};
use logd_service::{BindContext, OptionalService, ServiceError, StartContext};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

const VERIFICATIONS_MAX: usize = 4;
const DISK_READS_MAX: usize = 4;

#[derive(Default)]
pub struct MirrorService {
    admin: MirrorAdmin,
}

impl MirrorService {
    /// Calls within the process are not authorized.
    pub fn admin(&self) -> Arc<dyn Mirror> {
        Arc::new(self.admin.clone())
    }
}

#[tonic::async_trait]
impl OptionalService for MirrorService {
    async fn bind(&mut self, context: &mut BindContext<'_>) -> Result<(), ServiceError> {
        self.admin.operators = context.operators.clone();
        context
            .rpc_routes
            .add_service(MirrorServer::new(self.admin.clone()));
        Ok(())
    }

    fn start(
        &mut self,
        start: &mut StartContext<'_>,
        _: &[Box<dyn OptionalService>],
    ) -> Result<(), ServiceError> {
        let broker = start.broker;
        let context = Arc::new(MirrorContext {
            config: broker.config.mirror.clone(),
            cluster: broker.cluster.clone(),
            registry: broker.registry.clone(),
            disk: broker.disk.clone(),
            local: Source::new(
                (start.own_client)(MIRROR_CLIENT_ID),
                broker.cluster.cluster_id(),
            ),
            links: Mutex::default(),
            fetchers: Arc::default(),
            verifications: Semaphore::new(VERIFICATIONS_MAX),
            disk_reads: Arc::new(Semaphore::new(DISK_READS_MAX)),
        });
        self.admin.context.get_or_init(|| Arc::downgrade(&context));
        start.health_sources.add(health::source(&context));
        start.tasks.spawn("mirroring", &context, supervisor::run);
        Ok(())
    }
}
