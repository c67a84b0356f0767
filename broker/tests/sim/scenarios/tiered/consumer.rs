//! A consumer that fetches from one replica, be it the leader or a follower.

use super::model::PartitionModel;
use crate::harness::requests::{Request, Response};
use crate::harness::rng::Rng;
use crate::harness::world::World;
use crate::scenarios::transactions::TransactionWorkload;
use anyhow::{Result, bail, ensure};
use logd::partition::{ReadError, ReadFrom, ReadRequest};

#[derive(Debug, Default)]
pub struct Consumer {
    pub broker: usize,
    pub partition: u32,
    pub offset: i64,
    pub read_committed: bool,
    pub in_flight: Option<u64>,
    /// The replica's disk did not have the offset when the fetch was sent.
    is_remote: bool,
    next_at: u64,
    /// For the report of a stall.
    last_error: Option<ReadError>,
}

impl Consumer {
    pub fn new(broker: usize, partition: u32) -> Self {
        Self {
            broker,
            partition,
            read_committed: true,
            ..Self::default()
        }
    }

    /// While there are faults, it also seeks and changes its isolation level.
    pub fn tick(
        &mut self,
        client: usize,
        world: &mut World,
        model: &PartitionModel,
        rng: &mut Rng,
    ) {
        if self.in_flight.is_some() || world.now < self.next_at {
            return;
        }
        if !world.is_fault_free || self.offset >= model.end {
            self.next_at = world.now + rng.range(10..150);
        }
        if !world.is_fault_free && rng.chance(150) {
            let anywhere = rng.range(0..model.end as u64) as i64;
            let boundary = model.manifest().local_start;
            self.offset = rng.pick(&[model.log_start, anywhere, 0.max(boundary - 1)]);
            self.read_committed = rng.chance(700);
        }
        let partition = self.partition;
        let log = world.brokers[self.broker].log(partition);
        self.is_remote = log.is_some_and(|log| self.offset < log.bounds().start_offset);
        let request = ReadRequest {
            offset: self.offset,
            max_bytes: rng.pick(&[1, 4 << 10, 64 << 10]),
            at_least_one: true,
            current_leader_epoch: -1,
            from: ReadFrom::AnyReplica,
            committed_only: self.read_committed,
        };
        self.in_flight =
            Some(world.send(client, self.broker, Request::Read { partition, request }));
    }

    /// Returns the number of records that came from the bucket.
    pub fn on_response(
        &mut self,
        reply: Option<&Response>,
        model: &PartitionModel,
        transactions: &TransactionWorkload,
        world: &World,
    ) -> Result<u64> {
        self.in_flight = None;
        let from = self.offset;
        match reply {
            // A broker can commit, respond and die within a step, before the model has seen the records.
            Some(Response::Read(Ok(read))) if read.offsets.high_watermark <= model.end => {
                let slices = read.batches.clone().into_wire_slices();
                let aborted = self.read_committed.then_some(&read.aborted[..]);
                self.offset = model.check_read(from, slices, aborted, transactions)?;
                return Ok(self.offset.abs_diff(from) * u64::from(self.is_remote));
            }
            Some(Response::Read(Err(_))) if from < model.log_start => self.offset = model.log_start,
            Some(Response::Read(Err(error))) => {
                match error {
                    ReadError::OffsetOutOfRange { log_end, .. } => ensure!(
                        from > *log_end,
                        "{error}, but the log starts at {}",
                        model.log_start
                    ),
                    ReadError::NotLeader { .. } | ReadError::Remote(_) => {}
                    ReadError::Storage(_) if error.to_string().contains("has lost power") => {}
                    // Clients get KAFKA_STORAGE_ERROR, and go to another replica.
                    ReadError::Storage(_)
                        if world.corrupted.contains(&(self.broker, self.partition))
                            && error.to_string().contains("the log is fenced") => {}
                    _ => bail!("{error}"),
                }
                self.last_error = Some(error.clone());
            }
            _ => {}
        }
        Ok(0)
    }
}
