//! The store's two internal topics.

use crate::cluster::FeatureLevel;
use crate::coordinators::{
    ClientAccess, CorruptionPolicy, Host, RefusalPolicy, ServiceSpec, StandbyPolicy, TopicInfo,
};
use logd_s3::store::{StoreError, StoreResult};

pub const INDEX_TOPIC: &str = "__object_index";
pub const DATA_TOPIC: &str = crate::partition::OBJECT_DATA_TOPIC;

pub(super) const INDEX: ServiceSpec = ServiceSpec {
    topic: INDEX_TOPIC,
    partitions: |_| 4,
    feature_level: FeatureLevel::OBJECTS,
    client_access: ClientAccess::Private {
        is_enabled: |config| config.s3.listener.is_some(),
    },
    on_corrupt_record: CorruptionPolicy::RefuseToLoad,
    on_refused_write: RefusalPolicy::FailAllPending,
    backlog_max: 4096,
    standby: StandbyPolicy::Warm,
    topic_config: &[
        // One record lists all chunks of an object.
        ("max.message.bytes", "25165824"),
        // The newest segment is never compacted.
        ("segment.bytes", "16777216"),
        // Replay cursors already keep tombstones for the only readers.
        ("delete.retention.ms", "60000"),
    ],
};

/// The data topic has no shards, so the policies for them are unused.
pub(super) const DATA: ServiceSpec = ServiceSpec {
    topic: DATA_TOPIC,
    partitions: |_| 12,
    topic_config: &[
        // Only the garbage collector removes chunks.
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("max.message.bytes", "2097152"),
        // Rewriting a segment must fit in the default disk reserve.
        ("segment.bytes", "134217728"),
    ],
    ..INDEX
};

/// The topic, unless it is missing or belongs to a user.
pub(super) fn find(host: &dyn Host, spec: &ServiceSpec) -> Option<TopicInfo> {
    host.topic(spec.topic).filter(|topic| topic.internal)
}

/// Creates the topics if necessary. If a user has a topic of either name, neither is created.
pub(super) async fn ensure(host: &dyn Host) -> StoreResult<()> {
    let order = match host.topic(INDEX_TOPIC) {
        Some(_) => [INDEX, DATA],
        None => [DATA, INDEX],
    };
    for spec in order {
        let topic = host.ensure_topic(spec).await;
        topic.map_err(StoreError::Unavailable)?;
    }
    Ok(())
}
