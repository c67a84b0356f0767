//! Share sessions with many idle partitions.

use super::fixture::*;
use crate::common::requests::*;
use crate::common::{Broker, until_seen};
use logd_proto::message;
use logd_proto::messages::*;

const PARTITIONS: i32 = 40;
const READS: &str = "logd_kafka_fetch_partition_reads_total";

/// A fetch that names no partition. Returns each partition of the response with its error code and its first acquired offset.
async fn fetch_more(worker: &mut Worker, max_wait_ms: i32) -> Vec<(i32, i16, Option<i64>)> {
    let mut request = worker.request(10);
    (request.topics, request.max_wait_ms) = (Vec::new(), max_wait_ms);
    let response = ask(&mut worker.socket, &request, 2).await;
    assert_eq!(response.error_code, 0);
    let partitions = response.responses.iter().flat_map(|t| &t.partitions);
    let first = |p: &share_fetch_response::PartitionData| {
        p.acquired_records.first().map(|a| a.first_offset)
    };
    partitions
        .map(|p| (p.partition_index, p.error_code, first(p)))
        .collect()
}

async fn until_idle(broker: &Broker, worker: &mut Worker) {
    let reads = async || {
        let before = broker.metric(READS);
        assert_eq!(fetch_more(worker, 0).await, []);
        broker.metric(READS) - before
    };
    until_seen("a fetch that reads no partition", reads, |reads| {
        *reads == 0.0
    })
    .await;
}

async fn idle_worker(broker: &Broker, id: &str) -> Worker {
    let mut worker = Worker::join(broker.kafka, id).await;
    let mut request = worker.request(10);
    let all = (0..PARTITIONS)
        .map(|partition_index| message!(share_fetch_request::FetchPartition { partition_index }));
    request.topics[0].partitions = all.collect();
    assert_eq!(ask(&mut worker.socket, &request, 2).await.error_code, 0);
    until_idle(broker, &mut worker).await;
    worker
}

/// Waits in a fetch for longer than a test may take, while `event` happens.
async fn woken_by(
    worker: &mut Worker,
    event: impl Future<Output = ()>,
) -> Vec<(i32, i16, Option<i64>)> {
    let waiting = tokio::time::timeout(crate::common::PATIENCE, fetch_more(worker, 300_000));
    let later = async {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        event.await;
    };
    tokio::join!(waiting, later).0.expect("the fetch is woken")
}

#[tokio::test]
async fn idle_partitions_are_not_read_until_a_record_a_release_a_disconnect_or_a_deletion() {
    let broker = Broker::start_with(&[("LOGD_TOPICS__OFFSETS_PARTITIONS", "2")]);
    let mut admin = broker.connect().await;
    create(&mut admin, TOPIC, PARTITIONS, &[]).await;
    configure(
        &mut admin,
        &[
            ("share.auto.offset.reset", "earliest"),
            ("share.record.lock.duration.ms", "60000"),
        ],
    )
    .await;
    let record = [(33, 0, Some(0))];

    let mut first = idle_worker(&broker, "a").await;
    assert_eq!(
        woken_by(&mut first, append(&mut admin, 33, 1)).await,
        record
    );

    let mut second = idle_worker(&broker, "b").await;
    first.partition = 33;
    let release = async { assert!(first.acknowledge(&[(0, 0, RELEASE)]).await.is_none()) };
    assert_eq!(woken_by(&mut second, release).await, record);

    until_idle(&broker, &mut first).await;
    assert_eq!(woken_by(&mut first, async { drop(second) }).await, record);

    until_idle(&broker, &mut first).await;
    let failed = woken_by(&mut first, delete(&mut admin, TOPIC)).await;
    assert!(
        !failed.is_empty() && failed.iter().all(|(_, code, _)| *code != 0),
        "{failed:?}"
    );
}
