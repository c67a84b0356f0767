//! Takes clients' requests to the brokers, and the responses back. Network partitions do not affect clients.

use super::process::Inbound;
use super::requests::{AppendOrder, ClientId, Request, Response, describe, describe_request};
use super::world::{Event, World};
use crate::invariants::{Batch, Seen};
use crate::workloads::producer::Fresh;
use logd::partition::{Appended, ServedBy};
use std::ops::Range;

/// How long a client waits for a response before it reconnects.
const REQUEST_TIMEOUT_MS: Range<u64> = 500..4_000;
/// Without faults, producers send a batch this often, from which followers learn the last commit.
const TRICKLE_MS: u64 = 3_000;

#[derive(Default)]
pub struct Connection {
    last_arrival: u64,
    broken_until: u64,
    append_order: AppendOrder,
}

pub struct SentRequest {
    client: ClientId,
    broker: usize,
    pub request: Request,
    /// The process that accepted its connection.
    pid: u64,
    is_answered: bool,
    append_order: AppendOrder,
    arrived_at: u64,
    /// The end of what its partition had acknowledged when it arrived.
    acked_end: i64,
}

/// A partition's last acknowledgement.
#[derive(Debug, Default, Clone, Copy)]
pub struct LastAck {
    pub at: u64,
    end: i64,
}

impl World {
    pub fn last_ack(&self, partition: u32) -> LastAck {
        self.last_acks.get(&partition).copied().unwrap_or_default()
    }

    pub fn run_clients(&mut self) {
        let (mut producers, mut readers) = (
            std::mem::take(&mut self.producers),
            std::mem::take(&mut self.readers),
        );
        for producer in &mut producers {
            let fresh = match self.is_fault_free && !self.keeps_traffic {
                false => Fresh::Many,
                true if self.now.is_multiple_of(TRICKLE_MS)
                    || self.last_ack(producer.partition).at <= self.healed_at =>
                {
                    Fresh::OneMore
                }
                true => Fresh::None,
            };
            let client = ClientId::Producer(producer.number);
            producer.tick(self.now, fresh, self.brokers.len(), &mut |to, request| {
                self.send_as(client, to, request)
            });
        }
        for reader in &mut readers {
            let client = ClientId::Reader(reader.number);
            reader.tick(self.now, &mut |to, request| {
                self.send_as(client, to, request)
            });
        }
        (self.producers, self.readers) = (producers, readers);
    }

    /// Sends a scenario's own request. The response goes to `responses`.
    pub fn send(&mut self, client: usize, broker: usize, request: Request) -> u64 {
        self.send_as(ClientId::Scenario(client), broker, request)
    }

    /// A connection keeps the order. After a loss it loses everything, until the client notices.
    fn send_as(&mut self, client: ClientId, broker: usize, request: Request) -> u64 {
        let (op, now, broker) = (self.next_id(), self.now, broker % self.brokers.len());
        let connection = self.connections.entry((client, broker)).or_default();
        self.requests.insert(
            op,
            SentRequest {
                client,
                broker,
                request,
                pid: self.brokers[broker].pid,
                is_answered: false,
                append_order: connection.append_order.clone(),
                arrived_at: 0,
                acked_end: 0,
            },
        );
        if !self.brokers[broker].is_ready() {
            self.schedule(1, Event::RequestEnds(op, Some(Response::Down)));
            return op;
        }
        // A check of liveness measures the brokers, not how long clients wait at a paused one.
        let mut timeout = match self.has_scripted_faults && self.brokers[broker].is_paused(now) {
            true => REQUEST_TIMEOUT_MS.start,
            false => self.rng.range(REQUEST_TIMEOUT_MS),
        };
        let connection = self.connections.entry((client, broker)).or_default();
        if connection.broken_until > now {
            timeout = connection.broken_until - now;
        } else if let Some(delay) = self.net.delay(false) {
            connection.last_arrival = connection.last_arrival.max(now + delay);
            let delay = connection.last_arrival - now;
            self.schedule(delay, Event::RequestArrives(op));
        } else {
            connection.broken_until = now + timeout;
        }
        self.schedule(timeout, Event::RequestEnds(op, None));
        op
    }

    pub fn deliver_request(&mut self, op: u64) {
        let sent = self.requests.get_mut(&op).expect("a sent request");
        let (at, request) = (sent.broker, sent.request.clone());
        sent.arrived_at = self.now;
        sent.acked_end = self
            .last_acks
            .get(&request.partition())
            .map_or(0, |ack| ack.end);
        self.trace
            .detail(|| format!("{at} gets request {op}: {}", describe_request(&request)));
        let key = self.partitions.borrow().get(&request.partition()).copied();
        let connection = sent.append_order.clone();
        match self.brokers[at].is_ready() && self.brokers[at].pid == sent.pid {
            true => self.brokers[at].inbox.push(Inbound::Request {
                op,
                key,
                connection,
                request,
            }),
            false => self.schedule(1, Event::RequestEnds(op, Some(Response::Down))),
        }
    }

    /// A response counts from now on, whether or not it arrives.
    pub fn send_response(&mut self, op: u64, response: Response) -> Result<(), String> {
        let sent = &self.requests[&op];
        self.trace
            .detail(|| format!("{} responds to {op}: {}", sent.broker, describe(&response)));
        match &response {
            Response::Appended(Ok(appended)) => self.record_ack(op, appended)?,
            Response::Read(Ok(read)) if read.by == ServedBy::Leader => {
                self.invariants.see(&Seen::LeaderRead {
                    broker: sent.broker,
                    partition: sent.request.partition(),
                    high_watermark: read.offsets.high_watermark,
                    acked_end: sent.acked_end,
                })?
            }
            _ => {}
        }
        if let Some(delay) = self.net.delay(false) {
            self.schedule(delay, Event::RequestEnds(op, Some(response)));
        }
        Ok(())
    }

    fn record_ack(&mut self, op: u64, appended: &Appended) -> Result<(), String> {
        let SentRequest {
            broker,
            request:
                Request::Produce {
                    partition,
                    ref batch,
                },
            arrived_at,
            ..
        } = self.requests[&op]
        else {
            return Ok(());
        };
        let replica = self.brokers[broker].partition(partition);
        let is_alone = replica
            .as_ref()
            .is_none_or(|replica| replica.raft().is_only_voter());
        let (header, is_new) = (&batch.header, appended.duplicate_of.is_none());
        let batch = Batch {
            base_offset: appended.base_offset,
            records: i64::from(header.last_offset_delta) + 1,
            producer: header.producer_id,
            first: header.base_sequence,
            crc: header.crc,
            epoch: -1,
        };
        let last = self.last_acks.entry(partition).or_default();
        *last = LastAck {
            at: self.now,
            end: last.end.max(batch.end()),
        };
        if let Some(failovers) = &mut self.two_replicas {
            failovers.counts.acked_alone += u64::from(is_new && is_alone);
        }
        let term = replica.map_or(0, |replica| i64::from(replica.leadership().epoch));
        let cut_off =
            is_new && !is_alone && self.cut_off_since[broker].is_some_and(|at| at < arrived_at);
        self.invariants.see(&Seen::Acked {
            broker,
            partition,
            batch,
            term,
            cut_off,
        })
    }

    /// `None`: the client's timeout has passed.
    pub fn end_request(&mut self, op: u64, response: Option<Response>) -> Result<(), String> {
        let sent = self.requests.get_mut(&op).expect("a sent request");
        let SentRequest { client, broker, .. } = *sent;
        sent.is_answered |= response.is_some();
        if !sent.is_answered {
            self.connections.remove(&(client, broker));
        }
        match client {
            ClientId::Producer(number) => {
                if let Some(producer) = self.producers.iter_mut().find(|p| p.number == number) {
                    producer.answered(self.now, op, response.as_ref());
                }
            }
            ClientId::Reader(number) => {
                if let Some(reader) = self.readers.iter_mut().find(|r| r.number == number) {
                    reader.answered(self.now, op, response.as_ref(), &mut self.invariants)?;
                }
            }
            ClientId::Scenario(_) => self.responses.push((op, response)),
        }
        Ok(())
    }
}
