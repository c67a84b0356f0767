//! Looks up the topics and partitions that a user names, and suggests corrections for typos.

use logd_client_core::error::{AdminError, MetadataError};
use logd_client_core::{Admin, TopicInfo};

use crate::failure::Failure;

/// Names that are less similar than this are not taken for typos.
const SIMILARITY_MIN: f64 = 0.8;

/// Describes a topic, or fails with a hint if it does not exist.
pub async fn topic(admin: &Admin, name: &str) -> Result<TopicInfo, Failure> {
    match admin.describe_topic(name).await {
        Err(AdminError::Metadata(error @ MetadataError::UnknownTopic { .. })) => {
            let failure = Failure::from(error);
            Err(failure.hint(topic_hint(admin, name).await))
        }
        result => Ok(result?),
    }
}

/// The hint for a topic that does not exist.
pub async fn topic_hint(admin: &Admin, name: &str) -> String {
    // If the topics cannot be listed, the general hint still applies.
    let topics = admin.list_topics().await.unwrap_or_default();
    match likely_intended(name, topics.iter().map(|topic| topic.name.as_str())) {
        Some(suggestion) => format!("did you mean {suggestion:?}?"),
        None => "list topics with `logctl topic list`, or create one with `logctl topic create`"
            .to_owned(),
    }
}

/// The name of which `name` is probably a misspelling. `orders-copy` and `orders2` differ from `orders` on purpose, and
/// suggesting it would direct a write or a deletion at the wrong data.
pub fn likely_intended<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let digits = |text: &str| text.replace(|c: char| !c.is_ascii_digit(), "");
    let is_typo = |other: &&str| {
        let edits_max = if name.contains(*other) { 1 } else { 2 };
        strsim::osa_distance(name, other) <= edits_max && digits(name) == digits(other)
    };
    most_similar(name, known.filter(is_typo))
}

/// The name most like `name`, if any is.
pub fn most_similar<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let scored = known.map(|other| (strsim::jaro_winkler(name, other), other));
    let best = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best.0 >= SIMILARITY_MIN).then_some(best.1)
}

/// Fails if the topic lacks this partition.
pub fn partition(topic: &TopicInfo, partition: i32) -> Result<(), Failure> {
    if topic
        .partitions
        .iter()
        .any(|known| known.index == partition)
    {
        return Ok(());
    }
    let topic = topic.name.clone();
    Err(MetadataError::UnknownPartition { topic, partition }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_is_recognised_and_a_different_word_is_not() {
        let known = ["orders", "payments", "__consumer_offsets"];
        assert_eq!(likely_intended("oders", known.into_iter()), Some("orders"));
        assert_eq!(
            likely_intended("payment", known.into_iter()),
            Some("payments")
        );
        for other in ["weather", "orders-copy", "orders-b", "orders2"] {
            assert_eq!(likely_intended(other, known.into_iter()), None, "{other}");
        }
        assert_eq!(likely_intended("x", std::iter::empty()), None);
    }
}
