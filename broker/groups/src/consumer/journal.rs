//! Writes a consumer group's changes in order, and holds back the responses that depend on them.
//!
//! A change is applied in memory at once and is never rolled back. A refused write is retried
//! before any later one, so the log always holds a prefix of the changes. The requests that waited
//! for it fail, which their clients handle like a lost response.

use crate::codec;
use crate::event::{GroupError, GroupResult, Millis, Name, Reply, WriteError, WriteToken};
use crate::outbox::Outbox;
use crate::record::Record;
use std::collections::VecDeque;

/// A change is atomic, so it must fit into one record batch of Kafka's default size.
pub(super) const CHANGE_BYTES_MAX: usize = 1_000_000;

/// Changes share a write up to this size.
const WRITE_BYTES: usize = 256 << 10;

/// The most that a batch adds to a record's key and value.
const RECORD_OVERHEAD: usize = 16;

/// Beyond these, requests are refused until the log catches up.
const QUEUED_BYTES_MAX: usize = 16 << 20;
const WAITERS_MAX: usize = 32_768;

const RETRY_BACKOFF_MS: Millis = 500;

/// Numbers the changes of a group, from 1.
pub(super) type Sequence = u64;

struct Waiter(Box<dyn FnOnce(GroupResult) -> Reply + Send>);

impl std::fmt::Debug for Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Waiter")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Journal {
    group_id: Name,
    committed: Sequence,
    /// The changes after `committed`, with their sizes.
    queue: VecDeque<(Vec<Record>, usize)>,
    queued_bytes: usize,
    /// The in-flight write, and the number of changes at the front of the queue that it covers.
    in_flight: Option<(WriteToken, usize)>,
    retry_at: Option<Millis>,
    waiters: Vec<(Sequence, Waiter)>,
}

impl Journal {
    pub fn new(group_id: Name) -> Self {
        Self {
            group_id,
            ..Self::default()
        }
    }

    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn retry_at(&self) -> Option<Millis> {
        self.retry_at
    }

    pub fn last_sequence(&self) -> Sequence {
        self.committed + self.queue.len() as Sequence
    }

    pub(super) fn group_id(&self) -> &str {
        &self.group_id
    }

    pub(super) fn check_capacity(&self) -> GroupResult {
        let has_capacity = self.queued_bytes < QUEUED_BYTES_MAX && self.waiters.len() < WAITERS_MAX;
        has_capacity.then_some(()).ok_or(GroupError::NotAvailable)
    }

    pub(super) fn size_of(&self, records: &[Record]) -> usize {
        codec::encode(&self.group_id, records)
            .into_iter()
            .map(|(key, value)| RECORD_OVERHEAD + key.len() + value.map_or(0, |v| v.len()))
            .sum()
    }

    /// Queues one atomic change of at most [`CHANGE_BYTES_MAX`].
    pub(super) fn append(
        &mut self,
        records: impl IntoIterator<Item = impl Into<Record>>,
    ) -> Sequence {
        let records: Vec<Record> = records.into_iter().map(Into::into).collect();
        let bytes = self.size_of(&records);
        self.queued_bytes += bytes;
        self.queue.push_back((records, bytes));
        self.last_sequence()
    }

    /// Responds once the change `sequence` is committed, or has failed.
    pub(super) fn respond_after(
        &mut self,
        sequence: Sequence,
        out: &mut Outbox,
        respond: impl FnOnce(GroupResult) -> Reply + Send + 'static,
    ) {
        if sequence <= self.committed {
            out.reply(respond(Ok(())));
        } else if self.waiters.len() >= WAITERS_MAX {
            out.reply(respond(Err(GroupError::NotAvailable)));
        } else {
            self.waiters.push((sequence, Waiter(Box::new(respond))));
        }
    }

    pub fn flush(&mut self, now: Millis, out: &mut Outbox) {
        self.retry_at.take_if(|at| *at <= now);
        if self.is_idle() || self.in_flight.is_some() || self.retry_at.is_some() {
            return;
        }
        let mut total = 0;
        let fitting = self.queue.iter().take_while(|(_, bytes)| {
            total += bytes;
            total <= WRITE_BYTES
        });
        let (token, count) = (out.token(), fitting.count().max(1));
        let records = self
            .queue
            .iter()
            .take(count)
            .flat_map(|(records, _)| records);
        out.persist(token, records.cloned().collect(), None);
        self.in_flight = Some((token, count));
    }

    pub fn on_written(
        &mut self,
        now: Millis,
        token: WriteToken,
        outcome: Result<(), WriteError>,
        out: &mut Outbox,
    ) {
        let Some((_, count)) = self.in_flight.take_if(|(of, _)| *of == token) else {
            return;
        };
        if let Err(why) = outcome {
            if !self.waiters.is_empty() {
                out.log(format!(
                    "a change was not written, and will be retried: {why}"
                ));
            }
            self.retry_at = Some(now.saturating_add(RETRY_BACKOFF_MS));
        } else {
            self.committed += count as Sequence;
            self.queued_bytes -= self
                .queue
                .drain(..count)
                .map(|(_, bytes)| bytes)
                .sum::<usize>();
        }
        let result = outcome.map_err(|_| GroupError::NotAvailable);
        let done = self.waiters.extract_if(.., |(sequence, _)| {
            result.is_err() || *sequence <= self.committed
        });
        done.for_each(|(_, waiter)| out.reply(waiter.0(result)));
    }
}
