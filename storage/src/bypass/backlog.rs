//! A log's appends that are readable but not yet in the commit queue.

use super::extent::Extent;
use crate::DiskOptions;
use crate::scheduler::window::WriteWindow;
use crate::segment::index_format::IndexEntry;
use crate::staged::StagedOperation;
use crate::wal::group::{DESCRIPTOR_BYTES, Operation};
use bytes::Bytes;
use std::collections::VecDeque;
use std::collections::vec_deque::Drain;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// An append within these limits goes into one group, so that a crash leaves all of it or nothing.
const WHOLE_APPEND_OPERATIONS_MAX: usize = 256;
const WHOLE_APPEND_BYTES_MAX: u64 = 512 << 10;

/// How long a backlog that is too short for an extent may wait to become one.
pub(crate) const LINGER: Duration = Duration::from_millis(10);

type Staged = StagedOperation<()>;

/// The number that an operation gets when it enters the commit queue.
pub(crate) type LastOperation = Arc<OnceLock<u64>>;

/// Where the given number of operations at the front of a backlog go.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    Wal(usize),
    Extent(usize),
}

#[derive(Default)]
pub(crate) struct Backlog {
    /// Entries, and the operations that begin their segments.
    staged: VecDeque<Staged>,
    /// The number of operations that have moved to the commit queue.
    released: u64,
    /// Payload appended since the log was last idle or released something.
    recent_bytes: u64,
    /// When it was first held back since its last release, on the scheduler's clock.
    lingers_since: Option<Duration>,
    /// A checkpoint waits for the number of the operation that brings `released` to this count.
    awaited: Option<(u64, LastOperation)>,
    /// The log is in the `BypassQueue`.
    pub(super) is_queued: bool,
}

impl fmt::Debug for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Backlog({} operations)", self.staged.len())
    }
}

/// The index entry of an operation that has a payload for a segment which recovery would find again.
fn bypassable_entry(staged: &Staged) -> Option<&IndexEntry> {
    match (&staged.operation, &staged.segment) {
        (Operation::Entry { index_entry, .. }, Some(segment)) => {
            (index_entry.length > 0 && segment.is_recoverable() && !segment.is_dropped())
                .then_some(index_entry)
        }
        _ => None,
    }
}

impl Backlog {
    pub fn len(&self) -> usize {
        self.staged.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.staged.is_empty()
    }

    /// Adds the operations of one append with `bytes` of payload.
    pub(super) fn push_append(
        &mut self,
        staged: impl ExactSizeIterator<Item = Staged>,
        bytes: u64,
    ) {
        let count = staged.len();
        let stays_whole = count <= WHOLE_APPEND_OPERATIONS_MAX && bytes <= WHOLE_APPEND_BYTES_MAX;
        self.staged
            .extend(staged.enumerate().map(|(at, one)| Staged {
                shares_group_with_next: stays_whole && at + 1 < count,
                ..one
            }));
    }

    /// Counts an append, and returns the payload of the log's current burst.
    pub(super) fn count_bytes(&mut self, bytes: u64, is_idle: bool) -> u64 {
        self.recent_bytes = bytes + if is_idle { 0 } else { self.recent_bytes };
        self.recent_bytes
    }

    /// For a checkpoint whose image has these entries: the number that the last of them will get.
    pub fn last_operation(&mut self) -> Option<LastOperation> {
        if self.is_empty() {
            return None;
        }
        let count = self.released + self.len() as u64;
        Some(self.awaited.insert((count, Arc::default())).1.clone())
    }

    pub(super) fn route(&self, options: &DiskOptions, window: WriteWindow) -> Option<Route> {
        let begins = matches!(self.staged.front()?.operation, Operation::Begin { .. });
        // An extent's descriptors and its partial block go into one group.
        let entries_max = options.group_bytes_max() / 2 / DESCRIPTOR_BYTES;
        let (mut count, mut bytes, mut end) = (usize::from(begins), 0, None);
        let (mut extent_count, mut extent_bytes) = (0, 0);
        for staged in self.staged.iter().skip(count).take(entries_max) {
            // Positions start at 0 in the next segment.
            let follows =
                |index_entry: &&IndexEntry| end.is_none_or(|end| index_entry.position == end);
            let Some(index_entry) = bypassable_entry(staged).filter(follows) else {
                break;
            };
            (count, end) = (count + 1, Some(index_entry.end_position()));
            bytes += u64::from(index_entry.length);
            if !staged.shares_group_with_next {
                (extent_count, extent_bytes) = (count, bytes);
            }
            if extent_bytes >= window.extent_bytes().max(options.bypass_bytes_min) {
                break;
            }
        }
        if extent_count > 0 && extent_bytes >= options.bypass_bytes_min {
            return Some(Route::Extent(extent_count));
        }
        let first_end = self.staged.iter().position(|s| !s.shares_group_with_next)?;
        Some(Route::Wal(extent_count.max(first_end + 1)))
    }

    /// Whether its first `count` operations, which are too few for an extent, should wait for more.
    pub(super) fn should_linger(&mut self, count: usize, now: Duration) -> bool {
        let can_grow =
            count == self.len() && self.staged.back().and_then(bypassable_entry).is_some();
        can_grow && now < *self.lingers_since.get_or_insert(now) + LINGER
    }

    /// The operations and bytes of the first whole appends that reach `bytes_min`, among the first `count_max` operations.
    pub(super) fn prefix(&self, count_max: usize, bytes_min: usize) -> (usize, usize) {
        let (mut count, mut bytes) = (0, 0);
        for staged in self.staged.range(..count_max) {
            (count, bytes) = (count + 1, bytes + staged.operation.encoded_bytes());
            if bytes >= bytes_min && !staged.shares_group_with_next {
                break;
            }
        }
        (count, bytes)
    }

    pub(super) fn extent(&self, operations: usize) -> Option<Extent> {
        let staged = || self.staged.range(..operations);
        let payloads = staged().filter_map(|staged| match &staged.operation {
            Operation::Entry { head, body, .. } => Some([head.clone(), body.clone()]),
            _ => None,
        });
        let last = staged().next_back()?;
        let index_entry_of = |staged: &Staged| match staged.operation {
            Operation::Entry { index_entry, .. } => Some(index_entry),
            _ => None,
        };
        Some(Extent {
            segment: last.segment.clone()?,
            released_before: self.released,
            operations,
            start: staged().find_map(index_entry_of)?.position,
            last: index_entry_of(last)?,
            payloads: payloads.collect(),
        })
    }

    /// False if the extent's entries have moved to the commit queue meanwhile.
    pub(super) fn begins_with(&self, extent: &Extent) -> bool {
        self.released == extent.released_before
    }

    pub(super) fn mark_bypassed(&mut self, extent: &Extent) {
        for staged in self.staged.range_mut(..extent.operations) {
            if let Operation::Entry {
                index_entry,
                bypassed,
                ..
            } = &mut staged.operation
            {
                staged.shares_group_with_next = index_entry.index != extent.last.index;
                *bypassed = Some(match staged.shares_group_with_next {
                    true => Bytes::new(),
                    false => extent.partial_block(),
                });
            }
        }
    }

    /// Passes operations from the front to `enqueue`. Both return the number of the last one.
    pub fn release(
        &mut self,
        count: usize,
        enqueue: impl FnOnce(Drain<'_, Staged>) -> u64,
    ) -> Option<u64> {
        if count == 0 {
            return None;
        }
        let op = enqueue(self.staged.drain(..count));
        self.released += count as u64;
        self.recent_bytes = 0;
        self.lingers_since = None;
        if let Some((at, number)) = self.awaited.take_if(|(at, _)| *at <= self.released) {
            // A queue that refuses operations does not number them; the checkpoint then fails.
            number.get_or_init(|| op.saturating_sub(self.released - at));
        }
        if self.is_empty() {
            self.staged = VecDeque::new();
        }
        Some(op)
    }
}
