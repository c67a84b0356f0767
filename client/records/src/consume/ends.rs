//! The offset at which reading stops in each partition.

use std::collections::BTreeMap;
use std::time::Duration;

use logctl_common::failure::Failure;
use logd_client_core::{Client, ConsumedRecord};
use logd_client_tools::inspect::times;

use super::last::{Counting, starts_of_last};
use super::offset::Begin;
use super::open_transactions::TransactionWait;
use super::source::{self, Key, Source};

/// The options that determine where reading stops.
#[derive(Clone, Copy, Debug)]
pub struct Until {
    pub at: Option<Begin>,
    /// Stop no later than at the current end offsets.
    pub end: bool,
    pub counting: Counting,
    /// How long to wait for open transactions that began before a stop offset.
    pub transaction_timeout: Duration,
}

#[derive(Debug, Default)]
pub struct Ends {
    /// The offset after the last record to read. Complete once `is_known` is set.
    at: BTreeMap<Key, i64>,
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

impl Ends {
    /// `now` is in milliseconds since 1970.
    pub async fn find(
        client: &Client,
        partitions: &[Key],
        until: Until,
        now: i64,
    ) -> Result<Ends, Failure> {
        let mut ends = Ends {
            is_exact: until.at.is_some(),
            ..Ends::default()
        };
        ends.time = until.at.and_then(Begin::time);
        let is_over = ends.time.is_some_and(|time| time <= now);
        let (starts, last) = source::bounds(client, partitions).await?;
        let counted = match until.at {
            Some(Begin::Last(count)) => {
                starts_of_last(client, (&starts, &last), count, until.counting).await?
            }
            _ => BTreeMap::new(),
        };
        for key in partitions {
            let (start, end) = (
                starts.get(key).copied().unwrap_or(0),
                last.get(key).copied().unwrap_or(0),
            );
            let wanted = match until.at {
                // The offset may be in the future, in which case the command waits for it.
                Some(Begin::At(offset)) => {
                    times::check_offset(offset, end).map_err(Failure::usage)?;
                    Some(offset)
                }
                Some(Begin::Start) => Some(start),
                Some(Begin::Last(_)) => Some(counted.get(key).copied().unwrap_or(start)),
                Some(Begin::End) => Some(end),
                Some(Begin::Time(_)) => is_over.then_some(end),
                None => None,
            };
            let wanted = match (wanted, until.end) {
                (wanted, true) => Some(wanted.unwrap_or(end).min(end)),
                (wanted, false) => wanted,
            };
            ends.at.extend(wanted.map(|wanted| (key.clone(), wanted)));
        }
        ends.is_known = until.end || is_over || (until.at.is_some() && ends.time.is_none());
        let is_written = |(key, at): (&Key, &i64)| *at <= last.get(key).copied().unwrap_or(0);
        if until.counting.committed && ends.is_known && ends.at.iter().all(is_written) {
            ends.wait = Some(TransactionWait::start(until.transaction_timeout));
        }
        Ok(ends)
    }

    /// Whether a lack of records before the stop offsets means that transactions are open.
    pub fn await_transactions(&self) -> bool {
        self.wait.is_some()
    }

    /// Fails if open transactions have blocked all that is left to read for too long.
    pub async fn check_transactions(
        &mut self,
        client: &Client,
        source: &Source,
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
    pub fn are_reached(&self, source: &Source) -> bool {
        self.is_known && source.is_behind(&self.at)
    }

    /// Removes the records at or after the stop offset. All `records` must be from one partition,
    /// which is returned if it has reached that offset.
    pub fn cut(&self, records: &mut Vec<ConsumedRecord>) -> Option<Key> {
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
    fn nothing_behind_an_end_comes_out() {
        let key = ("orders".to_owned(), 0);
        let mut ends = Ends {
            at: BTreeMap::from([(key.clone(), 2)]),
            is_exact: true,
            ..Ends::default()
        };
        let mut seen = records(&[1, 2, 3, 4]);
        assert_eq!(ends.cut(&mut seen), Some(key));
        assert_eq!(seen.len(), 2);
        assert_eq!(ends.cut(&mut seen), None, "more may come before the end");
        // A newer record ends nothing, because an older one may follow.
        ends = Ends {
            time: Some(10),
            is_exact: true,
            ..Ends::default()
        };
        let mut seen = records(&[8, 10, 9]);
        assert_eq!(ends.cut(&mut seen), None);
        assert_eq!(seen.len(), 3);
        assert!(ends.are_due(10) && !ends.are_due(9));
    }
}
