//! When a segment was last written to: its age if none of its records has a timestamp.
//!
//! Promise: a segment never seems older than it is by more than the clock's error when this start
//! first looked at files of an earlier one. After that look only the steady clock counts, so a
//! clock that jumps makes nothing older. Clocks are arguments. The log's owner calls
//! [`Log::look_at_ages`] from time to time.
//! Not here: what is too old (see `retention`).

use crate::log::Log;
use crate::log::state::Segment;
use crate::segment::last_write::Look;
use std::collections::HashMap;
use std::time::{Instant, UNIX_EPOCH};

impl Segment {
    /// The newest record's timestamp. If no record has one: the time of the last write, or -1
    /// before the first look at it.
    pub fn newest_ms(&self) -> i64 {
        let looked = self.look.filter(|look| look.rows == self.rows);
        match self.max_timestamp {
            ..0 => looked.map_or(-1, |look| look.written_ms),
            time => time,
        }
    }

    /// As [`Segment::newest_ms`], for a copy that is to be as old as this one.
    pub fn age_for_copies(&self) -> i64 {
        match self.newest_ms() {
            ..0 => self.file_written_ms().unwrap_or(-1),
            time => time,
        }
    }

    fn file_written_ms(&self) -> Option<i64> {
        // Every entry has its row in the ledger, one without bytes too.
        let written = self.file.modified().ok()?;
        let since = written.duration_since(UNIX_EPOCH).ok()?;
        i64::try_from(since.as_millis()).ok()
    }

    fn written_before_this_start_ms(&self) -> Option<i64> {
        let all = self.rows <= self.file.inherited().0;
        all.then(|| self.file_written_ms()).flatten()
    }
}

impl Log {
    /// Finds the last write of each segment without timestamps; [`Log::segments`] reports it
    /// afterwards. Call it from time to time: a write is taken to be as old as the first look that
    /// finds it. May touch the disk.
    pub fn look_at_ages(&self, now_ms: i64, at: Instant) {
        let timeless: Vec<Segment> = {
            let state = self.0.state.lock();
            let segments = state.all_segments();
            segments.filter(|s| s.max_timestamp < 0).cloned().collect()
        };
        let looks: HashMap<u64, Look> = timeless
            .iter()
            .map(|segment| {
                let of_before = || segment.written_before_this_start_ms();
                let look = Look::new(segment.rows, segment.look, of_before, now_ms, at);
                (segment.file.id, look)
            })
            .collect();
        let state = &mut *self.0.state.lock();
        for segment in state.base.iter_mut().chain(&mut state.segments) {
            if let Some(look) = looks.get(&segment.file.id) {
                segment.look = Some(*look);
            }
        }
    }
}
