//! Share groups with backups and tiered storage.

use super::fixture::*;
use crate::common::requests::ask;
use crate::tiered::fixture::{Bucket, TIERED, back_up, batches, restore, until_offloaded, write};
use logd_proto::ErrorCode;

const EARLIEST: [(&str, &str); 1] = [("share.auto.offset.reset", "earliest")];

/// The topic has no backup, so each restore gives it the same offsets and leader epochs again.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_gets_every_record_written_after_each_restore() {
    let buckets = [(); 3].map(|()| Bucket::new());
    for (nth, bucket) in buckets.iter().enumerate() {
        let broker = bucket.broker(&[]).await;
        let mut admin = broker.connect().await;
        if nth == 0 {
            let excluded = [("logd.backup.enable", "false")];
            broker.create_with(TOPIC, &[&[1]], &excluded).await;
            configure(&mut admin, &EARLIEST).await;
        } else {
            restore(&broker, &buckets[nth - 1].url(), "", "")
                .await
                .unwrap();
        }
        append(&mut admin, 0, nth + 1).await;
        let (mut worker, last) = (Worker::join(broker.kafka, "a").await, nth as i64);
        assert_eq!(worker.next(10).await, [(0, last, 1)]);
        assert_eq!(
            worker.acknowledge(&[(0, last, ACCEPT)]).await,
            ErrorCode::None
        );
        back_up(&broker).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_download_does_not_hold_back_another_partition() {
    let bucket = Bucket::new();
    let broker = bucket
        .broker(&[("LOGD_REMOTE__FETCH_BYTES_PER_SECOND", "1")])
        .await;
    let mut admin = broker.connect().await;
    broker.create_with(TOPIC, &[&[1], &[1]], &TIERED).await;
    write(&broker, TOPIC, batches(20)).await;
    until_offloaded(&broker, TOPIC).await;
    configure(&mut admin, &EARLIEST).await;
    let mut worker = Worker::join(broker.kafka, "a").await;
    assert_eq!(worker.fetch(10).await, []);
    worker.partition = 1;
    let mut request = worker.request(10);
    request.max_wait_ms = 20_000;
    let (response, ()) = tokio::join!(
        ask(&mut worker.socket, &request, 2),
        append(&mut admin, 1, 1)
    );
    let partitions = response.responses[0].partitions.iter();
    let served = partitions.map(|p| (p.partition_index, p.acquired_records.len()));
    assert_eq!(served.collect::<Vec<_>>(), [(1, 1)]);
}
