//! A measurement second by second: what the consumers observed, and when the machine paused.
//!
//! A record belongs to the second in which it was due. Only the kernel's counters mark a second, so a record's own
//! latency never decides whether it is left out.

use super::histogram::LatencyHistogram;
use crate::compare::pauses::{Counters, Interference};
use crate::compare::results::{LoadStats, Second};
use anyhow::Result;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// A pause also marks this much time on either side. A counter rises only when the pause ends, records that were
/// already in flight wait for it too, and so do those that queue behind them.
const MARGIN: Duration = Duration::from_millis(100);

/// Collects the arrivals while [`Recorder::during`] runs, and ignores them otherwise.
#[derive(Default)]
pub struct Recorder(Mutex<Option<(Instant, Timeline)>>);

impl Recorder {
    pub fn record(&self, now: Instant, latencies: &[Duration]) {
        if let Some((start, timeline)) = &mut *self.0.lock() {
            let arrived = now.saturating_duration_since(*start);
            for &latency in latencies {
                timeline.record(arrived, latency);
            }
        }
    }

    /// Runs a measurement that begins at `start`, and adds the timeline to its figures.
    pub async fn during<T>(
        &self,
        start: Instant,
        work: impl Future<Output = Result<(LoadStats, T)>>,
    ) -> Result<(LoadStats, T)> {
        *self.0.lock() = Some((start, Timeline::default()));
        let (mut before, mut from) = (Counters::read()?, Duration::ZERO);
        let mut work = Box::pin(work);
        let (mut stats, output) = loop {
            let outcome = tokio::time::timeout(SAMPLE_INTERVAL, &mut work).await;
            let (counters, to) = (Counters::read()?, start.elapsed());
            let mut interference = counters.since(&before);
            if to - from < SAMPLE_INTERVAL / 2 {
                // The last sample can be so short that one clock tick would be a large share.
                interference.steal_share = 0.0;
            }
            if let Some((_, timeline)) = &mut *self.0.lock() {
                timeline.sample(from..to, interference);
            }
            (before, from) = (counters, to);
            if let Ok(outcome) = outcome {
                break outcome?;
            }
        };
        if let Some((_, timeline)) = self.0.lock().take() {
            timeline.finish(&mut stats);
        }
        Ok((stats, output))
    }
}

/// Times count from the start of the measurement.
#[derive(Default)]
struct Timeline {
    seconds: Vec<Second>,
    /// No further sample can mark a second before this one.
    first_undecided: usize,
    /// The latencies of the undecided seconds.
    undecided: BTreeMap<usize, LatencyHistogram>,
    unmarked: LatencyHistogram,
    /// A second without a mark may have had a pause too.
    are_marks_incomplete: bool,
}

impl Timeline {
    fn record(&mut self, arrived: Duration, latency: Duration) {
        self.second(index_of(arrived)).records += 1;
        let due = index_of(arrived.saturating_sub(latency));
        let highest = &mut self.seconds[due].latency_max_ms;
        *highest = highest.max(latency.as_micros() as f64 / 1e3);
        if due >= self.first_undecided {
            self.undecided.entry(due).or_default().record(latency);
        } else if !self.seconds[due].marked {
            self.unmarked.record(latency);
        }
    }

    /// Takes what the counters showed for `interval`, which begins where the previous one ended.
    fn sample(&mut self, interval: Range<Duration>, interference: Interference) {
        self.are_marks_incomplete |= interference.are_reports_hidden;
        let second = self.second(index_of(interval.end));
        second.free_page_reports += interference.free_page_reports;
        second.peak_steal_share = second.peak_steal_share.max(interference.steal_share);
        if interference.is_pause() {
            let first = index_of(interval.start.saturating_sub(MARGIN));
            for index in first..=index_of(interval.end + MARGIN) {
                self.second(index).marked = true;
            }
        }
        self.decide_before(index_of(interval.end.saturating_sub(MARGIN)));
    }

    fn decide_before(&mut self, end: usize) {
        self.first_undecided = end;
        let later = self.undecided.split_off(&end);
        for (index, latencies) in std::mem::replace(&mut self.undecided, later) {
            if !self.seconds[index].marked {
                self.unmarked.add(&latencies);
            }
        }
    }

    fn finish(mut self, stats: &mut LoadStats) {
        self.decide_before(self.seconds.len());
        while self.seconds.pop_if(|second| second.records == 0).is_some() {}
        if stats.end_to_end_latency.is_some() && !self.are_marks_incomplete {
            let marked = self.seconds.iter().filter(|s| s.marked && s.has_latency());
            stats.marked_seconds = Some(marked.count());
            stats.unmarked_latency = self.unmarked.summary();
        }
        stats.seconds = self.seconds;
    }

    fn second(&mut self, index: usize) -> &mut Second {
        let count = self.seconds.len().max(index + 1);
        self.seconds.resize(count, Second::default());
        &mut self.seconds[index]
    }
}

fn index_of(time: Duration) -> usize {
    time.as_secs() as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::results::Latency;

    const REPORT: Interference = Interference {
        free_page_reports: 2,
        are_reports_hidden: false,
        steal_share: 0.0,
    };

    /// Four seconds with one sample that shows `interference`, and with records as (due, latency). Times are in ms.
    fn run(sample_start: u64, interference: Interference, records: &[(u64, u64)]) -> LoadStats {
        let (mut timeline, ms) = (Timeline::default(), Duration::from_millis);
        for start in (0..4_000).step_by(100) {
            for &(due, latency) in records {
                if (start..start + 100).contains(&(due + latency)) {
                    timeline.record(ms(due + latency), ms(latency));
                }
            }
            let shown = (start == sample_start).then_some(interference);
            timeline.sample(ms(start)..ms(start + 100), shown.unwrap_or_default());
        }
        let mut stats = LoadStats {
            end_to_end_latency: Some(Latency::default()),
            ..LoadStats::default()
        };
        timeline.finish(&mut stats);
        stats
    }

    fn marks(sample_start: u64, interference: Interference) -> Vec<bool> {
        let seconds = run(sample_start, interference, &[(2_500, 1)]).seconds;
        seconds.iter().map(|second| second.marked).collect()
    }

    #[test]
    fn a_stall_shows_in_every_second_in_which_records_were_due() {
        let records = [(95, 5), (600, 1_500), (1_400, 700), (2_091, 9)];
        let seconds = run(0, Interference::default(), &records).seconds;
        let seconds = seconds.iter().map(|s| (s.records, s.latency_max_ms));
        assert_eq!(
            Vec::from_iter(seconds),
            [(1, 1_500.0), (0, 700.0), (3, 9.0)]
        );
    }

    #[test]
    fn a_pause_marks_its_second_and_a_neighbour_within_the_margin() {
        assert_eq!(marks(1_500, REPORT), [false, true, false]);
        assert_eq!(marks(1_000, REPORT), [true, true, false]);
        assert_eq!(marks(1_800, REPORT), [false, true, true]);
    }

    #[test]
    fn only_heavy_steal_marks_a_second() {
        let steal = |steal_share| Interference {
            steal_share,
            ..Interference::default()
        };
        assert_eq!(marks(1_500, steal(0.2)), [false; 3]);
        assert_eq!(marks(1_500, steal(0.5)), [false, true, false]);
    }

    #[test]
    fn hidden_counters_give_no_figures_for_unmarked_seconds() {
        let hidden = Interference {
            are_reports_hidden: true,
            ..Interference::default()
        };
        let stats = run(1_500, hidden, &[(2_500, 1)]);
        assert_eq!(stats.marked_seconds, None);
        assert!(stats.unmarked_latency.is_none());
    }

    #[test]
    fn records_are_left_out_by_their_due_time_whatever_their_latency() {
        let in_marked_second = [(1_200, 1), (1_450, 400), (1_500, 1_900)];
        let stats = run(
            1_500,
            REPORT,
            &[&in_marked_second[..], &[(2_500, 2)]].concat(),
        );
        assert_eq!(stats.marked_seconds, Some(1));
        assert_eq!(stats.seconds[1].free_page_reports, 2);
        assert_eq!(stats.unmarked_latency.unwrap().max_ms, 2.0);

        let stats = run(1_500, REPORT, &[(500, 2_000), (1_200, 1)]);
        assert_eq!(stats.unmarked_latency.unwrap().max_ms.floor(), 2_000.0);
        assert!(
            run(1_500, REPORT, &in_marked_second)
                .unmarked_latency
                .is_none()
        );
    }
}
