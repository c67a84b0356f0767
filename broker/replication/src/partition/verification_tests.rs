//! Batches that wait for partition verification, and markers that arrive meanwhile.

use super::tests::{spawn_pump, valid, working_disk};
use super::transactions_tests::read_all;
use super::*;
use crate::test_support::{open, open_on};
use logd_proto::record_batch::BatchBuilder;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A coordinator that responds only when the test gives it a permit.
#[derive(Clone)]
struct Coordinator {
    response: Result<u64, VerificationError>,
    permits: Arc<Semaphore>,
    requests: Arc<AtomicUsize>,
}

impl Coordinator {
    fn new(response: Result<u64, VerificationError>) -> Self {
        Self {
            response,
            permits: Arc::new(Semaphore::new(0)),
            requests: Arc::default(),
        }
    }

    fn prompt(transaction_number: u64) -> Self {
        let coordinator = Self::new(Ok(transaction_number));
        coordinator.permits.add_permits(100);
        coordinator
    }

    fn transaction(&self, bumps_epoch: bool) -> PartitionVerifier {
        let us = self.clone();
        PartitionVerifier {
            bumps_epoch,
            verify: Arc::new(move || {
                let us = us.clone();
                Box::pin(async move {
                    us.requests.fetch_add(1, Ordering::SeqCst);
                    us.permits.acquire().await.unwrap().forget();
                    us.response
                })
            }),
        }
    }
}

async fn send(
    partition: &Arc<Partition>,
    (epoch, sequence): (i16, i32),
    transaction: PartitionVerifier,
) -> Result<PendingAppend, AppendError> {
    let batch = BatchBuilder::new().producer(7, epoch, sequence);
    let mut batch = batch.transactional();
    let value = (sequence as u32).to_be_bytes();
    batch.push(0, Some(b"k"), Some(&value), &[]).unwrap();
    let client = ProducerConnection {
        connection: "127.0.0.1:9".parse().unwrap(),
        acks_all: false,
        retry_behavior: RetryBehavior::Standard,
    };
    let batch = valid(batch.build().unwrap());
    partition
        .writer()
        .append_from(batch, Some(client), Some(transaction))
        .await
}

async fn outcome(appending: Result<PendingAppend, AppendError>) -> Result<i64, AppendError> {
    let appended = tokio::time::timeout(TIMEOUT, appending?).await;
    Ok(appended
        .expect("a batch's produce is known in time")?
        .base_offset)
}

fn marker(epoch: i16, bumps_epoch: bool, transaction_number: u64) -> MarkerRequest {
    MarkerRequest {
        producer_id: 7,
        epoch,
        bumps_epoch,
        commits: true,
        coordinator_epoch: 1,
        transaction_number,
        first_offset: None,
        timestamp: 0,
    }
}

async fn end(partition: &Arc<Partition>, marker: MarkerRequest) -> Result<(), AppendError> {
    partition
        .writer()
        .end_transaction(marker, None, Default::default())
        .await
}

#[tokio::test]
async fn a_verification_that_arrives_after_the_marker_admits_nothing() {
    let (_dir, partition) = open().await;
    let slow = Coordinator::new(Ok(5));
    let late = send(&partition, (0, 0), slow.transaction(false)).await;
    end(&partition, marker(0, false, 5)).await.unwrap();
    slow.permits.add_permits(1);
    let refused = Err(AppendError::Unverified(VerificationError::NotAdded));
    assert_eq!(outcome(late).await, refused);
    let next = Coordinator::prompt(6).transaction(false);
    assert_eq!(outcome(send(&partition, (0, 0), next).await).await, Ok(0));
}

#[tokio::test]
async fn later_batches_wait_for_the_single_verification_of_the_first() {
    let (_dir, partition) = open().await;
    let slow = Coordinator::new(Ok(5));
    let mut all = Vec::new();
    for sequence in 0..5 {
        all.push(send(&partition, (0, sequence), slow.transaction(true)).await);
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    slow.permits.add_permits(100);
    for (offset, appending) in (0..).zip(all) {
        assert_eq!(outcome(appending).await, Ok(offset));
    }
    assert_eq!(slow.requests.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn the_next_transaction_begins_behind_the_marker_of_the_last_one() {
    let (_dir, partition) = open().await;
    let first = Coordinator::prompt(1).transaction(true);
    assert_eq!(outcome(send(&partition, (0, 0), first).await).await, Ok(0));
    let next = Coordinator::prompt(2).transaction(true);
    let ends = end(&partition, marker(1, true, 1));
    let (ended, next) = tokio::join!(ends, async {
        outcome(send(&partition, (1, 0), next).await).await
    });
    assert_eq!((ended, next), (Ok(()), Ok(2)));
    // The coordinator has not received the response, and repeats the marker.
    end(&partition, marker(1, true, 1)).await.unwrap();
    assert_eq!(partition.offsets().last_stable, 2);
    end(&partition, marker(2, true, 2)).await.unwrap();
    assert_eq!(read_all(&partition, 0, 1 << 20).await.0, [0, 0]);
}

#[tokio::test]
async fn a_producer_cannot_write_outside_its_open_transaction() {
    let (_dir, partition) = open().await;
    let open = Coordinator::prompt(1).transaction(false);
    outcome(send(&partition, (0, 0), open).await).await.unwrap();
    let mut beside = BatchBuilder::new().producer(7, 0, 1);
    beside.push(0, None, Some(b"x"), &[]).unwrap();
    let beside = partition
        .writer()
        .append(valid(beside.build().unwrap()))
        .await;
    let refused = AppendError::OutsideTransaction { producer_id: 7 };
    assert_eq!(beside.err(), Some(refused));
}

#[tokio::test]
async fn an_end_that_was_meant_for_another_leader_does_nothing() {
    let (_dir, partition) = open().await;
    let open = Coordinator::prompt(1).transaction(false);
    outcome(send(&partition, (0, 0), open).await).await.unwrap();
    let term = partition.leadership().term;
    let late =
        partition
            .writer()
            .end_transaction(marker(0, false, 1), Some(term - 1), Default::default());
    assert!(matches!(late.await, Err(AppendError::NotLeader { .. })));
    assert_eq!(partition.offsets().last_stable, 0);
    partition
        .writer()
        .end_transaction(marker(0, false, 1), Some(term), Default::default())
        .await
        .unwrap();
    assert_eq!(partition.offsets().last_stable, 2);
}

#[tokio::test(start_paused = true)]
async fn nothing_overtakes_an_end_that_takes_longer_than_anybody_waits() {
    let (disk, pump_task) = working_disk();
    let partition = open_on(disk.clone(), Arc::new(|| 0)).await;
    let transaction = || Coordinator::prompt(1).transaction(false);
    let first = send(&partition, (0, 0), transaction()).await;
    assert_eq!(outcome(first).await, Ok(0));
    pump_task.abort();
    // The disk hangs: nothing becomes durable, and nothing fails.
    let ended = end(&partition, marker(0, false, 1)).await;
    assert_eq!(ended, Err(AppendError::Unknown));
    let late = send(&partition, (0, 1), transaction()).await;
    let _pump_task = spawn_pump(&disk);
    let refused = Err(AppendError::Unverified(VerificationError::NotAdded));
    assert_eq!(outcome(late).await, refused);
    let offsets = partition.offsets();
    assert_eq!((offsets.last_stable, offsets.high_watermark), (2, 2));
}

#[tokio::test]
async fn an_operator_who_names_any_coordinator_epoch_stops_no_later_commit() {
    let (_dir, partition) = open().await;
    for (transaction_number, sequence) in [(1, 0), (2, 1)] {
        let transaction = Coordinator::prompt(transaction_number).transaction(false);
        let sent = send(&partition, (0, sequence), transaction).await;
        outcome(sent).await.unwrap();
        let by_operator = MarkerRequest {
            commits: false,
            coordinator_epoch: 1_000,
            ..marker(0, false, 0)
        };
        let by_coordinator = marker(0, false, transaction_number);
        let marker = if transaction_number == 1 {
            by_operator
        } else {
            by_coordinator
        };
        assert_eq!(end(&partition, marker).await, Ok(()));
    }
    assert_eq!(read_all(&partition, 0, 1 << 20).await, (vec![1], 4));
}
