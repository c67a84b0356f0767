//! A broker with a queue, and share group members that speak the wire protocol.

use crate::common::requests::*;
use crate::common::{Broker, until_seen};
use logd_proto::messages::*;
use logd_proto::record_batch::BatchBuilder;
use logd_proto::{ErrorCode, StrBytes, Uuid, message};
use std::net::SocketAddr;
use tokio::net::TcpStream;

pub const GROUP: &str = "workers";
pub const TOPIC: &str = "jobs";

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// First offset, last offset and delivery count.
pub type Acquired = (i64, i64, i16);

/// First offset, last offset and acknowledge type.
pub type Acknowledged = (i64, i64, i8);

/// A member with a session for one partition.
pub struct Worker {
    pub socket: TcpStream,
    pub id: StrBytes,
    pub topic: Uuid,
    pub partition: i32,
    pub session_epoch: i32,
}

pub async fn heartbeat(
    socket: &mut TcpStream,
    member: &StrBytes,
    member_epoch: i32,
) -> ShareGroupHeartbeatResponse {
    let request = message!(ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member.clone(),
        member_epoch,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
    });
    let send = async || {
        ask(
            socket,
            &message!(FindCoordinatorRequest { key: GROUP.into() }),
            3,
        )
        .await;
        ask(socket, &request, 1).await
    };
    until_seen("the coordinator", send, |r| {
        !(14..=16).contains(&r.error_code)
    })
    .await
}

impl Worker {
    pub async fn join(at: SocketAddr, id: &str) -> Self {
        let (mut socket, id) = (
            TcpStream::connect(at).await.expect("a connection"),
            id.to_owned().into(),
        );
        let joined = heartbeat(&mut socket, &id, 0).await;
        let topic = joined.assignment.expect("an assignment").topic_partitions[0].topic_id;
        Self {
            socket,
            id,
            topic,
            partition: 0,
            session_epoch: 0,
        }
    }

    pub async fn reconnect(&mut self, at: SocketAddr) {
        (self.socket, self.session_epoch) =
            (TcpStream::connect(at).await.expect("a connection"), 0);
    }

    pub async fn leave(mut self) {
        assert_eq!(
            heartbeat(&mut self.socket, &self.id, -1).await.error_code,
            0
        );
    }

    pub fn request(&mut self, max_records: i32) -> ShareFetchRequest {
        let partition = message!(share_fetch_request::FetchPartition {
            partition_index: self.partition
        });
        let topic = message!(share_fetch_request::FetchTopic {
            topic_id: self.topic,
            partitions: vec![partition]
        });
        self.session_epoch += 1;
        message!(ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch - 1,
            max_wait_ms: 100,
            max_bytes: 1 << 20,
            max_records,
            share_acquire_mode: 1,
            topics: vec![topic],
        })
    }

    pub async fn fetch(&mut self, max_records: i32) -> Vec<Acquired> {
        let request = self.request(max_records);
        let response = ask(&mut self.socket, &request, 2).await;
        assert_eq!(response.error_code, 0, "{response:?}");
        let partitions = response.responses.iter().flat_map(|t| &t.partitions);
        let acquired = partitions.flat_map(|p| &p.acquired_records);
        acquired
            .map(|a| (a.first_offset, a.last_offset, a.delivery_count))
            .collect()
    }

    pub async fn next(&mut self, max_records: i32) -> Vec<Acquired> {
        until_seen(
            "records",
            async || self.fetch(max_records).await,
            |all| !all.is_empty(),
        )
        .await
    }

    pub async fn acknowledge(&mut self, batches: &[Acknowledged]) -> ErrorCode {
        use share_acknowledge_request::{
            AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
        };
        let encoded = batches.iter().map(|&(first_offset, last_offset, kind)| {
            message!(AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: vec![kind]
            })
        });
        let partition = message!(AcknowledgePartition {
            partition_index: self.partition,
            acknowledgement_batches: encoded.collect()
        });
        let request = message!(ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            is_renew_ack: batches.iter().any(|batch| batch.2 == RENEW),
            topics: vec![message!(AcknowledgeTopic {
                topic_id: self.topic,
                partitions: vec![partition]
            })],
        });
        self.session_epoch += 1;
        let response = ask(&mut self.socket, &request, 2).await;
        let partition = response
            .responses
            .first()
            .map(|t| t.partitions[0].error_code);
        ErrorCode::from_code(partition.unwrap_or(response.error_code))
    }
}

pub async fn configure(socket: &mut TcpStream, settings: &[(&str, &str)]) {
    let changes: Vec<_> = settings
        .iter()
        .map(|(name, value)| (*name, 0, Some(*value)))
        .collect();
    assert_eq!(
        alter_or_try(socket, (32, GROUP), &changes, false).await,
        (0, String::new())
    );
}

/// One batch with the values `job-0`, `job-1` and so on.
pub async fn append(socket: &mut TcpStream, partition: i32, records: usize) {
    append_keyed(socket, partition, records, |_| Some(b"key")).await;
}

pub async fn append_keyed(
    socket: &mut TcpStream,
    partition: i32,
    records: usize,
    key_of: impl Fn(usize) -> Option<&'static [u8]>,
) {
    let mut batch = BatchBuilder::new();
    for nth in 0..records {
        batch
            .push(
                now_ms(),
                key_of(nth),
                Some(format!("job-{nth}").as_bytes()),
                &[],
            )
            .expect("a record");
    }
    let mut request = produce(TOPIC, -1, 30_000, vec![batch.build().expect("a batch")]);
    request.topic_data[0].partition_data[0].index = partition;
    until_seen(
        "the append",
        async || produced(socket, &request).await[0].error_code,
        |code| *code == 0,
    )
    .await;
}

/// A broker with one empty partition, which the group reads from its start.
pub async fn queue(settings: &[(&str, &str)]) -> (Broker, TcpStream) {
    let broker = Broker::start_with(&[
        ("LOGD_TOPICS__OFFSETS_PARTITIONS", "2"),
        ("LOGD_TOPICS__TRANSACTIONS_PARTITIONS", "1"),
        ("LOGD_SHARE__MIN_RECORD_LOCK_DURATION_MS", "1000"),
        ("LOGD_SHARE__MAX_SESSIONS", "2"),
        ("LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS", "200"),
        ("LOGD_STORAGE__CHECKPOINT_INTERVAL_MS", "500"),
    ]);
    let mut admin = broker.connect().await;
    create(&mut admin, TOPIC, 1, &[]).await;
    configure(
        &mut admin,
        &[&[("share.auto.offset.reset", "earliest")], settings].concat(),
    )
    .await;
    (broker, admin)
}

/// The start offset and the lag of each partition.
pub async fn offsets(socket: &mut TcpStream) -> Vec<(i64, i64)> {
    let group = message!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
            group_id: GROUP.into(),
            topics: None
        }
    );
    let response = ask(
        socket,
        &message!(DescribeShareGroupOffsetsRequest {
            groups: vec![group]
        }),
        1,
    )
    .await;
    let partitions = response.groups[0].topics.iter().flat_map(|t| &t.partitions);
    partitions.map(|p| (p.start_offset, p.lag)).collect()
}
