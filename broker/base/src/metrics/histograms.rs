//! Latency histograms that count into their buckets at once.
//!
//! A batch is observed five times. The exporter's histograms would store each observation in a list that all threads share.

use super::table::Metric;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// 100 microseconds to 10 seconds: below is noise of the scheduler, above it clients give up.
const SECONDS_BUCKETS: [f64; 16] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// Threads count in different shards, so that they do not contend for a cache line.
const SHARDS: usize = 16;

static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: usize = NEXT_SHARD.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

#[derive(Default, Clone, Copy)]
struct Counts {
    sum: f64,
    /// Not cumulative. The last one has no upper bound.
    buckets: [u64; SECONDS_BUCKETS.len() + 1],
}

#[derive(Default)]
#[repr(align(64))]
struct Shard(Mutex<Counts>);

#[derive(Default, Clone)]
pub(super) struct Histogram(Arc<[Shard; SHARDS]>);

impl Histogram {
    pub fn record(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        let mut counts = self.0[SHARD.with(|shard| *shard)].0.lock();
        counts.buckets[SECONDS_BUCKETS.partition_point(|bound| *bound < seconds)] += 1;
        counts.sum += seconds;
    }

    fn render(&self, page: &mut String, name: &str, labels: &str) -> fmt::Result {
        let shards = self.0.each_ref().map(|shard| *shard.0.lock());
        let bounds = SECONDS_BUCKETS
            .iter()
            .map(f64::to_string)
            .chain(["+Inf".into()]);
        let mut count = 0;
        for (bucket, bound) in bounds.enumerate() {
            count += shards
                .iter()
                .map(|shard| shard.buckets[bucket])
                .sum::<u64>();
            writeln!(page, "{name}_bucket{{{labels}le=\"{bound}\"}} {count}")?;
        }
        let labels = labels
            .strip_suffix(',')
            .map_or_else(String::new, |labels| format!("{{{labels}}}"));
        let sum: f64 = shards.iter().map(|shard| shard.sum).sum();
        writeln!(
            page,
            "{name}_sum{labels} {sum}\n{name}_count{labels} {count}"
        )
    }
}

/// The series of one metric, by their rendered labels, each of which ends in a comma.
type Family = BTreeMap<String, Histogram>;

/// By name and help text.
#[derive(Default)]
pub(super) struct Histograms(Mutex<BTreeMap<(&'static str, &'static str), Family>>);

impl Histograms {
    /// Label values are constants that need no escaping.
    pub fn register(&self, metric: &Metric, values: &[&'static str]) -> Histogram {
        let labels = metric
            .labels
            .iter()
            .zip(values)
            .map(|(label, value)| format!("{label}=\"{value}\","));
        let mut families = self.0.lock();
        let family = families.entry((metric.name, metric.help)).or_default();
        family.entry(labels.collect()).or_default().clone()
    }

    pub fn render(&self, page: &mut String) {
        for ((name, help), family) in &*self.0.lock() {
            page.push_str(&format!("# HELP {name} {help}\n# TYPE {name} histogram\n"));
            for (labels, histogram) in family {
                // Writing to a string cannot fail.
                let _ = histogram.render(page, name, labels);
            }
            page.push('\n');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::{FETCH_WAIT_SECONDS, REQUEST_SECONDS};
    use super::*;
    use metrics::Recorder;
    use metrics_exporter_prometheus::PrometheusBuilder;

    #[test]
    fn the_text_equals_the_exporters() {
        for (metric, labels) in [
            (&REQUEST_SECONDS, &["Produce"][..]),
            (&FETCH_WAIT_SECONDS, &[]),
        ] {
            let recorder = PrometheusBuilder::new()
                .set_buckets(&SECONDS_BUCKETS)
                .unwrap()
                .build_recorder();
            recorder.describe_histogram(metric.name.into(), None, metric.help.into());
            let reference = recorder
                .register_histogram(&super::super::key(metric, labels), &super::super::METADATA);
            let histograms = Histograms::default();
            for took in [0, 125, 250, 250, 10_000, 64_000].map(Duration::from_millis) {
                reference.record(took);
                let histogram = histograms.register(metric, labels);
                std::thread::spawn(move || histogram.record(took))
                    .join()
                    .unwrap();
            }
            let mut page = String::new();
            histograms.render(&mut page);
            assert_eq!(page, recorder.handle().render());
        }
    }
}
