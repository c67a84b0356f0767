//! Chooses the charts for a set of results, and their data.

use super::format::{count, setup};
use super::metrics;
use super::svg::{LineChart, Scale, Series};
use crate::compare::results::{Measurement, Results};
use crate::compare::workload::{Traffic, Workload};
use crate::report::Rounds;
use std::collections::BTreeMap;

pub fn all(results: &Results) -> Vec<LineChart> {
    let mut charts = against_partitions(results);
    for workload in results
        .workloads
        .iter()
        .filter(|workload| workload.sweep().is_some())
    {
        charts.extend(against_offered_load(results, workload));
    }
    charts.extend(
        results
            .workloads
            .iter()
            .filter_map(|w| over_time(results, w)),
    );
    charts.retain(|chart| chart.series.iter().any(|series| series.points.len() > 1));
    charts
}

/// One chart for each family of saturating workloads that differ only in their partitions.
fn against_partitions(results: &Results) -> Vec<LineChart> {
    let mut families = BTreeMap::<_, Vec<&Workload>>::new();
    for workload in &results.workloads {
        if let (&Traffic::Saturating(shape), true) =
            (&workload.traffic, workload.measures_write_rate())
        {
            let subtitle = format!(
                "{}, {} per batch, {}",
                setup(workload),
                count(shape.records_per_batch.get(), "record"),
                host(results)
            );
            families
                .entry((
                    subtitle,
                    shape.connections_per_broker,
                    shape.requests_in_flight,
                ))
                .or_default()
                .push(workload);
        }
    }
    families
        .into_iter()
        .map(|((subtitle, ..), family)| LineChart {
            file_stem: "throughput-by-partitions",
            title: "Throughput against partitions".into(),
            subtitle,
            x_label: "partitions",
            x_scale: Scale::Logarithmic,
            y_label: "records/s",
            y_scale: Scale::Linear,
            limit: None,
            series: medians(results, &family, |workload, m| {
                Some((workload.partitions(), metrics::throughput(m)?))
            }),
        })
        .collect()
}

fn against_offered_load(results: &Results, workload: &Workload) -> [LineChart; 2] {
    let series = |y: fn(&Measurement) -> Option<f64>| {
        medians(results, &[workload], |_, m| m.load.offered_rate.zip(y(m)))
    };
    let latency = LineChart {
        file_stem: "latency-by-load",
        title: format!("Latency against offered load ({})", workload.name),
        subtitle: format!(
            "{}, {}, {}",
            setup(workload),
            count(workload.partitions(), "partition"),
            host(results)
        ),
        x_label: "offered records/s",
        x_scale: Scale::Logarithmic,
        y_label: "p99 latency, ms",
        y_scale: Scale::Logarithmic,
        limit: workload.sweep().and_then(|sweep| sweep.p99_limit_ms),
        series: series(metrics::p99),
    };
    let throughput = LineChart {
        file_stem: "throughput-by-load",
        title: format!("Throughput against offered load ({})", workload.name),
        subtitle: latency.subtitle.clone(),
        y_label: "acknowledged records/s",
        limit: None,
        series: series(metrics::throughput),
        ..latency
    };
    [latency, throughput]
}

/// The first round of a sustained stream: medians over the rounds would hide its pauses.
fn over_time(results: &Results, workload: &Workload) -> Option<LineChart> {
    let (Traffic::Stream(stream), false) = (&workload.traffic, workload.keeps_topics()) else {
        return None;
    };
    let (file_stem, subject, y_label, y_scale) = match stream.rate {
        Some(_) => (
            "latency-by-time",
            "Latency",
            "highest latency in each second, ms",
            Scale::Logarithmic,
        ),
        None => (
            "throughput-by-time",
            "Throughput",
            "consumed records/s",
            Scale::Linear,
        ),
    };
    let series = results.systems.iter().map(|system| {
        let trials = results.trials_of(workload, system);
        let first = trials.first().and_then(|trial| trial.measurements.first());
        let seconds = first.into_iter().flat_map(|m| &m.load.seconds).zip(1..);
        let points = seconds.filter_map(|(second, end)| {
            let (x, latency) = (f64::from(end), second.latency_max_ms);
            match stream.rate {
                Some(_) => (latency > 0.0).then_some((x, latency)),
                // The last second is incomplete.
                None => (x <= workload.duration_seconds)
                    .then(|| (x, second.records as f64 / f64::from(stream.readers))),
            }
        });
        Series {
            name: results
                .caveats(&[workload], system)
                .unwrap_or_else(|| system.name.clone()),
            points: points.collect(),
        }
    });
    Some(LineChart {
        file_stem,
        title: format!("{subject} over time ({})", workload.name),
        subtitle: format!("{}, {}", setup(workload), host(results)),
        x_label: "seconds",
        x_scale: Scale::Linear,
        y_label,
        y_scale,
        limit: None,
        series: series.collect(),
    })
}

fn host(results: &Results) -> String {
    format!(
        "{}, {}",
        count(results.machine.cores as f64, "core"),
        results.machine.filesystem
    )
}

/// For each system, the median y at each x.
fn medians(
    results: &Results,
    workloads: &[&Workload],
    point: impl Fn(&Workload, &Measurement) -> Option<(u32, f64)>,
) -> Vec<Series> {
    let mut series = Vec::new();
    for system in &results.systems {
        let mut samples = BTreeMap::<u32, Rounds>::new();
        for workload in workloads {
            let trials = results.trials_of(workload, system);
            let measurements = trials.iter().flat_map(|trial| &trial.measurements);
            for (x, y) in measurements.filter_map(|m| point(workload, m)) {
                samples.entry(x).or_default().push(y);
            }
        }
        let points = samples
            .iter()
            .map(|(&x, rounds)| (f64::from(x), rounds.median()));
        series.push(Series {
            name: results
                .caveats(workloads, system)
                .unwrap_or_else(|| system.name.clone()),
            // A logarithmic axis has no zero.
            points: points.filter(|&(x, y)| x > 0.0 && y > 0.0).collect(),
        });
    }
    series
}
