//! `logd-bench launch`: the clusters of `compare`, for the other subcommands and for scripts.

use super::cluster::system::{System, SystemKind};
use super::cluster::{Cluster, Topology, process};
use super::machine::Machine;
use super::options::ClusterOptions;
use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Child, ExitCode, Stdio};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(clap::Args)]
pub struct Options {
    /// The size of each cluster
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=9))]
    brokers: u32,
    /// Two brokers and a witness, which for Kafka is a third controller. Partitions continue on one replica
    #[arg(long, conflicts_with = "brokers")]
    witness: bool,
    #[command(flatten)]
    clusters: ClusterOptions,
    /// A subcommand with its flags, which gets a --broker for each cluster. Without one, the clusters are printed as a
    /// line of JSON, and run until Ctrl-C
    #[arg(last = true)]
    subcommand: Vec<OsString>,
}

pub async fn run(options: &Options) -> Result<ExitCode> {
    let interruption = process::interruption()?;
    tokio::select! {
        outcome = Box::pin(launch(options)) => outcome,
        status = interruption => Ok(ExitCode::from(status)),
    }
}

async fn launch(options: &Options) -> Result<ExitCode> {
    let topology = match options.witness {
        true => Topology::TwoBrokersAndWitness,
        false => Topology::Brokers(options.brokers),
    };
    let clusters = start(&options.clusters, topology).await?;
    if options.subcommand.is_empty() {
        let describe = |cluster: &Cluster| serde_json::json!({ "name": cluster.name, "target": target(cluster), "nodes": cluster.nodes });
        let described: serde_json::Value = clusters.iter().map(describe).collect();
        println!("{described}");
        return std::future::pending().await;
    }
    let child = process::command(std::env::current_exe()?)
        .args(&options.subcommand)
        .args(clusters.iter().map(|c| format!("--broker={}", target(c))))
        .stdin(Stdio::null())
        .process_group(0)
        .spawn();
    let mut group = ProcessGroup(child.context("cannot start the subcommand")?);
    loop {
        if let Some(status) = group.0.try_wait()? {
            return Ok(ExitCode::from(status.code().unwrap_or(1) as u8));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn start(options: &ClusterOptions, topology: Topology) -> Result<Vec<Cluster>> {
    options.create_directories()?;
    let machine = Machine::detect(&options.data_dir)?;
    let mut clusters = Vec::new();
    for spec in options.systems_or(&["logd", "kafka"])? {
        ensure!(
            !matches!(spec.kind, SystemKind::Remote(_)),
            "launch starts only local clusters; measure {} with compare",
            spec.name
        );
        let system = System::prepare(&spec, &options.kafka).await?;
        eprintln!("{}: {}", spec.name, system.info.version);
        let logs = options.out.join("logs");
        let cluster = Cluster::start(&system, topology, None, &options.data_dir, &logs).await?;
        cluster.supervise(&machine, cluster.finish_start()).await?;
        clusters.push(cluster);
    }
    Ok(clusters)
}

/// The cluster as a value of `--broker`.
fn target(cluster: &Cluster) -> String {
    let addresses: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| node.client_address.as_str())
        .collect();
    let pids: Vec<_> = cluster.pids().iter().map(u32::to_string).collect();
    format!(
        "{}={}/{}",
        cluster.name,
        addresses.join(","),
        pids.join(",")
    )
}

/// A subcommand and the brokers that it has restarted. All are killed when this is dropped.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let group = Pid::from_child(&self.0);
        let _ = kill_process_group(group, Signal::KILL);
        let _ = self.0.wait();
        // The brokers' data is removed next. They are not children of this process, so it cannot wait(2) for them.
        for _ in 0..20 {
            if test_kill_process_group(group).is_err() {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
