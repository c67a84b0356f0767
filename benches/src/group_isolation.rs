//! The heartbeat latency of a small group while a large one joins on the same partition of `__consumer_offsets`.
//!
//! The small group, the probe, has one member. It runs on its own thread, so that it never waits for the large group's
//! tasks, and sends far more heartbeats than the broker asks for, so that a phase has enough samples.

use crate::Brokers;
use crate::broker::{Target, turns};
use crate::compare::topics::Topics;
use crate::compare::usage::settle;
use crate::compare::wait::{self, TIMEOUT};
use crate::heartbeats::{Member, Status, find_coordinator};
use crate::load::percentile;
use crate::report::{Rounds, head, ratio, row};
use anyhow::{Context, Result, ensure};
use logd_proto::offsets_topic::partition_of;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const PROBE_INTERVAL: Duration = Duration::from_millis(5);
const PHASES: [&str; 3] = ["alone", "joining", "steady"];

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// Members of the large group, each with its own connection
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    members: u32,
    /// Topics that the large group subscribes to
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    topics: u32,
    /// Partitions of each topic
    #[arg(long, default_value_t = 1000)]
    partitions_per_topic: u32,
    /// The members start evenly over this many seconds; 0 starts all at once
    #[arg(long, default_value_t = 5)]
    join_seconds: u64,
    /// Length of the phases `alone` and `steady`
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Rounds after one that warms up; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// One phase of one round.
struct Phase {
    length: Duration,
    latencies: Vec<Duration>,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).context("cannot raise the limit on open files")?;

    let targets = &options.brokers.targets;
    let topics = |t: &Target| Topics::new(&t.address, options.topics, options.partitions_per_topic);
    let topics: Vec<_> = targets.iter().map(topics).collect();
    let mut outcome = measure(options, &topics).await;
    for topics in &topics {
        outcome = outcome.and(topics.delete().await);
    }
    outcome
}

async fn measure(options: &Options, topics: &[Topics]) -> Result<()> {
    let targets = &options.brokers.targets;
    for topics in topics {
        topics.create(options.brokers.replicas.try_into()?).await?;
    }
    let mut results: Vec<_> = targets.iter().map(|_| Vec::new()).collect();
    for round in 0..=options.rounds {
        for n in turns(round, targets.len()) {
            let phases = one(options, &targets[n], &topics[n]).await;
            let phases = phases.with_context(|| targets[n].name.clone())?;
            results[n].extend((round > 0).then_some(phases));
        }
    }
    head(&[
        "broker",
        "phase",
        "seconds",
        "p50 ms",
        "p99 ms",
        "max ms",
        "p99 / alone",
    ]);
    for (target, rounds) in targets.iter().zip(&results) {
        let latency = |phase: usize, percent| -> Rounds {
            let each = rounds
                .iter()
                .map(|r| percentile(&r[phase].latencies, percent));
            each.map(|latency| latency.as_secs_f64() * 1e3).collect()
        };
        for (phase, name) in PHASES.into_iter().enumerate() {
            let lengths = rounds.iter().map(|r| r[phase].length.as_secs_f64());
            row(&[
                target.name.clone(),
                name.into(),
                lengths.collect::<Rounds>().shown(1),
                latency(phase, 50.0).shown(2),
                latency(phase, 99.0).shown(2),
                latency(phase, 100.0).shown(2),
                ratio(latency(phase, 99.0).median(), latency(0, 99.0).median()),
            ]);
        }
    }
    println!("\n`joining` lasts from the large group's first heartbeat until it is stable.");
    Ok(())
}

async fn one(options: &Options, target: &Target, topics: &Topics) -> Result<[Phase; 3]> {
    let large = format!("logd-bench-{:08x}", rand::random::<u32>());
    let coordinator = find_coordinator(&target.address, &large).await?;
    let admin = topics.client.admin();
    let offsets = admin.describe_topic("__consumer_offsets").await?;
    let small = neighbour_of(&large, offsets.partitions.len().try_into()?)?;
    let mut members = Vec::new();
    for _ in 0..options.members {
        members.push(Member::connect(&coordinator, &large, &topics.names).await?);
    }
    settle(&target.pids).await?;

    // Dropping the sender stops the probe and makes the members leave.
    let (running, stopped) = watch::channel(());
    let (joined, has_joined) = oneshot::channel();
    let probe = tokio::task::spawn_blocking({
        let (topic, stopped) = (topics.names[0].clone(), stopped.clone());
        move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build()?.block_on(async {
                let member = Member::connect(&coordinator, &small, &[topic]).await?;
                probe(member, joined, stopped).await
            })
        }
    });
    if has_joined.await.is_err() {
        probe.await??;
        anyhow::bail!("the small group did not join");
    }
    let alone = Instant::now();
    sleep(Duration::from_secs(options.seconds)).await;

    let joining = Instant::now();
    let statuses = Arc::new(Mutex::new(vec![Status::default(); members.len()]));
    let mut tasks = JoinSet::new();
    for (n, mut member) in members.into_iter().enumerate() {
        let (statuses, mut stopped) = (Arc::clone(&statuses), stopped.clone());
        let mut pause = Duration::from_secs(options.join_seconds) * n as u32 / options.members;
        tasks.spawn(async move {
            while timeout(pause, stopped.changed()).await.is_err() {
                pause = member.heartbeat().await?;
                statuses.lock()[n] = member.status;
            }
            member.leave().await
        });
    }
    while !is_stable(&statuses.lock(), topics.partition_count()) {
        if let Some(ended) = tasks.try_join_next() {
            ended??;
        }
        ensure!(
            joining.elapsed() < TIMEOUT + Duration::from_secs(options.join_seconds),
            "the large group is not stable {TIMEOUT:?} after its last member started"
        );
        sleep(Duration::from_millis(50)).await;
    }
    let steady = Instant::now();
    sleep(Duration::from_secs(options.seconds)).await;
    let end = Instant::now();

    drop(running);
    let samples = probe.await??;
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    let errors: u32 = statuses.lock().iter().map(|status| status.errors).sum();
    if errors > 0 {
        eprintln!(
            "{}: the large group retried {errors} heartbeats",
            target.name
        );
    }
    settle(&target.pids).await?;
    Ok([alone..joining, joining..steady, steady..end].map(|span| phase(&samples, span)))
}

/// Returns the start and the latency of each heartbeat. One that a slow predecessor delays counts from when it was due.
async fn probe(
    mut member: Member,
    joined: oneshot::Sender<()>,
    stopped: watch::Receiver<()>,
) -> Result<Vec<(Instant, Duration)>> {
    wait::until("the small group", async || {
        member.heartbeat().await?;
        let status = member.status;
        ensure!(
            status.is_acknowledged && status.partitions > 0,
            "no assignment"
        );
        Ok(())
    })
    .await?;
    joined.send(()).ok();
    let (mut samples, mut due, errors) = (Vec::new(), Instant::now(), member.status.errors);
    while stopped.has_changed().is_ok() {
        let mut start = due;
        if let Some(wait) = due.checked_duration_since(Instant::now()) {
            // The thread has no other task, and tokio's timer is too coarse.
            std::thread::sleep(wait);
            start = Instant::now();
        }
        member.heartbeat().await?;
        samples.push((start, start.elapsed()));
        due = start + PROBE_INTERVAL;
    }
    let failed = member.status.errors - errors;
    if failed > 0 {
        eprintln!("{failed} heartbeats of the small group got an error response");
    }
    member.leave().await?;
    Ok(samples)
}

fn phase(samples: &[(Instant, Duration)], span: Range<Instant>) -> Phase {
    let within = samples.iter().filter(|(start, _)| span.contains(start));
    Phase {
        length: span.end - span.start,
        latencies: within.map(|(_, latency)| *latency).collect(),
    }
}

/// Another group id on the same partition of `__consumer_offsets`.
fn neighbour_of(group: &str, partitions: i32) -> Result<String> {
    (0..1_000_000)
        .map(|n| format!("{group}-probe-{n}"))
        .find(|id| partition_of(id, partitions) == partition_of(group, partitions))
        .context("no group id maps to the same partition of __consumer_offsets")
}

/// Whether all members have the same epoch and have acknowledged equal shares of all partitions.
fn is_stable(members: &[Status], partitions: usize) -> bool {
    let share = partitions / members.len()..=partitions.div_ceil(members.len());
    let is_settled = |member: &Status| {
        member.is_acknowledged
            && member.epoch == members[0].epoch
            && share.contains(&member.partitions)
    };
    members.iter().all(is_settled)
        && members.iter().map(|m| m.partitions).sum::<usize>() == partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_small_group_shares_the_offsets_partition() {
        let neighbour = neighbour_of("readers", 50).unwrap();
        assert_ne!(neighbour, "readers");
        assert_eq!(partition_of(&neighbour, 50), 28);
    }

    #[test]
    fn a_stable_group_has_one_epoch_and_owns_everything_evenly() {
        let member = |epoch, partitions| Status {
            epoch,
            partitions,
            is_acknowledged: true,
            errors: 0,
        };
        assert!(is_stable(&[member(2, 2), member(2, 3)], 5));
        assert!(!is_stable(&[member(1, 2), member(2, 3)], 5));
        assert!(!is_stable(&[member(2, 2), member(2, 2)], 5));
        assert!(!is_stable(&[member(2, 5), member(2, 0)], 5));
        assert!(!is_stable(&[Status::default()], 0));
    }
}
