//! The cluster's totals over the last hour, kept in memory for the overview's charts.

use serde::Serialize;
use std::collections::VecDeque;
use std::time::Duration;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

const SAMPLES_MAX: usize = 720;

/// Sums over the live brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    pub bytes_in_per_second: u64,
    pub bytes_out_per_second: u64,
    pub disk_used_bytes: u64,
    /// 1,000 is one busy core.
    pub cpu_millicores: u64,
    /// Of the broker with the slowest flushes; `None` without recent flushes.
    pub fsync_micros: Option<u64>,
    pub live_brokers: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Sample {
    /// Seconds since the Unix epoch.
    pub time: i64,
    /// `None` is a gap in the chart.
    pub totals: Option<Totals>,
}

/// Samples in ascending order of time.
#[derive(Debug, Default)]
pub(crate) struct History(VecDeque<Sample>);

impl History {
    pub fn record(&mut self, sample: Sample) {
        let interval = SAMPLE_INTERVAL.as_secs() as i64;
        // The clock may have been set back.
        while self.0.back().is_some_and(|last| last.time >= sample.time) {
            self.0.pop_back();
        }
        // A process that was paused knows nothing of that time, so no line may cross it.
        if let Some(last) = self
            .0
            .back()
            .filter(|l| sample.time - l.time > 2 * interval)
        {
            let time = last.time + interval;
            self.0.push_back(Sample { time, totals: None });
        }
        self.0.push_back(sample);
        let oldest = sample.time - SAMPLES_MAX as i64 * interval;
        while self.0.len() > SAMPLES_MAX || self.0.front().is_some_and(|s| s.time <= oldest) {
            self.0.pop_front();
        }
    }

    pub fn samples(&self) -> Vec<Sample> {
        self.0.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(times: impl IntoIterator<Item = i64>) -> Vec<(i64, bool)> {
        let mut history = History::default();
        for time in times {
            let totals = Some(Totals::default());
            history.record(Sample { time, totals });
        }
        let samples = history.samples().into_iter();
        samples.map(|s| (s.time, s.totals.is_some())).collect()
    }

    #[test]
    fn a_pause_is_a_gap_and_time_only_ascends() {
        let with_gap = [(0, true), (5, true), (10, false), (60, true)];
        assert_eq!(recorded([0, 5, 60]), with_gap);
        assert_eq!(recorded([0, 5, 10, 4]), [(0, true), (4, true)]);
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        let kept = recorded((0..2000).map(|n| n * 5));
        assert_eq!((kept.len(), kept[0].0), (SAMPLES_MAX, 6400));
        assert_eq!(recorded([0, 5, 9000]), [(9000, true)]);
    }
}
