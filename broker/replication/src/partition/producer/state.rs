//! The committed sequence numbers of idempotent producers (KIP-98), a part of the partition's replicated state.

use super::codec::ProducerFormat;
use super::entry::{BatchMetadata, ProducerState, next_sequence, precedes};
use super::forgotten::ForgottenProducers;
use super::limits::ProducerLimits;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use logd_proto::record_batch::BatchHeader;
use std::collections::{HashMap, HashSet};

/// A batch's producer and its range of sequence numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchSequence {
    pub producer_id: i64,
    pub epoch: i16,
    pub first: i32,
    pub last: i32,
    /// The batch belongs to a transaction.
    pub transactional: bool,
}

impl BatchSequence {
    /// `count` records from `first` on; sequences wrap to 0 after `i32::MAX`.
    pub fn new(producer_id: i64, epoch: i16, first: i32, count: u32) -> Self {
        let last = (i64::from(first) + i64::from(count) - 1) % (i64::from(i32::MAX) + 1);
        Self {
            producer_id,
            epoch,
            first,
            last: last as i32,
            transactional: false,
        }
    }

    /// `None` unless the batch's producer is idempotent.
    pub fn of(h: &BatchHeader) -> Option<Self> {
        let records = u32::try_from(h.last_offset_delta).ok()? + 1;
        (h.producer_id >= 0 && h.base_sequence >= 0).then(|| Self {
            transactional: h.attributes.is_transactional(),
            ..Self::new(h.producer_id, h.producer_epoch, h.base_sequence, records)
        })
    }

    /// Whether the batch comes directly after `previous`, or starts a later epoch.
    pub fn follows(&self, previous: &Self) -> bool {
        (self.epoch == previous.epoch && self.first == next_sequence(previous.last))
            || (self.epoch > previous.epoch && self.first == 0)
    }

    /// Whether the batch begins before `expected`, also where sequences wrap.
    pub fn is_before(&self, expected: i32) -> bool {
        precedes(self.first, expected)
    }
}

/// How a batch relates to its producer's earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SequenceMatch {
    Next,
    /// The sequence is not 0, and the producer has no state: it has expired, or its earlier batches are still to come.
    UnknownProducer,
    Duplicate(BatchMetadata),
    /// It depends on whether the in-flight batches commit.
    Undecided,
    /// Its sequence was used before, and it is not among the remembered batches.
    Behind {
        expected: i32,
    },
    Ahead {
        expected: i32,
    },
    Fenced {
        current: i16,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProducerStates {
    pub(super) by_id: HashMap<i64, ProducerState>,
    /// Every removal from `by_id` adds to it. It is stored separately, because it needs a later feature level.
    pub forgotten: ForgottenProducers,
    pub(super) limits: ProducerLimits,
    pub(super) format: ProducerFormat,
    /// The size of all producers in that format.
    pub(super) encoded_bytes: usize,
}

/// A producer as its partition remembers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveProducer {
    pub id: i64,
    pub epoch: i16,
    /// The sequence of its last record, or -1 if it has written none in this epoch.
    pub last_sequence: i32,
    /// The maximum timestamp of its last batch, or else the time at which it got this epoch, in
    /// Unix milliseconds.
    pub last_timestamp: i64,
}

impl ProducerStates {
    /// The producers that have not expired, by id.
    pub fn active(&self) -> Vec<ActiveProducer> {
        let seen = self.by_id.iter().map(|(id, p)| {
            let last = p.batches.back();
            ActiveProducer {
                id: *id,
                epoch: p.epoch,
                last_sequence: last.map_or(-1, |last| last.last),
                last_timestamp: last.map_or(p.seen_ms, |last| last.timestamp),
            }
        });
        let mut active: Vec<ActiveProducer> = seen.collect();
        active.sort_unstable_by_key(|p| p.id);
        active
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The base offsets of the batches that are kept to recognize retries.
    pub fn remembered_offsets(&self) -> HashSet<i64> {
        let batches = self.by_id.values().flat_map(|p| &p.batches);
        batches.map(|m| m.base_offset).collect()
    }

    /// Records a committed batch.
    pub fn record(
        &mut self,
        sequence: BatchSequence,
        base_offset: i64,
        timestamp: i64,
        now_ms: i64,
    ) {
        let batch = BatchMetadata {
            first: sequence.first,
            last: sequence.last,
            base_offset,
            timestamp,
        };
        self.update(
            sequence.producer_id,
            sequence.epoch,
            base_offset,
            now_ms,
            Some(batch),
        );
    }

    /// A producer's transaction has ended in this epoch: its batches of earlier ones are refused from now on.
    pub fn fence(&mut self, producer_id: i64, epoch: i16, offset: i64, now_ms: i64) {
        self.update(producer_id, epoch, offset, now_ms, None);
    }

    fn update(
        &mut self,
        id: i64,
        epoch: i16,
        offset: i64,
        now_ms: i64,
        batch: Option<BatchMetadata>,
    ) {
        let (format, bytes) = (self.format, &mut self.encoded_bytes);
        let entry = self
            .by_id
            .entry(id)
            .and_modify(|known| *bytes -= format.size_of(id, known));
        let producer = entry.or_default();
        if producer.epoch != epoch {
            producer.epoch = epoch;
            producer.batches.clear();
        }
        (producer.seen_ms, producer.last_offset) = (now_ms, Some(offset));
        if let Some(batch) = batch {
            producer.push(batch);
        }
        *bytes += format.size_of(id, producer);
        #[cfg(debug_assertions)]
        self.check_invariants(batch.map(|_| id), &[]);
    }

    pub fn remove(&mut self, producer_id: i64) {
        if let Some(producer) = self.by_id.remove(&producer_id) {
            self.encoded_bytes -= self.format.size_of(producer_id, &producer);
            self.forgotten.insert(&[producer_id]);
            #[cfg(debug_assertions)]
            self.check_invariants(None, &[producer_id]);
        }
    }

    pub fn retain(&mut self, stays: impl Fn(i64) -> bool) {
        self.retain_states(|id, _| stays(id));
    }

    /// Also computes the encoded size again.
    pub(super) fn retain_states(&mut self, stays: impl Fn(i64, &mut ProducerState) -> bool) {
        let removed = self.by_id.extract_if(|id, producer| !stays(*id, producer));
        let removed = Vec::from_iter(removed.map(|(id, _)| id));
        self.forgotten.insert(&removed);
        self.by_id.shrink_to(2 * self.by_id.len());
        self.encoded_bytes = self
            .by_id
            .iter()
            .map(|(id, p)| self.format.size_of(*id, p))
            .sum();
        #[cfg(debug_assertions)]
        self.check_invariants(None, &removed);
    }

    pub fn epoch_of(&self, producer_id: i64) -> Option<i16> {
        self.by_id.get(&producer_id).map(|p| p.epoch)
    }

    pub fn knows(&self, producer_id: i64) -> bool {
        self.by_id.contains_key(&producer_id)
    }

    /// The state before offset `end`, for a snapshot whose later entries will be applied again. A
    /// producer's remembered batches may all be later than `end`, so `stays` selects the producers
    /// that certainly existed before it.
    pub fn rewind_to(mut self, end: i64, stays: impl Fn(i64) -> bool) -> Self {
        self.retain_states(|id, p| {
            let was_only_fenced = p.batches.is_empty();
            p.batches.retain(|m| m.base_offset < end);
            was_only_fenced || !p.batches.is_empty() || stays(id)
        });
        self
    }

    /// Whether the batch is among the remembered ones, or its epoch is over.
    pub(super) fn contains(&self, s: &BatchSequence) -> bool {
        self.by_id.get(&s.producer_id).is_some_and(|p| {
            p.epoch > s.epoch
                || (p.epoch == s.epoch
                    && p.batches
                        .iter()
                        .any(|m| m.first == s.first && m.last == s.last))
        })
    }

    pub(super) fn check(&self, s: &BatchSequence) -> SequenceMatch {
        let Some(p) = self.by_id.get(&s.producer_id) else {
            return if s.first == 0 {
                SequenceMatch::Next
            } else {
                SequenceMatch::UnknownProducer
            };
        };
        if s.epoch < p.epoch {
            return SequenceMatch::Fenced { current: p.epoch };
        }
        if s.epoch > p.epoch {
            return if s.first == 0 {
                SequenceMatch::Next
            } else {
                SequenceMatch::Ahead { expected: 0 }
            };
        }
        if let Some(batch) = p
            .batches
            .iter()
            .find(|m| m.first == s.first && m.last == s.last)
        {
            return SequenceMatch::Duplicate(*batch);
        }
        let expected = p.batches.back().map_or(0, |m| next_sequence(m.last));
        if s.first == expected {
            SequenceMatch::Next
        } else if s.is_before(expected) && !p.batches.is_empty() {
            SequenceMatch::Behind { expected }
        } else {
            SequenceMatch::Ahead { expected }
        }
    }
}

/// The stored form: a count (`u32`, big endian), then the producers.
impl ProducerStates {
    pub fn format(&self) -> ProducerFormat {
        self.format
    }

    pub fn set_format(&mut self, format: ProducerFormat) {
        if self.format != format {
            self.format = format;
            self.retain_states(|_, _| true);
        }
    }

    pub fn encode(&self, out: &mut BytesMut) {
        out.reserve(4 + self.encoded_bytes);
        out.put_u32(self.by_id.len() as u32);
        for (id, producer) in &self.by_id {
            self.format.encode(*id, producer, out);
        }
    }

    /// `None` if the bytes end early, a number is out of range, or a producer occurs twice.
    pub fn decode(bytes: &mut Bytes, format: ProducerFormat) -> Option<Self> {
        let mut decoded = Self {
            format,
            ..Self::default()
        };
        for _ in 0..bytes.try_get_u32().ok()? {
            let (id, producer) = format.decode(bytes)?;
            decoded.encoded_bytes += format.size_of(id, &producer);
            if decoded.by_id.insert(id, producer).is_some() {
                return None;
            }
        }
        Some(decoded)
    }
}

#[cfg(debug_assertions)]
impl ProducerStates {
    /// Checks the producer that has just written a batch and those that were just removed. Other producers may come from a
    /// snapshot, whose batches need not be consecutive.
    fn check_invariants(&self, writer: Option<i64>, removed: &[i64]) {
        if let Some(id) = writer {
            let batches = &self.by_id[&id].batches;
            assert!(
                (1..=super::entry::REMEMBERED_BATCHES).contains(&batches.len()),
                "a producer's last five batches are remembered at most: {id} has {batches:?}"
            );
            let last = batches.len() - 1;
            assert!(
                last == 0 || next_sequence(batches[last - 1].last) == batches[last].first,
                "remembered batches have consecutive sequences: {id} has {batches:?}"
            );
        }
        for &id in removed {
            assert!(
                id < 0 || self.forgotten.contains(id),
                "a removed producer counts as forgotten: {id}"
            );
        }
        if self.by_id.len() <= super::FULLY_CHECKED_PRODUCERS_MAX {
            let sizes = self.by_id.iter().map(|(id, p)| self.format.size_of(*id, p));
            assert_eq!(
                self.encoded_bytes,
                sizes.sum::<usize>(),
                "the counted size is that of the encoded producers"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Producer 7 has written sequences 0 to 4, in five batches.
    fn five_batches() -> ProducerStates {
        let mut producers = ProducerStates::default();
        for n in 0..5 {
            producers.record(BatchSequence::new(7, 0, n, 1), n.into(), 0, 0);
        }
        producers
    }

    #[test]
    fn a_stored_state_with_a_producer_twice_is_rejected() {
        let mut out = BytesMut::new();
        five_batches().encode(&mut out);
        let twice = [&2_u32.to_be_bytes(), &out[4..], &out[4..]].concat();
        let decoded = ProducerStates::decode(&mut twice.into(), ProducerFormat::Fixed);
        assert_eq!(decoded, None);
    }

    #[cfg(debug_assertions)]
    fn check_after(bug: fn(&mut ProducerState)) {
        let mut producers = five_batches();
        bug(producers.by_id.get_mut(&7).unwrap());
        producers.check_invariants(Some(7), &[]);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "last five batches")]
    fn a_sixth_batch_is_detected() {
        check_after(|p| p.batches.push_front(p.batches[0]));
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "consecutive sequences")]
    fn a_gap_between_batches_is_detected() {
        check_after(|p| p.batches[4].first += 1);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "the counted size")]
    fn an_uncounted_change_is_detected() {
        check_after(|p| _ = p.batches.pop_front());
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "counts as forgotten")]
    fn an_unrecorded_removal_is_detected() {
        ProducerStates::default().check_invariants(None, &[7]);
    }
}
