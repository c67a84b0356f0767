//! What a link copies: records, settings, partitions and group offsets.

use super::fixture::*;
use crate::common::requests::*;
use crate::common::transactional::{Hand, Rules};
use bytes::Bytes;
use logd_proto::message;
use logd_proto::messages::ConsumerGroupHeartbeatRequest;
use logd_proto::record_batch::{BatchBuilder, Compression};

/// Three records, a millisecond apart.
fn triple(codec: Compression, timestamp: i64) -> Bytes {
    let mut batch = BatchBuilder::new().compression(codec);
    for n in 0..3 {
        batch
            .push(timestamp + n, None, Some(b"value"), &[])
            .expect("a record");
    }
    batch.build().expect("a batch")
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_their_bytes_and_the_log_start_follows_the_source() {
    let source = source_with(&["t"], &[]).await;
    let codecs = (0..5).filter_map(Compression::from_id);
    write(&source, "t", codecs.map(|codec| triple(codec, now_ms()))).await;
    delete_records(&source, "t", 6).await;
    let target = Target::linked(source.kafka, everything()).await;
    assert_eq!(target.until_end("t", 20).await.missed_records, 0);
    assert_eq!(offset_at(&target.broker, "t", EARLIEST).await, 6);
    let mut producer = Hand::begin(source.kafka, "id", Rules::New).await;
    for commits in [false, true] {
        assert_eq!(producer.write("t", "value").await, 0);
        producer.complete(commits).await;
    }
    target.assert_mirrors(&source, "t").await;
    let verified = target.verify("t", 24).await;
    assert_eq!((verified.equal_records, &*verified.difference), (16, ""));
    let bytes: usize = read_all(&source, "t", 1 << 20)
        .await
        .iter()
        .map(|batch| batch.1.len())
        .sum();
    target.until_metric("bytes_total", bytes as f64).await;

    delete_records(&source, "t", 12).await;
    until_seen(
        "the log start",
        || offset_at(&target.broker, "t", EARLIEST),
        |start| *start == 12,
    )
    .await;
}

async fn setting(broker: &Broker, name: &str) -> String {
    let configs = described(&mut broker.connect().await, 2, "t").await.configs;
    let found = configs
        .into_iter()
        .find(|config| config.name.as_str() == name);
    found
        .and_then(|config| config.value)
        .expect("a value")
        .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_settings_and_partitions_follow_the_source() {
    let source = source_with(&["t", "test", "other"], &[]).await;
    let default = [
        ("log.retention.ms", SET, Some("999999999")),
        ("log.segment.bytes", SET, Some("999999999")),
    ];
    assert_eq!(
        alter_or_try(&mut source.connect().await, (4, ""), &default, false)
            .await
            .0,
        0
    );
    alter(
        &source,
        "t",
        &[("segment.ms", "7200000"), ("min.insync.replicas", "2")],
    )
    .await
    .unwrap();
    let spec = LinkSpec {
        topics: "t.*".into(),
        exclude_topics: "test".into(),
        ..everything()
    };
    let target = Target::linked(source.kafka, spec).await;
    let link = target
        .until_link("the omitted setting", |link| {
            !link.findings.is_empty() && !link.topics.is_empty()
        })
        .await;
    assert_eq!(
        (link.topics.len(), &*link.findings[0].message),
        (1, "not copied: min.insync.replicas=2")
    );
    assert_eq!(setting(&target.broker, "segment.ms").await, "7200000");
    assert_eq!(setting(&target.broker, "retention.ms").await, "999999999");
    assert_eq!(setting(&target.broker, "segment.bytes").await, "999999999");

    alter(&target.broker, "t", &[("retention.ms", "-1")])
        .await
        .unwrap();
    alter(
        &source,
        "t",
        &[("segment.ms", "3600000"), ("min.insync.replicas", "1")],
    )
    .await
    .unwrap();
    until_seen(
        "the changed setting",
        || setting(&target.broker, "segment.ms"),
        |value| value == "3600000",
    )
    .await;
    assert_eq!(setting(&target.broker, "retention.ms").await, "-1");
    target.change(Action::Resync, &["t"]).await;
    target.until_end("t", 5).await;
    assert_eq!(setting(&target.broker, "retention.ms").await, "-1");
    assert_eq!(setting(&target.broker, "segment.ms").await, "3600000");

    let refused = admin(&target.broker)
        .create_partitions("t", 2, false)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("mirror"), "{refused}");
    admin(&source)
        .create_partitions("t", 2, false)
        .await
        .unwrap();
    let mut request = produce("t", -1, 30_000, vec![fresh_batch()]);
    request.topic_data[0].partition_data[0].index = 1;
    until_seen(
        "a write",
        async || produced(&mut source.connect().await, &request).await[0].error_code,
        |code| *code == 0,
    )
    .await;
    target
        .until_topic("t", "the new partition", |topic| {
            topic
                .partitions
                .iter()
                .map(|p| p.end_offset)
                .eq([Some(5), Some(1)])
        })
        .await;

    let request = AlterRequest {
        link: LINK.into(),
        topics: Some("other".into()),
        ..AlterRequest::default()
    };
    target.rpc().alter(request).await.unwrap();
    target.assert_mirrors(&source, "other").await;
    write(&source, "t", batches(1)).await;
    target.assert_mirrors(&source, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_limits_compaction_arrives_before_the_records_that_follow_it() {
    let keyed = || {
        let mut batch = BatchBuilder::new();
        batch
            .push(now_ms(), Some(b"key"), Some(b"value"), &[])
            .expect("a record");
        batch.build().expect("a batch")
    };
    let source = start("", &[]);
    source
        .create_with("t", &[&[1]], &[("cleanup.policy", "compact")])
        .await;
    let rarely = ("LOGD_MIRROR__TOPIC_SYNC_INTERVAL_MS", "3600000");
    let target = Target::start(source.kafka, "", &[rarely]);
    target.create(everything()).await;
    write(&source, "t", [keyed()]).await;
    target.assert_mirrors(&source, "t").await;
    for (name, value, is_paused) in [
        ("min.compaction.lag.ms", "3600000", false),
        ("delete.retention.ms", "999999999", true),
        ("cleanup.policy", "delete", false),
    ] {
        if is_paused {
            target.change(Action::Pause, &["t"]).await;
        }
        alter(&source, "t", &[(name, value)]).await.unwrap();
        write(&source, "t", [keyed()]).await;
        if is_paused {
            target.change(Action::Resume, &["t"]).await;
        }
        target.assert_mirrors(&source, "t").await;
        assert_eq!(setting(&target.broker, name).await, value);
    }
}

async fn join(broker: &Broker, group: &str) {
    let request = message!(ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(vec![]),
    });
    assert_eq!(
        ask(&mut broker.connect().await, &request, 1)
            .await
            .error_code,
        0
    );
}

/// Returns after a whole copy of the offsets that began after the call.
async fn sync_offsets(source: &Broker, target: &Broker) {
    for _ in 0..3 {
        let next = committed(source, "probe").await.unwrap_or(0) + 1;
        commit(source, "probe", next).await;
        until_committed(target, "probe", next).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn group_offsets_are_copied_but_never_rewind_a_group_that_has_moved() {
    let source = source_with(&["t"], &[]).await;
    write(&source, "t", batches(15)).await;
    for group in ["reset", "moved", "active", "unselected"] {
        commit(&source, group, 10).await;
    }
    commit(&source, "ahead", 25).await;
    let target = Target::linked(
        source.kafka,
        LinkSpec {
            groups: "[^u].*".into(),
            ..everything()
        },
    )
    .await;
    let here = &target.broker;
    until_committed(here, "ahead", 20).await;
    target
        .until_link("the clamped group", |link| {
            link.groups
                .iter()
                .any(|g| g.name == "ahead" && g.behind_records == 5)
        })
        .await;

    join(here, "active").await;
    commit(&source, "active", 15).await;
    commit(&source, "reset", 3).await;
    commit(here, "moved", 17).await;
    sync_offsets(&source, here).await;
    for (group, offset) in [
        ("active", Some(10)),
        ("reset", Some(3)),
        ("moved", Some(17)),
        ("unselected", None),
    ] {
        assert_eq!(committed(here, group).await, offset, "{group}");
    }
    join(&source, "moved").await;
    sync_offsets(&source, here).await;
    assert_eq!(committed(here, "moved").await, Some(17));

    commit(here, "reset", 5).await;
    sync_offsets(&source, here).await;
    commit(&source, "reset", 9).await;
    target
        .until_link("the conflict", |link| !link.findings.is_empty())
        .await;
    let refused = target.try_change(Action::Prepare, &[]).await.unwrap_err();
    assert!(refused.message().contains("group reset"), "{refused}");
    assert_eq!(committed(here, "reset").await, Some(5));
    commit(here, "reset", 9).await;

    commit(&source, "last", 19).await;
    target.change(Action::Promote, &[]).await;
    assert_eq!(committed(here, "last").await, Some(19));
    sync_offsets(&source, here).await;
    commit(here, "moved", 18).await;
    commit(here, "last", 0).await;
    sync_offsets(&source, here).await;
    assert_eq!(committed(here, "moved").await, Some(18));
    assert_eq!(committed(here, "last").await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_starts_at_a_timestamp_even_inside_a_batch() {
    let source = source_with(&["t", "idle"], &[]).await;
    let now = now_ms();
    write(
        &source,
        "t",
        [triple(Compression::None, now), batch(now - 5_000)],
    )
    .await;
    let target = Target::linked(
        source.kafka,
        LinkSpec {
            from_timestamp: Some(now + 1),
            ..everything()
        },
    )
    .await;
    for (topic, offsets) in [("t", 6..9), ("idle", 5..5)] {
        assert_eq!(target.until_end(topic, offsets.end).await.missed_records, 0);
        assert_eq!(
            offset_at(&target.broker, topic, EARLIEST).await,
            offsets.start
        );
        let last = write(&source, topic, batches(1)).await;
        target.until_end(topic, last + 1).await;
        assert_has(
            &target.broker,
            topic,
            &read_all(&source, topic, 1 << 20).await[5..],
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_link_reports_its_lag_and_catches_up_once_the_limit_is_lifted() {
    let source = source_with(&["t"], &[]).await;
    write(&source, "t", (0..10).map(|_| batch_of(now_ms(), 200_000))).await;
    // At this rate the copy would take days.
    let target = Target::linked(
        source.kafka,
        LinkSpec {
            bytes_per_second: 10,
            ..everything()
        },
    )
    .await;
    target
        .until_topic("t", "the source's end", |topic| {
            topic.partitions[0].source_end_offset == Some(15)
        })
        .await;
    for group in ["first", "second", "third"] {
        commit(&source, group, 0).await;
        until_committed(&target.broker, group, 0).await;
    }
    let waiting = target
        .try_change(Action::Promote, &[])
        .await
        .unwrap()
        .waiting;
    assert!(waiting.concat().contains("t-0: lags by"), "{waiting:?}");
    let request = AlterRequest {
        link: LINK.into(),
        bytes_per_second: Some(0),
        ..AlterRequest::default()
    };
    target.rpc().alter(request).await.unwrap();
    target.assert_mirrors(&source, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_start_loses_no_key_and_leaves_no_group_outside_the_log() {
    let source = source_with(&["t", "table"], &[]).await;
    alter(&source, "table", &[("cleanup.policy", "compact")])
        .await
        .unwrap();
    commit(&source, "slow", 2).await;
    let spec = LinkSpec {
        from_timestamp: Some(now_ms() + 60_000),
        ..everything()
    };
    let target = Target::linked(source.kafka, spec).await;
    until_committed(&target.broker, "slow", 5).await;
    target.assert_mirrors(&source, "table").await;

    let deleted = admin(&target.broker)
        .delete_records("table", &[(0, 3)].into())
        .await;
    let refusal = deleted.and_then(|mut all| all.remove(0).start).unwrap_err();
    assert_eq!(
        refusal.kafka_code(),
        Some(logd_proto::ErrorCode::PolicyViolation)
    );
    let start = listed(&mut target.broker.connect().await, "table", EARLIEST, 8).await;
    assert_eq!((start.offset, start.leader_epoch), (0, -1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_would_skip_records_is_rewound_or_blocks_the_promotion() {
    let source = source_with(&["t"], &[]).await;
    commit(&source, "reset", 4).await;
    let target = Target::linked(source.kafka, everything()).await;
    until_committed(&target.broker, "reset", 4).await;
    target.change(Action::Pause, &[]).await;
    target
        .until_link("a round without the topic", |link| {
            link.offsets_age_ms.is_some() && link.groups.is_empty()
        })
        .await;
    commit(&source, "reset", 1).await;
    target.change(Action::Resume, &[]).await;
    until_committed(&target.broker, "reset", 1).await;

    join(&target.broker, "split").await;
    commit(&source, "split", 2).await;
    let promote = async || {
        target
            .try_change(Action::Promote, &[])
            .await
            .unwrap()
            .waiting
            .concat()
    };
    let is_decided = |why: &String| why.is_empty() || why.contains("split");
    let why = until_seen("the promotion's last copy", promote, is_decided).await;
    assert!(why.contains("its offset in t-0 cannot be copied"), "{why}");
}
