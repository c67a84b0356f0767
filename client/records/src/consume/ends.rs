//! Where reading ends, partition by partition.

use std::collections::BTreeMap;

use logctl_common::failure::Failure;
use logd_client_core::{Client, ConsumedRecord};

use super::offset::Begin;
use super::source::{self, Key, Source};

/// What options say about the end.
#[derive(Clone, Copy, Debug)]
pub struct Until {
    pub at: Option<Begin>,
    /// At the end of now, at the latest.
    pub end: bool,
    /// Open transactions that began before an end are waited for.
    pub committed: bool,
}

impl Until {
    /// Whether whoever waits for records below the end of now waits for open transactions.
    pub fn is_held_up(self) -> bool {
        self.committed && (self.end || matches!(self.at, Some(Begin::End)))
    }
}

#[derive(Debug, Default)]
pub struct Ends {
    /// Behind the last record wanted. Complete once `is_known`.
    at: BTreeMap<Key, i64>,
    is_known: bool,
    /// Records from this time on are not wanted, and none comes before it once this time is over.
    time: Option<i64>,
    /// Nothing behind an end may be printed.
    is_exact: bool,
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
        ends.time = match until.at {
            Some(Begin::Time(time)) => Some(time),
            _ => None,
        };
        let is_over = ends.time.is_some_and(|time| time <= now);
        let (starts, last) = source::bounds(client, partitions).await?;
        for key in partitions {
            let (start, end) = (
                starts.get(key).copied().unwrap_or(0),
                last.get(key).copied().unwrap_or(0),
            );
            let wanted = match until.at {
                // It may lie ahead: then it is worth waiting for.
                Some(Begin::At(offset)) => Some(offset),
                Some(Begin::Start) => Some(start),
                Some(Begin::Last(count)) => Some(end.saturating_sub(count).max(start)),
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
        Ok(ends)
    }

    /// Whether it is time to find out where a time that lay ahead has come to lie.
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

    /// Takes out what lies behind the end. Says whether the partition, of which all of them are,
    /// has come there.
    pub fn cut(&self, records: &mut Vec<ConsumedRecord>) -> Option<Key> {
        let first = records.first().filter(|_| self.is_exact)?;
        let key = (first.topic.to_string(), first.partition);
        let end = self.at.get(&key).copied().unwrap_or(i64::MAX);
        let time = self.time.unwrap_or(i64::MAX);
        let is_behind = |record: &ConsumedRecord| record.offset >= end || record.timestamp >= time;
        let at = records.iter().position(is_behind)?;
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
        assert_eq!(ends.cut(&mut seen), Some(key.clone()));
        assert_eq!(seen.len(), 2);
        assert_eq!(ends.cut(&mut seen), None, "more may come before the end");
        // The first late record ends it, also if an earlier time follows.
        ends = Ends {
            time: Some(10),
            is_exact: true,
            ..Ends::default()
        };
        let mut seen = records(&[8, 10, 9]);
        assert_eq!(ends.cut(&mut seen), Some(key));
        assert_eq!(seen.len(), 1);
        assert!(ends.are_due(10) && !ends.are_due(9));
    }
}
