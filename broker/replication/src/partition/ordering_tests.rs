//! Seeded histories of producers, transaction markers, rejections and elections against one partition.

use super::tests::{valid, working_disk};
use super::*;
use crate::test_support::open_on;
use logd_proto::record_batch::BatchBuilder;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// A generator of its own, so that no dependency's upgrade changes the histories.
struct Lcg(u64);

impl Lcg {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) as usize % bound
    }
}

#[derive(Clone, Copy, Default)]
struct TestProducer {
    epoch: i16,
    next_sequence: i32,
    transaction: u64,
}

/// `None` is the response to a marker.
type Response = Result<Option<Appended>, AppendError>;

/// Producer id, epoch and sequence.
type BatchId = (i64, i16, i32);

/// Producer 0 is not idempotent, 1 is, 2 is transactional, and 3 bumps its epoch with each transaction.
fn produce(
    partition: Arc<Partition>,
    id: i64,
    producer: &mut TestProducer,
    rng: &mut Lcg,
) -> (BatchId, JoinHandle<Response>) {
    let skew = rng.pick(&[0, 0, 0, 0, 0, 0, -1, -2, 1]);
    let sequence = (producer.next_sequence + skew).max(0);
    producer.next_sequence += i32::from(skew == 0);
    let epoch = (producer.epoch - i16::from(rng.below(12) == 0)).max(0);
    let is_transactional = id >= 2 && rng.below(10) > 0;
    let mut batch = BatchBuilder::new();
    if id > 0 {
        batch = batch.producer(id, epoch, sequence);
    }
    if is_transactional {
        batch = batch.transactional();
    }
    batch
        .push(0, None, Some(&sequence.to_be_bytes()), &[])
        .unwrap();
    let number = Ok(producer.transaction + 1);
    let verified = rng.pick(&[
        number,
        number,
        number,
        Err(VerificationError::CoordinatorUnavailable),
    ]);
    let delay = Duration::from_millis(rng.pick(&[1, 1, 35, 95]));
    let verification = is_transactional.then(|| PartitionVerifier {
        bumps_epoch: id == 3,
        verify: Arc::new(move || {
            Box::pin(async move {
                sleep(delay).await;
                verified
            })
        }),
    });
    let client = ProducerConnection {
        connection: ([127, 0, 0, 1], 9).into(),
        acks_all: true,
        retry_behavior: RetryBehavior::Standard,
    };
    let batch = valid(batch.build().unwrap());
    let response = tokio::spawn(async move {
        let pending = partition
            .writer()
            .append_from(batch, Some(client), verification)
            .await?;
        pending.await.map(Some)
    });
    ((id, epoch, sequence), response)
}

fn end_transaction(
    partition: Arc<Partition>,
    id: i64,
    producer: &mut TestProducer,
    rng: &mut Lcg,
) -> (BatchId, JoinHandle<Response>) {
    let is_retry = rng.below(4) == 0;
    producer.transaction += u64::from(!is_retry);
    if id == 3 && !is_retry {
        (producer.epoch, producer.next_sequence) = (producer.epoch + 1, 0);
    }
    let marker = MarkerRequest {
        producer_id: id,
        epoch: producer.epoch,
        bumps_epoch: id == 3,
        commits: true,
        coordinator_epoch: rng.pick(&[1, 2, 2]),
        transaction_number: producer.transaction,
        first_offset: None,
        timestamp: 0,
    };
    let written = async move {
        partition
            .writer()
            .end_transaction(marker, None, Default::default())
            .await
            .map(|()| None)
    };
    ((id, producer.epoch, -1), tokio::spawn(written))
}

async fn history(seed: u64) -> Vec<(BatchId, Response)> {
    let (disk, pump) = working_disk();
    let partition = open_on(disk.clone(), Arc::new(|| 0)).await;
    pump.abort();
    let (mut rng, mut producers) = (Lcg(seed), [TestProducer::default(); 4]);
    let ids = [rng.below(4), rng.below(4)];
    let mut requests = Vec::new();
    for _ in 0..60 {
        let id = rng.pick(&ids);
        let (id, producer) = (id as i64, &mut producers[id]);
        partition.writer().forbid_single_copy(rng.below(15) == 0);
        match rng.below(40) {
            0..=7 => while disk.pump() {},
            8..=11 if id >= 2 => {
                requests.push(end_transaction(partition.clone(), id, producer, &mut rng));
            }
            12 => (producer.epoch, producer.next_sequence) = (producer.epoch + 1, 0),
            13 | 14 => producer.next_sequence = (producer.next_sequence - 3).max(0),
            15 => partition.writer().abort_writes(),
            16 => requests.pop().iter().for_each(|(_, task)| task.abort()),
            17 => sleep(Duration::from_secs(rng.pick(&[1, 31, 61]))).await,
            18 => {
                let pump = super::tests::spawn_pump(&disk);
                sleep(Duration::from_millis(23)).await;
                partition.raft().transfer_leadership(2).await.unwrap_err();
                partition.raft().campaign().await.unwrap();
                partition
                    .raft()
                    .wait_until_serving(Duration::from_secs(9))
                    .await
                    .unwrap();
                pump.abort();
            }
            _ => requests.push(produce(partition.clone(), id, producer, &mut rng)),
        }
        sleep(Duration::from_millis(10)).await;
    }
    let pump = super::tests::spawn_pump(&disk);
    let mut responses = Vec::new();
    for (batch, task) in requests {
        responses.push((batch, task.await.unwrap()));
    }
    partition.raft().close().await;
    pump.abort();
    responses
}

/// Each batch is acknowledged at one offset, and a producer's offsets follow its epochs and sequences.
fn assert_ordered_without_duplicates(seed: u64, responses: &[(BatchId, Response)]) {
    let mut offsets = BTreeMap::new();
    for (batch, response) in responses {
        if let (1.., Ok(Some(appended))) = (batch.0, response) {
            let first = *offsets.entry(*batch).or_insert(appended.base_offset);
            assert_eq!(first, appended.base_offset, "seed {seed}: {batch:?}");
        }
    }
    let mut last = HashMap::new();
    for (batch, offset) in offsets {
        assert!(
            last.insert(batch.0, offset) < Some(offset),
            "seed {seed}: {batch:?}"
        );
    }
}

fn kind(response: &Response) -> &'static str {
    match response {
        Ok(None) => "marker",
        Ok(Some(appended)) if appended.duplicate_of.is_some() => "duplicate",
        Ok(Some(_)) => "appended",
        Err(AppendError::RetryInOrder { .. }) => "retry in order",
        Err(AppendError::OutOfOrderSequence { .. }) => "out of order",
        Err(AppendError::InvalidProducerEpoch { .. }) => "fenced producer",
        Err(AppendError::OutdatedCoordinator { .. }) => "fenced coordinator",
        Err(AppendError::OutsideTransaction { .. }) => "outside transaction",
        Err(AppendError::Unverified(VerificationError::NotAdded)) => "transaction ended",
        Err(_) => "retriable",
    }
}

/// Clients react to each kind of response differently, so the counts change only with an intended change of a rule.
#[tokio::test(start_paused = true)]
async fn histories_keep_their_order_and_their_responses() {
    let mut counts = BTreeMap::new();
    for seed in 0..200 {
        let responses = history(seed).await;
        assert_ordered_without_duplicates(seed, &responses);
        for (batch, response) in responses {
            *counts.entry(kind(&response)).or_insert(0) += 1;
            println!("{seed} {batch:?} {:?}", response.map_err(|e| e.to_string()));
        }
    }
    let expected = [
        ("appended", 2624),
        ("duplicate", 993),
        ("fenced coordinator", 22),
        ("fenced producer", 122),
        ("marker", 575),
        ("out of order", 25),
        ("outside transaction", 43),
        ("retriable", 1046),
        ("retry in order", 1683),
        ("transaction ended", 64),
    ];
    assert_eq!(counts, BTreeMap::from(expected));
}
