//! Why restored records would be deleted or misread. Pure.

use logd_base::config::replication::SCHEMAS_TOPIC;
use logd_base::config::topic::TopicConfig;
use logd_cluster::{ClusterState, TopicDefinition};
use logd_replication::partition::Manifest;

/// The setting by which retention can delete restored records at once, as `name=value`.
pub fn expiring_by(config: &TopicConfig, manifests: &[Manifest], now_ms: i64) -> Option<String> {
    let policy = config.retention_policy()?;
    let is_exceeded = |max: &u64| manifests.iter().any(|m| m.remote.bytes > *max);
    if let Some(bytes) = policy.max_bytes.filter(is_exceeded) {
        return Some(format!("retention.bytes={bytes}"));
    }
    let oldest = manifests
        .iter()
        .filter_map(|manifest| Some(manifest.oldest?.max_timestamp))
        .min()?;
    let max_age_ms = policy.max_age_ms?;
    (now_ms.saturating_sub(oldest) > max_age_ms).then(|| format!("retention.ms={max_age_ms}"))
}

/// Whether the schema IDs in a topic of another cluster can mean other schemas in `own`.
///
/// A registry that is created after the restore begins its IDs at an arbitrary place. A copy of a registry skips the IDs that its
/// original may have issued since, but two copies of one registry skip to the same ID.
pub fn has_other_schemas(
    own: &ClusterState,
    source: &ClusterState,
    topic: &TopicDefinition,
) -> bool {
    let Some(here) = own.topic(SCHEMAS_TOPIC) else {
        return false;
    };
    if topic.name == SCHEMAS_TOPIC || own.remote.left_behind.contains_key(&topic.id) {
        return false;
    }
    let Some(there) = source.topic(SCHEMAS_TOPIC) else {
        // Records that the source has copied have the IDs of a third cluster.
        return source.topic_by_id(&topic.id.0).is_some_and(|topic| {
            topic.mirror.is_some() || topic.recoveries.values().any(|r| r.is_restore)
        });
    };
    let is_restored = here.id == there.id && there.recoveries.is_empty();
    let is_mirrored = here
        .mirror
        .as_ref()
        .is_some_and(|mirror| mirror.source_id.0 == there.id);
    !is_restored && !is_mirrored
}
