//! How soon a logd answers after its start: on an empty directory, and after SIGKILL with much
//! data.
//!
//! "Answers" means a client's request over a socket, asked again and again from the moment the process was made.

use crate::Client;
use crate::broker::Target;
use crate::compare::cluster::{logd, node::Node, process::Process};
use crate::report::Rounds;
use anyhow::{Result, bail};
use rdkafka::consumer::{BaseConsumer, Consumer};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(120);

#[derive(clap::Args)]
pub(crate) struct StartOptions {
    /// The logd binary
    #[arg(long, value_name = "FILE")]
    logd: PathBuf,
    /// Rounds; the median is reported
    #[arg(long, default_value_t = 9)]
    rounds: u32,
}

#[derive(clap::Args)]
pub(crate) struct RecoveryOptions {
    /// The logd binary
    #[arg(long, value_name = "FILE")]
    logd: PathBuf,
    #[command(flatten)]
    client: Client,
    /// GB (10^9 bytes) of values to write first
    #[arg(long, default_value_t = 10)]
    gigabytes: u64,
    #[arg(long, default_value_t = 100)]
    partitions: i32,
    /// Rounds of killing and starting; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Where the data goes; by default a temporary folder
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

/// A logd with its start time. It is killed when dropped.
struct TimedBroker {
    process: Process,
    address: String,
    made: Instant,
}

impl TimedBroker {
    fn start(binary: &Path, node: &Node) -> Result<Self> {
        let log = node.directory.with_extension("log");
        Ok(Self {
            made: Instant::now(),
            process: Process::spawn("logd", logd::command(binary, node), &log)?,
            address: node.client_address.clone(),
        })
    }

    fn target(&self) -> Target {
        Target {
            name: "logd".into(),
            address: self.address.clone(),
            pids: vec![self.process.id()],
            tls: None,
        }
    }
}

/// One ApiVersions request (version 0, correlation id 1), by hand: a library's own start would be timed too.
fn ask(address: &str) -> Option<()> {
    use std::io::{Read, Write};
    const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let mut stream = std::net::TcpStream::connect(address).ok()?;
    stream.write_all(&REQUEST).ok()?;
    let mut head = [0; 8];
    stream.read_exact(&mut head).ok()?;
    (head[4..] == [0, 0, 0, 1]).then_some(())
}

pub(crate) async fn start(options: &StartOptions) -> Result<()> {
    let mut rounds = Rounds::default();
    let mut memory = Rounds::default();
    for round in 0..options.rounds {
        let folder = tempfile::tempdir()?;
        let logd = TimedBroker::start(&options.logd, &Node::allocate(1, folder.path())?[0])?;
        while ask(&logd.address).is_none() {
            logd.process.check_running()?;
            if logd.made.elapsed() > PATIENCE {
                bail!("no answer within {PATIENCE:?}");
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        rounds.push(logd.made.elapsed().as_secs_f64() * 1e3);
        std::thread::sleep(Duration::from_secs(1));
        memory.push(logd.target().anonymous_mb()?);
        if round == 0 {
            logd.target().check_build().await;
        }
    }
    println!("start to first answer: {} ms", rounds.shown(0));
    println!("anonymous memory, idle: {} MB", memory.shown(1));
    Ok(())
}

pub(crate) async fn recovery(options: &RecoveryOptions) -> Result<()> {
    let folder = match &options.scratch {
        Some(scratch) => tempfile::tempdir_in(scratch)?,
        None => tempfile::tempdir()?,
    };
    let nodes = Node::allocate(1, folder.path())?;
    let mut logd = TimedBroker::start(&options.logd, &nodes[0])?;
    wait(&logd, |client| {
        client.fetch_metadata(None, Duration::from_secs(1)).is_ok()
    })?;
    logd.target().check_build().await;
    logd.target()
        .create_topic("recovery", options.partitions, 1)
        .await?;
    let mut rounds = Rounds::default();
    let records = options.gigabytes * 1_000_000_000 / 1024;
    options.client.fill(&logd.address, "recovery", records)?;
    for _ in 0..options.rounds {
        // Some records just before the kill: recovery must not find everything at rest.
        options.client.fill(&logd.address, "recovery", 100_000)?;
        let expected = ends(&logd, options.partitions)?;
        drop(logd);
        logd = TimedBroker::start(&options.logd, &nodes[0])?;
        wait(&logd, |client| {
            ends_of(client, options.partitions).is_ok_and(|found| found == expected)
        })?;
        rounds.push(logd.made.elapsed().as_secs_f64());
    }
    let records: i64 = ends(&logd, options.partitions)?.iter().sum();
    println!(
        "{records} records of 1 KiB in {} partitions, SIGKILL, to the right end offsets of all: {} s",
        options.partitions,
        rounds.shown(2)
    );
    Ok(())
}

/// Asks again and again, with one client, until the answer is yes.
fn wait(logd: &TimedBroker, ready: impl Fn(&BaseConsumer) -> bool) -> Result<()> {
    let client = logd.target().asker()?;
    while !ready(&client) {
        logd.process.check_running()?;
        if logd.made.elapsed() > PATIENCE {
            bail!("no right answer within {PATIENCE:?}");
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

fn ends(logd: &TimedBroker, partitions: i32) -> Result<Vec<i64>> {
    ends_of(&logd.target().asker()?, partitions)
}

fn ends_of(client: &BaseConsumer, partitions: i32) -> Result<Vec<i64>> {
    let timeout = Duration::from_secs(2);
    (0..partitions)
        .map(|p| Ok(client.fetch_watermarks("recovery", p, timeout)?.1))
        .collect()
}
