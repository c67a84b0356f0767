//! ListOffsets after leader changes and DeleteRecords.

use crate::common::partition::{read_all, write};
use crate::common::requests::{listed, now_ms};
use crate::common::{Broker, free_addresses};
use bytes::Bytes;
use logd_client::Client;
use logd_proto::record_batch::BatchBuilder;

const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;

async fn broker_with_topic() -> Broker {
    let broker = Broker::spawn(free_addresses(), "");
    broker.wait();
    broker.create("t", &[&[1]]).await;
    broker
}

fn batch(timestamps: &[i64]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for timestamp in timestamps {
        batch.push(*timestamp, None, None, &[]).expect("a record");
    }
    batch.build().expect("a batch")
}

async fn trim(broker: &Broker, offset: i64) {
    let admin = Client::builder([broker.kafka.to_string()]).build().admin();
    admin
        .delete_records("t", &[(0, offset)].into())
        .await
        .expect("a response");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_earliest_offset_has_the_epoch_of_its_record() {
    let mut broker = broker_with_topic().await;
    for _ in 0..2 {
        broker.kill();
        broker.restart();
        write(&broker, "t", [batch(&[now_ms(); 2])]).await;
    }
    let batches = read_all(&broker, "t", 1 << 20).await;
    let [old, new] = [0, 1].map(|n| batches[n].0.partition_leader_epoch);
    assert!(old < new);
    for (start, epoch) in [(0, old), (1, old), (2, new), (4, new)] {
        trim(&broker, start).await;
        for query in [EARLIEST, EARLIEST_LOCAL] {
            let found = listed(&mut broker.connect().await, "t", query, 8).await;
            assert_eq!(
                (found.offset, found.leader_epoch),
                (start, epoch),
                "{query}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_record_does_not_hide_the_largest_timestamp() {
    let (broker, now) = (broker_with_topic().await, now_ms());
    write(
        &broker,
        "t",
        [batch(&[now, now - 1, now - 9]), batch(&[now - 5])],
    )
    .await;
    for (start, expected) in [(1, (1, now - 1)), (2, (3, now - 5))] {
        trim(&broker, start).await;
        let found = listed(&mut broker.connect().await, "t", MAX_TIMESTAMP, 8).await;
        assert_eq!((found.offset, found.timestamp), expected);
    }
}
