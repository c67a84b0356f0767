//! A source, a target, and the link between them.

use crate::common::grpc;
pub use crate::common::partition::*;
use crate::common::requests::*;
pub use crate::common::{Broker, free_addresses, until_seen};
use logd_client::{Admin, CommittedOffset};
use logd_proto::ErrorCode;
use logd_proto::rpc::mirror::mirror_client::MirrorClient;
pub use logd_proto::rpc::mirror::*;
use std::net::SocketAddr;
use tonic::Status;
use tonic::transport::Channel;

pub const LINK: &str = "old";

const SETTINGS: [(&str, &str); 4] = [
    ("LOGD_TOPICS__OFFSETS_PARTITIONS", "1"),
    ("LOGD_TOPICS__TRANSACTIONS_PARTITIONS", "1"),
    ("LOGD_MIRROR__TOPIC_SYNC_INTERVAL_MS", "300"),
    ("LOGD_MIRROR__OFFSET_SYNC_INTERVAL_MS", "300"),
];

pub fn start(seeds: &str, settings: &[(&str, &str)]) -> Broker {
    let broker = Broker::spawn_with(free_addresses(), seeds, &[&SETTINGS, settings].concat());
    broker.wait();
    broker
}

/// A broker whose topics have one partition with the offsets 0..5.
pub async fn source_with(topics: &[&str], settings: &[(&str, &str)]) -> Broker {
    let source = start("", settings);
    for topic in topics {
        source.create(topic, &[&[1]]).await;
        write(&source, topic, batches(5)).await;
    }
    source
}

pub fn everything() -> LinkSpec {
    LinkSpec {
        name: LINK.into(),
        topics: ".*".into(),
        groups: ".*".into(),
        ..LinkSpec::default()
    }
}

pub fn change_request(action: Action, topics: &[&str]) -> ChangeRequest {
    ChangeRequest {
        link: LINK.into(),
        topics: topics.iter().map(ToString::to_string).collect(),
        action: action.into(),
        ..ChangeRequest::default()
    }
}

pub fn status_request() -> StatusRequest {
    StatusRequest {
        link: LINK.into(),
        ..StatusRequest::default()
    }
}

/// A broker with the link's file.
pub struct Target {
    pub broker: Broker,
    pub channel: Channel,
    config_dir: tempfile::TempDir,
}

impl Target {
    pub fn start(source: SocketAddr, seeds: &str, settings: &[(&str, &str)]) -> Self {
        let config_dir = tempfile::tempdir().expect("a directory");
        let path = config_dir.path().to_str().expect("UTF-8");
        let broker = start(
            seeds,
            &[&[("LOGD_MIRROR__CONFIG_DIR", path)], settings].concat(),
        );
        let channel = grpc::endpoint(broker.rpc).connect_lazy();
        let target = Self {
            broker,
            channel,
            config_dir,
        };
        target.write_file(source, "");
        target
    }

    pub async fn linked(source: SocketAddr, spec: LinkSpec) -> Self {
        let target = Self::start(source, "", &[]);
        target.create(spec).await;
        target
    }

    pub fn write_file(&self, source: SocketAddr, properties: &str) {
        self.write_file_of(LINK, source, properties);
    }

    pub fn write_file_of(&self, link: &str, source: SocketAddr, properties: &str) {
        let path = self.config_dir.path().join(format!("{link}.properties"));
        std::fs::write(path, format!("bootstrap.servers={source}\n{properties}")).expect("written");
    }

    pub fn rpc(&self) -> MirrorClient<Channel> {
        MirrorClient::new(self.channel.clone())
    }

    pub async fn create(&self, spec: LinkSpec) {
        until_seen(
            "the link",
            async || self.rpc().create(spec.clone()).await.err(),
            Option::is_none,
        )
        .await;
    }

    pub async fn try_change(
        &self,
        action: Action,
        topics: &[&str],
    ) -> Result<ChangeResponse, Status> {
        Ok(self
            .rpc()
            .change(change_request(action, topics))
            .await?
            .into_inner())
    }

    /// Repeats a promotion until nothing is left to wait for.
    pub async fn change(&self, action: Action, topics: &[&str]) -> ChangeResponse {
        let attempt = async || self.try_change(action, topics).await.expect("a change");
        until_seen(action.as_str_name(), attempt, |response| {
            response.waiting.is_empty()
        })
        .await
    }

    pub async fn until_link(&self, what: &str, holds: impl Fn(&LinkStatus) -> bool) -> LinkStatus {
        let status = async || {
            self.rpc()
                .status(status_request())
                .await
                .map(|r| r.into_inner().links.remove(0))
        };
        until_seen(what, status, |link| link.as_ref().is_ok_and(&holds))
            .await
            .expect("a status")
    }

    pub async fn until_topic(
        &self,
        name: &str,
        what: &str,
        holds: impl Fn(&TopicStatus) -> bool,
    ) -> TopicStatus {
        let matches = |topic: &TopicStatus| topic.name == name && holds(topic);
        let link = self
            .until_link(what, |link| link.topics.iter().any(matches))
            .await;
        link.topics.into_iter().find(matches).expect("the topic")
    }

    pub async fn until_error(&self, topic: &str, cause: &str) -> PartitionStatus {
        let mut topic = self
            .until_topic(topic, cause, |topic| {
                topic.partitions[0].error.contains(cause)
            })
            .await;
        assert_eq!(topic.state(), TopicState::Mirroring);
        topic.partitions.remove(0)
    }

    pub async fn until_end(&self, topic: &str, end: i64) -> PartitionStatus {
        let has_caught_up = |topic: &TopicStatus| {
            let first = &topic.partitions[0];
            topic.state() != TopicState::Resyncing
                && first.end_offset == Some(end)
                && first.error.is_empty()
        };
        self.until_topic(topic, &format!("offset {end} of {topic}"), has_caught_up)
            .await
            .partitions
            .remove(0)
    }

    /// Waits for the source's end offset, then compares bytes and transaction outcomes.
    pub async fn assert_mirrors(&self, source: &Broker, topic: &str) {
        let expected = read_all(source, topic, 1 << 20).await;
        self.until_end(topic, offset_at(source, topic, LATEST).await)
            .await;
        assert_has(&self.broker, topic, &expected).await;
    }

    pub async fn verify(&self, topic: &str, end_offset: i64) -> VerifyResponse {
        let mut total = VerifyResponse::default();
        while total.next_offset < end_offset {
            let request = VerifyRequest {
                link: LINK.into(),
                topic: topic.into(),
                partition: 0,
                from_offset: total.next_offset,
                end_offset,
            };
            let part = self
                .rpc()
                .verify(request)
                .await
                .expect("a comparison")
                .into_inner();
            total = VerifyResponse {
                equal_records: total.equal_records + part.equal_records,
                compacted_records: total.compacted_records + part.compacted_records,
                ..part
            };
        }
        total
    }

    pub async fn until_metric(&self, name: &str, value: f64) {
        let series = format!("logd_mirror_{name}{{link=\"{LINK}\"}}");
        until_seen(
            &series,
            async || crate::common::metric(self.broker.admin, &series),
            |seen| *seen == value,
        )
        .await;
    }
}

pub fn admin(broker: &Broker) -> Admin {
    crate::secure_cluster::client(&[broker.kafka], None).admin()
}

pub const EARLIEST: i64 = -2;
pub const LATEST: i64 = -1;

pub async fn offset_at(leader: &Broker, topic: &str, timestamp: i64) -> i64 {
    let list = async || listed(&mut leader.connect().await, topic, timestamp, 8).await;
    until_seen("a leader", list, |found| found.error_code == 0)
        .await
        .offset
}

pub async fn delete_records(broker: &Broker, topic: &str, before: i64) {
    admin(broker)
        .delete_records(topic, &[(0, before)].into())
        .await
        .expect("deleted");
}

pub async fn produce_error(leader: &Broker, topic: &str) -> ErrorCode {
    let request = produce(topic, -1, 30_000, vec![fresh_batch()]);
    ErrorCode::from_code(produced(&mut leader.connect().await, &request).await[0].error_code)
}

/// For the first partition of `t`, like [`committed`].
pub async fn commit(broker: &Broker, group: &str, offset: i64) {
    let offset = CommittedOffset {
        topic: "t".into(),
        partition: 0,
        offset,
        metadata: format!("of {group}"),
    };
    admin(broker)
        .alter_group_offsets(group, &[offset])
        .await
        .expect("a commit");
}

pub async fn committed(broker: &Broker, group: &str) -> Option<i64> {
    let found = admin(broker)
        .list_group_offsets(group)
        .await
        .expect("offsets")
        .pop()?;
    assert_eq!(found.metadata, format!("of {group}"));
    Some(found.offset)
}

pub async fn until_committed(broker: &Broker, group: &str, offset: i64) {
    until_seen(
        &format!("offset {offset} of {group}"),
        || committed(broker, group),
        |seen| *seen == Some(offset),
    )
    .await;
}
