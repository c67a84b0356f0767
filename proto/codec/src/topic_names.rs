//! The names of the brokers' own topics.

const INTERNAL_TOPICS: [&str; 8] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__object_data",
    "__object_index",
    "__remote_log_metadata",
    "__share_group_state",
    "__transaction_state",
    "__tree",
];

/// Whether Kafka or logd uses the name for a topic of its own. Other names that begin with `__` belong to users.
#[must_use]
pub fn is_internal_topic(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}
