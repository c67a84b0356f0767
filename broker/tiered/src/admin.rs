//! The gRPC service `Backup`.

use crate::context::{PEER_TIMEOUT, TaskId, TieredContext};
use crate::defaults::RecordDefaults;
use crate::error::{RemoteError, Result};
use crate::remote_partition::{RemotePartition, log_key};
use crate::status::{cluster_status, local_status};
use crate::{losses, metadata_backup, restore};
use futures_util::future::OptionFuture;
use logd_cluster::{QueryError, RemoteCommand};
use logd_proto::completeness::backup::UploadState;
use logd_proto::rpc::backup::backup_server::Backup;
use logd_proto::rpc::backup::{self as api};
use logd_replication::peers::BackupUpload;
use logd_service::{OperatorAuthorizer, OperatorPermission};
use logd_storage::LogKey;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

type RpcResult<T> = Result<Response<T>, Status>;

/// One call verifies at most so many objects, and starts none after this long.
const VERIFY_OBJECTS_MAX: usize = 256;
const VERIFY_DURATION: Duration = Duration::from_secs(2);

const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Default)]
pub struct BackupService {
    pub operators: OperatorAuthorizer,
    /// Set when the broker has started; `None` without a bucket.
    pub context: Arc<OnceLock<Option<Arc<TieredContext>>>>,
}

impl BackupService {
    fn authorize<T: Debug>(
        &self,
        request: &Request<T>,
        needed: OperatorPermission,
    ) -> Result<&TieredContext, Status> {
        self.operators.authorize(request, needed)?;
        let context = self
            .context
            .get()
            .ok_or_else(|| Status::unavailable("the broker is starting"))?;
        context.as_deref().ok_or_else(|| {
            Status::failed_precondition("no bucket is configured: set remote.url on every broker")
        })
    }
}

fn unknown_topic(name: &str) -> Status {
    Status::not_found(format!("there is no topic {name:?}"))
}

async fn status(
    context: &TieredContext,
    request: api::StatusRequest,
    upload: bool,
) -> RpcResult<api::StatusResponse> {
    let name = request.topic.as_str();
    if request.local {
        return Ok(Response::new(local_status(context, name, upload).await));
    }
    // A topic or a restore that another broker has just confirmed must not be missing.
    context.cluster.metadata.catch_up().await;
    if !name.is_empty() && context.cluster.view().topic(name).is_none() {
        return Err(unknown_topic(name));
    }
    let status = status_of_all_brokers(context, name, upload, PEER_TIMEOUT);
    Ok(Response::new(status.await))
}

/// A live broker that does not respond within `peer_timeout` is named in the errors.
pub async fn status_of_all_brokers(
    context: &TieredContext,
    name: &str,
    upload: bool,
    peer_timeout: Duration,
) -> api::StatusResponse {
    let local = api::StatusRequest {
        topic: name.to_owned(),
        local: true,
    };
    let cluster = &context.cluster;
    let calls = async {
        match upload {
            true => {
                cluster
                    .query_others(BackupUpload(local), peer_timeout)
                    .await
            }
            false => cluster.query_others(local, peer_timeout).await,
        }
    };
    // Without it, a backup that has nothing waiting would succeed although its bucket is gone.
    let probe = async { context.directory.check_probe(context.probe()?).await };
    let probe = OptionFuture::from(upload.then(|| tokio::time::timeout(PROBE_TIMEOUT, probe)));
    let (responses, probed) = tokio::join!(calls, probe);
    let mut reports = Vec::new();
    for (node, response) in responses {
        match response {
            Ok(report) => reports.push(report),
            Err(QueryError::Dead) => {}
            Err(error) => {
                let mut report = api::StatusResponse::default();
                report.add_error(api::StatusError::failure(error.of_broker(node).to_string()));
                reports.push(report);
            }
        }
    }
    let bucket_error = match probed {
        None | Some(Ok(Ok(()))) => String::new(),
        Some(Ok(Err(error))) => error.into(),
        Some(Err(_)) => format!("the bucket did not respond within {PROBE_TIMEOUT:?}"),
    };
    reports.push(local_status(context, name, upload).await);
    api::StatusResponse {
        bucket_error,
        ..cluster_status(context, name, reports)
    }
}

/// Returns the damage. The bucket alone cannot show that its newest snapshot is gone, so it takes the controller's status.
async fn verify_metadata(
    context: &TieredContext,
    status: &api::StatusResponse,
) -> Result<Option<String>> {
    let uploaded = status
        .metadata
        .ok_or_else(|| RemoteError::failed("the controller did not respond"))?;
    context.directory.check_probe(context.probe()?).await?;
    let version = (context.cluster.view().generation, uploaded.uploaded_index);
    match metadata_backup::verify(&context.directory, version).await {
        Err(error) if error.is_data_loss() => {
            // Any command makes the controller upload a new snapshot, and this one is always harmless.
            context.propose(RemoteCommand::EndRestores).await?;
            Ok(Some(format!("the cluster's metadata: {error}")))
        }
        verified => verified.map(|()| None),
    }
}

/// Damage to a data object is added to `found`; damage to what leads to it is an error.
async fn verify(
    context: &TieredContext,
    key: LogKey,
    from: i64,
    uploaded_end: Option<i64>,
    found: &mut api::VerifyResponse,
    damaged_offsets: &mut Vec<i64>,
) -> Result<()> {
    let _turn = context.verifications.acquire().await;
    context.directory.check_probe(context.probe()?).await?;
    let remote = RemotePartition::new(&context.directory, key);
    let catalog = remote.newest_catalog().await?;
    if catalog.as_ref().map(|catalog| catalog.manifest.remote.end) < uploaded_end {
        damaged_offsets.push(0);
        found.damaged.push(format!(
            "the catalog up to offset {} is missing from {}",
            uploaded_end.unwrap_or(0),
            remote.0.path
        ));
    }
    let catalog = catalog.unwrap_or_default();
    let (objects, deadline) = (
        remote.objects(&catalog, from, VERIFY_OBJECTS_MAX).await?,
        Instant::now() + VERIFY_DURATION,
    );
    for object in &objects {
        let offsets = found.next_offset.unwrap_or(from)..object.records.end;
        match remote
            .verify_object(object, catalog.manifest.remote.start)
            .await
        {
            Ok(()) => losses::clear_damage(context, key, offsets).await?,
            Err(error) if error.is_data_loss() => {
                found.damaged.push(error.into());
                damaged_offsets.push(object.records.start);
            }
            // The next call continues at this object.
            Err(_) if found.next_offset.is_some() => break,
            Err(error) => return Err(error),
        }
        found.objects += 1;
        found.bytes += object.records.bytes;
        found.next_offset =
            Some(object.records.end).filter(|end| *end < catalog.manifest.remote.end);
        if Instant::now() > deadline {
            break;
        }
    }
    Ok(())
}

/// Has the partition's archiver upload the damaged objects again.
fn record_damage(context: &TieredContext, report: &api::ReportDamageRequest) -> Result<(), Status> {
    let view = context.cluster.view();
    let key = log_key(
        view.topic(&report.topic)
            .ok_or_else(|| unknown_topic(&report.topic))?
            .id,
        report.partition,
    );
    for (_, task) in context
        .tasks
        .lock()
        .range(TaskId::Archive(key, 0)..=TaskId::Archive(key, i32::MAX))
    {
        let damaged = &mut task.progress.lock().damaged;
        damaged.extend(&report.offsets);
        damaged.truncate(VERIFY_OBJECTS_MAX);
    }
    Ok(())
}

#[tonic::async_trait]
impl Backup for BackupService {
    async fn status(&self, request: Request<api::StatusRequest>) -> RpcResult<api::StatusResponse> {
        status(
            self.authorize(&request, OperatorPermission::Describe)?,
            request.into_inner(),
            false,
        )
        .await
    }

    async fn upload(&self, request: Request<api::StatusRequest>) -> RpcResult<api::StatusResponse> {
        status(
            self.authorize(&request, OperatorPermission::Alter)?,
            request.into_inner(),
            true,
        )
        .await
    }

    async fn verify(&self, request: Request<api::VerifyRequest>) -> RpcResult<api::VerifyResponse> {
        let context = self.authorize(&request, OperatorPermission::Alter)?;
        let api::VerifyRequest {
            topic,
            partition,
            from_offset,
        } = request.into_inner();
        let (mut found, mut offsets) = (api::VerifyResponse::default(), Vec::new());
        if topic.is_empty() {
            let status = status(context, api::StatusRequest::default(), false).await?;
            found
                .damaged
                .extend(verify_metadata(context, status.get_ref()).await?);
            return Ok(Response::new(found));
        }
        // The caller skips an unknown topic as deleted.
        context.cluster.metadata.catch_up().await;
        let view = context.cluster.view();
        let known = view.topic(&topic).ok_or_else(|| unknown_topic(&topic))?;
        if known.target(partition).is_none() {
            return Err(Status::not_found(format!(
                "topic {topic} has no partition {partition}"
            )));
        }
        // The bucket alone cannot show that its newest catalog is gone.
        let mut uploaded_end = None;
        if from_offset == 0 {
            let leaders = status(
                context,
                api::StatusRequest {
                    topic,
                    local: false,
                },
                false,
            )
            .await?
            .into_inner();
            if partition == 0 {
                found
                    .damaged
                    .extend(verify_metadata(context, &leaders).await?);
            }
            uploaded_end = leaders
                .partitions
                .iter()
                .find(|p| p.partition == partition)
                .filter(|p| p.remote_end > 0 || p.state() == UploadState::Current)
                .map(|p| p.remote_end);
        }
        match verify(
            context,
            log_key(known.id, partition),
            from_offset,
            uploaded_end,
            &mut found,
            &mut offsets,
        )
        .await
        {
            Err(error) if error.is_data_loss() => {
                found.damaged.push(error.into());
                offsets.push(0);
            }
            other => other?,
        }
        // The objects of a deleted topic may be gone, which is no damage.
        if context.cluster.view().topic_by_id(&known.id).is_none() {
            return Err(unknown_topic(&known.name));
        }
        let leader = context
            .cluster
            .leaders
            .get(&known.id, partition)
            .map(|claim| claim.node);
        if let Some(leader) = leader.filter(|_| !offsets.is_empty()) {
            let report = api::ReportDamageRequest {
                topic: known.name.clone(),
                partition,
                offsets,
            };
            // If this fails, the next verification finds the damage again.
            match leader == context.cluster.node_id() {
                true => _ = record_damage(context, &report),
                false => _ = context.cluster.query(leader, report, PEER_TIMEOUT).await,
            }
        }
        Ok(Response::new(found))
    }

    async fn report_damage(
        &self,
        request: Request<api::ReportDamageRequest>,
    ) -> RpcResult<api::ReportDamageResponse> {
        let context = self.authorize(&request, OperatorPermission::Alter)?;
        record_damage(context, request.get_ref())?;
        Ok(Response::new(api::ReportDamageResponse {}))
    }

    async fn restore_with_options(
        &self,
        request: Request<api::RestoreRequest>,
    ) -> RpcResult<api::RestoreResponse> {
        let context = self.authorize(&request, OperatorPermission::SuperUser)?;
        Box::pin(restore::begin(context, request.get_ref()))
            .await
            .map(Response::new)
    }

    async fn list_restore_points(
        &self,
        request: Request<api::ListRestorePointsRequest>,
    ) -> RpcResult<api::ListRestorePointsResponse> {
        let context = self.authorize(&request, OperatorPermission::SuperUser)?;
        restore::list_points(context, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn skip_damaged(
        &self,
        request: Request<api::SkipDamagedRequest>,
    ) -> RpcResult<api::SkipDamagedResponse> {
        let context = self.authorize(&request, OperatorPermission::SuperUser)?;
        let topics = restore::skip_damaged(context, &request.get_ref().topic).await?;
        Ok(Response::new(api::SkipDamagedResponse { topics }))
    }

    async fn acknowledge_losses(
        &self,
        request: Request<api::AcknowledgeLossesRequest>,
    ) -> RpcResult<api::AcknowledgeLossesResponse> {
        let context = self.authorize(&request, OperatorPermission::Alter)?;
        context.cluster.metadata.catch_up().await;
        let (view, name) = (context.cluster.view(), &request.get_ref().topic);
        if !name.is_empty() && view.topic(name).is_none() {
            return Err(unknown_topic(name));
        }
        let known = losses::of_topic(&view, name);
        if !known.is_empty() {
            context.propose(RemoteCommand::ForgetLosses(known)).await?;
        }
        if name.is_empty() && !view.remote.left_behind.is_empty() {
            let topics = view.remote.left_behind.keys().copied().collect();
            context
                .propose(RemoteCommand::ForgetLeftBehind(topics))
                .await?;
        }
        Ok(Response::new(api::AcknowledgeLossesResponse {
            losses: losses::describe(&view, name),
        }))
    }

    async fn list_led_partitions(
        &self,
        request: Request<api::ListLedPartitionsRequest>,
    ) -> RpcResult<api::ListLedPartitionsResponse> {
        let partitions =
            restore::led_partitions(self.authorize(&request, OperatorPermission::Describe)?);
        Ok(Response::new(api::ListLedPartitionsResponse { partitions }))
    }

    async fn describe_topic_defaults(
        &self,
        request: Request<api::DescribeTopicDefaultsRequest>,
    ) -> RpcResult<api::DescribeTopicDefaultsResponse> {
        let context = self.authorize(&request, OperatorPermission::Describe)?;
        let RecordDefaults(defaults) = RecordDefaults::local(context, &context.cluster.view());
        Ok(Response::new(api::DescribeTopicDefaultsResponse {
            defaults: defaults.into_iter().collect(),
        }))
    }

    async fn check_bucket(
        &self,
        request: Request<api::CheckBucketRequest>,
    ) -> RpcResult<api::CheckBucketResponse> {
        let context = self.authorize(&request, OperatorPermission::Describe)?;
        let api::CheckBucketRequest { url, probe } = request.into_inner();
        if url != context.url.to_string() {
            return Err(RemoteError::Failed(format!(
                "its remote.url is {}, but the controller's is {url}",
                context.url
            ))
            .into());
        }
        context.directory.check_probe(probe).await?;
        Ok(Response::new(api::CheckBucketResponse {}))
    }
}
