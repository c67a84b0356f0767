//! Gives every restored transaction a marker with its outcome. Pure.
//!
//! A marker can lie beyond the backup's end, or in a damaged block. Without it a transaction would never end, or would take the
//! outcome of its producer's next one. New markers take the offsets after the end, and those of the lost records.

use crate::error::{RemoteError, Result};
use crate::format::{Entry, UnfinishedTransactions, batch_summary, decode_block, summarize};
use bytes::Bytes;
use logd_proto::record_batch::{BatchHeader, HEADER_BYTES, Marker, patched_header};
use logd_replication::partition::Manifest;
use std::collections::BTreeMap;
use std::ops::Range;

type Block = (Entry, Bytes);

#[derive(Default)]
pub struct MarkerRepair {
    pub unfinished: UnfinishedTransactions,
    pub lost: Vec<Range<i64>>,
    next_offset: i64,
    epoch: i32,
    /// A gap can have fewer offsets than there are unfinished transactions. These, by the end of their last batch, are known
    /// to have ended in one, before the given offset. The earliest goes first.
    ended_in_gap: BTreeMap<i64, i64>,
}

impl MarkerRepair {
    /// Begins a pass over the log, with what earlier passes have learned.
    pub fn restart(&mut self, log_start: i64) {
        *self = Self {
            next_offset: log_start,
            ended_in_gap: std::mem::take(&mut self.ended_in_gap),
            ..Self::default()
        };
    }

    /// Takes the blocks of the next object, which ends at `end`, and replaces the damaged ones with markers.
    pub fn add(&mut self, blocks: Vec<(Entry, Result<Bytes>)>, end: i64) -> Result<Vec<Block>> {
        let mut repaired = Vec::new();
        for (block, payload) in blocks {
            let offsets = block.records.start.max(self.next_offset)..block.records.end.min(end);
            match payload {
                _ if offsets.is_empty() => {}
                Ok(payload) => {
                    self.observe(&block, payload.clone())?;
                    repaired.push((block, payload));
                }
                Err(_) => {
                    self.next_offset = offsets.end;
                    repaired.extend(self.markers_at(offsets.clone())?);
                    match self.lost.last_mut() {
                        Some(last) if last.end == offsets.start => last.end = offsets.end,
                        _ => self.lost.push(offsets),
                    }
                }
            }
        }
        Ok(repaired)
    }

    /// The markers that follow the copy.
    pub fn finish(&mut self, copy: &Manifest) -> Result<Option<Block>> {
        self.epoch = copy.last_epoch.unwrap_or(0);
        self.markers_at(copy.remote.end..i64::MAX)
    }

    fn observe(&mut self, block: &Entry, payload: Bytes) -> Result<()> {
        for batch in decode_block(block, payload) {
            let batch = batch.map_err(RemoteError::failed)?;
            let header = &batch.header;
            if header.next_offset() <= self.next_offset {
                continue;
            }
            (self.next_offset, self.epoch) = (header.next_offset(), header.partition_leader_epoch);
            let previous = self.unfinished.observe(header, batch.is_aborted);
            let Some(before_gap) = previous.filter(|last| {
                self.lost
                    .last()
                    .is_some_and(|gap| last.next_offset <= gap.start)
            }) else {
                continue;
            };
            let is_aborted = match header.attributes.is_control() {
                true => Marker::read(&batch.bytes).is_some_and(|marker| !marker.commits),
                false => batch.is_aborted,
            };
            if is_aborted != before_gap.is_aborted {
                self.ended_in_gap
                    .insert(before_gap.next_offset, header.base_offset);
                return Err(RemoteError::Failed(format!(
                    "the marker of the transaction before offset {} is lost; starting again to add it",
                    before_gap.next_offset
                )));
            }
        }
        Ok(())
    }

    /// Ends as many transactions as there are offsets. One that goes on later becomes two with the same outcome.
    fn markers_at(&mut self, offsets: Range<i64>) -> Result<Option<Block>> {
        let mut unfinished = Vec::from_iter(self.unfinished.by_producer.clone());
        unfinished.sort_by_key(|(_, last)| {
            *self
                .ended_in_gap
                .get(&last.next_offset)
                .unwrap_or(&i64::MAX)
        });
        let (mut payload, mut batches) = (Vec::new(), Vec::new());
        for ((producer_id, last), offset) in unfinished.into_iter().zip(offsets) {
            self.unfinished.by_producer.remove(&producer_id);
            let (marker, position) = (last.marker(producer_id)?, payload.len());
            payload.extend(patched_header(&marker, offset, self.epoch).expect("a whole batch"));
            payload.extend_from_slice(&marker[HEADER_BYTES..]);
            batches.push(batch_summary(
                &BatchHeader::parse(&payload[position..]).map_err(RemoteError::failed)?,
            ));
        }
        Ok(summarize(batches).map(|records| {
            (
                Entry {
                    records,
                    ..Entry::default()
                },
                payload.into(),
            )
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::UnfinishedTransaction;
    use proptest::prelude::*;

    /// Where a batch's attributes have the control bit.
    const CONTROL: (usize, u8) = (22, 0x20);

    /// One batch of a transaction, or its marker.
    fn block(offset: i64, producer: i64, is_marker: bool, is_aborted: bool) -> Block {
        let marker = UnfinishedTransaction {
            is_aborted,
            ..Default::default()
        }
        .marker(producer)
        .unwrap();
        let mut bytes = [
            &patched_header(&marker, offset, 0).unwrap()[..],
            &marker[HEADER_BYTES..],
        ]
        .concat();
        let records = batch_summary(&BatchHeader::parse(&bytes).unwrap());
        if !is_marker {
            bytes[CONTROL.0] ^= CONTROL.1;
            if is_aborted {
                bytes.extend([producer, offset].map(i64::to_be_bytes).concat());
            }
        }
        (
            Entry {
                records,
                ..Entry::default()
            },
            bytes.into(),
        )
    }

    proptest! {
        #[test]
        fn the_next_marker_of_each_intact_batch_has_its_outcome(steps in prop::collection::vec((0..4_usize, any::<[bool; 2]>(), prop::bool::weighted(0.2)), 1..40)) {
            let (mut aborts, mut blocks, mut intact) = ([false, true, false, true], Vec::new(), 0);
            for (offset, (producer, [is_marker, next_aborts], is_lost)) in (0..).zip(steps) {
                let (entry, payload) = block(offset, producer as i64, is_marker, aborts[producer]);
                blocks.push((entry, if is_lost { Err(RemoteError::Missing(String::new())) } else { Ok(payload) }));
                intact += usize::from(!is_lost && !is_marker);
                if is_marker {
                    aborts[producer] = next_aborts;
                }
            }
            let (mut repair, mut copy) = (MarkerRepair::default(), Manifest::default());
            copy.remote.end = blocks.len() as i64;
            let mut repaired = blocks.iter().find_map(|_| {
                repair.restart(0);
                repair.add(blocks.clone(), copy.remote.end).ok()
            }).expect("a pass succeeds");
            repaired.extend(repair.finish(&copy).unwrap());
            let batches: Vec<_> = repaired.into_iter().flat_map(|(block, payload)| decode_block(&block, payload)).map(Result::unwrap).collect();
            prop_assert!(batches.is_sorted_by(|a, b| a.header.base_offset < b.header.base_offset));
            let mut commits = [None; 4];
            for batch in batches.iter().rev() {
                let outcome = &mut commits[batch.header.producer_id as usize];
                if batch.header.attributes.is_control() {
                    *outcome = Marker::read(&batch.bytes).map(|marker| marker.commits);
                } else {
                    prop_assert_eq!(*outcome, Some(!batch.is_aborted));
                    intact -= 1;
                }
            }
            prop_assert_eq!(intact, 0);
        }
    }
}
