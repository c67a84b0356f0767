//! Spreads the writeback of a copier's round over the time until the next one.
//!
//! A round copies up to half a second's data at once, which saves CPU time. But the next WAL flush waits for all writeback
//! that has been started. No durability rule depends on the pacing: a checkpoint syncs whatever has not been started.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The writeback that starts together, unless that would take shorter pauses than [`PAUSE_MIN`].
pub(crate) const PIECE_BYTES: u64 = 256 << 10;
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// A round's data counts as having arrived within this time at most, which bounds the backlog.
const ROUND_INTERVAL_MAX: Duration = Duration::from_millis(600);

/// Writeback runs at about 1.3 times the rate of copying, so it ends before the next round.
const INTERVAL_SHARE: f64 = 0.77;

pub(crate) struct WritebackPacer<T> {
    /// Each with its size.
    pieces: VecDeque<(T, u64)>,
    bytes: u64,
    last_round: Option<Instant>,
    /// When the next piece is due, and when the last one is. Absent without pieces.
    schedule: Option<(Instant, Instant)>,
}

impl<T> Default for WritebackPacer<T> {
    fn default() -> Self {
        Self {
            pieces: VecDeque::new(),
            bytes: 0,
            last_round: None,
            schedule: None,
        }
    }
}

impl<T> WritebackPacer<T> {
    pub fn push(&mut self, piece: T, bytes: u64) {
        self.pieces.push_back((piece, bytes));
        self.bytes += bytes;
    }

    /// Schedules the pieces that a round has pushed.
    pub fn end_round(&mut self, began: Instant, now: Instant) {
        let previous = self.last_round.replace(began);
        let interval = previous.map_or(Duration::MAX, |at| began.saturating_duration_since(at));
        let end = began + interval.min(ROUND_INTERVAL_MAX).mul_f64(INTERVAL_SHARE);
        if !self.pieces.is_empty() {
            let (next, earlier_end) = self.schedule.unwrap_or((now, end));
            self.schedule = Some((next, end.max(earlier_end)));
        }
    }

    pub fn next_due(&self) -> Option<Instant> {
        self.schedule.map(|(next, _)| next)
    }

    /// The pieces to start now. After a delay, the rest is spread over the time that is left.
    pub fn take_due(&mut self, now: Instant) -> Vec<T> {
        let Some((_, end)) = self.schedule.filter(|(next, _)| *next <= now) else {
            return Vec::new();
        };
        let (left, total) = (end.saturating_duration_since(now), self.bytes);
        let pause_for = |taken: u64| left.mul_f64(taken as f64 / total.max(1) as f64);
        let mut due = Vec::new();
        while let Some((piece, bytes)) = self.pieces.pop_front() {
            due.push(piece);
            self.bytes -= bytes;
            let (taken, next) = (total - self.bytes, self.pieces.front());
            if next.is_some_and(|(_, bytes)| taken + bytes > PIECE_BYTES)
                && pause_for(taken) >= PAUSE_MIN
            {
                self.schedule = Some((now + pause_for(taken), end));
                return due;
            }
        }
        self.schedule = None;
        due
    }

    pub fn take_all(&mut self) -> Vec<T> {
        (self.bytes, self.schedule) = (0, None);
        self.pieces.drain(..).map(|(piece, _)| piece).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs rounds of so many pieces at these intervals. Returns the most bytes started within 20 ms, and the longest delay.
    fn run(pieces: usize, piece_bytes: u64, intervals_ms: &[u64]) -> (u64, Duration) {
        let (mut pacer, mut now) = (WritebackPacer::default(), Instant::now());
        let (mut started, mut delay) = (Vec::new(), Duration::ZERO);
        pacer.end_round(now, now);
        for interval in intervals_ms
            .iter()
            .map(|ms| Duration::from_millis(*ms))
            .chain([Duration::from_secs(9)])
        {
            let next_round = now + interval;
            while let Some(due) = pacer.next_due().filter(|due| *due < next_round) {
                for pushed in pacer.take_due(due) {
                    started.push(due);
                    delay = delay.max(due - pushed);
                }
            }
            now = next_round;
            (0..pieces).for_each(|_| pacer.push(now, piece_bytes));
            pacer.end_round(now, now);
        }
        assert_eq!(started.len(), pieces * intervals_ms.len());
        let within = |at: &Instant| {
            started
                .iter()
                .filter(|other| (*at..*at + Duration::from_millis(20)).contains(other))
                .count()
        };
        (
            started.iter().map(within).max().unwrap() as u64 * piece_bytes,
            delay,
        )
    }

    #[test]
    fn a_steady_load_is_written_back_evenly_before_the_next_round() {
        // 10, 32 and 400 MB/s.
        for (pieces, piece_bytes, interval_ms, burst_max) in [
            (20, PIECE_BYTES, 500, 600_000),
            (80, 64 << 10, 500, 600_000),
            (32, PIECE_BYTES, 260, 1_100_000),
            (32, PIECE_BYTES, 20, 9_000_000),
        ] {
            let (burst, delay) = run(pieces, piece_bytes, &[interval_ms; 8]);
            assert!(burst <= burst_max, "{burst} bytes, every {interval_ms} ms");
            assert!(delay < Duration::from_millis(interval_ms), "{delay:?}");
        }
    }

    #[test]
    fn neither_a_long_pause_nor_rounds_in_a_row_cause_a_burst_or_a_long_delay() {
        let (burst, delay) = run(20, PIECE_BYTES, &[60_000, 1, 1, 500, 50, 450]);
        assert!(burst <= 1_100_000, "{burst}");
        assert!(delay < ROUND_INTERVAL_MAX, "{delay:?}");
    }

    #[test]
    fn a_thread_that_is_late_starts_everything() {
        let (mut pacer, now) = (WritebackPacer::default(), Instant::now());
        (0..9).for_each(|n| pacer.push(n, PIECE_BYTES));
        pacer.end_round(now, now);
        assert_eq!(pacer.take_due(now), [0]);
        assert!(pacer.take_due(now).is_empty());
        assert_eq!(
            pacer.take_due(now + ROUND_INTERVAL_MAX),
            [1, 2, 3, 4, 5, 6, 7, 8]
        );
        assert_eq!(pacer.next_due(), None);
    }
}
