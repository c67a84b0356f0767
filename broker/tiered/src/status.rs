//! The state of uploads and restores, for operators and metrics. Sends no request to the bucket.

use crate::context::{TaskId, TaskState, TieredContext, upload_mode};
use crate::defaults::{BackupChoice, RecordDefaults};
use crate::error::abridged;
use crate::losses;
use logd_base::metrics::{self, RemoteGauges};
use logd_cluster::{ClusterState, Topic, TopicId, TopicRestore};
use logd_proto::Uuid;
use logd_proto::completeness::backup::ProblemKind;
use logd_proto::rpc::backup::{self as api, UploadMode};
use logd_replication::partition::Partition;
use logd_service::now_ms;
use std::collections::{BTreeMap, BTreeSet};

const RESTORE_ERRORS_MAX: usize = 5;

fn selects(name: &str, topic: &Topic) -> bool {
    name.is_empty() || topic.name == name
}

/// What this broker knows of one topic, or of all for an empty name. With `upload`, it requests what is waiting.
pub async fn local_status(
    context: &TieredContext,
    name: &str,
    upload: bool,
) -> api::StatusResponse {
    for partition in context.registry.all() {
        if let Some(offset) = first_waiting_offset(context, name, &partition) {
            partition.tier().prefetch_index(offset).await;
        }
    }
    collect_status(context, name, upload)
}

/// The offset from which a selected leader's lag is measured, if it has any.
fn first_waiting_offset(context: &TieredContext, name: &str, partition: &Partition) -> Option<i64> {
    let view = context.cluster.view();
    let topic = view.topic_by_id(&partition.topic_id())?;
    if !selects(name, topic)
        || !partition.raft().is_serving()
        || upload_mode(topic, &partition.config()) == UploadMode::Stopped
    {
        return None;
    }
    let uploaded = partition.tier().manifest().unwrap_or_default().remote.end;
    let offsets = partition.offsets();
    let first = uploaded.max(offsets.log_start);
    (first < offsets.high_watermark).then_some(first)
}

fn collect_status(context: &TieredContext, name: &str, upload: bool) -> api::StatusResponse {
    let (view, node, tasks) = (
        context.cluster.view(),
        context.cluster.node_id(),
        context.tasks.lock().clone(),
    );
    let topic_of = |id| view.topic_by_id(&id).filter(|topic| selects(name, topic));
    let request = |task: &TaskState, end| {
        if upload {
            task.progress.lock().requested = Some(end);
            task.wake.notify_one();
        }
    };
    let mut status = api::StatusResponse::default();
    for partition in context.registry.all() {
        let Some(topic) = topic_of(partition.topic_id()).filter(|_| partition.lease().is_active())
        else {
            continue;
        };
        let task = tasks
            .get(&TaskId::Archive(
                partition.key(),
                partition.leadership().epoch,
            ))
            .cloned()
            .unwrap_or_default();
        if let Some(led) = partition_status(topic, &partition, &task, node) {
            request(&task, led.last_stable);
            status.partitions.push(led);
        }
    }
    if view.remote.bucket.is_some()
        && let Err(error) = context.probe()
    {
        status.add_error(api::StatusError::failure(format!("broker {node}: {error}")));
    }
    for (id, task) in &tasks {
        let progress = task.progress.lock().clone();
        if let (TaskId::PurgeTopics | TaskId::BackUpMetadata, Some(error)) = (id, &progress.error) {
            status.add_error(error.to_status_error());
        }
        match id {
            TaskId::Archive(..) | TaskId::PurgeTopics => {}
            TaskId::BackUpMetadata => {
                request(task, view.applied as i64);
                let index = view.applied.max(progress.metadata.uploaded_index);
                status.metadata = Some(api::MetadataStatus {
                    index,
                    ..progress.metadata
                });
                status.unknown_prefixes = progress.unknown_prefixes;
            }
            TaskId::Restore(key) => {
                let topic = topic_of(Uuid::from_bytes(key.topic))
                    .filter(|topic| view.remote.is_copying(topic.id, key.partition as i32));
                status.restores.extend(topic.map(|topic| {
                    api::TopicRestore {
                        topic: topic.name.clone(),
                        copied_bytes: progress.copied_bytes,
                        errors: progress
                            .error
                            .iter()
                            .map(|error| format!("partition {}: {error}", key.partition))
                            .collect(),
                        ..api::TopicRestore::default()
                    }
                }));
            }
        }
    }
    status
}

/// `None` for a partition that has nothing to do with the bucket.
fn partition_status(
    topic: &Topic,
    partition: &Partition,
    task: &TaskState,
    leader: i32,
) -> Option<api::PartitionStatus> {
    let (tier, mode) = (partition.tier(), upload_mode(topic, &partition.config()));
    let manifest = tier.manifest().unwrap_or_default();
    if mode == UploadMode::Stopped && manifest.oldest.is_none() {
        return None;
    }
    let offsets = partition.offsets();
    // The copy from before a forced recovery does not count until it is replaced.
    let is_current = manifest.generation == partition.generation() || mode == UploadMode::Stopped;
    let remote_end = if is_current {
        manifest.remote.end
    } else {
        manifest.remote.start
    };
    let lags = mode != UploadMode::Stopped
        && (manifest.catalog.is_none()
            || remote_end.max(offsets.log_start) < offsets.high_watermark);
    let lag_bytes = if lags {
        tier.bytes_from(remote_end.max(offsets.log_start))
    } else {
        0
    };
    let (mut progress, now) = (task.progress.lock(), now_ms());
    let unmet = progress
        .waiting_since
        .filter(|(offset, _)| *offset > remote_end);
    progress.waiting_since = lags.then(|| unmet.unwrap_or((offsets.high_watermark, now)));
    let error = progress
        .error
        .as_ref()
        .map(|error| error.to_status_error())
        .unwrap_or_default();
    Some(api::PartitionStatus {
        topic: topic.name.clone(),
        partition: partition.index(),
        mode: mode.into(),
        leader: Some(leader),
        log_start: offsets.log_start,
        local_start: tier.local_start(),
        remote_start: manifest.remote.start,
        remote_end,
        last_stable: offsets.last_stable,
        high_watermark: offsets.high_watermark,
        local_bytes: partition.size_bytes(),
        remote_bytes: manifest.remote.bytes,
        lag_bytes,
        lag_ms: progress
            .waiting_since
            .map_or(0, |(_, since)| (now - since).max(1)),
        uploaded_ms: manifest.uploaded_ms,
        error: error.message,
        error_kind: error.kind,
    })
}

/// The unacknowledged losses, and the topics that a restore would leave empty although nobody has excluded them. Topics without
/// records count too, or a check before the first record would pass.
fn metadata_errors(
    context: &TieredContext,
    view: &ClusterState,
    name: &str,
) -> Vec<api::StatusError> {
    let default = RecordDefaults::local(context, view).backup();
    let mut undecided = Vec::new();
    for topic in view.topics.values() {
        let choice = BackupChoice::of(topic.config.remote(), &topic.overrides, default);
        if choice == BackupChoice::Undecided && !topic.internal && selects(name, topic) {
            undecided.push(topic.name.clone());
        }
    }
    undecided.sort();
    let mut errors = losses::status_errors(view, name);
    if !undecided.is_empty() {
        errors.push(api::StatusError {
            kind: api::ErrorKind::NotBackedUp.into(),
            topic: name.to_owned(),
            message: format!(
                "not backed up: {}; for each topic or the whole cluster, set logd.backup.enable=true (without \
                 remote.log.copy.disable), or logd.backup.enable=false to exclude it",
                abridged(&undecided)
            ),
        });
    }
    errors
}

pub async fn publish_gauges(context: &TieredContext) {
    let (mut status, view) = (
        local_status(context, "", false).await,
        context.cluster.view(),
    );
    status.upload_interval_ms = context.settings.snapshot().config.remote.upload_interval_ms;
    // The controller counts what concerns the whole cluster.
    status.restores.clear();
    if status
        .metadata
        .replace(api::MetadataStatus::default())
        .is_some()
    {
        for error in metadata_errors(context, &view, "") {
            status.add_error(error);
        }
        status
            .restores
            .resize_with(view.remote.restores.len(), Default::default);
    }
    let (problems, led) = (status.problems(), &status.partitions);
    metrics::set_remote_gauges(RemoteGauges {
        stored_bytes: led.iter().map(|p| p.remote_bytes).sum(),
        lag_bytes: led.iter().map(|p| p.lag_bytes).sum(),
        lag_ms: led.iter().map(|p| p.lag_ms).max().unwrap_or(0),
        interval_ms: status.upload_interval_ms,
        problems: problems.iter().filter(|p| p.affects_backup()).count(),
        losses: problems
            .iter()
            .filter(|p| p.kind == ProblemKind::Loss)
            .count(),
        failing_tasks: context
            .tasks
            .lock()
            .values()
            .filter(|task| task.progress.lock().error.is_some())
            .count(),
        cache_bytes: context.reader.cached_bytes(),
    });
}

/// Combines the brokers' reports, and adds what the metadata says.
pub fn cluster_status(
    context: &TieredContext,
    name: &str,
    reports: Vec<api::StatusResponse>,
) -> api::StatusResponse {
    let (view, node) = (context.cluster.view(), context.cluster.node_id());
    // A default that was set a moment ago must count.
    let settings = context.settings.snapshot_for(node, &view.settings);
    let mut status = api::StatusResponse {
        url: context.cluster_url(),
        upload_interval_ms: settings.config.remote.upload_interval_ms,
        ..api::StatusResponse::default()
    };
    let (mut led, mut copies) = (BTreeMap::new(), Vec::new());
    for report in reports {
        for error in report.error_details {
            status.add_error(error);
        }
        led.extend(
            report
                .partitions
                .into_iter()
                .map(|p| ((p.topic.clone(), p.partition), p)),
        );
        copies.extend(report.restores);
        status.metadata = status
            .metadata
            .into_iter()
            .chain(report.metadata)
            .max_by_key(|metadata| metadata.index);
        status.unknown_prefixes.extend(report.unknown_prefixes);
    }
    if status.errors.is_empty()
        && let Err(error) = context.probe()
    {
        status.add_error(error.to_status_error());
    }
    for error in metadata_errors(context, &view, name) {
        status.add_error(error);
    }
    let mut topics: Vec<_> = view
        .topics
        .values()
        .filter(|topic| selects(name, topic))
        .collect();
    topics.sort_by_key(|topic| &topic.name);
    for topic in topics {
        let (mode, listed) = (
            upload_mode(topic, &topic.config.over(&settings.topics)),
            status.partitions.len(),
        );
        for partition in 0..topic.partitions.len() as i32 {
            let leaderless = || api::PartitionStatus {
                topic: topic.name.clone(),
                partition,
                mode: mode.into(),
                ..api::PartitionStatus::default()
            };
            let reported = led.remove(&(topic.name.clone(), partition));
            status
                .partitions
                .extend(reported.or_else(|| (mode != UploadMode::Stopped).then(leaderless)));
        }
        if status.partitions.len() == listed {
            status.excluded_topics.push(topic.name.clone());
        }
        if let Some(restore) = view.remote.restores.get(&TopicId(topic.id)) {
            status
                .restores
                .push(restore_status(context, topic, restore, &copies));
        }
    }
    status
}

fn restore_status(
    context: &TieredContext,
    topic: &Topic,
    restore: &TopicRestore,
    copies: &[api::TopicRestore],
) -> api::TopicRestore {
    let view = context.cluster.view();
    let mut status = api::TopicRestore {
        topic: topic.name.clone(),
        ..api::TopicRestore::default()
    };
    for (index, manifest) in (0..).zip(&restore.manifests) {
        status.partitions += 1;
        status.bytes += manifest.remote.bytes;
        let broker = topic
            .recoveries
            .get(&index)
            .and_then(|recovery| view.node_of(recovery.survivor));
        if !restore.copying.contains(&index) {
            status.copied_partitions += 1;
            status.copied_bytes += manifest.remote.bytes;
            status.replicated_partitions += u32::from(!topic.moves.contains_key(&index));
        } else if !broker.is_some_and(|node| context.cluster.liveness.is_alive(node)) {
            status.errors.push(format!(
                "partition {index}: its first replica's broker is down"
            ));
        }
    }
    for copy in copies.iter().filter(|copy| copy.topic == topic.name) {
        status.copied_bytes = status.bytes.min(status.copied_bytes + copy.copied_bytes);
        status.errors.extend(copy.errors.iter().cloned());
    }
    let (waiting, is_available) = stopped_brokers(context, topic).unzip();
    status.under_replicated = Some(is_available == Some(true));
    status.errors.extend(waiting);
    status.errors.truncate(RESTORE_ERRORS_MAX);
    status
}

/// Names the stopped brokers that a restored topic waits for, and says whether it is available without them.
fn stopped_brokers(context: &TieredContext, topic: &Topic) -> Option<(String, bool)> {
    let (mut stopped, mut is_available) = (BTreeSet::new(), true);
    for index in topic.moves.keys() {
        let target = topic.target(*index)?;
        let (live, down): (Vec<i32>, Vec<i32>) = target
            .iter()
            .partition(|node| context.cluster.liveness.is_alive(**node));
        let claim = context.cluster.leaders.get(&topic.id, *index);
        is_available &= live.len() > down.len()
            && claim.is_some_and(|claim| {
                claim.membership_version > 0 && claim.in_sync.len() >= live.len()
            });
        stopped.extend(down);
    }
    let prefix = if is_available {
        "under-replicated: "
    } else {
        ""
    };
    let names: Vec<_> = stopped
        .iter()
        .map(|node| format!("broker {node}"))
        .collect();
    let message = format!(
        "{prefix}waiting for {} to return, or for a reassignment",
        names.join(" and ")
    );
    (!names.is_empty()).then_some((message, is_available))
}
