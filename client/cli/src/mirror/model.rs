//! What is derived from a link's status: lag, problems and JSON.

use logctl_common::output::json_fields;
use logd_proto::completeness::mirror::{Obstacle, link_obstacles};
use logd_proto::rpc::mirror::{self as api, TopicState};
use serde_json::Value;

pub fn is_promoted(topic: &api::TopicStatus) -> bool {
    topic.state() == TopicState::Promoted
}

/// How far a mirror is behind its source. Promoted topics have no lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorLag {
    /// `None` if any partition's is unknown, because a partial sum could pass for "caught up".
    pub records: Option<i64>,
    ms: i64,
}

impl MirrorLag {
    const ZERO: Self = Self {
        records: Some(0),
        ms: 0,
    };

    pub fn of_partition(topic: &api::TopicStatus, partition: &api::PartitionStatus) -> Self {
        if is_promoted(topic) {
            return Self::ZERO;
        }
        let ends = partition.source_end_offset.zip(partition.end_offset);
        Self {
            records: ends.map(|(source, here)| source.saturating_sub(here).max(0)),
            ms: partition.lag_ms,
        }
    }

    pub fn of_topic(topic: &api::TopicStatus) -> Self {
        let lags = topic
            .partitions
            .iter()
            .map(|p| Self::of_partition(topic, p));
        lags.reduce(Self::combine).unwrap_or(Self {
            records: None,
            ms: 0,
        })
    }

    pub fn of_link(link: &api::LinkStatus) -> Self {
        link.topics
            .iter()
            .map(Self::of_topic)
            .fold(Self::ZERO, Self::combine)
    }

    fn combine(self, other: Self) -> Self {
        Self {
            records: self
                .records
                .zip(other.records)
                .map(|(a, b)| a.saturating_add(b)),
            ms: self.ms.max(other.ms),
        }
    }

    /// For the columns `LAG` and `TIME-LAG`.
    pub fn cells(self) -> [String; 2] {
        match (self.records, self.ms) {
            (Some(records), ms) => [records.to_string(), seconds(ms)],
            (None, 0) => ["unknown".to_owned(), String::new()],
            (None, ms) => ["unknown".to_owned(), seconds(ms)],
        }
    }
}

pub fn seconds(ms: i64) -> String {
    format!("{:#}", jiff::SignedDuration::from_secs(ms / 1000))
}

pub fn obstacles_json(obstacles: &[Obstacle]) -> Value {
    let all = obstacles.iter().map(|obstacle| {
        let mut json = json_fields!(obstacle; subject, partition, message);
        json["kind"] = obstacle.kind.name().into();
        json
    });
    all.collect()
}

pub fn findings_json(findings: &[api::Finding]) -> Value {
    findings
        .iter()
        .map(|finding| json_fields!(finding; is_blocker, subject, message))
        .collect()
}

pub fn topic_json(topic: &api::TopicStatus) -> Value {
    let partitions = topic.partitions.iter().map(|p| {
        let mut json = json_fields!(p;
            partition, start_offset, end_offset, source_end_offset, lag_ms, quiet_ms, has_open_transaction, error, missed_records
        );
        json["lag_records"] = MirrorLag::of_partition(topic, p).records.into();
        json
    });
    let mut json = json_fields!(topic; name, error, stranded_records);
    json["state"] = topic.state_name().into();
    json["lag_records"] = MirrorLag::of_topic(topic).records.into();
    json["partitions"] = partitions.collect();
    json
}

/// `topics` and `groups` are the lists, so the patterns of those names have the suffix `_pattern`.
pub fn link_json(link: &api::LinkStatus) -> Value {
    let spec = link.spec.clone().unwrap_or_default();
    let groups = link.groups.iter().map(|group| {
        json_fields!(group; name, is_active_here, is_active_on_source, behind_records, ahead_records, error)
    });
    let obstacles = link_obstacles(link);
    serde_json::json!({
        "name": spec.name,
        "topics_pattern": spec.topics,
        "exclude_topics": spec.exclude_topics,
        "groups_pattern": spec.groups,
        "bytes_per_second": spec.bytes_per_second,
        "from_timestamp": spec.from_timestamp,
        "replication_factor": spec.replication_factor,
        "source_cluster_id": link.source_cluster_id,
        "adds_topics": link.adds_topics,
        "offsets_age_ms": link.offsets_age_ms,
        "lag_records": MirrorLag::of_link(link).records,
        "topics": link.topics.iter().map(topic_json).collect::<Value>(),
        "groups": groups.collect::<Value>(),
        "findings": findings_json(&link.findings),
        "errors": link.errors,
        "complete": !obstacles.iter().any(|obstacle| obstacle.kind.blocks_promotion(false)),
        "obstacles": obstacles_json(&obstacles),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(source_ends: [Option<i64>; 2]) -> api::TopicStatus {
        let partitions = (0..)
            .zip(source_ends)
            .map(|(partition, source_end_offset)| api::PartitionStatus {
                partition,
                source_end_offset,
                end_offset: Some(10),
                ..Default::default()
            });
        api::TopicStatus {
            partitions: partitions.collect(),
            ..Default::default()
        }
    }

    #[test]
    fn one_unknown_partition_makes_the_lag_unknown_unless_it_is_promoted() {
        let mut link = api::LinkStatus {
            topics: vec![topic([Some(15), Some(8)]), topic([Some(10), None])],
            ..Default::default()
        };
        assert_eq!(MirrorLag::of_link(&link).records, None);
        link.topics[1].set_state(TopicState::Promoted);
        assert_eq!(MirrorLag::of_link(&link).records, Some(5));
    }
}
