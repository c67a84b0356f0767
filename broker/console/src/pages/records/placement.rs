//! Refuses a record that is meant to replace or delete its key, unless the default partitioner is known to reach that
//! key. The user can then select any partitioner.

use std::time::Duration;

use http::StatusCode;
use logd_client_core::{Operation, Record, ResourceKind, TopicInfo};
use logd_client_tools::inspect::partitioners::{self, Partitioner, PartitionerCheck};

use super::scan;
use crate::Viewer;
use crate::pages::forms::FormError;
use crate::pages::topics::is_compacted;
use crate::render::SOURCE_TIMEOUT;

/// For a turn to read, and for reading.
pub(super) const CHECK_TIMEOUT: Duration = SOURCE_TIMEOUT.saturating_mul(4);

pub(super) fn label(partitioner: &Partitioner) -> String {
    format!("{} ({})", partitioner.name, partitioner.client)
}

pub(super) async fn check(
    viewer: &Viewer,
    topic: &TopicInfo,
    record: &Record,
) -> Result<(), FormError> {
    let Some(key) = record.key_bytes().filter(|_| topic.partitions.len() > 1) else {
        return Ok(());
    };
    let is_tombstone = record.value_bytes().is_none();
    let finding = Box::pin(find(viewer, topic, key, is_tombstone));
    let finding = tokio::time::timeout(CHECK_TIMEOUT, finding).await;
    let (problem, instead) = match finding.ok().flatten() {
        Some(PartitionerCheck::Fits) => return Ok(()),
        None => (
            "the topic could not be read to find the key's partition".to_owned(),
            None,
        ),
        Some(PartitionerCheck::Differs { instead }) => (
            "the topic has keys in other partitions than the default partitioner chooses"
                .to_owned(),
            instead,
        ),
        Some(PartitionerCheck::MissesKey {
            partitions,
            instead,
        }) => {
            let partitions = Vec::from_iter(partitions.iter().map(|at| format!("partition {at}")));
            let partitions = partitions.join(" and ");
            let verb = if is_tombstone { "delete" } else { "replace" };
            let problem = format!(
                "the key belongs to {partitions}, so the default partitioner would not {verb} it"
            );
            (problem, instead)
        }
    };
    let advice = match instead {
        Some(partitioner) => format!("Select the partitioner {}.", label(&partitioner)),
        None => "Select a partitioner, or enter a partition.".to_owned(),
    };
    let text = format!("The record was not produced, because {problem}. {advice}");
    Err(FormError::new(StatusCode::CONFLICT, text).at("partitioner"))
}

pub(super) fn may_read(viewer: &Viewer, topic: &TopicInfo) -> bool {
    viewer.permits(Operation::Read, ResourceKind::Topic, &topic.name)
}

/// Whether to check a record with a value against its key's earlier ones. `None` if the broker does not answer.
pub(super) async fn may_replace_keys(viewer: &Viewer, topic: &TopicInfo) -> Option<bool> {
    let is_compacted = is_compacted(viewer, &topic.name).await.ok()?;
    // A viewer who may only write learns nothing about the topic, like any other producer.
    Some(is_compacted.unwrap_or_else(|| may_read(viewer, topic)))
}

/// `None` if the topic cannot be read.
async fn find(
    viewer: &Viewer,
    topic: &TopicInfo,
    key: &[u8],
    is_tombstone: bool,
) -> Option<PartitionerCheck> {
    if !is_tombstone && !may_replace_keys(viewer, topic).await? {
        return Some(PartitionerCheck::Fits);
    }
    if !may_read(viewer, topic) {
        return None;
    }
    let (admin, _permit) = (viewer.client().admin(), scan::reader_permit().await?);
    let read = |key| partitioners::check(&admin, topic, key, CHECK_TIMEOUT);
    match read(Some(key)).await.ok()? {
        // A new key must also go where the topic's other producers will update it.
        PartitionerCheck::Fits if !is_tombstone => read(None).await.ok(),
        finding => Some(finding),
    }
}
