//! Runs a task for each partition that this broker archives or restores, and the controller's tasks while it is the controller.

use crate::archiver::{ArchiveInputs, Archiver};
use crate::context::{LocalObjectLookup, TaskId, TaskState, TieredContext, upload_mode};
use crate::controller::{MetadataUploader, TopicPurger};
use crate::error::{RemoteError, Result};
use crate::remote_partition::log_key;
use crate::{losses, restore, status};
use logd_base::backoff::Backoff;
use logd_cluster::LossCause;
use logd_proto::Uuid;
use logd_proto::rpc::backup::UploadMode;
use logd_replication::partition::Partition;
use logd_service::now_ms;
use logd_storage::LogKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// How often a task checks for work, unless there are many partitions.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);

/// A consumer retries at a damaged object, and each inspection downloads all of it.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(600);

/// Records are unreadable without their schemas, so those do not wait for the usual interval.
const SCHEMAS_UPLOAD_INTERVAL_MS: i64 = 1_000;

pub async fn run(context: Arc<TieredContext>, local_objects: Option<LocalObjectLookup>) {
    // A run that panicked has left the states of its tasks.
    context.tasks.lock().clear();
    let (mut running, mut handles) = (JoinSet::new(), BTreeMap::<TaskId, AbortHandle>::new());
    loop {
        while running.try_join_next().is_some() {}
        let wanted = wanted_tasks(&context);
        for (id, handle) in handles.extract_if(.., |id, handle| {
            !wanted.contains(id) || handle.is_finished()
        }) {
            handle.abort();
            context.tasks.lock().remove(&id);
        }
        for id in wanted {
            handles.entry(id).or_insert_with(|| {
                let state = context.tasks.lock().entry(id).or_default().clone();
                running.spawn(run_task(
                    id,
                    Task {
                        context: context.clone(),
                        state,
                        backoff: Backoff::new(CHECK_INTERVAL, BACKOFF_MAX),
                    },
                    local_objects.clone(),
                ))
            });
        }
        let settings = context.settings.snapshot();
        context
            .limits
            .throttle
            .set(settings.config.remote.upload_bytes_per_second);
        context
            .fetch_throttle
            .set(settings.config.remote.fetch_bytes_per_second);
        context.reader.evict_idle();
        status::publish_gauges(&context).await;
        sleep(context.registry.scan_interval(CHECK_INTERVAL)).await;
    }
}

fn wanted_tasks(context: &TieredContext) -> BTreeSet<TaskId> {
    let (view, mut wanted) = (context.cluster.view(), BTreeSet::new());
    if context.cluster.metadata.is_controller() {
        wanted.extend([TaskId::BackUpMetadata, TaskId::PurgeTopics]);
    }
    if view.remote.bucket.is_none() {
        return wanted;
    }
    for partition in context.registry.all() {
        let Some(topic) = view
            .topic_by_id(&partition.topic_id())
            .filter(|_| partition.raft().is_serving())
        else {
            continue;
        };
        if upload_mode(topic, &partition.config()) != UploadMode::Stopped
            || partition.tier().manifest().is_some()
        {
            wanted.insert(TaskId::Archive(
                partition.key(),
                partition.leadership().epoch,
            ));
        }
    }
    for (id, restore) in &view.remote.restores {
        let first_replica =
            |index: &i32| Some(view.topic_by_id(&id.0)?.recoveries.get(index)?.survivor);
        let here = restore
            .copying
            .iter()
            .filter(|index| first_replica(index) == Some(context.cluster.disk()));
        wanted.extend(here.map(|index| TaskId::Restore(log_key(id.0, *index))));
    }
    wanted
}

struct Task {
    context: Arc<TieredContext>,
    state: Arc<TaskState>,
    backoff: Backoff,
}

impl Task {
    /// Logs only the first failure, and the recovery.
    fn report(&self, name: &str, error: Option<&RemoteError>) {
        let previous = std::mem::replace(&mut self.state.progress.lock().error, error.cloned());
        match (previous, error) {
            (None, Some(error)) => warn!(task = name, %error, "tiered storage failed; retrying"),
            (Some(_), None) => info!(task = name, "tiered storage works again"),
            _ => {}
        }
    }

    /// Waits for the next round: longer after each failure, and not beyond an operator's request.
    async fn pause(&mut self, has_failed: bool) {
        let mut pause = self.context.registry.scan_interval(CHECK_INTERVAL);
        match has_failed {
            true => pause = pause.max(self.backoff.advance()),
            false => self.backoff.reset(),
        }
        _ = timeout(pause, self.state.wake.notified()).await;
    }

    async fn end_round(&mut self, name: &str, result: Result<()>) {
        self.report(name, result.as_ref().err());
        self.pause(result.is_err()).await;
    }
}

async fn run_task(id: TaskId, mut task: Task, local_objects: Option<LocalObjectLookup>) {
    match id {
        TaskId::Archive(key, _) => archive(task, key).await,
        TaskId::Restore(key) => {
            let mut attempts = restore::Attempts::default();
            loop {
                let result = Box::pin(restore::restore_partition(
                    &task.context,
                    key,
                    &task.state,
                    &mut attempts,
                ))
                .await;
                task.end_round(&format!("restore of {key}"), result).await;
            }
        }
        TaskId::BackUpMetadata => {
            let mut uploader = MetadataUploader::new(local_objects);
            loop {
                let result = Box::pin(uploader.round(&task.context, &task.state)).await;
                task.end_round("backup of the metadata", result).await;
            }
        }
        TaskId::PurgeTopics => {
            let mut purger = TopicPurger::default();
            loop {
                let result = Box::pin(purger.round(&task.context)).await;
                task.end_round(
                    "removal of deleted topics",
                    result.map_err(RemoteError::in_deletion),
                )
                .await;
            }
        }
    }
}

async fn archive(mut task: Task, key: LogKey) {
    let context = task.context.clone();
    let Some(partition) = context
        .registry
        .get(&Uuid::from_bytes(key.topic), key.partition as i32)
    else {
        return;
    };
    let name = format!("upload of {}-{}", partition.topic(), partition.index());
    let mut archiver = Archiver::new(
        partition.clone(),
        context.directory.clone(),
        context.limits.clone(),
    );
    // A bucket that refuses deletions is reported, but does not slow down uploads.
    let mut collection = Ok(());
    let mut next_inspection = Instant::now();
    while partition.raft().is_serving() {
        let round = async {
            let Some(inputs) = archive_inputs(&context, &partition, &task.state)? else {
                return Ok(false);
            };
            for offset in std::mem::take(&mut task.state.progress.lock().damaged) {
                archiver.report_damage(offset);
            }
            if let Some(offset) = context.reader.take_damage(key)
                && Instant::now() >= next_inspection
            {
                next_inspection = Instant::now() + INSPECTION_INTERVAL;
                archiver.report_damage(offset);
            }
            let published = archiver.round(&inputs).await;
            // A restore may read an old catalog for longer than the delete delay.
            let is_source = context
                .cluster
                .view()
                .remote
                .is_source(partition.topic_id());
            if !is_source && let Some(result) = archiver.collect_garbage(&inputs).await {
                collection = result.map_err(RemoteError::in_deletion);
            }
            losses::record(&context, key, LossCause::Damaged, &archiver.lost).await?;
            archiver.lost.clear();
            published
        };
        let result = Box::pin(round).await;
        if partition.raft().is_serving() {
            task.report(&name, result.as_ref().err().or(collection.as_ref().err()));
        }
        if result != Ok(true) {
            task.pause(result.is_err()).await;
        }
    }
}

/// `None` while the partition's settings lag behind the metadata.
fn archive_inputs(
    context: &TieredContext,
    partition: &Partition,
    task: &TaskState,
) -> Result<Option<ArchiveInputs>> {
    let (view, config, settings) = (
        context.cluster.view(),
        partition.config(),
        context.settings.snapshot(),
    );
    let Some(topic) = view
        .topic_by_id(&partition.topic_id())
        .filter(|topic| config.asks_as(&topic.config))
    else {
        return Ok(None);
    };
    let uploaded = partition.tier().manifest().unwrap_or_default().remote;
    let mut progress = task.progress.lock();
    progress
        .requested
        .take_if(|end| uploaded.end >= *end && uploaded.start >= partition.offsets().log_start);
    let interval_ms = settings.config.remote.upload_interval_ms;
    Ok(Some(ArchiveInputs {
        now_ms: now_ms(),
        mode: upload_mode(topic, &config),
        config,
        metadata: (view.generation, view.applied),
        probe: context.probe()?,
        upload_interval_ms: match topic.is_schema_registry() {
            true => interval_ms.min(SCHEMAS_UPLOAD_INTERVAL_MS),
            false => interval_ms,
        },
        delete_delay_ms: settings.config.remote.delete_delay_ms,
        object_bytes: settings.config.remote.object_bytes as u64,
        verifies_objects: settings.config.remote.verify_before_delete,
        is_requested: progress.requested.is_some(),
    }))
}
