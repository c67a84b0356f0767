//! Changes of a topic that lose data, although brokers accept them as Kafka's do.

use logd_client_core::{Admin, OffsetAt};
use logd_proto::topic_names::is_internal_topic;

/// What needs confirmation if [`remaps_compacted_keys`].
pub const REMAPPING: &str = "remapping the keys of a compacted topic by adding partitions";

/// A broker creates each of its topics with the partitions and settings that it needs.
///
/// # Errors
/// The reason, if the name is that of such a topic.
pub fn check_new_name(topic: &str) -> Result<(), String> {
    match is_internal_topic(topic) {
        true => Err(format!(
            "topic {topic:?} is internal: the brokers create it when they need it"
        )),
        false => Ok(()),
    }
}

/// Whether a change of an internal topic's setting could lose its records. `value` is `None` for the brokers' default.
#[must_use]
pub fn loses_internal_records(setting: &str, value: Option<&str>) -> bool {
    let value = value.map(str::trim);
    match setting {
        // With `compact,delete`, retention also removes the last record of a key.
        "cleanup.policy" => value != Some("compact"),
        "retention.ms" | "retention.bytes" => value.is_some_and(|limit| limit != "-1"),
        // A coordinator that is loading must still find the tombstones and transaction markers of what it has read.
        "delete.retention.ms" => value.is_some(),
        "unclean.leader.election.enable" => value.is_some_and(|on| on.eq_ignore_ascii_case("true")),
        _ => false,
    }
}

/// Whether new partitions would separate the keys of a compacted topic from their records. An update or a tombstone
/// then never replaces the old value. What the cluster does not reveal counts as dangerous.
pub async fn remaps_compacted_keys(
    admin: &Admin,
    topic: &str,
    partitions: i32,
    becomes_compacted: bool,
) -> bool {
    if !becomes_compacted && let Ok(settings) = admin.describe_topic_configs(topic).await {
        let policy = settings.iter().find(|one| one.name == "cleanup.policy");
        let policy = policy.and_then(|policy| policy.value.as_deref());
        if policy.is_some_and(|policy| !policy.contains("compact")) {
            return false;
        }
    }
    let all = Vec::from_iter((0..partitions).map(|index| (topic.to_owned(), index)));
    let ends = admin.list_offsets(&all, OffsetAt::End).await;
    !ends.is_ok_and(|ends| ends.iter().all(|end| end.offset == Some(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_internal_topic_stays_compacted_and_nothing_in_it_expires() {
        for (setting, value, loses) in [
            ("cleanup.policy", Some("compact"), false),
            ("cleanup.policy", Some("compact,delete"), true),
            ("cleanup.policy", Some("delete"), true),
            ("cleanup.policy", None, true),
            ("retention.ms", Some("1000"), true),
            ("retention.bytes", Some("-1"), false),
            ("retention.ms", None, false),
            ("delete.retention.ms", Some("0"), true),
            ("unclean.leader.election.enable", Some("TRUE"), true),
            ("segment.bytes", Some("1048576"), false),
        ] {
            assert_eq!(
                loses_internal_records(setting, value),
                loses,
                "{setting}={value:?}"
            );
        }
    }
}
