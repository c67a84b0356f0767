//! Consumer lag in seconds and records deleted unread, where the coordinator has no replica of the partition.

use crate::common::requests::*;
use crate::common::{Broker, metric, until_seen};
use logd_client::Client;
use logd_proto::message;
use logd_proto::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use logd_proto::messages::{FindCoordinatorRequest, OffsetCommitRequest};
use logd_proto::record_batch::{BatchBuilder, Compression};

/// Far longer than the test runs, so ages in whole days do not depend on its speed.
const DAY_MS: i64 = 86_400_000;

#[tokio::test(flavor = "multi_thread")]
async fn lag_in_seconds_comes_from_each_partitions_leader() {
    let brokers = Broker::cluster(3).start().await;
    brokers[0].create("t", &[&[1], &[2], &[3]]).await;
    let mut batch = BatchBuilder::new().compression(Compression::Lz4);
    for days in [4, 3, 2, 1] {
        let timestamp = now_ms() - days * DAY_MS;
        batch.push(timestamp, None, Some(b"v"), &[]).expect("fits");
    }
    let request = produce("t", -1, 30_000, vec![batch.build().expect("a batch"); 3]);
    for (index, leader) in brokers.iter().enumerate() {
        let mut socket = leader.connect().await;
        let send = async || produced(&mut socket, &request).await[index].error_code;
        until_seen("the records are stored", send, |code| *code == 0).await;
    }

    let admin = Client::builder([brokers[0].kafka.to_string()])
        .build()
        .admin();
    let starts = [(0, 1), (1, 2), (2, 2)].into();
    admin.delete_records("t", &starts).await.expect("deleted");

    let partitions = (0..3).map(|partition_index| {
        message!(OffsetCommitRequestPartition {
            partition_index,
            committed_offset: [0, 0, 3][partition_index as usize],
        })
    });
    let commit = message!(OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![message!(OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: partitions.collect(),
        })],
    });
    let find = message!(FindCoordinatorRequest { key: "g".into() });
    let try_all = async || {
        for broker in &brokers {
            let mut socket = broker.connect().await;
            ask(&mut socket, &find, 3).await;
            let response = ask(&mut socket, &commit, 8).await;
            let partitions = &response.topics[0].partitions;
            if partitions.iter().all(|p| p.error_code == 0) {
                return true;
            }
        }
        false
    };
    until_seen("the commit", try_all, |committed| *committed).await;

    let days = async || {
        [0, 1, 2].map(|n| {
            let series =
                format!(r#"logd_group_lag_seconds{{group="g",topic="t",partition="{n}"}}"#);
            let values = brokers.iter().map(|broker| metric(broker.admin, &series));
            (values.fold(0.0, f64::max) * 1000.0) as i64 / DAY_MS
        })
    };
    until_seen("the lag in days", days, |days| *days == [3, 2, 1]).await;
    let deleted = [0, 1, 2].map(|n| {
        let series =
            format!(r#"logd_group_deleted_records{{group="g",topic="t",partition="{n}"}}"#);
        let values = brokers.iter().map(|broker| metric(broker.admin, &series));
        values.fold(0.0, f64::max) as i64
    });
    assert_eq!(deleted, [1, 2, 0]);
}
