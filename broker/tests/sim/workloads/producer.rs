//! An idempotent producer: numbered batches, a few in flight, the same again through another broker when
//! nobody answers.
//!
//! Invariant: a batch's bytes are built once; every try sends the same. After a failure it waits until
//! nothing of it flies any more, and then sends what is open again, in order. All batches in flight go to one broker.

use crate::harness::CLOCK_BEGINS_MS;
use crate::harness::requests::{Request, Response};
use crate::harness::rng::Rng;
use crate::harness::topics::is_compacted;
use crate::workloads::keyed::written;
use logd::partition::{AppendError, ValidBatch};
use logd_proto::record_batch::{BatchBuilder, BatchHeader};
use std::collections::VecDeque;

/// Whether a producer has anything new to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fresh {
    Many,
    /// One, if nothing is open.
    OneMore,
    None,
}

struct Sent {
    batch: ValidBatch,
    /// The request that is under way.
    in_flight: Option<u64>,
    acked: bool,
}

pub struct Producer {
    pub number: usize,
    pub partition: u32,
    /// Brokers may forget it. It then takes a new ID when its sequence is refused.
    pub may_expire: bool,
    pub pause_ms_max: u64,
    /// Not for a compacted partition.
    pub value_bytes_max: u64,
    id: i64,
    rng: Rng,
    next_sequence: i32,
    open: VecDeque<Sent>,
    open_max: usize,
    /// The broker to try next, modulo the number of brokers.
    target: usize,
    /// The broker that has the batches in flight. It stays the same when the cluster grows.
    broker: usize,
    recovering: bool,
    next_at: u64,
    pub acked: u64,
}

impl Producer {
    pub fn new(number: usize, partition: u32, mut rng: Rng) -> Self {
        Self {
            number,
            may_expire: false,
            pause_ms_max: 300,
            value_bytes_max: 1_500,
            id: 100 + number as i64,
            partition,
            next_sequence: 0,
            open: VecDeque::new(),
            open_max: rng.pick(&[1, 3, 5]),
            target: rng.any_broker(),
            broker: 0,
            recovering: false,
            next_at: rng.range(0..500),
            acked: 0,
            rng,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    fn new_batch(&mut self, now: u64) -> ValidBatch {
        // Where much goes, much comes: compaction has something to do.
        let records_max = if is_compacted(self.partition) { 9 } else { 4 };
        let records = self.rng.range(1..records_max) as i32;
        let mut builder = BatchBuilder::new().producer(self.id, 0, self.next_sequence);
        for n in 0..records {
            if is_compacted(self.partition) {
                let (key, value) = written(self.id, i64::from(self.next_sequence + n));
                let time = CLOCK_BEGINS_MS + now as i64;
                builder
                    .push(time, Some(key.as_bytes()), value.as_deref(), &[])
                    .expect("a small record");
                continue;
            }
            let value = format!("{}/{}", self.id, self.next_sequence + n);
            let mut value = value.into_bytes();
            value.extend_from_slice(&vec![
                b'.';
                self.rng.range(8..self.value_bytes_max) as usize
            ]);
            builder
                .push(i64::from(self.next_sequence), None, Some(&value), &[])
                .expect("a small record");
        }
        self.next_sequence += records;
        let bytes = builder.build().expect("a batch");
        let header = BatchHeader::parse(&bytes).expect("a header");
        ValidBatch { bytes, header }
    }

    /// Sends what is due, and new batches as asked.
    pub fn tick(
        &mut self,
        now: u64,
        fresh: Fresh,
        brokers: usize,
        send: &mut dyn FnMut(usize, Request) -> u64,
    ) {
        let one_more = fresh == Fresh::OneMore && self.is_idle();
        if now < self.next_at && !one_more {
            return;
        }
        if self.open.iter().all(|sent| sent.in_flight.is_none()) {
            self.broker = self.target % brokers;
        } else if self.recovering {
            return;
        }
        self.recovering = false;
        if one_more || (fresh == Fresh::Many && self.open.len() < self.open_max) {
            let batch = self.new_batch(now);
            self.open.push_back(Sent {
                batch,
                in_flight: None,
                acked: false,
            });
        }
        self.next_at = now + self.rng.range(10..self.pause_ms_max);
        for sent in &mut self.open {
            if sent.in_flight.is_none() && !sent.acked {
                let ask = Request::Produce {
                    partition: self.partition,
                    batch: sent.batch.clone(),
                };
                sent.in_flight = Some(send(self.broker, ask));
            }
        }
    }

    /// `None`: no answer came in time.
    pub fn answered(&mut self, now: u64, op: u64, reply: Option<&Response>) {
        let Some(sent) = self.open.iter_mut().find(|s| s.in_flight == Some(op)) else {
            return;
        };
        sent.in_flight = None;
        if let Some(Response::Appended(Ok(_))) = reply {
            sent.acked = true;
        } else if self.may_expire
            && matches!(
                reply,
                Some(Response::Appended(Err(
                    AppendError::OutOfOrderSequence { .. }
                )))
            )
        {
            (self.id, self.next_sequence) = (self.id + 1_000, 0);
            self.open.clear();
        } else {
            self.recovering = true;
            self.next_at = now + self.rng.range(20..200);
            self.target = match reply {
                Some(
                    Response::NotOpen(Some(leader))
                    | Response::Appended(Err(AppendError::NotLeader {
                        leader: Some(leader),
                        ..
                    })),
                ) if *leader as usize != self.target => *leader as usize,
                _ => self.rng.any_broker(),
            };
        }
        while self.open.front().is_some_and(|s| s.acked) {
            self.open.pop_front();
            self.acked += 1;
        }
    }
}

/// A batch that overtook its predecessors on another broker can be accepted, as by Kafka 4.4.
#[test]
fn batches_in_flight_go_to_one_broker_while_the_cluster_grows() {
    let mut producer = Producer::new(0, 0, Rng::new(1));
    (producer.open_max, producer.target) = (3, 7);
    let mut destinations = Vec::new();
    for brokers in 3..6 {
        producer.tick(producer.next_at, Fresh::Many, brokers, &mut |to, _| {
            destinations.push(to % brokers);
            destinations.len() as u64
        });
    }
    assert_eq!(destinations, [1, 1, 1]);
}
