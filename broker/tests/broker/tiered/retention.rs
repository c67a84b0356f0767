//! What is deleted from each tier, and when nothing may be.

use super::fixture::*;
use crate::common::requests::*;
use crate::common::{Broker, free_addresses, until_seen};
use logd_proto::rpc::backup::{StatusRequest, VerifyRequest};

const SHORT_DELAY: [(&str, &str); 1] = [("LOGD_REMOTE__DELETE_DELAY_MS", "1000")];

fn damage(object: &std::path::Path) {
    let mut bytes = std::fs::read(object).expect("an object");
    bytes[100] ^= 1;
    std::fs::write(object, bytes).expect("written");
}

async fn until_gone(bucket: &Bucket, part: &str) {
    until_seen("the deletion", async || bucket.objects(part), Vec::is_empty).await;
}

/// KAFKA-20732, redpanda#8945 and automq#1642.
#[tokio::test(flavor = "multi_thread")]
async fn retention_disabling_and_deletion_empty_the_bucket() {
    let bucket = Bucket::new();
    let broker = bucket.broker(&SHORT_DELAY).await;
    let limits = [
        SMALL_SEGMENTS,
        TIERED[1],
        ("local.retention.bytes", "60000"),
    ];
    broker.create_with("t", &[&[1]], &limits).await;
    write(&broker, "t", batches(100)).await;
    let written = read_all(&broker, "t", 1 << 20).await;
    back_up(&broker).await;
    until_partition(&broker, "t", "local retention", |p| p.local_bytes < 80_000).await;

    alter(&broker, "t", &[("retention.bytes", "120000")])
        .await
        .unwrap();
    let kept = until_partition(&broker, "t", "retention by size", |p| p.remote_start > 0).await;
    assert!((120_000..145_000).contains(&kept.remote_bytes), "{kept:?}");
    let stored = async || {
        bucket
            .objects("/data/")
            .iter()
            .flat_map(|path| path.metadata())
            .map(|file| file.len())
            .sum::<u64>()
    };
    until_seen("the deletion", stored, |bytes| *bytes < 160_000).await;
    assert_has(&broker, "t", &written[kept.log_start as usize..]).await;

    alter(&broker, "t", &[("retention.ms", "1")]).await.unwrap();
    until_gone(&bucket, "/data/").await;
    alter(&broker, "t", &[("retention.ms", "-1"), TIERED[2]])
        .await
        .unwrap();
    write(&broker, "t", batches(30)).await;
    until_offloaded(&broker, "t").await;
    let written = read_all(&broker, "t", 1 << 20).await;
    assert_eq!((written[0].0.base_offset, written.len()), (100, 30));

    let local_start = listed(&mut broker.connect().await, "t", -4, 8).await.offset;
    let disable = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    assert!(
        alter(&broker, "t", &disable[..1])
            .await
            .unwrap_err()
            .contains(disable[1].0)
    );
    let as_backup = alter(&broker, "t", &[disable[0], disable[1], BACKUP]).await;
    assert!(as_backup.unwrap_err().contains("is backed up"));
    alter(&broker, "t", &disable).await.unwrap();
    until_gone(&bucket, "/data/").await;
    assert_has(&broker, "t", &written[local_start as usize - 100..]).await;

    alter(&broker, "t", &TIERED).await.unwrap();
    back_up(&broker).await;
    let id = broker.topic_id("t").await;
    assert!(!bucket.objects(&format!("{id}/0/data")).is_empty());
    delete(&mut broker.connect().await, "t").await;
    until_gone(&bucket, &id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_stay_local_unless_the_bucket_has_them() {
    let bucket = Bucket::new();
    let broker = bucket.broker(&[]).await;
    broker.create_with("t", &[&[1]], &TIERED[..2]).await;
    write(&broker, "t", batches(20)).await;
    back_up(&broker).await;
    bucket.set_mounted(false);
    alter(&broker, "t", &TIERED).await.unwrap();
    write(&broker, "t", batches(20)).await;
    let failed = until_partition(&broker, "t", "an error", |p| {
        p.error.contains("the bucket is gone")
    })
    .await;
    assert_eq!((failed.local_start, failed.remote_end), (0, 20));
    assert!(failed.lag_bytes > 20_000, "{failed:?}");
    let written = read_all(&broker, "t", 1 << 20).await;
    bucket.set_mounted(true);
    until_offloaded(&broker, "t").await;
    assert_has(&broker, "t", &written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_objects_are_uploaded_again_before_their_records_are_dropped() {
    let bucket = Bucket::new();
    let broker = bucket.broker(&[]).await;
    broker.create_with("t", &[&[1]], &TIERED).await;
    write(&broker, "t", batches(20)).await;
    until_offloaded(&broker, "t").await;
    alter(&broker, "t", &[("local.retention.bytes", "-2")])
        .await
        .unwrap();
    let needed = bucket.objects("/data/");
    write(&broker, "t", batches(30)).await;
    back_up(&broker).await;
    let written = read_all(&broker, "t", 1 << 20).await;
    for object in bucket
        .objects("/data/")
        .iter()
        .filter(|object| !needed.contains(object))
    {
        damage(object);
    }
    alter(&broker, "t", &TIERED).await.unwrap();
    until_offloaded(&broker, "t").await;
    assert_has(&broker, "t", &written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_need_a_bucket_and_the_pinned_url() {
    let (bucket, other) = (Bucket::new(), Bucket::new());
    let mut broker = Broker::join(free_addresses(), &[]);
    broker.create("t", &[&[1]]).await;
    let refusals = tokio::join!(alter(&broker, "t", &TIERED), alter(&broker, "t", &[BACKUP]));
    for why in [refusals.0.unwrap_err(), refusals.1.unwrap_err()] {
        assert!(why.contains("remote.url"), "{why}");
    }
    broker.kill();
    broker.set_all(&[("LOGD_REMOTE__URL", bucket.url())]);
    broker.restart();
    back_up(&broker).await;
    broker.kill();
    broker.set_all(&[("LOGD_REMOTE__URL", other.url())]);
    broker.restart();
    alter(&broker, "t", &TIERED).await.unwrap();
    write(&broker, "t", batches(10)).await;
    until_partition(&broker, "t", "an error", |p| {
        p.error.contains(&bucket.url())
    })
    .await;
    assert!(other.objects("/data/").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_repairs_a_backup() {
    let bucket = Bucket::new();
    let broker = bucket.broker(&[]).await;
    broker.create_with("t", &[&[1]], &[BACKUP]).await;
    write(&broker, "t", batches(5)).await;
    back_up(&broker).await;
    damage(&bucket.objects("/data/")[0]);
    let request = VerifyRequest {
        topic: "t".into(),
        ..VerifyRequest::default()
    };
    let verify = async || {
        admin(&broker)
            .await
            .verify(request.clone())
            .await
            .unwrap()
            .into_inner()
            .damaged
    };
    assert_eq!(verify().await.len(), 1);
    until_seen("the repair", verify, Vec::is_empty).await;
    restore(&broker, "", "t", "copy").await.unwrap();
    assert_has(&broker, "copy", &read_all(&broker, "t", 1 << 20).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_copied_directories_stops_both_until_it_is_removed() {
    let bucket = Bucket::new();
    let (mut original, mut copy) = (bucket.broker(&[]).await, bucket.broker(&[]).await);
    original.create_with("t", &[&[1]], &TIERED).await;
    back_up(&original).await;
    original.kill();
    copy.kill();
    copy.data = tempfile::tempdir().unwrap();
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .arg(original.data.path().join("."))
        .arg(copy.data.path())
        .status();
    assert!(copied.unwrap().success());
    original.restart();
    back_up(&original).await;
    copy.restart();
    until_status(&copy, "the conflict", |s| {
        s.errors.concat().contains("another cluster")
    })
    .await;
    write(&original, "t", batches(20)).await;
    let stopped = until_partition(&original, "t", "the conflict", |p| {
        p.error.contains("another cluster")
    })
    .await;
    assert_eq!(stopped.remote_end, 0);
    let upload = admin(&original)
        .await
        .upload(StatusRequest::default())
        .await;
    assert!(
        upload
            .unwrap()
            .into_inner()
            .bucket_error
            .contains("another cluster")
    );

    drop(copy);
    for token in bucket.objects("/owner/") {
        drop(std::fs::remove_file(token));
    }
    until_offloaded(&original, "t").await;
}
