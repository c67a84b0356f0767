//! Estimates when a segment was last written to, across changes of the wall clock.

use std::time::Instant;

/// If the wall clock has moved this far from the monotonic one since the first observation, it was
/// set.
const CLOCK_JUMP_MS: u64 = 60_000;

/// The first observation of a segment after its last write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastWrite {
    pub entry_count: u64,
    at: Instant,
    idle_ms: i64,
    /// The wall clock time of the write. It changes only if that clock is set, because a transfer's
    /// manifest contains it and must stay the same.
    pub written_ms: i64,
}

impl LastWrite {
    /// `file_time` returns the time of the last write, if that was before this start.
    pub fn new(
        entry_count: u64,
        last: Option<LastWrite>,
        file_time: impl FnOnce() -> Option<i64>,
        now_ms: i64,
        at: Instant,
    ) -> LastWrite {
        let (at_first, idle_ms) = match last {
            Some(last) if last.entry_count == entry_count => (last.at, last.idle_ms),
            // Written to since.
            Some(_) => (at, 0),
            None => {
                let idle_ms = |written| now_ms.saturating_sub(written).max(0);
                (at, file_time().map_or(0, idle_ms))
            }
        };
        let since = at.saturating_duration_since(at_first).as_millis() as i64;
        let written_ms = now_ms.saturating_sub(idle_ms).saturating_sub(since);
        let same = |last: &LastWrite| {
            last.entry_count == entry_count && last.written_ms.abs_diff(written_ms) < CLOCK_JUMP_MS
        };
        LastWrite {
            entry_count,
            at: at_first,
            idle_ms,
            written_ms: last
                .filter(same)
                .map_or(written_ms.max(0), |l| l.written_ms),
        }
    }
}
