//! Finds where the last N records of a partition begin.
//!
//! Transaction markers, aborted records and compaction make that more than N offsets before the end, so the records are
//! counted in windows that grow towards the start of the log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use logd_client_core::error::AdminError;
use logd_client_core::inspect::records::FetchedBatches;
use logd_client_core::{Admin, TopicInfo};

use super::scanner::{Scanner, scan};

/// Offsets in the first window, at least. A fetch returns more than a few records anyway.
const WINDOW_OFFSETS_MIN: i64 = 64;

/// For each partition in `logs`, an offset that `count` records follow within its range, or the
/// start of that range if it has fewer. With `read_committed`, a range must not exceed the last
/// stable offset.
///
/// # Errors
/// If a partition cannot be read for `timeout`.
pub fn starts<'a>(
    admin: &'a Admin,
    topic: &'a TopicInfo,
    logs: BTreeMap<i32, Range<i64>>,
    count: i64,
    read_committed: bool,
    timeout: Duration,
) -> BoxFuture<'a, Result<BTreeMap<i32, i64>, AdminError>> {
    let searches = logs.into_iter();
    let searches = searches.map(|(partition, log)| (partition, Search::new(log, count)));
    let searches = Searches(searches.collect());
    Box::pin(async move {
        let searches = scan(admin, topic, read_committed, searches, timeout).await?;
        let found = searches.0.into_iter();
        Ok(found
            .filter_map(|(partition, search)| Some((partition, search.found?)))
            .collect())
    })
}

struct Searches(BTreeMap<i32, Search>);

impl Scanner for Searches {
    fn positions(&self) -> Vec<(i32, i64)> {
        let open = self.0.iter().filter(|(_, search)| search.found.is_none());
        open.map(|(partition, search)| (*partition, search.next))
            .collect()
    }

    fn process(&mut self, partition: i32, batches: FetchedBatches) -> bool {
        self.0.get_mut(&partition).is_some_and(|search| {
            let (from, end) = (search.next, search.window.end);
            let next = batches.visit_offsets(end, &mut |records| search.on_records(records));
            search.advance(next);
            next > from
        })
    }
}

/// The search in one partition. Pure, and of constant size: a window with too many records is read a second time.
#[derive(Debug)]
struct Search {
    log_start: i64,
    /// The records that are needed before the end of the window.
    needed: i64,
    window: Range<i64>,
    /// The window has been read up to this offset, and had `seen` records there.
    next: i64,
    seen: i64,
    /// During the second reading, the number of records to pass over.
    surplus: Option<i64>,
    found: Option<i64>,
}

impl Search {
    fn new(log: Range<i64>, count: i64) -> Search {
        let size = count.saturating_mul(2).max(WINDOW_OFFSETS_MIN);
        let start = log.end.saturating_sub(size).max(log.start);
        Search {
            log_start: log.start,
            needed: count,
            window: start..log.end,
            next: start,
            seen: 0,
            surplus: None,
            found: match count {
                0 => Some(log.end),
                _ => (count >= log.end - log.start).then_some(log.start),
            },
        }
    }

    /// Each of these offsets has a record.
    fn on_records(&mut self, records: Range<i64>) {
        let before = self.seen;
        self.seen += records.end - records.start;
        if let Some(surplus) = self.surplus
            && (before..self.seen).contains(&surplus)
        {
            self.found = Some(records.start + (surplus - before));
        }
    }

    /// All records before `next` have been passed to [`on_records`](Self::on_records).
    fn advance(&mut self, next: i64) {
        self.next = next;
        if self.found.is_some() || next < self.window.end {
            return;
        }
        let Range { start, end } = self.window;
        if self.seen > self.needed {
            self.surplus = Some(self.seen - self.needed);
        } else if self.seen == self.needed || start == self.log_start {
            self.found = Some(start);
        } else {
            // Compaction can also have removed the surplus since the first reading.
            self.surplus = None;
            self.needed -= self.seen;
            let size = (end - start).saturating_mul(2);
            self.window = start.saturating_sub(size).max(self.log_start)..start;
        }
        (self.next, self.seen) = (self.window.start, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_records_are_found_however_sparse_the_log_is() {
        for (every, fetch_offsets) in [(1, 1), (1, 5000), (2, 7), (150, 40), (5000, 999)] {
            let records = Vec::from_iter((10..3000).filter(|offset| offset % every == 0));
            for count in [0, 1, 2, 19, 64, 1495, 2989, 2990, i64::MAX] {
                let mut search = Search::new(10..3000, count);
                while search.found.is_none() {
                    let read = search.next..search.window.end.min(search.next + fetch_offsets);
                    for offset in records.iter().filter(|offset| read.contains(offset)) {
                        search.on_records(*offset..offset + 1);
                    }
                    search.advance(read.end);
                }
                let following = records.iter().filter(|at| Some(**at) >= search.found);
                let expected = records.len().min(count as usize);
                assert_eq!(
                    following.count(),
                    expected,
                    "{every} {fetch_offsets} {count}"
                );
            }
        }
    }
}
