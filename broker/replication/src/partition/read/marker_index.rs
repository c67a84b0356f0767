//! An in-memory index of a partition's transaction markers, filled on demand by `read_committed` fetches. Pure.
//!
//! The index answers one query: does a producer's first marker at or after an offset commit? Consecutive markers of a
//! producer with the same outcome share one entry, so the size follows the number of producers and aborts, not of
//! transactions.
//!
//! Only the committed log is indexed, so entries never become wrong, and an eviction only costs
//! another scan. [`Limits`] keeps the index under 2 MB per partition. `committed` reads the log.

use super::outcomes::StoredMarker;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

/// The most producers that one [`MarkerLookup`] should be given.
pub const LOOKUP_PRODUCERS_MAX: usize = 4_096;

#[derive(Debug, Clone, Copy)]
struct Limits {
    spans: usize,
    /// A span with this many entries is not extended, so that eviction frees a part of the index and not all of it.
    span_entries: usize,
    entries: usize,
    checkpoints: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            spans: 64,
            span_entries: 8_192,
            entries: 32_768,
            checkpoints: 2 * LOOKUP_PRODUCERS_MAX,
        }
    }
}

/// A range of offsets in which every marker is known.
#[derive(Debug)]
struct Span {
    offsets: Range<i64>,
    /// Whether a run of equal markers commits, by producer id and the offset of the run's last marker.
    runs: BTreeMap<(i64, i64), bool>,
}

impl Span {
    fn push(&mut self, marker: &StoredMarker) {
        let key = (marker.producer_id, marker.offset);
        let mut earlier = self.runs.range((marker.producer_id, i64::MIN)..key);
        if let Some((&previous, &commits)) = earlier.next_back()
            && commits == marker.commits
        {
            self.runs.remove(&previous);
        }
        self.runs.insert(key, marker.commits);
    }

    /// The last offset and the outcome of the run that contains the producer's first marker at or after `offset`.
    fn next_run(&self, producer_id: i64, offset: i64) -> Option<(i64, bool)> {
        let mut later = self
            .runs
            .range((producer_id, offset)..=(producer_id, i64::MAX));
        later.next().map(|(&(_, last), &commits)| (last, commits))
    }
}

/// The saved result of a long lookup for one producer. It holds from `from` up to the offset in its key.
#[derive(Debug, Clone, Copy)]
struct Checkpoint {
    from: i64,
    /// The outcome of the next marker; `None` if there is no marker before the offset in the key.
    commits: Option<bool>,
}

/// One pass over the log that finds the next marker of several producers.
#[derive(Debug)]
pub struct MarkerLookup {
    from: i64,
    /// No pending producer has a marker in `from..cursor`.
    cursor: i64,
    /// Unresolved producers, each with the offset that an earlier lookup reached.
    pending: HashMap<i64, i64>,
    /// By producer: the last offset for which the outcome holds, and the outcome.
    resolved: HashMap<i64, (i64, bool)>,
}

impl MarkerLookup {
    /// Whether the producer's transaction commits; `None` if its marker was not found.
    pub fn commits(&self, producer_id: i64) -> Option<bool> {
        self.resolved.get(&producer_id).map(|(_, commits)| *commits)
    }
}

#[derive(Debug, Default)]
pub struct MarkerIndex {
    /// Disjoint, the least recently used first.
    spans: Vec<Span>,
    /// By producer id and end offset. Checkpoints keep a lookup's progress when it crosses more entries than the spans hold.
    checkpoints: BTreeMap<(i64, i64), Checkpoint>,
    limits: Limits,
    /// Batches scanned for this index so far.
    #[cfg(test)]
    pub scanned_batches: usize,
}

impl MarkerIndex {
    /// Starts a lookup of the transactions that `producers` have open at offset `from`.
    pub fn start(&self, from: i64, producers: impl IntoIterator<Item = i64>) -> MarkerLookup {
        let (mut pending, mut resolved) = (HashMap::new(), HashMap::new());
        for id in producers {
            let saved = self.checkpoint(id, from);
            let (to, commits) = saved.map_or((from, None), |(to, saved)| (to, saved.commits));
            if let Some(commits) = commits {
                resolved.insert(id, (to, commits));
            } else {
                pending.insert(id, to);
            }
        }
        MarkerLookup {
            from,
            cursor: from,
            pending,
            resolved,
        }
    }

    /// Resolves as much of a lookup as the index can. Returns the next offsets below `limit` that must be scanned, if any.
    pub fn advance(&mut self, lookup: &mut MarkerLookup, limit: i64) -> Option<Range<i64>> {
        loop {
            let cursor = lookup.cursor.max(*lookup.pending.values().min()?);
            lookup.cursor = cursor;
            let Some(at) = self.span_at(cursor) else {
                return (cursor < limit).then(|| self.gap(cursor, limit));
            };
            let span = self.spans.remove(at);
            lookup.pending.retain(|&id, _| {
                let run = span.next_run(id, cursor);
                lookup.resolved.extend(run.map(|run| (id, run)));
                run.is_none()
            });
            lookup.cursor = span.offsets.end;
            self.spans.push(span);
        }
    }

    /// Records all markers from the start of the range that [`Self::advance`] returned up to offset `to`.
    pub fn record(&mut self, lookup: &mut MarkerLookup, markers: &[StoredMarker], to: i64) {
        for marker in markers {
            if lookup.pending.remove(&marker.producer_id).is_some() {
                let outcome = (marker.offset, marker.commits);
                lookup.resolved.insert(marker.producer_id, outcome);
            }
        }
        let mut from = std::mem::replace(&mut lookup.cursor, to);
        // A concurrent lookup may have indexed some of the range meanwhile.
        while from < to {
            from = match self.span_at(from) {
                Some(at) => self.spans[at].offsets.end,
                None => {
                    let gap = self.gap(from, to);
                    self.fill(&gap, markers);
                    gap.end
                }
            };
        }
        self.evict();
    }

    /// Saves a lookup's results and progress, so that they outlive the spans that it crossed.
    pub fn save(&mut self, lookup: &MarkerLookup) {
        let count = lookup.pending.len() + lookup.resolved.len();
        if self.checkpoints.len() + count > self.limits.checkpoints {
            self.checkpoints.clear();
        }
        let pending = lookup.pending.iter();
        let pending = pending.map(|(&id, &to)| (id, to.max(lookup.cursor), None));
        let resolved = lookup.resolved.iter();
        let resolved = resolved.map(|(&id, &(to, commits))| (id, to, Some(commits)));
        for (id, to, commits) in pending.chain(resolved) {
            let mut from = lookup.from;
            // An earlier checkpoint would hide this one. It is absorbed unless it already says more.
            if let Some((old_to, old)) = self.checkpoint(id, from) {
                if old.commits.is_some() || old_to > to {
                    continue;
                }
                from = old.from;
            }
            let covered = self.checkpoints.range((id, from)..(id, to));
            for key in covered.map(|(key, _)| *key).collect::<Vec<_>>() {
                self.checkpoints.remove(&key);
            }
            self.checkpoints
                .insert((id, to), Checkpoint { from, commits });
        }
    }

    /// The producer's checkpoint that holds at `offset`, with its end offset.
    fn checkpoint(&self, producer_id: i64, offset: i64) -> Option<(i64, Checkpoint)> {
        let later = (producer_id, offset)..=(producer_id, i64::MAX);
        let (&(_, to), &checkpoint) = self.checkpoints.range(later).next()?;
        (checkpoint.from <= offset).then_some((to, checkpoint))
    }

    fn span_at(&self, offset: i64) -> Option<usize> {
        self.spans
            .iter()
            .position(|span| span.offsets.contains(&offset))
    }

    /// The offsets from `from`, which is in no span, up to the next span or to `limit`.
    fn gap(&self, from: i64, limit: i64) -> Range<i64> {
        let starts = self.spans.iter().map(|span| span.offsets.start);
        from..starts.filter(|start| *start > from).fold(limit, i64::min)
    }

    fn fill(&mut self, gap: &Range<i64>, markers: &[StoredMarker]) {
        let extendable = |span: &Span| {
            span.offsets.end == gap.start && span.runs.len() < self.limits.span_entries
        };
        let mut span = match self.spans.iter().position(extendable) {
            Some(at) => self.spans.remove(at),
            None => Span {
                offsets: gap.clone(),
                runs: BTreeMap::new(),
            },
        };
        span.offsets.end = gap.end;
        for marker in markers.iter().filter(|marker| gap.contains(&marker.offset)) {
            span.push(marker);
        }
        self.spans.push(span);
    }

    fn entries(&self) -> usize {
        self.spans.iter().map(|span| span.runs.len()).sum()
    }

    fn evict(&mut self) {
        while self.entries() > self.limits.entries {
            self.spans.remove(0);
        }
        // The shortest span of the older half goes: a fast reader's many short spans must not displace a slow reader's long one.
        while self.spans.len() > self.limits.spans {
            let length = |at: &usize| self.spans[*at].offsets.end - self.spans[*at].offsets.start;
            let shortest = (0..self.spans.len() / 2).min_by_key(length);
            self.spans.remove(shortest.unwrap_or(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const TINY: Limits = Limits {
        spans: 4,
        span_entries: 4,
        entries: 12,
        checkpoints: 12,
    };

    /// An index over a log that has a marker at every offset.
    struct Fixture {
        log: Vec<StoredMarker>,
        index: MarkerIndex,
    }

    impl Fixture {
        fn new(limits: Limits, markers: impl IntoIterator<Item = (i64, bool)>) -> Self {
            let log = (0..).zip(markers);
            let log = log.map(|(offset, (producer_id, commits))| StoredMarker {
                offset,
                producer_id,
                commits,
            });
            Self {
                log: log.collect(),
                index: MarkerIndex {
                    limits,
                    ..MarkerIndex::default()
                },
            }
        }

        fn advance(&mut self, lookup: &mut MarkerLookup) -> Option<Range<i64>> {
            self.index.advance(lookup, self.log.len() as i64)
        }

        fn scan(&mut self, lookup: &mut MarkerLookup, gap: Range<i64>, step: i64) {
            let to = gap.end.min(gap.start + step);
            let markers = &self.log[gap.start as usize..to as usize];
            self.index.scanned_batches += markers.len();
            self.index.record(lookup, markers, to);
        }

        /// Looks up one producer with a budget of `steps` scans of 10 batches.
        fn find(&mut self, from: i64, producer_id: i64, steps: usize) -> Option<bool> {
            let mut lookup = self.index.start(from, [producer_id]);
            for _ in 0..steps {
                let Some(gap) = self.advance(&mut lookup) else {
                    break;
                };
                self.scan(&mut lookup, gap, 10);
            }
            self.index.save(&lookup);
            lookup.commits(producer_id)
        }
    }

    #[test]
    fn long_transactions_share_one_scan_of_more_markers_than_the_index_has_entries() {
        let short = (0..100_000).map(|n| (1_000 + n % 200, true));
        let long = (0..300).map(|id| (id, id % 2 == 0));
        let mut fixture = Fixture::new(Limits::default(), short.chain(long));
        for id in 0..300 {
            assert_eq!(fixture.find(id * 100, id, usize::MAX), Some(id % 2 == 0));
        }
        assert_eq!(fixture.index.scanned_batches, fixture.log.len());
        assert_eq!(fixture.index.entries(), 500);
    }

    #[test]
    fn distant_readers_of_one_producer_keep_their_progress_when_the_index_overflows() {
        let markers = (1..=3_000).map(|n| (n % 1_000, n != 2_000));
        let mut fixture = Fixture::new(TINY, markers);
        for round in 0..20 {
            let found = [0, 1_000, 2_000].map(|from| fixture.find(from + round, 0, 10));
            assert_eq!(
                found,
                [true, false, true].map(|commits| (round >= 9).then_some(commits))
            );
        }
        assert_eq!(fixture.index.scanned_batches, 3_000);
    }

    #[test]
    fn short_spans_do_not_displace_a_long_one() {
        let markers = (0..10_000).map(|n| (if n == 998 || n == 999 { n } else { 0 }, true));
        let mut fixture = Fixture::new(Limits::default(), markers);
        fixture.find(0, 998, usize::MAX);
        for from in (2_000..10_000).step_by(20) {
            fixture.find(from, 0, usize::MAX);
        }
        let before = fixture.index.scanned_batches;
        assert_eq!(fixture.find(5, 999, usize::MAX), Some(true));
        assert_eq!(fixture.index.scanned_batches, before);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn interleaved_lookups_agree_with_the_log_within_the_limits(
            markers in prop::collection::vec((0..8_i64, any::<bool>()), 60),
            turns in prop::collection::vec((0..3_usize, 0..60_i64, 0..8_i64, 0..6_i64), 300),
        ) {
            let mut fixture = Fixture::new(TINY, markers);
            let mut readers = [None, None, None];
            for (reader, from, id, step) in turns {
                let mut lookup = match readers[reader].take() {
                    Some((mut lookup, gap)) if step > 0 => {
                        fixture.scan(&mut lookup, gap, step);
                        lookup
                    }
                    Some((unfinished, _)) => {
                        fixture.index.save(&unfinished);
                        continue;
                    }
                    None => fixture.index.start(from, [id, id + 1]),
                };
                if let Some(gap) = fixture.advance(&mut lookup) {
                    readers[reader] = Some((lookup, gap));
                    continue;
                }
                for &id in lookup.pending.keys().chain(lookup.resolved.keys()) {
                    let next = fixture.log[lookup.from as usize..].iter().find(|m| m.producer_id == id);
                    prop_assert_eq!(lookup.commits(id), next.map(|m| m.commits));
                }
                let index = &mut fixture.index;
                index.save(&lookup);
                prop_assert!(index.spans.len() <= TINY.spans && index.entries() <= TINY.entries);
                prop_assert!(index.checkpoints.len() <= TINY.checkpoints);
            }
        }
    }
}
