//! A mirror's log entries span the gaps of a compacted source. Whatever else reads the log must cope with them.

use super::fixture::*;
use crate::common::requests::now_ms;
use crate::share_groups::fixture::{self as share, TOPIC, Worker};
use crate::tiered::fixture::{BACKUP, Bucket, SMALL_SEGMENTS, back_up, restore};
use bytes::Bytes;
use logd::cluster::METADATA_TOPIC;
use logd_proto::record_batch::{BatchBuilder, BatchHeader, Records, verify_checksum};
use logd_storage::inspect::{DataDirectory, IfRunning, Severity};
use logd_storage::vfs::RealFs;
use std::sync::Arc;

fn keyed(mut batch: BatchBuilder, keys: &str, value_bytes: usize) -> Bytes {
    for key in keys.bytes() {
        batch
            .push(now_ms(), Some(&[key]), Some(&vec![key; value_bytes]), &[])
            .expect("a record");
    }
    batch.build().expect("a batch")
}

async fn until_offsets(broker: &Broker, topic: &str, expected: &[i64]) {
    let offsets = async || {
        let mut offsets = Vec::new();
        for (_, batch, _) in read_all(broker, topic, 1 << 20).await {
            let records = Records::open(&batch, 0).expect("records");
            offsets.extend(
                records
                    .iter()
                    .map(|record| record.expect("a record").offset),
            );
        }
        offsets
    };
    until_seen("compaction", offsets, |offsets| offsets == expected).await;
}

/// The checks of `logctl debug verify`. Returns how many entries span a gap.
fn verify_disk(broker: &mut Broker) -> usize {
    broker.kill();
    let directory =
        DataDirectory::open(Arc::new(RealFs), broker.data.path(), IfRunning::ReadAnyway)
            .expect("it opens");
    let mut gaps = 0;
    directory.verify(
        &mut |entry| {
            if entry.key.topic != METADATA_TOPIC {
                let header = BatchHeader::parse(&entry.bytes).expect("a batch");
                verify_checksum(&entry.bytes, &header).expect("its checksum");
                let timestamp = if header.record_count == 0 {
                    -1
                } else {
                    header.max_timestamp
                };
                assert_eq!(
                    (
                        entry.index_entry.end_offset(),
                        entry.index_entry.max_timestamp
                    ),
                    (header.next_offset(), timestamp)
                );
                gaps += usize::from(entry.index_entry.base_offset < header.base_offset);
            }
            None
        },
        &mut |finding| assert_ne!(finding.severity, Severity::Damage, "{finding:?}"),
    );
    gaps
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_with_gaps_is_shared_compacted_backed_up_and_restored() {
    let small = |keys| keyed(BatchBuilder::new(), keys, 100);
    // It seals the previous segment, which can then be compacted.
    let large = |keys| keyed(BatchBuilder::new(), keys, 16_200);
    let source = start("", &[]);
    let config = [
        SMALL_SEGMENTS,
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    source.create_with(TOPIC, &[&[1]], &config).await;
    let emptied = keyed(BatchBuilder::new().producer(7, 0, 0), "x", 100);
    write(
        &source,
        TOPIC,
        [
            small("xx"),
            small("xax"),
            emptied,
            small("xxxx"),
            small("b"),
            small("x"),
            small("cx"),
            large("y"),
        ],
    )
    .await;
    let kept = [3, 10, 12, 13, 14];
    until_offsets(&source, TOPIC, &kept).await;

    let bucket = Bucket::new();
    let mut target = Target::start(source.kafka, "", &[("LOGD_REMOTE__URL", &bucket.url())]);
    target.create(everything()).await;
    target.assert_mirrors(&source, TOPIC).await;
    let broker = &target.broker;
    share::configure(
        &mut broker.connect().await,
        &[("share.auto.offset.reset", "earliest")],
    )
    .await;
    let mut worker = Worker::join(broker.kafka, "worker").await;
    for offset in kept {
        assert_eq!(worker.next(1).await, [(offset, offset, 1)]);
        assert_eq!(
            worker
                .acknowledge(&[(offset, offset, share::ACCEPT)])
                .await
                .code(),
            0
        );
    }

    alter(broker, TOPIC, &[BACKUP]).await.unwrap();
    back_up(broker).await;
    restore(broker, "", TOPIC, "copy").await.unwrap();
    until_offsets(broker, "copy", &kept).await;
    assert_eq!(write(broker, "copy", [small("z")]).await, 15);

    target.change(Action::Promote, &[]).await;
    write(broker, TOPIC, [small("ac"), large("z")]).await;
    until_offsets(broker, TOPIC, &[10, 13, 14, 15, 16, 17]).await;
    let verified = target.verify(TOPIC, 15).await;
    assert_eq!(
        (
            verified.equal_records,
            verified.compacted_records,
            &*verified.difference
        ),
        (3, 2, "")
    );
    assert_eq!(offset_at(broker, TOPIC, 0).await, 10);
    assert!(verify_disk(&mut target.broker) >= 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_fails_the_topic_only_if_it_hides_a_tombstone() {
    let source = start("", &[]);
    let config = [
        SMALL_SEGMENTS,
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let target = Target::linked(source.kafka, everything()).await;
    for (topic, value) in [("purged", None), ("updated", Some(&b"new"[..]))] {
        source.create_with(topic, &[&[1]], &config).await;
        write(&source, topic, [keyed(BatchBuilder::new(), "a", 1)]).await;
        target.until_end(topic, 1).await;
        target.change(Action::Pause, &[topic]).await;
        let mut last = BatchBuilder::new();
        last.push(now_ms(), Some(b"a"), value, &[]).unwrap();
        write(
            &source,
            topic,
            [keyed(BatchBuilder::new(), "a", 1), last.build().unwrap()],
        )
        .await;
        alter(&source, topic, &[("delete.retention.ms", "0")])
            .await
            .unwrap();
        let first_record = async || {
            write(&source, topic, [keyed(BatchBuilder::new(), "x", 16_200)]).await;
            let mut all = read_all(&source, topic, 1 << 20).await.into_iter();
            all.find(|batch| batch.0.record_count > 0)
                .unwrap()
                .0
                .base_offset
        };
        until_seen("compaction", first_record, |first| {
            *first >= 2 + i64::from(value.is_none())
        })
        .await;
        // The link may have copied the 0, and would then rightly fail the topic for its lag.
        for broker in [&source, &target.broker] {
            alter(broker, topic, &[("delete.retention.ms", "86400000")])
                .await
                .unwrap();
        }
        target.change(Action::Resume, &[topic]).await;
    }
    target.change(Action::Promote, &["updated"]).await;
    let failed = target
        .until_topic("purged", "the failure", |topic| {
            topic.state() == TopicState::Failed
        })
        .await;
    assert!(
        failed.error.contains("offset 0: the source has deleted"),
        "{failed:?}"
    );
    let request = VerifyRequest {
        link: LINK.into(),
        topic: "purged".into(),
        end_offset: 1,
        ..VerifyRequest::default()
    };
    let compared = target
        .rpc()
        .compare_keys(request)
        .await
        .unwrap()
        .into_inner();
    assert!(
        compared.difference.starts_with("offset 0: "),
        "{compared:?}"
    );
}
