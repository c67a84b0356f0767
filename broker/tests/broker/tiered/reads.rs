//! What clients get from the remote tier.

use super::fixture::*;
use crate::common::requests::*;
use crate::common::transactional::{Hand, Rules};
use crate::common::{Broker, metric, until_seen};
use crate::share_groups::fixture as share;
use logd_proto::messages::*;
use logd_proto::rpc::backup::{StatusResponse, VerifyRequest};
use logd_proto::{ErrorCode, message};

fn is_lost(status: &StatusResponse) -> bool {
    status
        .errors
        .concat()
        .contains("data loss: t/0: offsets 0 to")
}

/// Two producers' overlapping transactions, which span objects and segments.
pub async fn write_transactions(broker: &Broker, topic: &str) {
    let mut long = Hand::begin(broker.kafka, "long", Rules::Old).await;
    let mut short = Hand::begin(broker.kafka, "short", Rules::Old).await;
    for n in 1..=12 {
        assert_eq!(long.write(topic, &"l".repeat(3_000)).await, 0);
        assert_eq!(short.write(topic, &"s".repeat(400 * n)).await, 0);
        short.complete(n % 3 != 0).await;
        if n % 6 == 0 {
            long.complete(n == 12).await;
        }
    }
    let stable = || fetch_at(broker, topic, 0, 1);
    until_seen("the markers", stable, |p| {
        p.error_code == 0 && p.last_stable_offset == p.high_watermark
    })
    .await;
}

/// The answers to ListOffsets for the batches' times, and to OffsetForLeaderEpoch for their epochs.
async fn lookups(broker: &Broker, batches: &[ReadBatch]) -> Vec<(i64, i32)> {
    let (mut socket, mut answers) = (broker.connect().await, Vec::new());
    for time in batches
        .iter()
        .map(|batch| batch.0.max_timestamp + 1)
        .chain([-3, 0])
    {
        let found = listed(&mut socket, "t", time, 8).await;
        assert_eq!(found.error_code, 0);
        answers.push((found.offset, found.leader_epoch));
    }
    for (header, ..) in batches {
        let partitions = vec![message!(
            offset_for_leader_epoch_request::OffsetForLeaderPartition {
                leader_epoch: header.partition_leader_epoch
            }
        )];
        let topics = vec![message!(
            offset_for_leader_epoch_request::OffsetForLeaderTopic {
                topic: "t".into(),
                partitions
            }
        )];
        let response = ask(
            &mut socket,
            &message!(OffsetForLeaderEpochRequest { topics }),
            4,
        )
        .await;
        let end = &response.topics[0].partitions[0];
        answers.push((end.end_offset, end.leader_epoch));
    }
    answers
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_aborts_times_and_epochs_are_the_same_from_the_bucket() {
    let bucket = Bucket::new();
    let mut broker = bucket.broker(&[]).await;
    broker.create_with("t", &[&[1]], &[SMALL_SEGMENTS]).await;
    write_transactions(&broker, "t").await;
    for _epoch in 0..2 {
        broker.kill();
        broker.restart();
        write(
            &broker,
            "t",
            [batch_of(now_ms(), 100_000)].into_iter().chain(batches(20)),
        )
        .await;
    }
    let local = read_all(&broker, "t", 1 << 20).await;
    assert_eq!(local.iter().filter(|batch| batch.2).count(), 10);
    let answers = lookups(&broker, &local).await;

    alter(&broker, "t", &TIERED).await.unwrap();
    until_offloaded(&broker, "t").await;
    let status = until_partition(&broker, "t", "a remote tier", |p| p.local_start > 60).await;
    let (end, epoch) = (
        local.len() as i64,
        local.last().unwrap().0.partition_leader_epoch,
    );
    for (query, offset, epoch) in [
        (-2, 0, -1),
        (-4, status.local_start, epoch),
        (-5, end - 1, epoch),
        (-6, end, epoch),
    ] {
        let found = listed(&mut broker.connect().await, "t", query, 11).await;
        assert_eq!(
            (found.offset, found.leader_epoch),
            (offset, epoch),
            "{query}"
        );
    }
    assert_has(&broker, "t", &local).await;
    assert_eq!(lookups(&broker, &local).await, answers);

    // The active segment of an idle partition goes too.
    alter(&broker, "t", &[("local.retention.ms", "1")])
        .await
        .unwrap();
    until_partition(&broker, "t", "an empty disk", |p| p.local_bytes == 0).await;
    broker.kill();
    broker.restart();
    assert_has(&broker, "t", &local).await;
    assert_eq!(lookups(&broker, &local).await, answers);
    assert_eq!(write(&broker, "t", batches(1)).await, end);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_object_stops_consumers_until_it_is_repaired() {
    let bucket = Bucket::new();
    let mut broker = bucket.broker(&[]).await;
    broker.create_with("t", &[&[1]], &TIERED).await;
    write(&broker, "t", batches(30)).await;
    let written = read_all(&broker, "t", 1 << 20).await;
    until_offloaded(&broker, "t").await;
    let objects = bucket
        .objects("/data/")
        .into_iter()
        .map(|path| (std::fs::read(&path).unwrap(), path));
    let (whole, path) = objects.min().expect("the object that begins with offset 0");
    let mut other_offset = whole.clone();
    other_offset[7] ^= 1;
    for (bytes, cause) in [
        (Some(&other_offset[..]), "checksum"),
        (Some(&whole[..100]), "truncated"),
        (None, "missing"),
    ] {
        broker.kill();
        bytes
            .map_or_else(
                || std::fs::remove_file(&path),
                |bytes| std::fs::write(&path, bytes),
            )
            .unwrap();
        broker.restart();
        until_partition(&broker, "t", "a leader", |_| true).await;
        assert_eq!(
            fetch_at(&broker, "t", 0, 1).await.error_code,
            ErrorCode::KafkaStorageError.code()
        );
        assert!(
            metric(broker.admin, "logd_remote_damaged_objects_total") > 0.0,
            "{cause}"
        );
        until_status(&broker, "the loss", is_lost).await;
        until_status(&broker, "the controller", |s| s.metadata.is_some()).await;
        let request = VerifyRequest {
            topic: "t".into(),
            ..VerifyRequest::default()
        };
        let damaged = admin(&broker)
            .await
            .verify(request)
            .await
            .unwrap()
            .into_inner()
            .damaged;
        assert!(
            matches!(&damaged[..], [only] if only.contains(cause)),
            "{damaged:?}"
        );
    }
    broker.kill();
    std::fs::write(&path, whole).unwrap();
    broker.restart();
    assert!(is_lost(
        &until_status(&broker, "the controller", |s| s.metadata.is_some()).await
    ));
    let request = VerifyRequest {
        topic: "t".into(),
        ..VerifyRequest::default()
    };
    admin(&broker).await.verify(request).await.unwrap();
    until_status(&broker, "the loss to clear", |s| !is_lost(s)).await;
    assert_has(&broker, "t", &written).await;
}

/// KAFKA-14915 and KAFKA-19795.
#[tokio::test(flavor = "multi_thread")]
async fn one_fetch_serves_several_remote_partitions_within_its_limit() {
    let bucket = Bucket::new();
    let broker = bucket.broker(&[]).await;
    let mut request = fetch("", 0, 1, 500);
    request.topics.clear();
    for topic in ["a", "b", "c"] {
        broker.create_with(topic, &[&[1]], &TIERED).await;
        write(&broker, topic, vec![batch_of(now_ms(), 25_000); 3]).await;
        request.topics.extend(fetch(topic, 0, 1, 0).topics);
    }
    for topic in ["a", "b", "c"] {
        until_offloaded(&broker, topic).await;
    }
    for (max_bytes, partitions) in [(1 << 20, 3), (60_000, 2), (1, 1)] {
        request.max_bytes = max_bytes;
        let served = async || {
            let topics = ask(&mut broker.connect().await, &request, FETCH_VERSION)
                .await
                .responses;
            topics
                .iter()
                .filter(|t| {
                    t.partitions[0]
                        .records
                        .as_ref()
                        .is_some_and(|r| !r.is_empty())
                })
                .count()
        };
        assert_eq!(
            until_seen("the downloads", served, |served| *served >= partitions).await,
            partitions
        );
    }
}

/// KAFKA-15388.
#[tokio::test(flavor = "multi_thread")]
async fn consumers_and_share_groups_read_across_the_gaps_of_a_formerly_compacted_topic() {
    let (bucket, topic) = (Bucket::new(), share::TOPIC);
    let broker = bucket.broker(&[]).await;
    broker
        .create_with(
            topic,
            &[&[1]],
            &[
                SMALL_SEGMENTS,
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0"),
            ],
        )
        .await;
    write(&broker, topic, vec![batch_of(now_ms(), 10_000); 8]).await;
    until_seen(
        "compaction",
        async || read_all(&broker, topic, 1 << 20).await.len(),
        |left| *left == 2,
    )
    .await;
    alter(&broker, topic, &[("cleanup.policy", "delete")])
        .await
        .unwrap();
    write(&broker, topic, batches(10)).await;
    let local = read_all(&broker, topic, 1 << 20).await;
    alter(&broker, topic, &TIERED).await.unwrap();
    until_offloaded(&broker, topic).await;
    assert_has(&broker, topic, &local).await;

    share::configure(
        &mut broker.connect().await,
        &[("share.auto.offset.reset", "earliest")],
    )
    .await;
    let mut worker = share::Worker::join(broker.kafka, "a").await;
    for offset in 6..18 {
        assert_eq!(worker.next(1).await, [(offset, offset, 1)]);
    }
}
