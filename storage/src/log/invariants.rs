//! The invariants of a log's [`LogState`]. Only builds with debug assertions have this module.
//!
//! No argument of a public method and no damaged file can break them, so a failure is a bug in this crate. That is why
//! terms need not rise, and why the base is ordered by index only: the owner supplies a snapshot's offsets.

use super::state::{LogState, Segment, TermStart};

/// Asserts a fact, and names the log if it is false.
macro_rules! invariant {
    ($state:expr, $fact:expr, $sentence:literal) => {
        assert!($fact, "{}: {}", $sentence, $state.summary())
    };
}

impl LogState {
    /// Checks the ends of the log, where appends, commits and evictions change it. Takes logarithmic time.
    pub fn check_invariants(&self) {
        self.check_bounds();
        self.check_segments(last_two(&self.segments));
        self.check_terms(last_two(&self.terms));
        self.check_tail();
    }

    /// Also checks every segment and term, after a change that can reach any of them.
    pub fn check_all_invariants(&self) {
        self.check_invariants();
        self.check_segments(&self.segments);
        self.check_terms(&self.terms);
        self.check_base();
    }

    fn check_bounds(&self) {
        let (first, last) = (self.first_index(), self.last.map(|id| id.index));
        invariant!(
            self,
            self.durable.is_none_or(|durable| {
                Some(durable.index) <= last
                    && (durable.index < first || durable.term == self.term_of(durable.index))
            }),
            "the durable entry is not a truncated one"
        );
        let (Some(oldest), Some(newest)) = (self.segments.first(), self.segments.last()) else {
            return invariant!(
                self,
                self.last == self.purged
                    && self.start_offset == self.end_offset
                    && self.tail.is_empty()
                    && self.control.is_empty(),
                "a Raft log without segments is empty"
            );
        };
        invariant!(
            self,
            first <= oldest.last.index
                && (oldest.file.base_offset..=oldest.next_offset).contains(&self.start_offset),
            "the Raft log starts in its first segment"
        );
        invariant!(
            self,
            self.last == Some(newest.last) && self.end_offset == newest.next_offset,
            "the log ends where its last segment ends"
        );
        let mut control = self.control.keys();
        invariant!(
            self,
            [control.next(), control.next_back()]
                .into_iter()
                .flatten()
                .all(|index| (first..=newest.last.index).contains(index)),
            "control payloads belong to entries that are present"
        );
    }

    fn check_segments(&self, segments: &[Segment]) {
        for segment in segments {
            invariant!(
                self,
                segment.file.base_index + segment.entry_count == segment.last.index + 1
                    && segment.file.base_offset <= segment.next_offset,
                "a segment of the Raft log has one index entry for each entry"
            );
            invariant!(
                self,
                self.term_of(segment.last.index) == segment.last.term,
                "the terms agree with the segments"
            );
        }
        for [earlier, later] in segments.array_windows() {
            invariant!(self, earlier.sealed, "only the last segment grows");
            invariant!(
                self,
                earlier.last.index + 1 == later.file.base_index
                    && earlier.next_offset == later.file.base_offset,
                "the Raft log has no gap in its indexes or offsets"
            );
        }
    }

    fn check_terms(&self, terms: &[TermStart]) {
        let last = self.last.map(|id| id.index);
        invariant!(
            self,
            terms.is_sorted_by(|a, b| a.index < b.index) && terms.last().map(|t| t.index) <= last,
            "terms begin in order, and not after the last entry"
        );
    }

    fn check_tail(&self) {
        let Some(last) = self.last.filter(|_| self.has_entries()) else {
            return;
        };
        let (first, tail_first) = (self.first_index(), self.tail_first());
        let tail_first = tail_first.unwrap_or(last.index + 1);
        invariant!(
            self,
            first <= tail_first
                && tail_first + self.tail.len() as u64 == last.index + 1
                && self.tail.back().is_none_or(|t| t.index_entry.id() == last),
            "the tail is a suffix of the Raft log"
        );
        // Deletion discards the tail without copying it.
        if first < tail_first
            && self.deleted.is_none()
            && let Some(at) = self.segment_of(tail_first - 1)
        {
            let file = &self.segments[at].file;
            invariant!(
                self,
                tail_first <= file.base_index + file.written_entries(),
                "an entry leaves the tail only when its segment's files have it"
            );
        }
    }

    fn check_base(&self) {
        invariant!(
            self,
            self.base.iter().all(|segment| segment.sealed),
            "the base has only sealed segments"
        );
        invariant!(
            self,
            self.base
                .is_sorted_by(|a, b| a.last.index < b.file.base_index)
                && self.base.last().map(|s| s.last.index) <= self.purged.map(|id| id.index),
            "the base holds purged entries in order"
        );
    }

    #[cold]
    fn summary(&self) -> String {
        let (key, bounds, terms) = (self.key, self.bounds(), last_two(&self.terms));
        format!("log {key} has {bounds:?}, and its last terms are {terms:?}")
    }
}

fn last_two<T>(items: &[T]) -> &[T] {
    &items[items.len().saturating_sub(2)..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vfs::SimFs;
    use crate::{Disk, DiskOptions, Entry, EntryId, LogEntryKind, LogKey, LogOptions, Pump};
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::Arc;

    fn id(term: u64, index: u64) -> EntryId {
        EntryId { term, index }
    }

    /// Has entries 0 and 1 in the base, and 2 to 5 in the Raft log. Each is in a segment of its own, and the last is only in
    /// the tail. Returns the message of the invariant that `bug` breaks.
    fn failure_after(bug: fn(&mut LogState)) -> String {
        let options = DiskOptions {
            wal_file_bytes: 64 << 10,
            reserve_bytes: 0,
            pump: Pump::Manual,
            ..DiskOptions::default()
        };
        let disk = Disk::open(Arc::new(SimFs::new(1)), "/data".as_ref(), options, &|_| {}).unwrap();
        let key = LogKey {
            topic: [1; 16],
            partition: 0,
        };
        let log = disk.open_log(key, LogOptions::default()).unwrap();
        for index in 0..6 {
            disk.pump();
            log.roll();
            let entry = Entry {
                id: id(1, index),
                kind: LogEntryKind::Data,
                base_offset: index as i64,
                records: 1,
                max_timestamp: 1,
                head: Default::default(),
                body: vec![0; 10].into(),
            };
            log.append(vec![entry], Box::new(|_| {})).unwrap();
        }
        log.set_floor(0);
        log.purge_to(id(1, 1), Box::new(|_| {})).unwrap();
        let mut state = log.0.state.lock();
        assert_eq!((state.base.len(), state.segments.len()), (2, 4));
        // The disk keeps a valid state, for its shutdown.
        let valid = LogState::new(key, LogOptions::default());
        let mut state = std::mem::replace(&mut *state, valid);
        bug(&mut state);
        let failure = catch_unwind(AssertUnwindSafe(|| state.check_all_invariants()));
        *failure.unwrap_err().downcast().unwrap()
    }

    #[test]
    fn each_invariant_detects_a_bug() {
        type Bug = fn(&mut LogState);
        let bugs: [(Bug, &str); 15] = [
            (|s| s.durable = Some(id(1, 6)), "the durable entry"),
            (|s| s.durable = Some(id(2, 4)), "the durable entry"),
            (|s| s.segments.clear(), "without segments"),
            (|s| s.start_offset = 0, "starts in its first segment"),
            (|s| s.end_offset += 1, "the log ends"),
            (|s| _ = s.control.insert(6, "".into()), "control payloads"),
            (|s| s.segments[1].entry_count += 1, "one index entry"),
            (|s| s.segments[1].last.term = 2, "the terms agree"),
            (|s| s.segments[1].sealed = false, "only the last segment"),
            (|s| s.segments[1].next_offset += 1, "no gap"),
            (|s| s.terms.push(s.terms[0]), "terms begin in order"),
            (|s| s.tail.push_back(s.tail[0].clone()), "a suffix"),
            (|s| s.tail.clear(), "leaves the tail only"),
            (|s| s.base[0].sealed = false, "only sealed segments"),
            (|s| s.base.swap(0, 1), "purged entries in order"),
        ];
        for (bug, expected) in bugs {
            let failure = failure_after(bug);
            assert!(failure.contains(expected), "{expected}: {failure}");
        }
    }
}
