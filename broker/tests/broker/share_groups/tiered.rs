//! Share groups with backups and tiered storage.

use super::fixture::*;
use crate::tiered::fixture::{Bucket, back_up, restore};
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
            broker.create(TOPIC, &[&[1]]).await;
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
