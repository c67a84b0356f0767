//! Checks that a reader saw every acknowledged record once, intact, and in its producer's order within each partition.
//!
//! A record whose send failed may be present or absent. The state is one bit per record.

use super::payload::Stamp;
use anyhow::{Result, bail, ensure};
use fixedbitset::FixedBitSet;
use std::collections::HashMap;

/// A set of records, identified by producer and sequence.
#[derive(Default)]
pub struct RecordSet(Vec<FixedBitSet>);

impl RecordSet {
    /// Returns whether the record is new.
    pub fn insert(&mut self, producer: usize, sequence: usize) -> bool {
        if self.0.len() <= producer {
            self.0.resize_with(producer + 1, FixedBitSet::new);
        }
        let sequences = &mut self.0[producer];
        sequences.grow((sequence + 1).next_power_of_two());
        !sequences.put(sequence)
    }

    pub fn count_missing_from(&self, other: &RecordSet) -> usize {
        let none = FixedBitSet::new();
        let producers = self.0.iter().enumerate();
        producers
            .map(|(id, own)| own.difference_count(other.0.get(id).unwrap_or(&none)))
            .sum()
    }
}

struct PartitionState {
    next_offset: i64,
    last_sequences: HashMap<usize, usize>,
}

/// Partitions are numbered consecutively across the trial's topics.
pub struct Verifier {
    partitions: Vec<PartitionState>,
    seen: RecordSet,
    records: u64,
}

impl Verifier {
    pub fn new(partitions: usize) -> Self {
        Self::starting_at(&vec![0; partitions])
    }

    pub fn starting_at(offsets: &[i64]) -> Self {
        let state = |&next_offset| PartitionState {
            next_offset,
            last_sequences: HashMap::new(),
        };
        Self {
            partitions: offsets.iter().map(state).collect(),
            seen: RecordSet::default(),
            records: 0,
        }
    }

    /// Checks one record; `stamp` is `None` if it could not be decoded.
    ///
    /// Returns the stamp, unless the record is a redelivery of an earlier offset, which is normal after a rebalance.
    pub fn observe(
        &mut self,
        partition: usize,
        offset: i64,
        stamp: Option<Stamp>,
    ) -> Result<Option<Stamp>> {
        let violation = |kind| {
            format!(
                "verification failed: {kind} record in partition {partition} at offset {offset}"
            )
        };
        let (
            Some(Stamp {
                producer, sequence, ..
            }),
            Some(state),
        ) = (stamp, self.partitions.get_mut(partition))
        else {
            bail!(violation("corrupt"));
        };
        let is_new = self.seen.insert(producer, sequence);
        if offset < state.next_offset {
            ensure!(!is_new, violation("reordered"));
            return Ok(None);
        }
        ensure!(is_new, violation("duplicated"));
        let previous = state.last_sequences.insert(producer, sequence);
        ensure!(previous < Some(sequence), violation("reordered"));
        state.next_offset = offset + 1;
        self.records += 1;
        Ok(stamp)
    }

    pub fn next_offset(&self, partition: usize) -> i64 {
        self.partitions[partition].next_offset
    }

    pub fn records(&self) -> u64 {
        self.records
    }

    /// How many offsets below `end_offsets` have not been read yet.
    pub fn lag(&self, end_offsets: &[i64]) -> u64 {
        let partitions = self.partitions.iter().zip(end_offsets);
        partitions
            .map(|(state, end)| (end - state.next_offset).max(0) as u64)
            .sum()
    }

    /// Checks for loss, once all partitions have been read to their end.
    pub fn check_complete(&self, acknowledged: &RecordSet) -> Result<()> {
        let lost = acknowledged.count_missing_from(&self.seen);
        ensure!(
            lost == 0,
            "verification failed: lost {lost} of the acknowledged records"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads (partition, offset, sequence) triples after sequences 0 and 1 were acknowledged.
    fn verify(records: &[(usize, i64, usize)]) -> Result<()> {
        let mut acknowledged = RecordSet::default();
        acknowledged.insert(7, 0);
        acknowledged.insert(7, 1);
        let mut verifier = Verifier::new(2);
        for &(partition, offset, sequence) in records {
            let stamp = Stamp {
                producer: 7,
                sequence,
                intended: Default::default(),
            };
            verifier.observe(partition, offset, Some(stamp))?;
        }
        verifier.check_complete(&acknowledged)
    }

    #[test]
    fn interleaving_redelivery_and_unacknowledged_records_pass() {
        verify(&[(1, 0, 1), (0, 0, 0)]).unwrap();
        verify(&[(0, 0, 0), (0, 0, 0), (0, 1, 1)]).unwrap();
        verify(&[(0, 0, 0), (0, 1, 1), (0, 2, 2)]).unwrap();
    }

    #[test]
    fn loss_duplicates_reordering_and_corruption_fail() {
        for (outcome, expected) in [
            (verify(&[]), "lost 2"),
            (verify(&[(0, 0, 0)]), "lost 1"),
            (verify(&[(0, 0, 0), (0, 1, 2)]), "lost 1"),
            (verify(&[(0, 0, 0), (0, 1, 0)]), "duplicated"),
            (verify(&[(0, 0, 0), (1, 0, 0)]), "duplicated"),
            (verify(&[(0, 0, 1), (0, 1, 0)]), "reordered"),
            (verify(&[(0, 1, 1), (0, 0, 0)]), "reordered"),
            (Verifier::new(1).observe(0, 0, None).map(drop), "corrupt"),
        ] {
            let error = outcome.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
