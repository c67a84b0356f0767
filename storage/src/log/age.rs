//! Tracks when a segment was last written to, which is its age if none of its records has a
//! timestamp. `retention` uses the result.
//!
//! The wall clock is compared with file times only at the first check after a start. From then on
//! the monotonic clock measures the age, so a jump of the wall clock does not make a segment older.
//! The log's owner calls [`Log::update_segment_ages`] periodically, and passes both clocks.

use crate::log::Log;
use crate::log::state::Segment;
use crate::segment::last_write::LastWrite;
use std::collections::HashMap;
use std::time::{Instant, UNIX_EPOCH};

impl Segment {
    /// The newest record's timestamp. If no record has one, this is the time of the last write, or
    /// -1 until that has been determined.
    pub fn newest_ms(&self) -> i64 {
        let current = self
            .last_write
            .filter(|last_write| last_write.entry_count == self.entry_count);
        match self.max_timestamp {
            ..0 => current.map_or(-1, |last_write| last_write.written_ms),
            time => time,
        }
    }

    /// Like [`Segment::newest_ms`], but falls back to the file's time, so that a copy keeps the
    /// segment's age.
    pub fn age_for_copies(&self) -> i64 {
        match self.newest_ms() {
            ..0 => self.file_written_ms().unwrap_or(-1),
            time => time,
        }
    }

    fn file_written_ms(&self) -> Option<i64> {
        // The index file's time is used, because even an entry without a payload is written there.
        let written = self.file.modified().ok()?;
        let since = written.duration_since(UNIX_EPOCH).ok()?;
        i64::try_from(since.as_millis()).ok()
    }

    fn written_before_this_start_ms(&self) -> Option<i64> {
        let all = self.entry_count <= self.file.inherited().0;
        all.then(|| self.file_written_ms()).flatten()
    }
}

impl Log {
    /// Estimates the last write of each segment without timestamps, which [`Log::segments`] then
    /// reports. Call it periodically: a write is dated to the first call that sees it. May touch
    /// the disk.
    pub fn update_segment_ages(&self, now_ms: i64, at: Instant) {
        let without_timestamps: Vec<Segment> = {
            let state = self.0.state.lock();
            let segments = state.all_segments();
            segments.filter(|s| s.max_timestamp < 0).cloned().collect()
        };
        let last_writes: HashMap<u64, LastWrite> = without_timestamps
            .iter()
            .map(|segment| {
                let file_time = || segment.written_before_this_start_ms();
                let last_write = LastWrite::new(
                    segment.entry_count,
                    segment.last_write,
                    file_time,
                    now_ms,
                    at,
                );
                (segment.file.id, last_write)
            })
            .collect();
        let state = &mut *self.0.state.lock();
        for segment in state.base.iter_mut().chain(&mut state.segments) {
            if let Some(last_write) = last_writes.get(&segment.file.id) {
                segment.last_write = Some(*last_write);
            }
        }
    }
}
