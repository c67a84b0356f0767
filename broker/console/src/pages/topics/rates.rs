//! Records per second by topic, from the growth of the high watermarks.
//!
//! Samples are taken in the background, and only while a page that shows them is open.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use logd_proto::rpc::admin::Partition;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Viewer;
use crate::pages::may_describe_cluster;

/// Just below the pages' update interval.
const INTERVAL_MIN: Duration = Duration::from_secs(4);

/// A sample lists every partition, so large clusters are sampled less often: every 25 s with 1,000 partitions.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(25);
const INTERVAL_MAX: Duration = Duration::from_secs(120);

/// The time between the first two samples.
const FIRST_INTERVAL: Duration = Duration::from_secs(2);

/// Thousandths of a record per second, by topic name. A topic whose rate is unknown is absent.
type Rates = HashMap<String, u64>;

#[derive(Debug, Default)]
pub(crate) struct TopicRates(Mutex<SamplerState>);

#[derive(Debug, Default)]
struct SamplerState {
    sampling: bool,
    last: Option<Sample>,
    rates: Option<Arc<Rates>>,
}

#[derive(Debug)]
struct Sample {
    at: Instant,
    /// When the next sample is due.
    interval: Duration,
    /// The partition count and the sum of the high watermarks, of the topics where all are known.
    topics: HashMap<String, (usize, i64)>,
}

impl Sample {
    /// `partitions` are ordered by topic.
    fn new(at: Instant, partitions: &[Partition]) -> Sample {
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
        let topics = topics.filter_map(|topic| {
            let sum: Option<i64> = topic.iter().map(|p| p.high_watermark).sum();
            Some((topic.first()?.topic.clone(), (topic.len(), sum?)))
        });
        Sample {
            at,
            interval: (INTERVAL_PER_PARTITION * partitions.len() as u32)
                .clamp(INTERVAL_MIN, INTERVAL_MAX),
            topics: topics.collect(),
        }
    }

    fn rates_since(&self, earlier: &Sample) -> Rates {
        let milliseconds = ((self.at - earlier.at).as_millis() as u64).max(1);
        let rates = self.topics.iter().filter_map(|(name, (partitions, sum))| {
            let (_, earlier_sum) = earlier.topics.get(name).filter(|e| e.0 == *partitions)?;
            let records = u64::try_from(sum - earlier_sum).ok()?;
            let rate = records.saturating_mul(1_000_000) / milliseconds;
            Some((name.clone(), rate))
        });
        rates.collect()
    }
}

impl TopicRates {
    /// The latest rates; `None` during the first measurement, or if the viewer may not see them. Does not wait.
    pub(crate) fn current(self: &Arc<Self>, viewer: &Viewer) -> Option<Arc<Rates>> {
        if !may_describe_cluster(viewer) {
            return None;
        }
        let mut state = self.0.lock();
        if state
            .last
            .take_if(|s| s.at.elapsed() > 4 * s.interval)
            .is_some()
        {
            state.rates = None;
        }
        let last = state.last.as_ref();
        if !state.sampling && last.is_none_or(|s| s.at.elapsed() >= s.interval) {
            let is_first = last.is_none();
            state.sampling = true;
            let (rates, viewer) = (Arc::clone(self), viewer.clone());
            tokio::spawn(async move {
                rates.sample(&viewer).await;
                if is_first {
                    tokio::time::sleep(FIRST_INTERVAL).await;
                    rates.sample(&viewer).await;
                }
                rates.0.lock().sampling = false;
            });
        }
        state.rates.clone()
    }

    async fn sample(&self, viewer: &Viewer) {
        // Leaders answer at once, but the whole answer waits for a hung broker.
        let at = Instant::now();
        let answer = viewer.partitions("").await.ok();
        let current = answer.filter(|answer| answer.stale.is_none());
        let sample = current.map(|answer| Sample::new(at, &answer.partitions));
        let mut state = self.0.lock();
        let both = sample.as_ref().zip(state.last.as_ref());
        state.rates = both.map(|(now, earlier)| Arc::new(now.rates_since(earlier)));
        state.last = sample;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: Instant, watermarks: &[(&str, Option<i64>)]) -> Sample {
        let partitions = watermarks.iter().map(|(topic, watermark)| Partition {
            topic: (*topic).to_owned(),
            high_watermark: *watermark,
            ..Partition::default()
        });
        Sample::new(at, &partitions.collect::<Vec<_>>())
    }

    #[test]
    fn only_topics_with_two_complete_samples_have_a_rate() {
        let start = Instant::now();
        let earlier = [
            ("busy", Some(0)),
            ("busy", Some(10)),
            ("offline", Some(5)),
            ("recreated", Some(9)),
            ("slow", Some(0)),
        ];
        let now = [
            ("busy", Some(30)),
            ("busy", Some(30)),
            ("new", Some(100)),
            ("offline", None),
            ("recreated", Some(1)),
            ("slow", Some(1)),
        ];
        let now = sample(start + Duration::from_secs(5), &now);
        let expected = Rates::from([("busy".into(), 10_000), ("slow".into(), 200)]);
        assert_eq!(now.rates_since(&sample(start, &earlier)), expected);
    }
}
