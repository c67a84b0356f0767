//! What producers notice of a broker that is killed, paused, or stopped in good order: the gap in each partition's
//! acknowledgements. The broker leads about a third of the partitions; clusters take turns.

mod idle;

use crate::Brokers;
use crate::broker::{Placed, Target, turns};
use crate::compare::topics;
use crate::load::{Fate, Load, Plan, gaps, percentile};
use crate::processes::Processes;
use crate::report::{Rounds, head, row};
use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// What happens to a broker; repeat for each
    #[arg(long = "fault", value_enum, default_values_t = [Fault::Kill, Fault::Stop, Fault::Pause])]
    faults: Vec<Fault>,
    #[arg(long, default_value_t = 300)]
    partitions: i32,
    /// Records per second for each partition
    #[arg(long, default_value_t = 10)]
    rate: u32,
    /// Rounds of each fault; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds of load before the fault, and behind it
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    /// Milliseconds that the client waits for an answer (socket.timeout.ms): a paused broker is given up then
    #[arg(long, default_value_t = 1000)]
    socket_timeout: u64,
    /// Report the gaps in a share group's confirmed deliveries instead. Kafka needs 15 seconds to form one
    #[arg(long)]
    share_group: bool,
    /// Send no load. Report the time until all partitions have a live leader, and until all have accepted a record
    #[arg(long, conflicts_with_all = ["rate", "seconds", "socket_timeout", "share_group"])]
    idle: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Fault {
    /// SIGKILL
    Kill,
    /// SIGTERM: a stop in good order
    Stop,
    /// SIGSTOP, and SIGCONT when half of the time behind the fault has passed
    Pause,
}

impl Fault {
    fn signal(self) -> Signal {
        match self {
            Fault::Kill => Signal::KILL,
            Fault::Stop => Signal::TERM,
            Fault::Pause => Signal::STOP,
        }
    }
}

/// What one cluster showed under one fault.
#[derive(Default)]
struct Shown {
    median: Rounds,
    p99: Rounds,
    greatest: Rounds,
    p99_of_all: Rounds,
    /// Of the partitions that another broker led.
    p99_of_others: Rounds,
    failed: usize,
    sent: usize,
    /// With `--idle`, only these two are measured.
    all_led: Rounds,
    all_written: Rounds,
}

/// How long a cluster may take until it is whole.
const WHOLE_DEADLINE: Duration = Duration::from_secs(120);

pub(crate) async fn run(options: &Options) -> Result<()> {
    let mut targets = options.brokers.targets.clone();
    let mut processes: Vec<Processes> = targets.iter().map(Processes::of).collect::<Result<_>>()?;
    if options.idle {
        head(&["fault", "cluster", "all led s", "all written s"]);
    } else {
        head(&[
            "fault",
            "cluster",
            "gap p50 s",
            "gap p99 s",
            "longest s",
            "p99 of all partitions s",
            "records",
            "failed",
            "p99 of other partitions s",
        ]);
    }
    for fault in &options.faults {
        let mut shown: Vec<Shown> = targets.iter().map(|_| Shown::default()).collect();
        for round in 0..options.rounds {
            for n in turns(round, targets.len()) {
                let target = &mut targets[n];
                let once = Once {
                    options,
                    fault: *fault,
                    topic: format!("failover-{}-{fault:?}-{round}", std::process::id()),
                    nth: round % target.pids.len(),
                };
                once.run(target, &mut processes[n], &mut shown[n])
                    .await
                    .with_context(|| format!("{} under {fault:?}", target.name))?;
            }
        }
        for (target, shown) in targets.iter().zip(&shown) {
            print(options, *fault, target, shown);
        }
    }
    Ok(())
}

/// One fault of one broker of one cluster.
struct Once<'a> {
    options: &'a Options,
    fault: Fault,
    topic: String,
    nth: usize,
}

impl Once<'_> {
    async fn run(
        &self,
        target: &mut Target,
        processes: &mut Processes,
        shown: &mut Shown,
    ) -> Result<()> {
        let options = self.options;
        target
            .create_topic(&self.topic, options.partitions, options.brokers.replicas)
            .await?;
        if options.idle {
            self.measure_idle(target, processes, shown).await?;
        } else {
            self.measure_load(target, processes, shown).await?;
        }
        if self.fault != Fault::Pause {
            processes.revive(target, self.nth)?;
        }
        when_whole(target, &self.topic)?;
        target.delete_topics(&[&self.topic]).await
    }

    async fn measure_idle(
        &self,
        target: &Target,
        processes: &mut Processes,
        shown: &mut Shown,
    ) -> Result<()> {
        ensure!(
            target.pids.len() > 1,
            "a failover needs at least two brokers"
        );
        let failed = target.address.split(',').nth(self.nth);
        let failed = failed.context("a process without an address")?;
        let probe = idle::Probe::settle(target, &self.topic, self.options.partitions).await?;
        processes.signal(target, self.nth, self.fault.signal())?;
        let recovery = probe.measure(failed).await;
        tokio::task::block_in_place(|| match self.fault {
            Fault::Pause => processes.signal(target, self.nth, Signal::CONT),
            Fault::Kill | Fault::Stop => processes.gone(target, self.nth),
        })?;
        let recovery = recovery?;
        shown.all_led.push(recovery.all_led);
        shown.all_written.push(recovery.all_written);
        Ok(())
    }

    async fn measure_load(
        &self,
        target: &Target,
        processes: &mut Processes,
        shown: &mut Shown,
    ) -> Result<()> {
        let options = self.options;
        let plan = Plan {
            topic: self.topic.clone(),
            partitions: options.partitions,
            rate: f64::from(options.rate) * f64::from(options.partitions),
            size: 100,
            socket_timeout: Duration::from_millis(options.socket_timeout),
        };
        let load = Load::begin(target, plan)?;
        let (stop, stopped) = oneshot::channel::<()>();
        let worker = options.share_group.then(|| {
            let (address, topic) = (target.address.clone(), self.topic.clone());
            tokio::spawn(work_off_queue(address, topic, load.begun, stopped))
        });
        let half = Duration::from_secs(options.seconds) / 2;
        tokio::time::sleep(half * 2).await;
        let led = self.led(&target.placed(&target.asker()?, &self.topic)?, target);
        let at = load.begun.elapsed();
        tokio::task::block_in_place(|| self.hurt(target, processes, half))?;
        let mut fates = tokio::task::block_in_place(|| load.end())?;
        drop(stop);
        if let Some(worker) = worker {
            fates = worker.await??;
            let resumed = fates
                .iter()
                .filter(|f| f.acknowledged && f.told > at + half * 3 / 2);
            let resumed: BTreeSet<_> = resumed.map(|f| f.partition).collect();
            ensure!(
                resumed.len() == led.len(),
                "only {} partitions still deliver",
                resumed.len()
            );
        }
        shown.take(&fates, &led, at);
        Ok(())
    }

    fn hurt(&self, target: &Target, processes: &mut Processes, half: Duration) -> Result<()> {
        processes.signal(target, self.nth, self.fault.signal())?;
        match self.fault {
            Fault::Kill | Fault::Stop => {
                std::thread::sleep(half * 2);
                processes.gone(target, self.nth)
            }
            Fault::Pause => {
                std::thread::sleep(half);
                processes.signal(target, self.nth, Signal::CONT)?;
                std::thread::sleep(half);
                Ok(())
            }
        }
    }

    /// Which partitions the broker leads.
    fn led(&self, placed: &Placed, target: &Target) -> Vec<bool> {
        let leader =
            |address: &Option<String>| address.as_deref().and_then(|a| target.process_at(a));
        let leads = placed.leaders.iter().map(|a| leader(a) == Some(self.nth));
        leads.collect()
    }
}

impl Shown {
    fn take(&mut self, fates: &[Fate], led: &[bool], at: Duration) {
        let all = gaps(fates, led.len() as i32, at);
        let hurt = all.iter().zip(led).filter(|(_, led)| **led);
        let hurt: Vec<Duration> = hurt.map(|(gap, _)| *gap).collect();
        self.median.push(percentile(&hurt, 50.0).as_secs_f64());
        self.p99.push(percentile(&hurt, 99.0).as_secs_f64());
        self.greatest.push(percentile(&hurt, 100.0).as_secs_f64());
        self.p99_of_all.push(percentile(&all, 99.0).as_secs_f64());
        let others = all.iter().zip(led).filter(|(_, led)| !**led);
        let others: Vec<Duration> = others.map(|(gap, _)| *gap).collect();
        self.p99_of_others
            .push(percentile(&others, 99.0).as_secs_f64());
        self.sent += fates.len();
        self.failed += fates.iter().filter(|f| !f.acknowledged).count();
    }
}

/// Accepts the topic's records until `stop`. Returns the outcome of each acknowledgement.
async fn work_off_queue(
    bootstrap: String,
    topic: String,
    begun: Instant,
    mut stop: oneshot::Receiver<()>,
) -> Result<Vec<Fate>> {
    let builder = topics::client(&bootstrap).share_consumer(&topic);
    let mut consumer = builder.subscribe([&topic]).build()?;
    let mut outcomes = JoinSet::new();
    loop {
        let record = tokio::select! {
            record = consumer.next() => record?,
            _ = &mut stop => break,
        };
        let (partition, intended) = (record.partition, begun.elapsed());
        let confirmation = record.accept();
        outcomes.spawn(async move {
            let acknowledged = confirmation.await.is_ok();
            Fate {
                partition,
                intended,
                told: begun.elapsed(),
                acknowledged,
            }
        });
    }
    consumer.close().await?;
    Ok(outcomes.join_all().await)
}

/// Waits until every partition has a leader and every replica is in sync.
pub(crate) fn when_whole(target: &Target, topic: &str) -> Result<Duration> {
    let (asker, begun) = (target.asker()?, Instant::now());
    loop {
        let placed = target.placed(&asker, topic);
        if placed.is_ok_and(|p| p.in_sync && p.leaders.iter().all(Option::is_some)) {
            return Ok(begun.elapsed());
        }
        if begun.elapsed() > WHOLE_DEADLINE {
            bail!("{}: replicas of {topic} stay out of sync", target.name);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn print(options: &Options, fault: Fault, target: &Target, shown: &Shown) {
    let (fault, name) = (format!("{fault:?}").to_lowercase(), target.name.clone());
    if options.idle {
        return row(&[
            fault,
            name,
            shown.all_led.shown(2),
            shown.all_written.shown(2),
        ]);
    }
    row(&[
        fault,
        name,
        shown.median.shown(2),
        shown.p99.shown(2),
        shown.greatest.shown(2),
        shown.p99_of_all.shown(2),
        shown.sent.to_string(),
        shown.failed.to_string(),
        shown.p99_of_others.shown(2),
    ]);
}
