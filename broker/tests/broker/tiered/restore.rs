//! Topics and clusters from a backup.

use super::fixture::*;
use super::reads::write_transactions;
use crate::common::requests::*;
use crate::common::transactional::{Hand, Rules, again};
use crate::common::{Broker, until_seen};
use crate::share_groups::fixture as share;
use bytes::Bytes;
use logd_proto::messages::*;
use logd_proto::record_batch::{BatchBuilder, Marker, Records};
use logd_proto::rpc::backup::RestoreSelection;
use logd_proto::{ErrorCode, message};
use tonic::Code;

/// An aborted and a committed transaction, whose markers follow the record of the open one that is returned.
pub async fn write_overlapping_transactions(broker: &Broker, topic: &str) -> Hand {
    let mut producers = Vec::new();
    for id in ["aborts", "commits", "stays open"] {
        let mut producer = Hand::begin(broker.kafka, id, Rules::Old).await;
        assert_eq!(producer.write(topic, id).await, 0);
        producers.push(producer);
    }
    producers[0].complete(false).await;
    producers[1].complete(true).await;
    producers.remove(2)
}

/// Whether each marker commits.
pub fn markers(batches: &[ReadBatch]) -> Vec<bool> {
    let markers = batches
        .iter()
        .filter(|batch| batch.0.attributes.is_control());
    markers
        .map(|batch| Marker::read(&batch.1).expect("a marker").commits)
        .collect()
}

async fn leader_of<'a>(cluster: &'a [Broker], topic: &str) -> &'a Broker {
    let is_settled = |all: &Vec<crate::common::PartitionView>| {
        all.first()
            .is_some_and(|p| p.is_whole() && p.leader == p.replicas[0])
    };
    &cluster[until_seen("a leader", || cluster[0].describe(topic), is_settled).await[0].leader
        as usize
        - 1]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_comes_back_with_its_bytes_and_continues() {
    let bucket = Bucket::new();
    let mut broker = bucket.broker(&[]).await;
    for (topic, config) in [
        ("tiered", &TIERED[..]),
        ("backed.up", &[SMALL_SEGMENTS, BACKUP]),
    ] {
        broker.create_with(topic, &[&[1], &[1]], config).await;
        write_transactions(&broker, topic).await;
        let written = read_all(&broker, topic, 1 << 20).await;
        back_up(&broker).await;
        assert_eq!(
            restore(&broker, "", topic, "").await.unwrap_err().code(),
            Code::AlreadyExists
        );
        let id = broker.topic_id(topic).await;
        delete(&mut broker.connect().await, topic).await;
        restore(&broker, "", topic, "").await.unwrap();
        assert!(
            restore(&broker, "", topic, "copy")
                .await
                .unwrap_err()
                .message()
                .contains(&id)
        );
        broker.kill();
        bucket
            .objects(&id)
            .iter()
            .for_each(|source| std::fs::remove_file(source).unwrap());
        broker.restart();
        assert_has(&broker, topic, &written).await;
        assert_eq!(
            write(&broker, topic, batches(1)).await,
            written.len() as i64
        );
    }
    assert_eq!(
        restore(&broker, "", "other", "").await.unwrap_err().code(),
        Code::NotFound
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_ends_inside_transactions_keeps_their_outcomes() {
    let bucket = Bucket::new();
    let broker = bucket
        .broker(&[("LOGD_REMOTE__VERIFY_BEFORE_DELETE", "false")])
        .await;
    for (topic, config) in [("a", TIERED[1]), ("b", BACKUP)] {
        broker.create_with(topic, &[&[1]], &[config]).await;
        let mut open = write_overlapping_transactions(&broker, topic).await;
        until_partition(&broker, topic, "the stable part", |p| p.remote_end == 2).await;
        let copy = format!("{topic}-copy");
        restore(&broker, "", topic, &copy).await.unwrap();
        write(&broker, &copy, batches(1)).await;
        let read = read_all(&broker, &copy, 1 << 20).await;
        let records = read.iter().filter(|batch| !batch.0.attributes.is_control());
        assert_eq!(
            records.map(|batch| batch.2).collect::<Vec<_>>(),
            [true, false, false]
        );
        assert_eq!(markers(&read), [false, true]);
        open.complete(false).await;
    }
}

fn keyed(key: &str, value: Option<&[u8]>) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch
        .push(now_ms(), Some(key.as_bytes()), value, &[])
        .expect("it fits");
    batch.build().expect("a batch")
}

async fn keys(broker: &Broker, topic: &str) -> Vec<String> {
    let mut keys = Vec::new();
    for (_, batch, _) in read_all(broker, topic, 1 << 20).await {
        let records = Records::open(&batch, 0).expect("records");
        keys.extend(
            records
                .iter()
                .flatten()
                .map(|r| String::from_utf8_lossy(r.key.unwrap_or_default()).into_owned()),
        );
    }
    keys.dedup();
    keys
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_whose_tombstone_was_compacted_before_its_upload_stays_deleted() {
    for later_policy in ["compact", "delete"] {
        let bucket = Bucket::new();
        let broker = bucket.broker(&ON_REQUEST).await;
        let config = [
            SMALL_SEGMENTS,
            BACKUP,
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "0"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        broker.create_with("t", &[&[1]], &config).await;
        write(
            &broker,
            "t",
            ["kept", "deleted"].map(|key| keyed(key, Some(b"v"))),
        )
        .await;
        back_up(&broker).await;
        bucket.set_mounted(false);
        write(&broker, "t", [keyed("deleted", None)]).await;
        let compacted = async || {
            write(&broker, "t", batches(3)).await;
            keys(&broker, "t").await
        };
        until_seen("compaction", compacted, |keys| keys == &["kept", "k"]).await;
        alter(&broker, "t", &[("cleanup.policy", later_policy)])
            .await
            .unwrap();
        bucket.set_mounted(true);
        back_up(&broker).await;
        restore(&broker, "", "t", "copy").await.unwrap();
        assert_eq!(keys(&broker, "copy").await, ["kept", "k"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_restore_survives_a_restart_and_reaches_every_replica() {
    let bucket = Bucket::new();
    let lost = bucket.cluster(3, &[]).await;
    let mut written = Vec::new();
    for (topic, config) in [
        ("tiered", &TIERED[..]),
        ("backed-up", &[SMALL_SEGMENTS, BACKUP]),
    ] {
        lost[0].create_with(topic, &[&[1, 2, 3]], config).await;
        write(&lost[0], topic, batches(30)).await;
        written.push((topic, read_all(&lost[0], topic, 1 << 20).await));
    }
    back_up(&lost[0]).await;
    drop(lost);

    let mut cluster = bucket.cluster(4, &[]).await;
    let objects = bucket.objects("/data/");
    objects
        .iter()
        .for_each(|path| std::fs::rename(path, path.with_extension("away")).unwrap());
    back_up(&cluster[3]).await;
    admin(&cluster[3])
        .await
        .restore_with_options(without_options(RestoreSelection::default()))
        .await
        .unwrap();
    until_status(&cluster[3], "errors", |s| {
        s.restores.len() == 2
            && s.restores
                .iter()
                .all(|r| r.errors.concat().contains("is missing"))
    })
    .await;
    cluster.iter_mut().for_each(Broker::kill);
    objects
        .iter()
        .for_each(|path| std::fs::rename(path.with_extension("away"), path).unwrap());
    cluster.iter_mut().for_each(Broker::respawn);
    cluster.iter().for_each(Broker::wait);
    until_status(&cluster[0], "the restore", |status| {
        status.restores.is_empty()
    })
    .await;
    for (topic, batches) in &written {
        assert_has(leader_of(&cluster, topic).await, topic, batches).await;
        let mut replicas = cluster[0].describe(topic).await.remove(0).replicas;
        replicas.rotate_left(1);
        assert_eq!(cluster[0].reassign(topic, 0, Some(&replicas[..2])).await, 0);
        until_seen("the move", || cluster[0].reassignments(), Vec::is_empty).await;
        assert_has(leader_of(&cluster, topic).await, topic, batches).await;
    }
    assert_eq!(
        restore(&cluster[0], "", "", "").await.unwrap_err().code(),
        Code::AlreadyExists
    );

    back_up(&cluster[0]).await;
    let url = until_status(&cluster[0], "its URL", |_| true).await.url;
    drop(cluster);
    let small = bucket.broker(&[]).await;
    assert!(
        restore(&small, "", "", "")
            .await
            .unwrap_err()
            .message()
            .contains(&url)
    );
    assert_eq!(
        restore(&small, &url, "", "").await.unwrap().topics[0].replication_factor,
        1
    );
    for (topic, batches) in &written {
        assert_has(&small, topic, batches).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_that_were_ahead_of_the_backup_continue_at_its_end() {
    let (bucket, topic) = (Bucket::new(), share::TOPIC);
    let lost = bucket.broker(&[]).await;
    let mut socket = lost.connect().await;
    lost.create_with(topic, &[&[1]], &[BACKUP]).await;
    write(&lost, topic, batches(5)).await;
    back_up(&lost).await;
    alter(&lost, topic, &[(BACKUP.0, "false")]).await.unwrap();
    share::configure(&mut socket, &[("share.auto.offset.reset", "earliest")]).await;
    let mut worker = share::Worker::join(lost.kafka, "a").await;
    write(&lost, topic, batches(3)).await;
    assert_eq!(worker.next(8).await, [(0, 7, 1)]);
    assert_eq!(
        worker.acknowledge(&[(0, 7, share::ACCEPT)]).await,
        ErrorCode::None
    );
    for (group, committed_offset) in [("ahead", 8), ("behind", 7), ("behind", 3)] {
        let partitions = vec![message!(
            offset_commit_request::OffsetCommitRequestPartition {
                committed_offset,
                committed_leader_epoch: 5_000
            }
        )];
        let topics = vec![message!(offset_commit_request::OffsetCommitRequestTopic {
            name: topic.into(),
            partitions
        })];
        let request = message!(OffsetCommitRequest {
            group_id: group.into(),
            topics
        });
        let commit =
            async || ask(&mut socket, &request, 7).await.topics[0].partitions[0].error_code;
        until_seen("the commit", commit, |code| *code == 0).await;
    }
    until_status(&lost, "the groups' upload", |s| s.is_complete()).await;
    drop(lost);

    let elsewhere = Bucket::new();
    let broker = elsewhere.broker(&[]).await;
    restore(&broker, &bucket.url(), "", "").await.unwrap();
    assert_eq!(write(&broker, topic, batches(6)).await, 10);
    for (group, expected) in [("ahead", 5), ("behind", 3)] {
        let request = message!(OffsetFetchRequest {
            group_id: group.into(),
            topics: None
        });
        let response = again(&mut broker.connect().await, &request, 5, |r| r.error_code).await;
        assert_eq!(response.topics[0].partitions[0].committed_offset, expected);
        assert_eq!(response.topics[0].partitions[0].committed_leader_epoch, -1);
    }
    assert_eq!(
        share::Worker::join(broker.kafka, "b").await.next(1).await,
        [(5, 5, 1)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_records_and_lost_catalogs_are_reported() {
    let bucket = Bucket::new();
    let broker = bucket.broker(&[]).await;
    broker.create_with("t", &[&[1]], &[BACKUP]).await;
    write(&broker, "t", batches(3)).await;
    back_up(&broker).await;
    for (name, value, refusal) in [
        ("retention.ms", "0", Some(Code::FailedPrecondition)),
        ("retention.bytes", "1", Some(Code::FailedPrecondition)),
        ("retention.ms", "-1", None),
    ] {
        let request = RestoreSelection {
            topic: "t".into(),
            new_name: "copy".into(),
            topic_settings: [(name.to_owned(), value.to_owned())].into(),
            dry_run: true,
            from: String::new(),
        };
        let response = admin(&broker)
            .await
            .restore_with_options(without_options(request))
            .await;
        assert_eq!(response.err().map(|status| status.code()), refusal);
    }
    bucket
        .objects("/catalog/")
        .iter()
        .for_each(|path| std::fs::remove_file(path).unwrap());
    assert_eq!(
        restore(&broker, "", "t", "copy").await.unwrap_err().code(),
        Code::DataLoss
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_topic_takes_writes_while_one_of_its_brokers_is_down() {
    let bucket = Bucket::new();
    let mut cluster = bucket.cluster(3, &[]).await;
    cluster[0].create_with("t", &[&[1, 2, 3]], &[BACKUP]).await;
    write(&cluster[0], "t", batches(3)).await;
    back_up(&cluster[0]).await;
    cluster[2].kill();
    until_seen(
        "the failure",
        || cluster[0].brokers(),
        |live| live.len() == 2,
    )
    .await;
    let request = RestoreSelection {
        topic: "t".into(),
        new_name: "copy".into(),
        ..RestoreSelection::default()
    };
    admin(&cluster[0])
        .await
        .restore_with_options(without_options(request))
        .await
        .unwrap();
    let status = until_status(&cluster[0], "two replicas", |s| {
        s.restores.iter().any(|r| r.under_replicated())
    })
    .await;
    assert!(status.restores[0].errors[0].contains("broker 3") && !status.is_complete());
    let leader = until_partition(&cluster[0], "copy", "a leader", |_| true)
        .await
        .leader();
    assert_eq!(
        write(&cluster[leader as usize - 1], "copy", batches(1)).await,
        3
    );
    cluster[2].restart();
    until_status(&cluster[0], "the third replica", |s| s.restores.is_empty()).await;
}
