//! The command line of `logd-bench compare`.

use super::cluster::system::{SystemKind, SystemSpec};
use super::workload::{self, Traffic, Workload};
use anyhow::{Context, Result, bail, ensure};
use std::collections::HashSet;
use std::path::{Path, PathBuf};

/// With the default of five minutes, retention would hardly run during a trial.
const RETENTION_CHECK_MS: &str = "5000";

#[derive(clap::Args)]
pub struct Options {
    /// YAML files or built-in workloads: sync-producers, partitions-100, partitions-1000, replicated-100,
    /// replicated-1000 (these five together: small-batches), default-batches-60s, default-sweep (these two:
    /// headline), load-sweep, single-record, large-batches, default-batches, medium-batches, replica-memory, beside-bulk,
    /// beside-cold-consumer, partitions-10000, queue-4-on-1, queue-4-on-12,
    /// queue-100-on-1, queue-100-on-12, queue-latency (these five together: queues), keyed-stream, steady-stream,
    /// fan-out, transactions, commits, wide-consumers, wide-consumers-no-sessions, metadata, end-offsets (these nine
    /// together: applications), wide-consumers-1000, wide-consumers-10000, sustained-rate, sustained-latency,
    /// sustained-backlog (these three together: sustained), sustained-one-producer, compressed-1, compressed-20,
    /// compressed-rate, compressed-java, compressed-secured (these five together: compressed), codec-lz4, codec-snappy,
    /// codec-zstd, codec-gzip (these four together: codecs), or all
    #[arg(value_name = "WORKLOAD", default_values = ["small-batches", "load-sweep"])]
    workloads: Vec<String>,
    /// TLS and login for a remote system: a file with librdkafka's security.protocol, ssl.* and sasl.* properties
    #[arg(long = "client-config", value_name = "NAME:FILE")]
    client_configs: Vec<String>,
    /// Cluster size, instead of each workload's own. The replication factor is the same, up to 3
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=9))]
    brokers: Option<u32>,
    /// Records per second, instead of each workload's fixed rate or rateOf. Closed loops and sweeps are not affected
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=workload::RATE_MAX.into()))]
    rate: Option<u32>,
    /// Run every workload with TLS, SCRAM and ACLs
    #[arg(long)]
    secured: bool,
    /// How often each system runs each workload
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Measured time per workload, or per rate of a sweep, instead of each workload's own
    #[arg(long, value_name = "SECONDS", value_parser = seconds(0.1))]
    duration: Option<f64>,
    /// Unmeasured load before each trial, instead of each workload's own
    #[arg(long, value_name = "SECONDS", value_parser = seconds(0.0))]
    warmup: Option<f64>,
    /// Unmeasured load on each new cluster, repeated until the rate stops rising. logd gets a tenth of this, once
    #[arg(long, value_name = "SECONDS", default_value_t = 30.0, value_parser = seconds(0.0))]
    pub cluster_warmup: f64,
    /// The most passes of --cluster-warmup. Kafka needs at least two to count as warm, and a remote cluster three
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..))]
    pub warmup_passes: u32,
    /// After each saturating trial of the first system, measure synced appends to the disk for as long. The
    /// disk must have space for them
    #[arg(long)]
    pub disk_baseline: bool,
    /// The longest wait for the disk to stop stalling, before latency or --disk-baseline is measured; 0 skips it
    #[arg(long, value_name = "SECONDS", default_value_t = 60.0, value_parser = seconds(0.0))]
    pub disk_settle: f64,
    /// Validate the workloads and print them as JSON, without starting anything
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub clusters: ClusterOptions,
}

// The flags that `compare` shares with `launch`.
#[derive(clap::Args)]
pub struct ClusterOptions {
    /// A system to measure; repeat for each. KIND is logd, logd:PATH, kafka, kafka-sync (fsync on every append) or
    /// remote:HOST:PORT,... The first system is compared with each of the others. The default is logd and kafka, and
    /// for headline and sustained also kafka-sync
    #[arg(long = "system", value_name = "[NAME=]KIND")]
    systems: Vec<SystemSpec>,
    /// A broker setting for one system, such as logd:limits.requests_in_flight=64 or kafka:num.io.threads=4
    #[arg(long = "set", value_name = "NAME:KEY=VALUE")]
    settings: Vec<String>,
    /// Where the brokers store data, in a subdirectory that is removed afterwards; /dev/shm is a RAM disk
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    pub data_dir: PathBuf,
    /// Where to write results.json, report.html, the charts and the brokers' logs
    #[arg(long, value_name = "DIR", default_value = "target/compare")]
    pub out: PathBuf,
    #[command(flatten)]
    pub kafka: super::cluster::kafka::KafkaOptions,
}

impl Options {
    /// Loads the selected workloads and applies the flags that override them.
    pub fn load_workloads(&self) -> Result<Vec<Workload>> {
        let mut workloads = Vec::new();
        for argument in &self.workloads {
            workloads.extend(workload::load(argument)?);
        }
        if let Some(name) = first_repeated(workloads.iter().map(|workload| &workload.name)) {
            bail!("two workloads are named {name:?}; leave one out or change its name field");
        }
        for workload in &mut workloads {
            workload.brokers = self.brokers.unwrap_or(workload.brokers);
            workload.duration_seconds = self.duration.unwrap_or(workload.duration_seconds);
            workload.warmup_seconds = self.warmup.unwrap_or(workload.warmup_seconds);
            workload.secured |= self.secured;
            ensure!(
                !workload.secured || supports_security(workload),
                "{} cannot run on a secured cluster: producerPerformance never can, and librdkafka needs a build \
                 with `--features logd-benches/tls`",
                workload.name
            );
        }
        if let Some(rate) = self.rate {
            let mut has_effect = false;
            for workload in &mut workloads {
                has_effect |= workload.set_rate(rate);
            }
            ensure!(
                has_effect,
                "--rate needs a workload with a fixed rate or rateOf"
            );
        }
        for workload in &workloads {
            let Some(rate) = &workload.rate_of else {
                continue;
            };
            let is_source = |other: &Workload| {
                other.name == rate.workload
                    && (other.brokers, other.secured) == (workload.brokers, workload.secured)
                    && other.rate_of.is_none()
                    && matches!(other.traffic, Traffic::Stream(_))
            };
            ensure!(
                workloads.iter().any(is_source),
                "{} takes its rate from {:?}; select that workload too, or pass --rate. It must be a stream on the same brokers, without rateOf",
                workload.name,
                rate.workload
            );
        }
        Ok(workloads)
    }

    pub fn configured_systems(&self, workloads: &[Workload]) -> Result<Vec<SystemSpec>> {
        let defaults: &[&str] = match self
            .workloads
            .iter()
            .any(|name| name == "headline" || name == "sustained")
        {
            true => &["logd", "kafka", "kafka-sync"],
            false => &["logd", "kafka"],
        };
        let mut systems = self.clusters.systems_or(defaults)?;
        ensure!(
            !self.disk_baseline
                || (!matches!(systems[0].kind, SystemKind::Remote(_))
                    && workloads.iter().any(Workload::measures_write_rate)),
            "--disk-baseline needs a local first system, and a saturating workload such as large-batches"
        );
        if workloads.iter().any(Workload::has_retention) {
            for system in &mut systems {
                let key = match system.kind {
                    SystemKind::Logd(_) => "storage.retention_check_interval_ms",
                    SystemKind::Kafka => "log.retention.check.interval.ms",
                    SystemKind::Remote(_) => continue,
                };
                let interval = system.settings.entry(key.into());
                interval.or_insert_with(|| RETENTION_CHECK_MS.into());
            }
        }
        let is_paced = |w: &Workload| matches!(w.traffic, Traffic::Paced { .. });
        for argument in &self.client_configs {
            let flag = format!("--client-config {argument}");
            let (name, path) = argument
                .split_once(':')
                .with_context(|| format!("{flag}: expected NAME:FILE"))?;
            let system = systems.iter_mut().find(|system| system.name == name);
            let Some(SystemKind::Remote(endpoint)) = system.map(|system| &mut system.kind) else {
                bail!("{flag}: no remote system is named {name:?}");
            };
            endpoint.secure(Path::new(path)).context(flag)?;
            if workloads.iter().any(is_paced) {
                endpoint.librdkafka()?;
            }
        }
        for system in &systems {
            let SystemKind::Remote(endpoint) = &system.kind else {
                continue;
            };
            for workload in workloads {
                let (name, system) = (&workload.name, &system.name);
                let is_java = matches!(workload.traffic, Traffic::ProducerPerformance(_));
                match endpoint.is_secured() {
                    true => ensure!(
                        !is_java,
                        "{name} cannot use the --client-config of {system}"
                    ),
                    false => ensure!(
                        !workload.secured,
                        "{name} is secured, so {system} needs a --client-config"
                    ),
                }
            }
        }
        Ok(systems)
    }
}

fn supports_security(workload: &Workload) -> bool {
    let needs_openssl = matches!(workload.traffic, Traffic::Paced { .. });
    let is_java = matches!(workload.traffic, Traffic::ProducerPerformance(_));
    !is_java && (cfg!(feature = "tls") || !needs_openssl)
}

impl ClusterOptions {
    pub fn create_directories(&self) -> Result<()> {
        for directory in [&self.data_dir, &self.out.join("logs")] {
            std::fs::create_dir_all(directory)
                .with_context(|| format!("cannot create {}", directory.display()))?;
        }
        Ok(())
    }

    /// The selected systems or else `defaults`, each with its `--set` settings.
    pub fn systems_or(&self, defaults: &[&str]) -> Result<Vec<SystemSpec>> {
        let mut systems = self.systems.clone();
        if systems.is_empty() {
            for kind in defaults {
                systems.push(kind.parse()?);
            }
        }
        if let Some(name) = first_repeated(systems.iter().map(|system| &system.name)) {
            bail!("two systems are named {name:?}; name one of them, as in --system old=logd:PATH");
        }
        for setting in &self.settings {
            let (name, (key, value)) = setting
                .split_once(':')
                .and_then(|(name, rest)| Some((name, rest.split_once('=')?)))
                .with_context(|| format!("--set {setting}: expected NAME:KEY=VALUE"))?;
            let system = systems
                .iter_mut()
                .find(|system| system.name == name)
                .with_context(|| format!("--set {setting}: no system is named {name:?}"))?;
            ensure!(
                !matches!(system.kind, SystemKind::Remote(_)),
                "--set {setting}: a remote cluster keeps its own settings"
            );
            system.settings.insert(key.into(), value.into());
        }
        Ok(systems)
    }
}

fn first_repeated<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<&'a String> {
    let mut seen = HashSet::new();
    names.find(|name| !seen.insert(*name))
}

fn seconds(min: f64) -> impl Fn(&str) -> Result<f64> + Clone {
    move |text| {
        let seconds = text.parse().context("expected a number of seconds")?;
        workload::in_range("the time", seconds, min..=workload::SECONDS_MAX)
    }
}
