//! A producer with a fixed rate, which measures how long its partition takes no writes.
//!
//! It hands one prebuilt batch to the leader again and again, so that megabytes cost little CPU time. The invariants do
//! not see its records.

use crate::harness::CLOCK_BEGINS_MS;
use crate::harness::world::World;
use logd::partition::ValidBatch;
use logd_proto::record_batch::{BatchBuilder, BatchHeader};
use std::collections::VecDeque;
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

const IN_FLIGHT_MAX: usize = 2_000;

pub struct SteadyProducer {
    partition: u32,
    batch: ValidBatch,
    interval_ms: u64,
    /// Each tells whether its batch was acknowledged.
    in_flight: VecDeque<Receiver<bool>>,
    last_ack_at: Option<u64>,
    pub longest_gap_ms: u64,
}

/// A batch with one record of this size.
pub fn batch_of(bytes: usize) -> ValidBatch {
    let mut builder = BatchBuilder::new();
    builder
        .push(CLOCK_BEGINS_MS, None, Some(&vec![0; bytes]), &[])
        .expect("a record");
    let bytes = builder.build().expect("a batch");
    let header = BatchHeader::parse(&bytes).expect("a header");
    ValidBatch { bytes, header }
}

/// Returns whether the batch was acknowledged; `None` without a leader.
pub fn append(world: &World, partition: u32, batch: &ValidBatch) -> Option<Receiver<bool>> {
    let leader = world.serving_leader(partition)?;
    let (replica, batch) = (leader.partition(partition)?, batch.clone());
    let append = async move { replica.writer().append(batch).await?.await };
    Some(leader.spawn(|_| async { append.await.is_ok() }))
}

impl SteadyProducer {
    pub fn new(partition: u32, bytes: usize, interval_ms: u64) -> Self {
        Self {
            partition,
            batch: batch_of(bytes),
            interval_ms,
            in_flight: VecDeque::new(),
            last_ack_at: None,
            longest_gap_ms: 0,
        }
    }

    /// Call it after each step.
    pub fn tick(&mut self, world: &World) {
        while let Some(oldest) = self.in_flight.front_mut() {
            match oldest.try_recv() {
                Err(TryRecvError::Empty) => break,
                Ok(true) => self.last_ack_at = Some(world.now),
                Ok(false) | Err(TryRecvError::Closed) => {}
            }
            self.in_flight.pop_front();
        }
        let gap_ms = world.now - *self.last_ack_at.get_or_insert(world.now);
        self.longest_gap_ms = self.longest_gap_ms.max(gap_ms);
        if world.now.is_multiple_of(self.interval_ms) && self.in_flight.len() < IN_FLIGHT_MAX {
            self.in_flight
                .extend(append(world, self.partition, &self.batch));
        }
    }
}
