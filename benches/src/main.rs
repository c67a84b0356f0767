//! `logd-bench`: measures brokers side by side, in one run, on one machine, and prints Markdown.
//!
//! Absolute figures move with the machine; the ratio of two brokers that took turns does not. So
//! every command takes any number of brokers, interleaves their rounds and reports medians with
//! their spread. The client is a real one (librdkafka), because with our own client the figures
//! would show how well our two halves fit together. Only the saturating workloads of `compare`
//! write their own Produce requests, to fix their shape; `group-isolation` writes its own heartbeats, and
//! `logins`, `rebalance` and `clients` use logd-client.
//! Not here: `logctl bench`, which tells what one cluster does for one program that uses our client.

mod broker;
mod catch_up;
mod clients;
mod compaction;
mod compare;
mod connection;
mod debug_build;
mod failover;
mod group_isolation;
mod heartbeats;
mod latency;
mod lifecycle;
mod load;
mod logins;
mod page_cache;
mod processes;
mod rebalance;
mod report;
mod scale;
mod throughput;

use broker::Target;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Parser)]
#[command(
    name = "logd-bench",
    version,
    about = "Compare brokers that speak the Kafka protocol, with librdkafka as their client. `logctl bench` measures one \
             cluster with logd's own",
    max_term_width = 100
)]
struct Args {
    /// First time short bursts of synced overwrites in this directory, which must not be a broker's. For the disk's
    /// sustained speed, use `compare --disk-baseline`
    #[arg(long, global = true, value_name = "DIR")]
    disk: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start logd and Kafka, run workloads against both, verify every record, and write a report
    Compare(compare::Options),
    /// Regenerate the tables, the HTML report and the charts from results of `compare`
    Report(compare::report::Options),
    /// Start the clusters of `compare` for another subcommand, as in `launch --brokers 3 -- failover --replicas 3`
    Launch(compare::launch::Options),
    #[command(hide = true)]
    ExecChild { parent: u32, command: Vec<OsString> },
    /// Produce and consume with librdkafka's rdkafka_performance: MB/s, broker CPU seconds per GB, memory
    Throughput(throughput::Options),
    /// Single records on an open-loop schedule, timed from the intended send to the consumer
    Latency(latency::Options),
    /// Kill, stop or pause one broker of a cluster under load: the gap in each partition's acknowledgements
    Failover(failover::Options),
    /// Many partitions: how long they take to make, what they cost at rest, how soon they are led again
    Scale(scale::Options),
    /// Empty one broker's disk under load: how fast it is filled again, and what clients notice
    CatchUp(catch_up::Options),
    /// Fill a compacted topic, let compaction begin, and watch its size; what another producer notices
    Compaction(compaction::Options),
    /// Clients that come over TLS, log in and go: how many per second, and the broker's CPU time for each
    Logins(logins::Options),
    /// Replace members of a consumer group (KIP-848) under load: how long partitions pause
    Rebalance(rebalance::Options),
    /// Heartbeat latency of a small group while a large one joins on the same coordinator
    GroupIsolation(group_isolation::Options),
    /// Produce and consume with logd-client and with the rdkafka crate: throughput and client CPU
    Clients(clients::Options),
    /// Start a logd on an empty directory and time its first answer, including a few milliseconds of the launcher
    Start(lifecycle::StartOptions),
    /// Fill partitions, SIGKILL the broker, and time its first answer with the right end offsets
    Recovery(lifecycle::RecoveryOptions),
}

/// The brokers to compare; the last one is what the ratios refer to.
#[derive(clap::Args)]
struct Brokers {
    /// A broker as NAME=HOST:PORT/PID (the PID's CPU time and memory are charged to it), a cluster as
    /// NAME=HOST:PORT,HOST:PORT/PID,PID; repeat for each. With @HOST:PORT at the end, `throughput` and
    /// `logins` measure TLS there
    #[arg(long = "broker", value_name = "NAME=HOST:PORT/PID", required = true)]
    targets: Vec<Target>,
    /// Replicas of every topic
    #[arg(long, default_value_t = 1)]
    replicas: i32,
}

/// Where the C client is.
#[derive(clap::Args)]
struct Client {
    /// librdkafka's rdkafka_performance
    #[arg(long, value_name = "FILE", env = "RDKAFKA_PERFORMANCE")]
    client: PathBuf,
    /// Whom it trusts where it speaks TLS: a PEM file
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

impl Client {
    /// Writes records of 1 KiB, and fails unless all are acknowledged.
    fn fill(&self, address: &str, topic: &str, records: u64) -> anyhow::Result<()> {
        let output = std::process::Command::new(&self.client)
            .args(["-P", "-t", topic, "-b", address, "-c", &records.to_string()])
            .args("-s 1024 -a -1 -X linger.ms=5 -q".split(' '))
            .output()?;
        let bytes = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&bytes);
        anyhow::ensure!(
            text.contains(" 0 failed)"),
            "the client lost records:\n{text}"
        );
        Ok(())
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let matches = Args::command().get_matches();
    let args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if !matches!(args.command, Command::Report(_) | Command::ExecChild { .. }) {
        warn_of_debug_builds(&matches).await;
    }
    run(args).await.unwrap_or_else(|error| {
        eprintln!("Error: {error:#}");
        ExitCode::FAILURE
    })
}

/// Checks this program, and the brokers that any subcommand names with `--broker`.
async fn warn_of_debug_builds(matches: &ArgMatches) {
    if cfg!(debug_assertions) {
        debug_build::warn("logd-bench");
    }
    let targets = matches
        .subcommand()
        .and_then(|(_, options)| options.try_get_many::<Target>("targets").ok()?);
    for target in targets.into_iter().flatten() {
        target.check_build().await;
    }
}

async fn run(args: Args) -> anyhow::Result<ExitCode> {
    if let Some(dir) = &args.disk {
        println!("{}\n", logd_storage::disk_speed(dir)?);
    }
    match args.command {
        Command::Compare(options) => return compare::run(&options).await,
        Command::Launch(options) => return compare::launch::run(&options).await,
        Command::Report(options) => compare::report::run(&options),
        Command::ExecChild { parent, command } => compare::exec_child(parent, &command),
        Command::Throughput(options) => throughput::run(&options).await,
        Command::Latency(options) => latency::run(&options).await,
        Command::Failover(options) => failover::run(&options).await,
        Command::Scale(options) => scale::run(&options).await,
        Command::CatchUp(options) => catch_up::run(&options).await,
        Command::Compaction(options) => compaction::run(&options).await,
        Command::Logins(options) => logins::run(&options).await,
        Command::Rebalance(options) => rebalance::run(&options).await,
        Command::GroupIsolation(options) => group_isolation::run(&options).await,
        Command::Clients(options) => clients::run(&options).await,
        Command::Start(options) => lifecycle::start(&options).await,
        Command::Recovery(options) => lifecycle::recovery(&options).await,
    }?;
    Ok(ExitCode::SUCCESS)
}
