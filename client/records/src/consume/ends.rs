//! The offset at which reading stops in each partition.

use std::collections::BTreeMap;
use std::time::Duration;

use logctl_common::failure::Failure;
use logd_client_core::{Client, ConsumedRecord};
use logd_client_tools::inspect::times;

use super::last::{ReadOptions, starts_of_last};
use super::offset::OffsetSpec;
use super::open_transactions::TransactionWait;
use super::source::{self, RecordSource, TopicPartition};

/// The options that determine where reading stops.
#[derive(Clone, Copy, Debug)]
pub struct StopCondition {
    pub at: Option<OffsetSpec>,
    /// Stop no later than at the current end offsets.
    pub end: bool,
    pub counting: ReadOptions,
    /// How long to wait for open transactions that began before a stop offset.
    pub transaction_timeout: Duration,
}

#[derive(Debug, Default)]
pub struct StopOffsets {
    /// The offset after the last record to read. Complete once `is_known` is set.
    at: BTreeMap<TopicPartition, i64>,
    is_known: bool,
    /// The stop time. Once it has passed, the partitions' end offsets become the stop offsets.
    /// Timestamps need not be in order, so a newer record does not show that all later ones are
    /// newer too.
    time: Option<i64>,
    /// Records at or after a stop offset must not be printed.
    is_exact: bool,
    /// Set if only committed records are read, and all records before the ends have been written.
    wait: Option<TransactionWait>,
}

impl StopOffsets {
    /// `now` is in milliseconds since 1970.
    pub async fn find(
        client: &Client,
        partitions: &[TopicPartition],
        until: StopCondition,
        now: i64,
    ) -> Result<StopOffsets, Failure> {
        let mut ends = StopOffsets {
            is_exact: until.at.is_some(),
            ..StopOffsets::default()
        };
        ends.time = until.at.and_then(OffsetSpec::time);
        let has_passed = ends.time.is_some_and(|time| time <= now);
        let (starts, last) = source::bounds(client, partitions).await?;
        let counted = match until.at {
            Some(OffsetSpec::Last(count)) => {
                starts_of_last(client, (&starts, &last), count, until.counting).await?
            }
            _ => BTreeMap::new(),
        };
        for key in partitions {
            let (start, end) = (
                starts.get(key).copied().unwrap_or(0),
                last.get(key).copied().unwrap_or(0),
            );
            let stop_offset = match until.at {
                // The offset may be in the future, in which case the command waits for it.
                Some(OffsetSpec::At(offset)) => {
                    times::check_offset(offset, end).map_err(Failure::usage)?;
                    Some(offset)
                }
                Some(OffsetSpec::Start) => Some(start),
                Some(OffsetSpec::Last(_)) => Some(counted.get(key).copied().unwrap_or(start)),
                Some(OffsetSpec::End) => Some(end),
                Some(OffsetSpec::Time(_)) => has_passed.then_some(end),
                None => None,
            };
            let stop_offset = match (stop_offset, until.end) {
                (stop_offset, true) => Some(stop_offset.unwrap_or(end).min(end)),
                (stop_offset, false) => stop_offset,
            };
            ends.at
                .extend(stop_offset.map(|stop_offset| (key.clone(), stop_offset)));
        }
        ends.is_known = until.end || has_passed || (until.at.is_some() && ends.time.is_none());
        let is_written =
            |(key, at): (&TopicPartition, &i64)| *at <= last.get(key).copied().unwrap_or(0);
        if until.counting.committed && ends.is_known && ends.at.iter().all(is_written) {
            ends.wait = Some(TransactionWait::start(until.transaction_timeout));
        }
        Ok(ends)
    }

    /// Whether a lack of records before the stop offsets means that transactions are open.
    pub fn awaits_transactions(&self) -> bool {
        self.wait.is_some()
    }

    /// Fails if open transactions have blocked all that is left to read for too long.
    pub async fn check_transactions(
        &mut self,
        client: &Client,
        source: &RecordSource,
    ) -> Result<(), Failure> {
        match &mut self.wait {
            Some(wait) => wait.check(client, source, &self.at).await,
            None => Ok(()),
        }
    }

    /// Whether a future stop time has now passed, so that the stop offsets can be fetched.
    pub fn are_due(&self, now: i64) -> bool {
        !self.is_known && self.time.is_some_and(|time| time <= now)
    }

    /// Whether the end offsets are fixed, so that partitions added later are out of scope.
    pub fn are_known(&self) -> bool {
        self.is_known
    }

    /// Whether nothing is left to read.
    pub fn are_reached(&self, source: &RecordSource) -> bool {
        self.is_known && source.has_reached(&self.at)
    }

    /// Removes the records at or after the stop offset. All `records` must be from one partition,
    /// which is returned if it has reached that offset.
    pub fn truncate_at_end(&self, records: &mut Vec<ConsumedRecord>) -> Option<TopicPartition> {
        let first = records.first().filter(|_| self.is_exact)?;
        let key = (first.topic.to_string(), first.partition);
        let end = self.at.get(&key).copied().unwrap_or(i64::MAX);
        let at = records.iter().position(|record| record.offset >= end)?;
        records.truncate(at);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(times: &[i64]) -> Vec<ConsumedRecord> {
        let record = |(offset, timestamp): (i64, &i64)| ConsumedRecord {
            topic: "orders".into(),
            partition: 0,
            offset,
            timestamp: *timestamp,
            key: None,
            value: None,
            headers: vec![],
        };
        (0..).zip(times).map(record).collect()
    }

    #[test]
    fn records_after_the_stop_offset_are_removed() {
        let key = ("orders".to_owned(), 0);
        let mut ends = StopOffsets {
            at: BTreeMap::from([(key.clone(), 2)]),
            is_exact: true,
            ..StopOffsets::default()
        };
        let mut seen = records(&[1, 2, 3, 4]);
        assert_eq!(ends.truncate_at_end(&mut seen), Some(key));
        assert_eq!(seen.len(), 2);
        assert_eq!(
            ends.truncate_at_end(&mut seen),
            None,
            "more may come before the end"
        );
        // A newer record ends nothing, because an older one may follow.
        ends = StopOffsets {
            time: Some(10),
            is_exact: true,
            ..StopOffsets::default()
        };
        let mut seen = records(&[8, 10, 9]);
        assert_eq!(ends.truncate_at_end(&mut seen), None);
        assert_eq!(seen.len(), 3);
        assert!(ends.are_due(10) && !ends.are_due(9));
    }
}
