//! The schedule of a comparison.
//!
//! For each cluster size, with and without security, every system is started once, and the workloads run in [`stages`]. A stage begins with each
//! system's warm-up. In each round the systems then take turns at running the stage's workloads, while the others are
//! suspended. A system that fails drops out until the next start.

use super::cluster::kafka::KafkaTools;
use super::cluster::security::Credentials;
use super::cluster::system::{System, SystemSpec};
use super::cluster::{Cluster, Topology};
use super::disk::DiskChecks;
use super::machine::Machine;
use super::options::Options;
use super::results::Results;
use super::warmup::WarmupProgress;
use super::workload::{Stream, Traffic, Workload};
use super::{stages, trial};
use crate::broker::turns;
use crate::report::Rounds;
use anyhow::{Context, Result};
use rustix::process::{Resource, getrlimit, setrlimit};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

pub struct Runner<'a> {
    options: &'a Options,
    workloads: &'a [Workload],
    /// The running clusters, by the index of their system.
    clusters: BTreeMap<usize, Cluster>,
    /// By the index of the system and the name of the workload, for the systems that need a warm-up.
    warmups: BTreeMap<(usize, String), WarmupProgress>,
    /// The indexes of the systems that run a debug build.
    debug_builds: BTreeSet<usize>,
    /// Set if a workload needs them.
    credentials: Option<Rc<Credentials>>,
    tools: Option<KafkaTools>,
    results: Results,
    started: Instant,
}

impl<'a> Runner<'a> {
    pub fn new(options: &'a Options, workloads: &'a [Workload]) -> Result<Self> {
        options.clusters.create_directories()?;
        let machine = Machine::detect(&options.clusters.data_dir)?;
        // Hundreds of clients need more than the usual soft limit of 1,024 descriptors.
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).context("cannot raise the open file limit")?;

        let arguments: Vec<_> = std::env::args_os()
            .skip(1)
            .map(|word| word.display().to_string())
            .collect();
        let now = jiff::Timestamp::now().strftime("%F %R UTC");
        let results = Results {
            invocations: vec![format!("{now}: logd-bench {}", arguments.join(" "))],
            machine,
            systems: Vec::new(),
            workloads: workloads.to_vec(),
            trials: Vec::new(),
            failures: Vec::new(),
        };
        Ok(Self {
            options,
            workloads,
            clusters: BTreeMap::new(),
            warmups: BTreeMap::new(),
            debug_builds: BTreeSet::new(),
            credentials: None,
            tools: None,
            results,
            started: Instant::now(),
        })
    }

    /// Runs all rounds. The future may be dropped at any time; [`Self::shut_down`] cleans up either way.
    pub async fn run(&mut self, specs: &[SystemSpec]) -> Result<()> {
        let mut systems = Vec::new();
        for spec in specs {
            let system = System::prepare(spec, &self.options.clusters.kafka).await?;
            self.log(&format!("{}: {}", spec.name, system.info.version));
            self.results.systems.push(system.info.clone());
            systems.push(system.suspendable());
        }
        self.prepare_clients(&systems).await?;
        let setups: BTreeSet<_> = self
            .workloads
            .iter()
            .map(|workload| (workload.brokers, workload.secured))
            .collect();
        for (size, secured) in setups {
            let workloads: Vec<_> = self
                .workloads
                .iter()
                .filter(|workload| (workload.brokers, workload.secured) == (size, secured))
                .collect();
            let pass_seconds = self.options.cluster_warmup / workloads.len() as f64;
            for (number, stage) in stages::of(&workloads).iter().enumerate() {
                let stage: Vec<_> = stage.iter().filter_map(|w| self.with_rate(w)).collect();
                let stage = &Vec::from_iter(&stage);
                for (index, system) in systems.iter().enumerate() {
                    let prepare = async {
                        if number == 0 {
                            self.start(index, system, size, secured).await?;
                        }
                        self.begin_stage(index, system, stage, pass_seconds).await
                    };
                    if let Err(error) = prepare.await {
                        self.fail(index, error).await;
                    }
                }
                for round in 0..self.options.rounds as usize {
                    // The first round begins with the cluster that was warmed last and is still running.
                    for index in turns(round + 1, systems.len()) {
                        if let Err(error) = self.take_turn(index, round, stage).await {
                            self.fail(index, error).await;
                        }
                    }
                }
            }
            for cluster in self.clusters.values() {
                cluster.terminate().await;
            }
            self.remove_clusters().await;
        }
        Ok(())
    }

    /// Finds Kafka's tools and issues the credentials, so that a failure comes before any measurement.
    async fn prepare_clients(&mut self, systems: &[System]) -> Result<()> {
        let options = &self.options.clusters;
        let is_java = |w: &Workload| matches!(w.traffic, Traffic::ProducerPerformance(_));
        if self.workloads.iter().any(is_java) {
            let tools = KafkaTools::locate(&options.kafka).await?;
            self.log(&format!("ProducerPerformance: {}", tools.version));
            self.tools = Some(tools);
        }
        if self.workloads.iter().any(|w| w.secured) && systems.iter().any(System::is_local) {
            let harness = std::env::current_exe()?;
            let brokers = systems.iter().filter_map(System::logd_binary);
            let programs: Vec<_> = brokers.chain([harness.as_path()]).collect();
            self.credentials = Some(Rc::new(Credentials::issue(&options.data_dir, &programs)?));
        }
        Ok(())
    }

    /// Resolves `rateOf`, also in the results. Records a failure if the first system has no figure to take it from.
    fn with_rate(&mut self, workload: &Workload) -> Option<Workload> {
        let mut workload = workload.clone();
        let (Some(of), Traffic::Stream(stream)) = (&workload.rate_of, &mut workload.traffic) else {
            return Some(workload);
        };
        let (first, mut rates) = (&self.results.systems[0].name, Rounds::default());
        for trial in &self.results.trials {
            if trial.system == *first && trial.workload == of.workload {
                rates.push(trial.measurements[0].load.records_per_second);
            }
        }
        if rates.range().is_none() {
            let message = format!(
                "{} is skipped: {first} has no result of {}",
                workload.name, of.workload
            );
            self.log(&message);
            self.results.failures.push(message);
            return None;
        }
        stream.rate = Some(((rates.median() * of.share) as u32).max(1));
        let mut saved = self.results.workloads.iter_mut();
        *saved.find(|saved| saved.name == workload.name)? = workload.clone();
        Some(workload)
    }

    pub async fn shut_down(mut self) -> Results {
        self.remove_clusters().await;
        self.results
    }

    async fn remove_clusters(&mut self) {
        while let Some((_, cluster)) = self.clusters.pop_first() {
            cluster.shut_down().await;
        }
    }

    async fn start(
        &mut self,
        index: usize,
        system: &System,
        size: u32,
        secured: bool,
    ) -> Result<()> {
        let name = &system.info.name;
        self.suspend_all_but(index);
        let kind = if secured {
            "secured cluster"
        } else {
            "cluster"
        };
        self.log(&format!("{name}: preparing a {kind} of {size}"));
        let cluster = Cluster::start(
            system,
            Topology::Brokers(size),
            self.credentials.as_ref().filter(|_| secured),
            &self.options.clusters.data_dir,
            &self.options.clusters.out.join("logs"),
        )
        .await?;
        self.clusters.insert(index, cluster);
        let cluster = &self.clusters[&index];
        cluster
            .supervise(&self.results.machine, cluster.finish_start())
            .await?;
        if cluster.check_build().await {
            self.debug_builds.insert(index);
        }
        Ok(())
    }

    /// Deletes the topics that the previous stage has kept, and warms the cluster for `workloads`.
    async fn begin_stage(
        &mut self,
        index: usize,
        system: &System,
        workloads: &[&Workload],
        pass_seconds: f64,
    ) -> Result<()> {
        let Some(cluster) = self.clusters.get(&index) else {
            return Ok(());
        };
        let name = &system.info.name;
        self.suspend_all_but(index);
        let clear = async {
            cluster.resume().await?;
            cluster.delete_topics().await
        };
        cluster.supervise(&self.results.machine, clear).await?;

        let (mut seconds, mut passes) = (pass_seconds, self.options.warmup_passes);
        if system.needs_warmup() {
            for workload in workloads {
                self.warmups
                    .insert((index, workload.name.clone()), WarmupProgress::default());
            }
        } else {
            (seconds, passes) = (seconds / 10.0, 1);
        }
        if seconds == 0.0 {
            return Ok(());
        }
        for pass in 1..=passes {
            for workload in workloads {
                let key = (index, workload.name.clone());
                if self.warmups.get(&key).is_some_and(|warmup| warmup.is_warm) {
                    continue;
                }
                let workload = workload.for_cluster_warmup(seconds);
                let progress = |text: &str| {
                    self.log(&format!(
                        "{name}: warm-up {pass}, {}: {text}",
                        workload.name
                    ))
                };
                let trial = Box::pin(trial::run(
                    cluster,
                    &workload,
                    DiskChecks::default(),
                    self.tools.as_ref(),
                    &progress,
                ));
                let trial = cluster
                    .supervise(&self.results.machine, trial)
                    .await
                    .context("warm-up")?;
                if let Some(warmup) = self.warmups.get_mut(&key) {
                    warmup.observe(&trial.measurements[0]);
                }
            }
        }
        Ok(())
    }

    async fn take_turn(
        &mut self,
        index: usize,
        round: usize,
        workloads: &[&Workload],
    ) -> Result<()> {
        let Some(cluster) = self.clusters.get(&index) else {
            return Ok(());
        };
        self.suspend_all_but(index);
        cluster
            .supervise(&self.results.machine, cluster.resume())
            .await?;
        for workload in workloads {
            let label = format!(
                "round {}/{}, {}",
                round + 1,
                self.options.rounds,
                workload.name
            );
            let progress = |text: &str| self.log(&format!("{}: {label}: {text}", cluster.name));
            let follows_deletion = round == 0 || !workload.keeps_topics();
            let reports_latency = matches!(
                workload.traffic,
                Traffic::Paced { .. }
                    | Traffic::Stream(Stream {
                        rate: Some(_),
                        readers: 1..,
                        ..
                    })
            );
            let disk = DiskChecks {
                settle_limit: Duration::from_secs_f64(self.options.disk_settle),
                settle_first: self.options.disk_baseline || (reports_latency && follows_deletion),
                baseline: self.options.disk_baseline
                    && index == 0
                    && workload.measures_write_rate(),
            };
            let trial = Box::pin(trial::run(
                cluster,
                workload,
                disk,
                self.tools.as_ref(),
                &progress,
            ));
            let trial = cluster.supervise(&self.results.machine, trial).await;
            let mut trial = trial.context(label)?;
            let warmup = self.warmups.get(&(index, workload.name.clone()));
            if warmup.is_some_and(|warmup| !warmup.is_warm) {
                trial.caveats.push("not warm".into());
            }
            if self.debug_builds.contains(&index) {
                trial.caveats.push("debug build".into());
            }
            self.results.trials.push(trial);
            self.results.save(&self.options.clusters.out)?;
        }
        Ok(())
    }

    fn suspend_all_but(&self, active: usize) {
        for (_, cluster) in self.clusters.iter().filter(|(index, _)| **index != active) {
            cluster.suspend();
        }
    }

    async fn fail(&mut self, index: usize, error: anyhow::Error) {
        let message = format!("{} failed: {error:#}", self.results.systems[index].name);
        self.log(&message);
        self.results.failures.push(message);
        if let Some(cluster) = self.clusters.remove(&index) {
            cluster.shut_down().await;
        }
    }

    fn log(&self, message: &str) {
        let seconds = self.started.elapsed().as_secs();
        eprintln!("[{:02}:{:02}] {message}", seconds / 60, seconds % 60);
    }
}
