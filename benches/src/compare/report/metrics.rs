//! The figures reported for each kind of workload, and how they derive from a trial's measurements.

use crate::compare::results::{Batches, Measurement, Second};
use crate::compare::usage::{BrokerUsage, Usage};
use crate::compare::workload::{Codec, Operation, Rate, RequestShape, Sweep, Traffic, Workload};
use crate::report::Rounds;
use std::collections::HashSet;

/// A second with a higher latency counts as a pause.
const SLOW_MS: f64 = 100.0;
const CPU_PER_BATCH: &str = "broker CPU per batch, µs";

type Extractor = Box<dyn Fn(&[Measurement]) -> Option<f64>>;

pub struct Metric {
    pub label: String,
    /// Whether to report the highest round, because the median would hide a single incident.
    pub worst_round: bool,
    pub value: Extractor,
}

impl Metric {
    fn new(label: &str, value: impl Fn(&[Measurement]) -> Option<f64> + 'static) -> Self {
        Self {
            label: label.into(),
            worst_round: false,
            value: Box::new(value),
        }
    }

    /// For trials that have one measurement.
    fn single(label: &str, value: impl Fn(&Measurement) -> Option<f64> + 'static) -> Self {
        Self::new(label, move |all| value(all.first()?))
    }

    fn peak(label: &str, value: fn(&BrokerUsage) -> f64) -> Self {
        Self::new(label, move |all| {
            all.iter()
                .flat_map(|m| &m.usage.brokers)
                .map(value)
                .reduce(f64::max)
        })
        .worst()
    }

    fn total(label: &str, value: fn(&Measurement) -> f64) -> Self {
        Self::new(label, move |all| Some(all.iter().map(value).sum())).worst()
    }

    fn worst(self) -> Self {
        Self {
            worst_round: true,
            ..self
        }
    }
}

/// The first metric is the workload's headline.
pub fn of(workload: &Workload) -> Vec<Metric> {
    let mut metrics = match workload.traffic {
        Traffic::Saturating(_) if workload.queue.is_some() => queue_backlog(),
        Traffic::Saturating(_) if workload.memory_after_batches.is_some() => {
            vec![Metric::single("anonymous RSS per replica, KB", |m| {
                m.load.anonymous_kb_per_replica
            })]
        }
        Traffic::Saturating(shape) => saturating(shape, workload.message_size),
        Traffic::Paced { rate, .. } => match rate {
            Rate::Fixed { .. } if workload.bulk_load.is_some() => beside_bulk_load(),
            Rate::Fixed { .. } => fixed_rate(),
            Rate::Sweep(search) => sweep(search),
        },
        Traffic::Stream(stream) if !workload.keeps_topics() => {
            sustained(stream.rate.is_some(), workload.message_size)
        }
        Traffic::Stream(stream) if stream.compression != Codec::None => {
            compressed(stream.rate.is_some())
        }
        Traffic::ProducerPerformance(_) => compressed(true),
        Traffic::Stream(stream) => application("record", stream.rate.is_some()),
        Traffic::Operations(operations) => application(
            workload.unit(),
            matches!(
                operations.operation,
                Operation::Metadata | Operation::EndOffsets
            ),
        ),
    };
    metrics.extend(stored_batches(workload.message_size));
    if workload.sweep().is_none() {
        metrics.extend(pauses());
        metrics.extend(cpu_split(workload));
    }
    // A headline may be one of the general rows.
    let mut labels = HashSet::new();
    metrics.retain(|metric| labels.insert(metric.label.clone()));
    let stored_bytes = workload.message_size as f64 * f64::from(workload.replication_factor());
    metrics.extend([
        Metric::single("synced appends to the disk, MB/s", |m| {
            Some(m.disk_bytes_per_second? / 1e6)
        }),
        Metric::single("MB/s of all replicas / synced appends", move |m| {
            Some(m.load.records_per_second * stored_bytes / m.disk_bytes_per_second?)
        }),
        Metric::peak("peak threads per broker", |b| b.peak_threads.into()),
        Metric::peak("peak RSS per broker, MB", |b| b.peak_rss_mb),
        Metric::peak("peak anonymous RSS per broker, MB", |b| b.peak_anonymous_mb),
        Metric::total("leader changes", |m| m.leader_changes as f64),
        Metric::total(&format!("failed {}s", workload.unit()), |m| {
            m.load.failed as f64
        }),
        Metric::new("JIT compiler CPU, cores", |all| {
            average_cores(all, |usage| {
                usage
                    .brokers
                    .iter()
                    .filter_map(|b| b.jit_cpu_seconds)
                    .reduce(|a, b| a + b)
            })
        }),
        Metric::new("other CPU on the machine, cores", |all| {
            average_cores(all, |usage| {
                Some(
                    (usage.machine_cpu_seconds - usage.client_cpu_seconds - broker_cpu(usage))
                        .max(0.0),
                )
            })
        }),
        Metric::single("idle time of the machine, %", |m| {
            Some(m.usage.idle_share()? * 100.0)
        }),
        Metric::new("broker threads waiting for a core", |all| {
            average_cores(all, |usage| {
                let waits = usage.brokers.iter().filter_map(|b| b.run_queue_seconds);
                waits.reduce(|a, b| a + b)
            })
        }),
    ]);
    metrics
}

fn saturating(shape: RequestShape, message_size: usize) -> Vec<Metric> {
    let per_batch = f64::from(shape.records_per_batch.get());
    let mut metrics = vec![
        Metric::single("batches/s", move |m| {
            Some(m.load.records_per_second / per_batch)
        }),
        Metric::single("MB/s", move |m| {
            Some(m.load.records_per_second * message_size as f64 / 1e6)
        }),
        Metric::single(CPU_PER_BATCH, move |m| Some(cpu_per_record(m)? * per_batch)),
    ];
    if per_batch > 1.0 {
        metrics.swap(0, 1);
        metrics.push(Metric::single("broker CPU per GB, s", move |m| {
            Some(cpu_per_record(m)? * 1e3 / message_size as f64)
        }));
    }
    metrics
}

fn application(unit: &str, is_cpu_the_headline: bool) -> Vec<Metric> {
    let mut metrics = vec![
        Metric::single(&format!("{unit}s/s"), throughput),
        Metric::single(&format!("broker CPU per {unit}, µs"), cpu_per_record),
        Metric::single("latency p50, ms", p50),
        Metric::single("latency p99, ms", p99),
        Metric::single("partitions in a response", |m| {
            Some(m.load.partitions_listed? as f64)
        }),
    ];
    if is_cpu_the_headline {
        metrics.swap(0, 1);
    }
    metrics
}

fn compressed(is_cpu_the_headline: bool) -> Vec<Metric> {
    let mut metrics = application("record", false);
    let place = usize::from(!is_cpu_the_headline);
    metrics.insert(place, Metric::single(CPU_PER_BATCH, cpu_per_batch));
    metrics
}

fn stored_batches(message_size: usize) -> [Metric; 5] {
    let of_batches = |label, value: fn(Batches) -> f64| {
        Metric::single(label, move |m| m.load.batches.map(value))
    };
    [
        Metric::single(CPU_PER_BATCH, cpu_per_batch),
        Metric::single("batches/s", |m| {
            let batches = m.load.batches?;
            Some(m.load.records_per_second * batches.count as f64 / batches.records as f64)
        }),
        of_batches("records per batch", |b| b.records as f64 / b.count as f64),
        of_batches("stored bytes per batch", |b| {
            b.bytes as f64 / b.count as f64
        }),
        Metric::single("bytes of values / stored bytes", move |m| {
            let batches = m.load.batches?;
            Some(batches.records as f64 * message_size as f64 / batches.bytes as f64)
        }),
    ]
}

/// The tail with all seconds, and without those in which the machine paused.
fn pauses() -> [Metric; 7] {
    fn seconds(m: &Measurement) -> Option<impl Iterator<Item = &Second>> {
        m.load.marked_seconds?;
        Some(m.load.seconds.iter().filter(|second| second.has_latency()))
    }
    [
        Metric::single("latency p99.9, ms", |m| Some(m.load.latency()?.p999_ms)),
        Metric::single("unmarked seconds: p99, ms", |m| {
            Some(m.load.unmarked_latency?.p99_ms)
        }),
        Metric::single("unmarked seconds: p99.9, ms", |m| {
            Some(m.load.unmarked_latency?.p999_ms)
        }),
        Metric::single("unmarked seconds with a latency above 100 ms", |m| {
            let slow = seconds(m)?.filter(|s| !s.marked && s.latency_max_ms > SLOW_MS);
            Some(slow.count() as f64)
        }),
        Metric::single("marked seconds, in which the machine paused", |m| {
            Some(m.load.marked_seconds? as f64)
        }),
        Metric::single("all seconds", |m| Some(seconds(m)?.count() as f64)),
        Metric::single("median of each second's highest latency, ms", |m| {
            Some(Rounds::from_iter(seconds(m)?.map(|s| s.latency_max_ms)).median())
        }),
    ]
}

fn cpu_split(workload: &Workload) -> Vec<Metric> {
    let mut metrics = vec![
        Metric::single("broker CPU, cores", |m| {
            let is_local = !m.usage.brokers.is_empty();
            is_local.then(|| broker_cpu(&m.usage) / m.usage.elapsed_seconds)
        }),
        Metric::single("client CPU, cores", client_cores),
    ];
    // The bulk load's clients run in the same process.
    if workload.bulk_load.is_none() {
        let label = format!("client CPU per {}, µs", workload.unit());
        metrics.push(Metric::single(&label, |m| {
            Some(m.usage.client_cpu_seconds * 1e6 / m.load.acknowledged as f64)
        }));
    }
    metrics
}

fn sustained(is_paced: bool, message_size: usize) -> Vec<Metric> {
    let paced = [
        Metric::single("latency p99.9, ms", |m| Some(m.load.latency()?.p999_ms)),
        Metric::single("latency p50, ms", p50),
        Metric::single("latency p99, ms", p99),
        Metric::single("highest latency, ms", |m| Some(m.load.latency()?.max_ms)).worst(),
        Metric::single("seconds with a latency above 100 ms", |m| {
            let seconds = m.load.seconds.iter();
            Some(seconds.filter(|s| s.latency_max_ms > SLOW_MS).count() as f64)
        }),
        Metric::single("records due but not sent", |m| Some(m.load.unsent as f64)),
    ];
    let all = [
        Metric::single("records/s", throughput),
        Metric::single("backlog read at, MB/s", |m| {
            Some(m.load.bulk_bytes_per_second? / 1e6)
        }),
        Metric::single("deleted by retention, MB", move |m| {
            Some(m.load.deleted_records? as f64 * message_size as f64 / 1e6)
        }),
        Metric::single("broker CPU per record, µs", cpu_per_record),
    ];
    paced.into_iter().filter(|_| is_paced).chain(all).collect()
}

fn queue_backlog() -> Vec<Metric> {
    vec![
        Metric::single("acknowledged records/s", throughput),
        Metric::single("backlog, records", |m| Some(m.load.acknowledged as f64)),
        Metric::single("broker CPU per record, µs", cpu_per_record),
    ]
}

fn fixed_rate() -> Vec<Metric> {
    vec![
        Metric::single("latency p99, ms", p99),
        Metric::single("latency p50, ms", p50),
        Metric::single("latency p99.9, ms", |m| Some(m.load.latency()?.p999_ms)),
        Metric::single("ack p50, ms", |m| Some(m.load.ack_latency?.p50_ms)),
        Metric::single("ack p99, ms", |m| Some(m.load.ack_latency?.p99_ms)),
        Metric::single("records/s", throughput),
        Metric::single("records due but not sent", |m| Some(m.load.unsent as f64)),
        Metric::single("backlog drained in, s", |m| m.load.backlog_drain_seconds),
        Metric::single("broker CPU per record, µs", cpu_per_record),
    ]
}

fn beside_bulk_load() -> Vec<Metric> {
    vec![
        Metric::single("latency p99, ms", p99),
        Metric::single("latency p50, ms", p50),
        Metric::new("alone: p99, ms", |all| p99(all.get(1)?)),
        Metric::new("alone: p50, ms", |all| p50(all.get(1)?)),
        Metric::single("bulk load, MB/s", |m| {
            Some(m.load.bulk_bytes_per_second? / 1e6)
        }),
    ]
}

fn sweep(sweep: Sweep) -> Vec<Metric> {
    type Value = fn(&Measurement) -> Option<f64>;
    let at_best = |label, value: Value| {
        Metric::new(&format!("at that rate: {label}"), move |all| {
            value(sweep.best(all)?)
        })
    };
    let at_twice = |label, value: Value| {
        Metric::new(&format!("at twice the rate: {label}"), move |all| {
            value(sweep.overload(all)?)
        })
    };
    let peak = |all: &[Measurement]| all.iter().filter_map(throughput).reduce(f64::max);
    let headline = match sweep.p99_limit_ms {
        Some(limit) => format!("highest records/s with p99 under {limit} ms"),
        None => "highest sustained records/s".into(),
    };
    vec![
        Metric::new(&headline, move |all| {
            Some(
                sweep
                    .best(all)
                    .and_then(|m| m.load.offered_rate)
                    .map_or(0.0, f64::from),
            )
        }),
        at_best("p50, ms", p50),
        at_best("p99, ms", p99),
        at_best("broker CPU per record, µs", cpu_per_record),
        at_best("client CPU, cores", client_cores),
        at_twice("records/s", throughput),
        Metric::new("at twice the rate: % of the peak up to there", move |all| {
            let overload = &sweep.overload(all)?.load;
            let lower = all
                .iter()
                .filter(|m| m.load.offered_rate <= overload.offered_rate);
            Some(
                overload.records_per_second / lower.filter_map(throughput).reduce(f64::max)?
                    * 100.0,
            )
        }),
        at_twice("p99, ms", p99),
        at_twice("anonymous RSS per broker, MB", |m| {
            m.usage
                .brokers
                .iter()
                .map(|b| b.peak_anonymous_mb)
                .reduce(f64::max)
        }),
        Metric::new("highest records/s at any offered rate", peak),
    ]
}

pub fn throughput(m: &Measurement) -> Option<f64> {
    Some(m.load.records_per_second)
}

pub fn p99(m: &Measurement) -> Option<f64> {
    Some(m.load.latency()?.p99_ms)
}

fn p50(m: &Measurement) -> Option<f64> {
    Some(m.load.latency()?.p50_ms)
}

/// Microseconds, summed over the brokers.
fn cpu_per_record(m: &Measurement) -> Option<f64> {
    let seconds = broker_cpu(&m.usage);
    (!m.usage.brokers.is_empty()).then(|| seconds * 1e6 / m.load.acknowledged as f64)
}

/// Microseconds, summed over the brokers, for each batch that was stored.
fn cpu_per_batch(m: &Measurement) -> Option<f64> {
    Some(cpu_per_record(m)? * m.load.acknowledged as f64 / m.load.batches?.count as f64)
}

fn broker_cpu(usage: &Usage) -> f64 {
    usage.brokers.iter().map(|b| b.cpu_seconds).sum()
}

fn average_cores(all: &[Measurement], cpu_seconds: fn(&Usage) -> Option<f64>) -> Option<f64> {
    let cpu: f64 = all
        .iter()
        .map(|m| cpu_seconds(&m.usage))
        .sum::<Option<_>>()?;
    Some(cpu / all.iter().map(|m| m.usage.elapsed_seconds).sum::<f64>())
}

fn client_cores(m: &Measurement) -> Option<f64> {
    Some(m.usage.client_cpu_seconds / m.usage.elapsed_seconds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::workload;

    fn value(name: &str, label: &str, measurement: &[Measurement]) -> Option<f64> {
        let metrics = of(&workload::load(name).unwrap()[0]);
        let metric = metrics.iter().find(|metric| metric.label == label).unwrap();
        (metric.value)(measurement)
    }

    #[test]
    fn cpu_time_is_divided_by_the_stored_batches() {
        let mut all = [Measurement::default()];
        all[0].load.acknowledged = 1_000;
        all[0].load.batches = Some(Batches {
            count: 20,
            records: 1_000,
            bytes: 100_000,
        });
        all[0].usage.brokers = vec![
            BrokerUsage {
                cpu_seconds: 0.5,
                ..BrokerUsage::default()
            };
            2
        ];
        assert_eq!(value("compressed-1", CPU_PER_BATCH, &all), Some(50_000.0));
        assert_eq!(
            value("compressed-1", "bytes of values / stored bytes", &all),
            Some(3.0)
        );
    }

    #[test]
    fn slow_seconds_are_counted_with_and_without_the_marked_ones() {
        let second = |(latency_max_ms, marked)| Second {
            latency_max_ms,
            marked,
            ..Second::default()
        };
        let seconds = [(300.0, true), (150.0, false), (9.0, false), (0.0, false)];
        let mut all = [Measurement::default()];
        all[0].load.seconds = seconds.map(second).into();
        let unmarked = "unmarked seconds with a latency above 100 ms";
        // Older results have no marks, which is not the same as no pauses.
        assert_eq!(value("sustained-latency", unmarked, &all), None);
        all[0].load.marked_seconds = Some(1);
        assert_eq!(value("sustained-latency", unmarked, &all), Some(1.0));
        let median = "median of each second's highest latency, ms";
        assert_eq!(value("sustained-latency", median, &all), Some(150.0));
    }
}
