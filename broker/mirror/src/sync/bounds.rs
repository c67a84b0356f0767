//! Compares where the mirrors' logs start and end with the source. Each status must be older than the call.

use crate::error::Result;
use crate::source::{Source, SourceTopic, SourceTopics};
use logd_client_core::OffsetAt;
use logd_cluster::{ClusterState, LinkOptions};
use logd_proto::collect::CollectBTree;
use logd_proto::completeness::mirror::ObstacleKind;
use logd_proto::rpc::mirror::{Finding, TopicState, TopicStatus};
use std::collections::BTreeMap;

/// `None` if the source has deleted or recreated the topic.
pub fn source_of<'a>(
    view: &ClusterState,
    found: &'a SourceTopics,
    name: &str,
) -> Option<&'a SourceTopic> {
    found
        .get(name, view.topic(name)?.mirror.as_ref()?.source_id.0)
        .ok()
}

/// The high watermarks of all the partitions that the source has of some topics.
pub async fn source_ends(
    source: &Source,
    view: &ClusterState,
    found: &SourceTopics,
    names: Vec<&str>,
) -> Result<BTreeMap<(String, i32), i64>> {
    let mut partitions = Vec::new();
    for name in names {
        if let Some(topic) = source_of(view, found, name) {
            partitions.extend(topic.leaders.keys().map(|index| (name.to_owned(), *index)));
        }
    }
    source.offsets(&partitions, OffsetAt::End).await
}

/// Nothing stops the source's producers after a promotion, so what they still write is counted.
pub async fn stranded_records(
    source: &Source,
    view: &ClusterState,
    found: &SourceTopics,
    topics: &[TopicStatus],
) -> Result<BTreeMap<String, i64>> {
    let promoted: BTreeMap<_, _> = topics
        .iter()
        .filter(|topic| topic.state() == TopicState::Promoted)
        .map(|topic| (topic.name.as_str(), topic))
        .collect_btree();
    let (names, mut stranded) = (
        promoted.keys().copied().collect(),
        BTreeMap::<String, i64>::new(),
    );
    for ((name, index), source_end) in source_ends(source, view, found, names).await? {
        let partition = promoted
            .get(name.as_str())
            .and_then(|topic| topic.partitions.get(index as usize));
        let end = partition.map_or(0, |partition| partition.end_offset.unwrap_or(source_end));
        *stranded.entry(name).or_default() += (source_end - end).max(0);
    }
    Ok(stranded)
}

/// Finds mirrors that start after their source. Release 0.1.1 applied retention to them, and a source's start can move back.
pub async fn missing_prefixes(
    source: &Source,
    view: &ClusterState,
    found: &SourceTopics,
    options: &LinkOptions,
    topics: &[TopicStatus],
) -> Result<Vec<Finding>> {
    let mut starts = BTreeMap::<Option<i64>, BTreeMap<(String, i32), i64>>::new();
    for topic in topics {
        if topic.state() == TopicState::Promoted || source_of(view, found, &topic.name).is_none() {
            continue;
        }
        let is_compacted = view
            .topic(&topic.name)
            .is_some_and(|topic| topic.config.is_compacted());
        let trimmed = topic.partitions.iter().filter(|p| p.start_offset > 0);
        starts
            .entry(options.from_timestamp.filter(|_| !is_compacted))
            .or_default()
            .extend(trimmed.map(|p| ((topic.name.clone(), p.partition), p.start_offset)));
    }
    let mut findings = Vec::new();
    for (from, ours) in starts {
        let partitions: Vec<_> = ours.keys().cloned().collect();
        for (partition, first) in source
            .offsets(
                &partitions,
                from.map_or(OffsetAt::Start, OffsetAt::Timestamp),
            )
            .await?
        {
            if let Some(start) = ours.get(&partition).filter(|start| first < **start) {
                let (topic, index) = partition;
                let why = format!(
                    "partition {index} starts at offset {start}, and the source's at {first}: resync the topic"
                );
                findings.push(ObstacleKind::Loss.finding(format!("topic {topic}"), why));
            }
        }
    }
    Ok(findings)
}
