//! Compaction leaves batches without records, which Fetch hides.

use crate::common::partition::{read_all, write};
use crate::common::requests::{FETCH_VERSION, ask_with_client_id, fetch, now_ms};
use crate::common::{Broker, free_addresses, until_seen};
use bytes::Bytes;
use logd_proto::record_batch::{BatchBuilder, BatchHeader};

fn update(mut batch: BatchBuilder, key: &str, value_bytes: usize) -> Bytes {
    let value = vec![0; value_bytes];
    batch
        .push(now_ms(), Some(key.as_bytes()), Some(&value), &[])
        .expect("a record");
    batch.build().expect("a batch")
}

/// The base offset and record count of each batch.
async fn layout(broker: &Broker, max_bytes: i32) -> Vec<(i64, i32)> {
    let batches = read_all(broker, "t", max_bytes).await.into_iter();
    batches
        .map(|(header, ..)| (header.base_offset, header.record_count))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn emptied_batches_are_not_fetched_but_still_identify_retries() {
    let settings = [
        ("LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS", "200"),
        ("LOGD_STORAGE__CHECKPOINT_INTERVAL_MS", "500"),
    ];
    let mut broker = Broker::spawn_with(free_addresses(), "", &settings);
    broker.wait();
    let config = [("cleanup.policy", "compact"), ("segment.bytes", "16384")];
    broker.create_with("t", &[&[1]], &config).await;
    let numbered = |n: i32| {
        update(
            BatchBuilder::new().producer(7 + i64::from(n / 6), 0, n % 6),
            "price",
            1,
        )
    };
    let updates: Vec<Bytes> = (0..12).map(numbered).collect();
    write(&broker, "t", [update(BatchBuilder::new(), "first", 1)]).await;
    write(&broker, "t", updates.clone()).await;
    write(&broker, "t", [update(BatchBuilder::new(), "roll", 16_200)]).await;
    until_seen(
        "compaction",
        || layout(&broker, 1 << 20),
        |all| !all.contains(&(11, 1)),
    )
    .await;

    for max_bytes in [1, 200, 1 << 20] {
        assert_eq!(
            layout(&broker, max_bytes).await,
            [(0, 1), (12, 1), (13, 1)],
            "{max_bytes} bytes"
        );
    }
    let (mut socket, request) = (broker.connect().await, fetch("t", 11, 1, 0));
    let mirrored = ask_with_client_id(&mut socket, &request, FETCH_VERSION, "logd-mirror").await;
    let records = mirrored.responses[0].partitions[0]
        .records
        .as_ref()
        .unwrap();
    let header = BatchHeader::parse(records).unwrap();
    assert_eq!(
        (header.base_offset, header.record_count),
        (11, 0),
        "a mirror sees no gap"
    );
    broker.kill();
    broker.restart();
    assert_eq!(write(&broker, "t", [updates[8].clone()]).await, 9);
}
