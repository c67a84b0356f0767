//! Decides what a scan fetches next, and merges the partitions' records into one page by timestamp. Pure.
//!
//! A log can only be read forwards, so a scan for the newest records reads windows that move towards the log's start.
//! Whenever a scan stops, its cursors resume it without losing or repeating a record.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};

const WINDOW_OFFSETS_MAX: i64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    NewestFirst,
    OldestFirst,
}

#[derive(Debug)]
struct Match<T> {
    offset: i64,
    timestamp: i64,
    item: T,
}

/// The offsets from `start` to the end of the unread range, of which those before `next` have been read.
#[derive(Debug)]
struct Window<T> {
    start: i64,
    next: i64,
    fetches: usize,
    matches: VecDeque<Match<T>>,
}

#[derive(Debug)]
pub(super) struct PartitionScan<T> {
    pub partition: i32,
    order: Order,
    unread: Range<i64>,
    /// In the page's order.
    matches: VecDeque<Match<T>>,
    /// How many matches one read keeps. It grows only for partitions that contribute to the page.
    matches_max: usize,
    window: Option<Window<T>>,
    window_offsets: i64,
    /// The factor by which the next window grows, if this one takes only one fetch.
    growth: i64,
    has_failed: bool,
}

impl<T> PartitionScan<T> {
    /// `share` is the number of records that the partition is expected to contribute.
    pub fn new(partition: i32, unread: Range<i64>, order: Order, share: usize) -> Self {
        PartitionScan {
            partition,
            order,
            unread,
            matches: VecDeque::new(),
            matches_max: share.max(1),
            window: None,
            window_offsets: i64::try_from(share).unwrap_or(1).max(1),
            growth: 4,
            has_failed: false,
        }
    }

    pub fn needs_fetch(&self) -> bool {
        self.matches.is_empty() && !self.unread.is_empty() && !self.has_failed
    }

    /// The offsets to read now.
    pub fn next_read(&mut self) -> Range<i64> {
        if self.order == Order::OldestFirst {
            return self.unread.clone();
        }
        let start = self.unread.start.max(self.unread.end - self.window_offsets);
        let window = self.window.get_or_insert_with(|| Window {
            start,
            next: start,
            fetches: 0,
            matches: VecDeque::new(),
        });
        window.next..self.unread.end
    }

    /// Adds a matching record of the current read. Breaks when the read should end.
    pub fn offer(&mut self, offset: i64, timestamp: i64, item: T) -> ControlFlow<()> {
        let found = Match {
            offset,
            timestamp,
            item,
        };
        if let Some(window) = &mut self.window {
            window.matches.push_front(found);
            if window.matches.len() > self.matches_max {
                let dropped = window.matches.pop_back();
                window.start = dropped.map_or(window.start, |dropped| dropped.offset + 1);
            }
            return ControlFlow::Continue(());
        }
        self.matches.push_back(found);
        match self.matches.len() < self.matches_max {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    }

    /// Ends the current read before `next`. Returns how many offsets that has settled.
    pub fn advance(&mut self, next: i64) -> i64 {
        let before = self.unread.end - self.unread.start;
        match self.window.take() {
            None => self.unread.start = next,
            Some(window) if next >= self.unread.end => {
                let settled = self.unread.end - window.start;
                let growth = if window.fetches > 0 { 1 } else { self.growth };
                self.window_offsets = settled.saturating_mul(growth).min(WINDOW_OFFSETS_MAX);
                self.unread.end = window.start;
                self.matches = window.matches;
            }
            Some(window) => {
                // With large records the window would take many fetches, so a smaller one replaces it.
                let read = next - window.next;
                let fetches = window.fetches + usize::from(read > 0);
                match read > 0 && self.unread.end - next > read.saturating_mul(2) {
                    true => (self.window_offsets, self.growth) = (read, 2),
                    false => {
                        self.window = Some(Window {
                            next,
                            fetches,
                            ..window
                        })
                    }
                }
            }
        }
        if self.matches.len() >= self.matches_max {
            self.matches_max *= 2;
        }
        before - (self.unread.end - self.unread.start)
    }

    pub fn fail(&mut self) {
        self.has_failed = true;
    }

    /// The offsets that are not on the page.
    pub fn remaining(&self) -> Range<i64> {
        match (self.matches.front(), self.order) {
            (None, _) => self.unread.clone(),
            (Some(next), Order::NewestFirst) => self.unread.start..next.offset + 1,
            (Some(next), Order::OldestFirst) => next.offset..self.unread.end,
        }
    }
}

/// Moves records to `page` until it has `limit`. Unless the scan has stopped, also ends when a partition needs a fetch,
/// because its next record may be the one to come first.
pub(super) fn merge<T>(
    partitions: &mut [PartitionScan<T>],
    page: &mut Vec<T>,
    limit: usize,
    has_stopped: bool,
) {
    while page.len() < limit && (has_stopped || !partitions.iter().any(PartitionScan::needs_fetch))
    {
        let heads = partitions.iter_mut().filter_map(|scan| {
            let timestamp = i128::from(scan.matches.front()?.timestamp);
            match scan.order {
                Order::NewestFirst => Some((-timestamp, scan)),
                Order::OldestFirst => Some((timestamp, scan)),
            }
        });
        let first = heads.min_by_key(|(rank, _)| *rank);
        match first.and_then(|(_, scan)| scan.matches.pop_front()) {
            Some(found) => page.push(found.item),
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pages through three partitions of 200 offsets, in which every `sparse`th record matches. A record is its
    /// timestamp. A fetch returns `fetch_offsets`, and a scan stops after `rounds` once it has settled something.
    fn all_pages(order: Order, sparse: i64, fetch_offsets: i64, rounds: usize) -> Vec<i64> {
        let (mut unread, mut all) = (vec![0..200; 3], Vec::new());
        while unread.iter().any(|range| !range.is_empty()) {
            let scans = (0..)
                .zip(unread)
                .map(|(p, range)| PartitionScan::new(p, range, order, 4));
            let mut scans: Vec<_> = scans.collect();
            let (mut page, mut settled, mut round) = (Vec::new(), 0, 0);
            while page.len() < 10 && scans.iter().any(PartitionScan::needs_fetch) {
                for scan in scans.iter_mut().filter(|scan| scan.needs_fetch()) {
                    let read = scan.next_read();
                    let mut next = read.end.min(read.start + fetch_offsets);
                    for offset in (read.start..next).filter(|offset| offset % sparse == 0) {
                        let timestamp = offset * 3 + i64::from(scan.partition);
                        if scan.offer(offset, timestamp, timestamp).is_break() {
                            next = offset + 1;
                            break;
                        }
                    }
                    settled += scan.advance(next);
                }
                round += 1;
                let has_stopped = round >= rounds && settled > 0;
                merge(&mut scans, &mut page, 10, has_stopped);
                if has_stopped {
                    break;
                }
            }
            all.extend(page);
            unread = scans.iter().map(PartitionScan::remaining).collect();
        }
        all
    }

    #[test]
    fn pages_hold_every_match_once_and_in_order_unless_a_scan_stops() {
        for order in [Order::NewestFirst, Order::OldestFirst] {
            for (sparse, fetch_offsets) in [(1, 1), (1, 7), (1, 500), (13, 3), (13, 500), (199, 20)]
            {
                let mut expected: Vec<i64> = (0..600).filter(|t| t / 3 % sparse == 0).collect();
                let mut stopping = all_pages(order, sparse, fetch_offsets, 2);
                stopping.sort_unstable();
                assert_eq!(stopping, expected, "{order:?} {sparse} {fetch_offsets}");
                if order == Order::NewestFirst {
                    expected.reverse();
                }
                assert_eq!(
                    all_pages(order, sparse, fetch_offsets, usize::MAX),
                    expected
                );
            }
        }
    }
}
