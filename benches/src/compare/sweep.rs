//! The search for the highest sustainable rate.
//!
//! The rate doubles until the system saturates or two consecutive rates fail, so that a single stall does not end the
//! search. Two bisections then narrow the limit to a factor of 2^(1/4). The last step offers twice the result.

use super::results::{LoadStats, Measurement};
use super::workload::Sweep;

/// Rates lie on a geometric grid, so that all rounds and systems measure the same ones.
const STEPS_PER_DOUBLING: i32 = 4;
/// If the first rates fail, the search halves the starting rate this often.
const HALVINGS_MAX: i32 = 3;
/// The share of the offered rate that must be acknowledged and consumed within the measured time.
const DELIVERED_MIN: f64 = 0.95;
/// A system that acknowledges less than this share of the offered rate is saturated.
const SATURATED_BELOW: f64 = 0.7;

impl Sweep {
    /// The next rate to measure, or `None` when the search is complete.
    pub fn next_rate(&self, done: &[Measurement]) -> Option<u32> {
        // A rate, and twice that rate unless the first one saturated the system.
        let climb = |step| match self.at(step, done) {
            Some(m) if m.load.records_per_second < f64::from(self.rate(step)) * SATURATED_BELOW => {
                vec![step]
            }
            _ => vec![step, step + STEPS_PER_DOUBLING],
        };
        let candidates = match self.best_step(done) {
            None => {
                let halvings = (1..=HALVINGS_MAX).map(|n| -n * STEPS_PER_DOUBLING);
                climb(0).into_iter().chain(halvings).collect()
            }
            Some(best) => {
                let double = best + STEPS_PER_DOUBLING;
                match best.rem_euclid(STEPS_PER_DOUBLING) {
                    0 => [climb(double), vec![best + 2, best + 1]].concat(),
                    2 => vec![best + 1, double],
                    _ => vec![double],
                }
            }
        };
        candidates
            .into_iter()
            .find(|&step| self.at(step, done).is_none())
            .map(|step| self.rate(step))
    }

    /// The measurement at the highest sustained rate.
    pub fn best<'a>(&self, done: &'a [Measurement]) -> Option<&'a Measurement> {
        done.iter()
            .filter(|m| self.is_sustained(&m.load))
            .max_by_key(|m| m.load.offered_rate)
    }

    /// The measurement at twice the highest sustained rate.
    pub fn overload<'a>(&self, done: &'a [Measurement]) -> Option<&'a Measurement> {
        self.at(self.best_step(done)? + STEPS_PER_DOUBLING, done)
    }

    fn is_sustained(&self, load: &LoadStats) -> bool {
        let required = f64::from(load.offered_rate.unwrap_or(0)) * DELIVERED_MIN;
        let is_within = |limit| load.latency().is_some_and(|latency| latency.p99_ms < limit);
        load.failed == 0
            && load.records_per_second >= required
            && load.consumed_per_second.is_none_or(|rate| rate >= required)
            && self.p99_limit_ms.is_none_or(is_within)
    }

    fn rate(&self, step: i32) -> u32 {
        let doublings = f64::from(step) / f64::from(STEPS_PER_DOUBLING);
        (f64::from(self.start_rate) * doublings.exp2()).round() as u32
    }

    fn best_step(&self, done: &[Measurement]) -> Option<i32> {
        let factor = f64::from(self.best(done)?.load.offered_rate?) / f64::from(self.start_rate);
        Some((factor.log2() * f64::from(STEPS_PER_DOUBLING)).round() as i32)
    }

    fn at<'a>(&self, step: i32, done: &'a [Measurement]) -> Option<&'a Measurement> {
        done.iter()
            .find(|m| m.load.offered_rate == Some(self.rate(step)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::results::Latency;

    /// Returns the best rate and the overload rate.
    fn search(capacity: u32, is_fast: impl Fn(u32) -> bool) -> Option<(u32, u32)> {
        let sweep = Sweep {
            start_rate: 1000,
            p99_limit_ms: Some(100.0),
        };
        let mut done = Vec::new();
        while let Some(rate) = sweep.next_rate(&done) {
            assert!(rate / 3 < capacity, "{rate} is far beyond saturation");
            let mut measurement = Measurement::default();
            let p99_ms = if is_fast(rate) { 10.0 } else { 500.0 };
            measurement.load.offered_rate = Some(rate);
            measurement.load.records_per_second = rate.min(capacity).into();
            measurement.load.end_to_end_latency = Some(Latency {
                p99_ms,
                ..Latency::default()
            });
            done.push(measurement);
        }
        sweep
            .best(&done)?
            .load
            .offered_rate
            .zip(sweep.overload(&done)?.load.offered_rate)
    }

    #[test]
    fn finds_the_limit_and_measures_twice_that() {
        for limit in (125..100_000).step_by(97) {
            let (best, overload) = search(u32::MAX, |rate| rate <= limit).unwrap();
            assert!(best <= limit && limit * 5 < best * 6, "{best} for {limit}");
            assert!(overload.abs_diff(2 * best) <= 1);
        }
    }

    #[test]
    fn a_single_stall_does_not_end_the_search() {
        assert_eq!(search(8000, |rate| rate != 2000), Some((8000, 16_000)));
    }

    #[test]
    fn ends_when_no_rate_is_sustained() {
        assert_eq!(search(u32::MAX, |_| false), None);
    }
}
