//! A topic's copy in the bucket of tiered storage.

use std::collections::HashMap;

use logd_proto::completeness::backup::UploadState;
use logd_proto::rpc::backup::PartitionStatus;
use serde::Serialize;

use crate::Viewer;
use crate::pages::may_describe_cluster;
use crate::render::Notices;

/// The numbers are `None` if no leader responded.
#[derive(Debug, Serialize)]
pub(super) struct RemoteRow {
    local_start: Option<i64>,
    remote_start: Option<i64>,
    remote_end: Option<i64>,
    local_bytes: Option<u64>,
    pub remote_bytes: Option<u64>,
    pub lag_bytes: Option<u64>,
    lag_ms: i64,
    state: &'static str,
    /// Of the state's badge.
    kind: &'static str,
}

impl RemoteRow {
    fn new(p: &PartitionStatus) -> Self {
        let (state, kind) = match p.state() {
            UploadState::Current => ("current", "ok"),
            UploadState::Waiting => ("waiting for the next upload", "info"),
            UploadState::OpenTransaction => ("waiting for an open transaction", "info"),
            UploadState::Stopped => ("disabled", "neutral"),
            UploadState::Unknown => ("no leader responded", "warn"),
            _ => ("failing", "bad"),
        };
        Self {
            local_start: p.leader.map(|_| p.local_start),
            remote_start: p.leader.map(|_| p.remote_start),
            remote_end: p.leader.map(|_| p.remote_end),
            local_bytes: p.leader.map(|_| p.local_bytes),
            remote_bytes: p.leader.map(|_| p.remote_bytes),
            lag_bytes: p.leader.map(|_| p.lag_bytes),
            lag_ms: p.lag_ms,
            state,
            kind,
        }
    }
}

/// The bytes in the bucket, by uploaded topic.
pub(super) async fn sizes(viewer: &Viewer, notices: &Notices) -> HashMap<String, Option<u64>> {
    if !viewer.features().remote_storage || !may_describe_cluster(viewer) {
        return HashMap::new();
    }
    let status = notices.fetch("the remote sizes", viewer.backup_status(""));
    status.await.map(|s| s.remote_sizes()).unwrap_or_default()
}

/// By partition; empty unless the topic is uploaded. The first error of each kind becomes a notice.
pub(super) async fn load(
    viewer: &Viewer,
    notices: &Notices,
    topic: &str,
) -> HashMap<i32, RemoteRow> {
    if !viewer.features().remote_storage || !may_describe_cluster(viewer) {
        return HashMap::new();
    }
    let Some(status) = notices
        .fetch("the upload status", viewer.backup_status(topic))
        .await
    else {
        return HashMap::new();
    };
    let partitions = &status.partitions;
    if let Some(error) = status.errors.first().filter(|_| !partitions.is_empty()) {
        notices.warn(format!("Remote storage: {error}"));
    }
    if let Some(p) = partitions.iter().find(|p| !p.error.is_empty()) {
        notices.warn(format!(
            "Remote storage fails for partition {}: {}",
            p.partition, p.error
        ));
    }
    if let Some(restore) = status
        .restores
        .iter()
        .find(|restore| restore.topic == topic)
    {
        let (copied, all) = (restore.copied_partitions, restore.partitions);
        let error = restore.errors.first().map_or("", String::as_str);
        notices.warn(format!(
            "The topic is being restored: {copied} of {all} partitions are copied. {error}"
        ));
    }
    partitions
        .iter()
        .map(|p| (p.partition, RemoteRow::new(p)))
        .collect()
}
