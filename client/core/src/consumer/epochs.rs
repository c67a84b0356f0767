//! The leader epochs of a partition's fetched records, by which a truncated log is detected (KIP-320). Pure.

use std::collections::VecDeque;

/// Offsets before this many changes of the leader are committed without an epoch.
const EPOCHS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct LeaderEpochs {
    /// The first offset of each epoch, ascending. A negative epoch is unknown.
    starts: VecDeque<(i64, i32)>,
    /// The epoch of the latest leader whose log is known to reach the fetch position.
    pub validated_in: Option<i32>,
}

impl LeaderEpochs {
    pub fn push(&mut self, offset: i64, epoch: i32) {
        if self.starts.back().is_none_or(|(_, last)| *last != epoch) {
            self.starts.push_back((offset, epoch));
        }
        if self.starts.len() > EPOCHS_MAX {
            self.starts.pop_front();
        }
    }

    /// The epoch of the record before `offset`, which must not lie beyond the fetch position.
    pub fn before(&self, offset: i64) -> Option<i32> {
        let (_, epoch) = self.starts.iter().rfind(|(start, _)| *start < offset)?;
        Some(*epoch).filter(|epoch| *epoch >= 0)
    }

    /// The epoch whose end the leader of the epoch `current` must report before it serves `offset`, if any.
    pub fn to_validate(&self, offset: i64, current: i32) -> Option<i32> {
        if current < 0 || self.validated_in == Some(current) {
            return None;
        }
        let epoch = self.before(offset).or(self.validated_in);
        epoch.filter(|epoch| *epoch >= 0 && *epoch != current)
    }

    pub fn truncate(&mut self, end: i64) {
        self.starts.retain(|(start, _)| *start < end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_has_the_epoch_of_the_record_before_it() {
        let mut epochs = LeaderEpochs::default();
        for (offset, epoch) in [(5, 1), (8, 1), (10, 3)] {
            epochs.push(offset, epoch);
        }
        assert_eq!(
            [5, 6, 10, 11].map(|at| epochs.before(at)),
            [None, Some(1), Some(1), Some(3)]
        );
        assert_eq!(
            [-1, 3, 4].map(|now| epochs.to_validate(11, now)),
            [None, None, Some(3)]
        );
    }

    #[test]
    fn a_position_without_records_is_validated_by_its_last_leader() {
        let mut epochs = LeaderEpochs::default();
        assert_eq!(epochs.to_validate(9, 2), None);
        epochs.validated_in = Some(2);
        assert_eq!(
            [2, 3].map(|now| epochs.to_validate(9, now)),
            [None, Some(2)]
        );
    }
}
