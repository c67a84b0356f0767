//! Share groups (KIP-932) on the wire: locks, sessions, durability, dead letters and failover.

pub mod fixture;
#[cfg(feature = "tiered")]
mod tiered;
mod wide;

use crate::common::requests::*;
use crate::common::transactional::{Hand, Rules};
use crate::common::{Broker, until_seen};
use fixture::*;
use logd_client::{Client, StartAt};
use logd_proto::messages::*;
use logd_proto::{ErrorCode, message};
use std::collections::BTreeSet;

#[tokio::test]
async fn confirmed_acknowledgements_and_delivery_counts_survive_a_kill() {
    let (mut broker, mut admin) = queue(&[]).await;
    append(&mut admin, 0, 10).await;
    let (mut a, mut b) = (
        Worker::join(broker.kafka, "a").await,
        Worker::join(broker.kafka, "b").await,
    );
    assert_eq!(
        (a.next(4).await, b.next(4).await),
        (vec![(0, 3, 1)], vec![(4, 7, 1)])
    );
    assert_eq!(
        a.acknowledge(&[(3, 4, ACCEPT)]).await,
        ErrorCode::InvalidRecordState
    );
    assert_eq!(
        a.acknowledge(&[(0, 1, ACCEPT), (1, 2, ACCEPT)]).await,
        ErrorCode::InvalidRequest
    );
    assert_eq!(
        a.acknowledge(&[(0, 0, ACCEPT), (1, 1, RELEASE), (2, 2, REJECT)])
            .await,
        ErrorCode::None
    );
    assert_eq!(b.acknowledge(&[(5, 7, ACCEPT)]).await, ErrorCode::None);
    assert_eq!(offsets(&mut admin).await, [(1, 5)]);
    let discarded = r#"logd_share_discarded_records_total{reason="rejected"}"#;
    assert_eq!(broker.metric(discarded), 1.0);

    broker.kill_and_restart();
    a.reconnect(broker.kafka).await;
    assert_eq!(a.next(100).await, [(1, 1, 2), (3, 4, 1), (8, 9, 1)]);
}

#[tokio::test]
async fn a_controlled_shutdown_uses_up_no_delivery_and_a_full_disk_can_be_worked_off() {
    let (mut broker, mut admin) = queue(&[]).await;
    append(&mut admin, 0, 3).await;
    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.next(10).await, [(0, 2, 1)]);

    broker.terminate();
    broker.set("LOGD_STORAGE__RESERVE_BYTES", &(1_u64 << 60).to_string());
    broker.restart();
    let (mut admin, request) = (
        broker.connect().await,
        produce(TOPIC, -1, 30_000, vec![fresh_batch()]),
    );
    let append = async || produced(&mut admin, &request).await[0].error_code;
    until_seen("a full disk", append, |code| {
        *code == ErrorCode::KafkaStorageError.code()
    })
    .await;
    worker.reconnect(broker.kafka).await;
    assert_eq!(worker.next(3).await, [(0, 2, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 2, ACCEPT)]).await, ErrorCode::None);
}

#[tokio::test]
async fn offsets_that_compaction_has_removed_from_a_batch_are_not_delivered() {
    let (broker, mut admin) = queue(&[]).await;
    let compacted = [
        ("cleanup.policy", 0, Some("compact")),
        ("segment.bytes", 0, Some("16384")),
    ];
    assert_eq!(
        alter_or_try(&mut admin, (2, TOPIC), &compacted, false)
            .await
            .0,
        0
    );
    let key_of = |nth| {
        Some(match nth {
            7 => &b"a"[..],
            8 => b"b",
            400 => b"c",
            _ => b"key",
        })
    };
    append_keyed(&mut admin, 0, 500, key_of).await;
    append(&mut admin, 0, 500).await;
    append(&mut admin, 0, 500).await;
    let removed = async || broker.metric(r#"logd_compaction_records_total{fate="removed"}"#);
    until_seen("the compaction", removed, |count| *count >= 496.0).await;

    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.next(1).await, [(7, 7, 1)]);
    assert_eq!(worker.next(2).await, [(8, 8, 1), (400, 400, 1)]);
}

#[tokio::test]
async fn a_waiting_fetch_that_has_skipped_a_marker_gets_a_record_released_below_it() {
    let (broker, mut admin) = queue(&[]).await;
    let mut producer = Hand::begin(broker.kafka, "writer", Rules::New).await;
    assert_eq!(producer.write(TOPIC, "value").await, 0);
    let mut holder = Worker::join(broker.kafka, "a").await;
    assert_eq!(holder.next(10).await, [(0, 0, 1)]);
    producer.complete(true).await;
    let mut waiting = Worker::join(broker.kafka, "b").await;
    let mut request = waiting.request(10);
    request.max_wait_ms = 20_000;
    let release = async {
        until_seen(
            "the skip",
            async || offsets(&mut admin).await,
            |all| *all == [(0, 1)],
        )
        .await;
        holder.acknowledge(&[(0, 0, RELEASE)]).await
    };
    let (response, _) = tokio::join!(ask(&mut waiting.socket, &request, 2), release);
    assert_eq!(
        response.responses[0].partitions[0].acquired_records.len(),
        1
    );
}

#[tokio::test]
async fn a_compacted_dead_letter_topic_takes_records_without_a_key() {
    let (broker, mut admin) = queue(&[
        ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ])
    .await;
    let settings = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("cleanup.policy", "compact"),
    ];
    create(&mut admin, "dlq.jobs", 1, &settings).await;
    append_keyed(&mut admin, 0, 2, |nth| (nth == 0).then_some(b"key")).await;
    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.next(10).await, [(0, 1, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 1, REJECT)]).await, ErrorCode::None);
    until_seen(
        "no lag",
        async || offsets(&mut admin).await,
        |all| *all == [(2, 0)],
    )
    .await;
    let mut consumer = Client::builder([broker.bootstrap()])
        .build()
        .consumer()
        .build();
    consumer.assign("dlq.jobs", 0, StartAt::Offset(0));
    for key in ["key", "jobs-0-1"] {
        assert_eq!(
            consumer.next_batch_of(1).await.unwrap()[0].key,
            Some(key.into())
        );
    }
}

#[tokio::test]
async fn failed_ranges_within_and_across_batches_get_one_dead_letter_per_record() {
    let (broker, mut admin) = queue(&[
        ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ])
    .await;
    let opt_in = [("errors.deadletterqueue.group.enable", "true")];
    create(&mut admin, "dlq.jobs", 1, &opt_in).await;
    for _ in 0..3 {
        append(&mut admin, 0, 5).await;
    }
    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.next(15).await, [(0, 14, 1)]);
    let rejected = [(1, 1), (3, 6), (8, 8), (12, 12)].map(|(first, last)| (first, last, REJECT));
    assert_eq!(worker.acknowledge(&rejected).await, ErrorCode::None);
    until_seen(
        "the dead letters",
        async || offsets(&mut admin).await,
        |all| *all == [(0, 8)],
    )
    .await;
    let client = Client::builder([broker.bootstrap()]).build();
    let mut consumer = client.consumer().build();
    consumer.assign("dlq.jobs", 0, StartAt::Offset(0));
    for offset in [1, 3, 4, 5, 6, 8, 12] {
        let letter = consumer.next_batch_of(1).await.unwrap().remove(0);
        assert_eq!(letter.value.unwrap(), format!("job-{}", offset % 5));
    }
}

#[tokio::test]
async fn a_disconnect_releases_the_locks_and_sessions_check_epochs_and_their_number() {
    let (broker, mut admin) = queue(&[("share.record.lock.duration.ms", "60000")]).await;
    append(&mut admin, 0, 3).await;
    let (mut a, mut b) = (
        Worker::join(broker.kafka, "a").await,
        Worker::join(broker.kafka, "b").await,
    );
    assert_eq!(a.next(10).await, [(0, 2, 1)]);
    let on_a_full_connection = ask(&mut a.socket, &b.request(1), 2).await;
    assert_eq!(
        on_a_full_connection.error_code,
        ErrorCode::ShareSessionLimitReached.code()
    );
    b.session_epoch = 0;
    assert_eq!(b.fetch(10).await, []);
    let mut c = Worker::join(broker.kafka, "c").await;
    for expected in [
        ErrorCode::ShareSessionLimitReached,
        ErrorCode::ShareSessionNotFound,
    ] {
        let request = c.request(1);
        assert_eq!(
            ask(&mut c.socket, &request, 2).await.error_code,
            expected.code()
        );
    }
    let too_long = heartbeat(&mut c.socket, &"m".repeat(37).into(), 0).await;
    assert_eq!(too_long.error_code, ErrorCode::InvalidRequest.code());
    b.session_epoch += 1;
    assert_eq!(
        b.acknowledge(&[(0, 0, ACCEPT)]).await,
        ErrorCode::InvalidShareSessionEpoch
    );
    b.session_epoch -= 2;
    drop(a);
    assert_eq!(b.next(10).await, [(0, 2, 2)]);
    assert_eq!(
        broker.metric("logd_share_records_total{event=\"expired\"}"),
        0.0
    );
}

#[tokio::test]
async fn a_disconnect_before_the_response_uses_up_no_delivery() {
    let (broker, mut admin) = queue(&[]).await;
    let mut producer = Hand::begin(broker.kafka, "writer", Rules::New).await;
    assert_eq!(producer.write(TOPIC, "value").await, 0);
    producer.complete(true).await;
    let mut worker = Worker::join(broker.kafka, "a").await;
    let mut request = worker.request(10);
    (request.min_bytes, request.max_wait_ms) = (1 << 20, 20_000);
    // The fetch locks the record before it skips the marker, which lowers the lag.
    let locked = until_seen(
        "the lock",
        async || offsets(&mut admin).await,
        |all| *all == [(0, 1)],
    );
    tokio::select! {
        _ = ask(&mut worker.socket, &request, 2) => {}
        _ = locked => {}
    }
    drop(worker);
    let sessions = async || broker.metric("logd_share_sessions");
    until_seen("the disconnect", sessions, |count| *count == 0.0).await;
    // None, unless this test was too slow to disconnect in time.
    let sent = broker.metric(r#"logd_share_records_total{event="delivered"}"#) as i16;
    let mut worker = Worker::join(broker.kafka, "b").await;
    assert_eq!(worker.next(10).await, [(0, 0, sent + 1)]);
}

#[tokio::test]
async fn a_lock_expires_unless_it_was_renewed() {
    let (broker, mut admin) = queue(&[("share.record.lock.duration.ms", "5000")]).await;
    append(&mut admin, 0, 2).await;
    let (mut a, mut b) = (
        Worker::join(broker.kafka, "a").await,
        Worker::join(broker.kafka, "b").await,
    );
    assert_eq!(a.next(10).await, [(0, 1, 1)]);
    configure(&mut admin, &[("share.record.lock.duration.ms", "60000")]).await;
    assert_eq!(a.acknowledge(&[(0, 0, RENEW)]).await, ErrorCode::None);
    assert_eq!(b.next(10).await, [(1, 1, 2)]);
    assert_eq!(
        a.acknowledge(&[(1, 1, ACCEPT)]).await,
        ErrorCode::InvalidRecordState
    );
    assert_eq!(a.acknowledge(&[(0, 0, ACCEPT)]).await, ErrorCode::None);
    let mut request = a.request(1);
    request.is_renew_ack = true;
    assert_eq!(
        ask(&mut a.socket, &request, 2).await.error_code,
        ErrorCode::InvalidRequest.code()
    );
}

#[tokio::test]
async fn a_new_group_starts_at_the_end_but_reads_an_added_partition_whole() {
    let (broker, mut admin) = queue(&[]).await;
    configure(&mut admin, &[("share.auto.offset.reset", "latest")]).await;
    append(&mut admin, 0, 3).await;
    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.fetch(10).await, []);
    until_seen(
        "the start offset",
        async || offsets(&mut admin).await,
        |all| *all == [(3, 0)],
    )
    .await;
    append(&mut admin, 0, 1).await;
    assert_eq!(worker.next(10).await, [(3, 3, 1)]);

    let topic = message!(create_partitions_request::CreatePartitionsTopic {
        name: TOPIC.into(),
        count: 2,
        assignments: None
    });
    let grow = message!(CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: 30_000
    });
    assert_eq!(ask(&mut admin, &grow, 3).await.results[0].error_code, 0);
    append(&mut admin, 1, 2).await;
    worker.partition = 1;
    assert_eq!(worker.next(10).await, [(0, 1, 1)]);
}

#[tokio::test]
async fn read_committed_skips_aborted_records_and_markers_and_stops_at_an_open_transaction() {
    let (broker, mut admin) = queue(&[("share.isolation.level", "read_committed")]).await;
    let mut producer = Hand::begin(broker.kafka, "writer", Rules::New).await;
    for commits in [false, true, false, true] {
        assert_eq!(producer.write(TOPIC, "value").await, 0);
        producer.complete(commits).await;
    }
    assert_eq!(producer.write(TOPIC, "open").await, 0);
    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.next(10).await, [(2, 2, 1), (6, 6, 1)]);
    assert_eq!(
        worker.acknowledge(&[(2, 2, ACCEPT), (6, 6, ACCEPT)]).await,
        ErrorCode::None
    );
    producer.complete(false).await;
    assert_eq!(worker.fetch(10).await, []);
    until_seen(
        "no lag",
        async || offsets(&mut admin).await,
        |all| *all == [(10, 0)],
    )
    .await;
}

#[tokio::test]
async fn failed_records_wait_for_their_dead_letter_topic_across_a_restart() {
    let (mut broker, mut admin) = queue(&[
        ("share.delivery.count.limit", "2"),
        ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ])
    .await;
    create(&mut admin, "dlq.jobs", 1, &[]).await;
    append(&mut admin, 0, 3).await;
    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.next(10).await, [(0, 2, 1)]);
    assert_eq!(
        worker
            .acknowledge(&[(0, 0, ACCEPT), (1, 1, REJECT), (2, 2, RELEASE)])
            .await,
        ErrorCode::None
    );
    assert_eq!(worker.next(10).await, [(2, 2, 2)]);
    assert_eq!(
        worker.acknowledge(&[(2, 2, RELEASE)]).await,
        ErrorCode::None
    );
    let failures = async || broker.metric("logd_share_dead_letter_failures_total");
    until_seen("a topic that has not opted in", failures, |count| {
        *count > 0.0
    })
    .await;
    assert_eq!(offsets(&mut admin).await, [(1, 2)]);

    broker.kill_and_restart();
    let mut admin = broker.connect().await;
    let opt_in = [("errors.deadletterqueue.group.enable", 0, Some("true"))];
    assert_eq!(
        alter_or_try(&mut admin, (2, "dlq.jobs"), &opt_in, false)
            .await
            .0,
        0
    );
    worker.reconnect(broker.kafka).await;
    assert_eq!(worker.fetch(10).await, []);
    until_seen(
        "no lag",
        async || offsets(&mut admin).await,
        |all| *all == [(3, 0)],
    )
    .await;
    let mut consumer = Client::builder([broker.bootstrap()])
        .build()
        .consumer()
        .build();
    consumer.assign("dlq.jobs", 0, StartAt::Offset(0));
    for (offset, deliveries) in [("1", "1"), ("2", "2")] {
        let letter = consumer.next_batch_of(1).await.unwrap().remove(0);
        let header = |name: &str| {
            letter
                .headers
                .iter()
                .find(|h| h.0 == format!("__dlq.errors.{name}"))
                .unwrap()
                .1
                .clone()
                .unwrap()
        };
        assert_eq!(
            ["topic", "group", "offset", "delivery.count"].map(header),
            [TOPIC, GROUP, offset, deliveries]
        );
        assert_eq!(
            (letter.key.unwrap(), letter.value.unwrap()),
            ("key".into(), format!("job-{offset}").into())
        );
    }
}

#[tokio::test]
async fn a_reset_reaches_a_leader_that_still_has_the_old_state_and_deletion_removes_the_group() {
    use alter_share_group_offsets_request::*;
    let (broker, mut admin) = queue(&[]).await;
    append(&mut admin, 0, 3).await;
    let mut stale = Worker::join(broker.kafka, "a").await;
    assert_eq!(stale.next(10).await, [(0, 2, 1)]);
    assert_eq!(stale.acknowledge(&[(0, 2, ACCEPT)]).await, ErrorCode::None);
    let partition = message!(AlterShareGroupOffsetsRequestPartition { start_offset: 1 });
    let topic = message!(AlterShareGroupOffsetsRequestTopic {
        topic_name: TOPIC.into(),
        partitions: vec![partition]
    });
    let reset = message!(AlterShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics: vec![topic]
    });
    assert_eq!(
        ask(&mut admin, &reset, 0).await.error_code,
        ErrorCode::NonEmptyGroup.code()
    );
    heartbeat(&mut admin, &stale.id, -1).await;
    assert_eq!(ask(&mut admin, &reset, 0).await.error_code, 0);
    let mut worker = Worker::join(broker.kafka, "b").await;
    assert_eq!(worker.next(10).await, [(1, 2, 1)]);

    let listed = ask(&mut admin, &ListGroupsRequest::default(), 5)
        .await
        .groups
        .remove(0);
    assert_eq!(
        (&*listed.group_id, &*listed.group_type, &*listed.group_state),
        (GROUP, "share", "Stable")
    );
    worker.leave().await;
    let delete = message!(DeleteGroupsRequest {
        groups_names: vec![GROUP.into()]
    });
    for expected in [ErrorCode::None, ErrorCode::GroupIdNotFound] {
        assert_eq!(
            ask(&mut admin, &delete, 2).await.results[0].error_code,
            expected.code()
        );
    }
    assert_eq!(offsets(&mut admin).await, []);
}

#[tokio::test]
async fn a_session_that_outlives_a_reset_follows_it_and_an_offset_beyond_the_end_skips_nothing() {
    let (broker, mut admin) = queue(&[]).await;
    let client = Client::builder([broker.bootstrap()]).build();
    append(&mut admin, 0, 3).await;
    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.next(10).await, [(0, 2, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 2, ACCEPT)]).await, ErrorCode::None);
    heartbeat(&mut admin, &worker.id, -1).await;
    let reset = async |offset| {
        let (topic, metadata) = (TOPIC.into(), String::new());
        let start = logd_client::CommittedOffset {
            topic,
            partition: 0,
            offset,
            metadata,
        };
        client
            .admin()
            .alter_group_offsets(GROUP, &[start])
            .await
            .unwrap();
    };
    reset(2).await;
    assert_eq!(worker.next(10).await, [(2, 2, 1)]);
    reset(1_000).await;
    worker.reconnect(broker.kafka).await;
    let look = async || (worker.fetch(10).await, offsets(&mut admin).await);
    until_seen("the end of the log", look, |(_, all)| *all == [(3, 0)]).await;
}

#[tokio::test]
async fn the_rust_client_confirms_valid_acknowledgements_beside_an_expired_one() {
    let (broker, mut admin) = queue(&[("share.record.lock.duration.ms", "1000")]).await;
    append(&mut admin, 0, 1).await;
    let client = Client::builder([broker.bootstrap()]).build();
    let mut consumer = client
        .share_consumer(GROUP)
        .subscribe([TOPIC])
        .build()
        .unwrap();
    let expired = consumer.next().await.unwrap();
    configure(&mut admin, &[("share.record.lock.duration.ms", "60000")]).await;
    let mut other = Worker::join(broker.kafka, "other").await;
    assert_eq!(other.next(1).await, [(0, 0, 2)]);
    append(&mut admin, 0, 5).await;
    let mut records = vec![expired];
    for _ in 0..5 {
        records.push(consumer.next().await.unwrap());
    }
    let confirmations = futures_util::future::join_all(records.into_iter().map(|r| r.accept()));
    let confirmed: Vec<_> = confirmations.await.iter().map(Result::is_ok).collect();
    assert_eq!(confirmed, [false, true, true, true, true, true]);
}

#[tokio::test]
async fn a_group_id_belongs_to_one_kind_of_group() {
    let (broker, mut admin) = queue(&[]).await;
    let consumer = |member_epoch| {
        message!(ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "consumer".into(),
            member_epoch,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
        })
    };
    Worker::join(broker.kafka, "a").await.leave().await;
    assert_eq!(
        ask(&mut admin, &consumer(0), 1).await.error_code,
        ErrorCode::GroupIdNotFound.code()
    );
    let delete = message!(DeleteGroupsRequest {
        groups_names: vec![GROUP.into()]
    });
    assert_eq!(ask(&mut admin, &delete, 2).await.results[0].error_code, 0);
    assert_eq!(ask(&mut admin, &consumer(0), 1).await.error_code, 0);
    assert_eq!(
        heartbeat(&mut admin, &"a".into(), 0).await.error_code,
        ErrorCode::GroupIdNotFound.code()
    );
}

#[tokio::test]
async fn share_groups_create_no_topic_before_their_use() {
    let broker = Broker::start();
    let mut admin = broker.connect().await;
    let topics = ask(&mut admin, &message!(MetadataRequest { topics: None }), 12)
        .await
        .topics;
    assert!(
        topics
            .iter()
            .all(|t| t.name.as_deref() != Some("__share_group_state"))
    );
}

#[tokio::test]
async fn no_confirmed_record_returns_when_each_broker_fails_in_turn() {
    let mut members = Broker::cluster(4).start().await;
    let mut admin = members[0].connect().await;
    let fewer = [("offsets.topic.num.partitions", 0, Some("1"))];
    assert_eq!(alter_or_try(&mut admin, (4, ""), &fewer, false).await.0, 0);
    configure(&mut admin, &[("share.auto.offset.reset", "earliest")]).await;
    members[0].create(TOPIC, &[&[1, 2, 3]]).await;
    let client = Client::builder(members.iter().map(|m| m.kafka.to_string())).build();
    let producer = client.producer().build();
    for nth in 0..100 {
        drop(
            producer
                .send(TOPIC, logd_client::Record::value(format!("{nth}")))
                .await
                .unwrap(),
        );
    }
    producer.flush().await;
    let mut consumer = client
        .share_consumer(GROUP)
        .subscribe([TOPIC])
        .max_records(10)
        .build()
        .unwrap();
    // An acknowledgement that was not confirmed may still have taken effect.
    let (mut accepted, mut confirmed) = (BTreeSet::new(), BTreeSet::new());
    for victim in [None, Some(0), Some(1), Some(2), Some(3)] {
        if let Some(victim) = victim {
            members[victim].kill();
        }
        let wanted = accepted.len() + 20;
        let work = async {
            while accepted.len() < wanted {
                let record = consumer.next().await.unwrap();
                let offset = record.offset;
                assert!(!confirmed.contains(&offset), "offset {offset} came again");
                accepted.insert(offset);
                if record.accept().await.is_ok() {
                    confirmed.insert(offset);
                }
            }
        };
        tokio::time::timeout(crate::common::PATIENCE, work)
            .await
            .expect("the queue moves");
        if let Some(victim) = victim {
            members[victim].restart();
            members[victim].until_formed().await;
            let look = async || {
                [
                    members[0].describe(TOPIC).await,
                    members[0].describe("__share_group_state").await,
                ]
            };
            until_seen("whole partitions", look, |all| {
                all.iter().flatten().all(|p| p.is_whole())
            })
            .await;
        }
    }
    assert!(confirmed.len() >= 50, "{confirmed:?}");
    consumer.close().await.unwrap();
}
