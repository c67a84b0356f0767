//! `logctl dev down`: stops all brokers, and removes the cluster if asked.
//!
//! Brokers get SIGTERM first and have time to shut down. Only files that `logctl dev` created are
//! removed.

use std::fs;
use std::io;
use std::time::Duration;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table};
use rustix::process::Signal;
use serde::Serialize;

use super::ClusterDirOption;
use super::layout::ClusterDir;
use super::process::{Process, ProcessState};
use super::state::{self, LocalCluster, LocalNode};
use super::up::spinner;

/// A broker allows 30 seconds for requests in flight, and exits unconditionally 5 seconds later.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// Even after SIGKILL, a hung disk can delay a process's exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    at: ClusterDirOption,
    /// Also delete the cluster and all its data
    #[arg(long)]
    volumes: bool,
}

/// How a broker ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StopResult {
    WasDown,
    Stopped,
    /// It did not stop in time.
    Killed,
}

#[derive(Debug, Serialize)]
struct StoppedNode {
    node: u16,
    result: StopResult,
}

#[derive(Debug, Serialize)]
struct DownReport {
    dir: String,
    nodes: Vec<StoppedNode>,
    data_removed: bool,
}

impl Printable for DownReport {
    fn table(&self) -> String {
        let mut table = Table::new(&[">NODE", "RESULT"]);
        for ended in &self.nodes {
            let result = match ended.result {
                StopResult::WasDown => "was down",
                StopResult::Stopped => "stopped",
                StopResult::Killed => "killed",
            };
            table.row([ended.node.to_string(), result.to_owned()]);
        }
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let home = options.at.home();
    let _lock = state::lock(&home)?;
    let mut cluster = state::read(&home)?;
    let timeout = context.timeout_or(STOP_TIMEOUT);
    let bar = spinner(context.out);
    bar.set_message("stopping");
    let results = stop_nodes(&cluster.nodes, timeout).await;
    bar.finish_and_clear();
    let nodes = results?;
    let killed = nodes
        .iter()
        .filter(|ended| ended.result == StopResult::Killed);
    for StoppedNode { node, .. } in killed {
        let text = format!("node {node} did not stop within {timeout:?} and was killed");
        context.out.note(&text);
    }
    for node in &mut cluster.nodes {
        node.process = None;
    }
    state::write(&home, &cluster)?;
    if options.volumes {
        remove(&home, &cluster)?;
    }
    let (dir, data_removed) = (home.to_string(), options.volumes);
    context.out.show(&DownReport {
        dir,
        nodes,
        data_removed,
    })?;
    Ok(Exit::Done)
}

async fn stop_nodes(nodes: &[LocalNode], timeout: Duration) -> Result<Vec<StoppedNode>, Failure> {
    let running: Vec<&Process> = nodes.iter().filter_map(LocalNode::running).collect();
    let running: Vec<Process> = running.into_iter().cloned().collect();
    let results = stop(&running, timeout).await?;
    let result = |node: &LocalNode| {
        let at = running
            .iter()
            .position(|one| node.process.as_ref() == Some(one));
        at.map_or(StopResult::WasDown, |at| results[at])
    };
    let ended = nodes.iter().map(|node| StoppedNode {
        node: node.node,
        result: result(node),
    });
    Ok(ended.collect())
}

/// Sends SIGTERM to all processes, waits for them, and kills those that still run after `timeout`.
///
/// # Errors
/// If one cannot be signalled, or is still there after SIGKILL.
pub(super) async fn stop(
    processes: &[Process],
    timeout: Duration,
) -> Result<Vec<StopResult>, Failure> {
    for process in processes {
        signal(process, Signal::TERM)?;
        // A paused process would not react to the signal.
        if process.state() == ProcessState::Paused {
            signal(process, Signal::CONT)?;
        }
    }
    let deadline = tokio::time::Instant::now() + timeout;
    let mut results = Vec::new();
    for process in processes {
        let left = deadline.duration_since(tokio::time::Instant::now());
        results.push(match process.exits_within(left).await {
            true => StopResult::Stopped,
            false => kill(process).await?,
        });
    }
    Ok(results)
}

async fn kill(process: &Process) -> Result<StopResult, Failure> {
    signal(process, Signal::KILL)?;
    match process.exits_within(KILL_TIMEOUT).await {
        true => Ok(StopResult::Killed),
        false => {
            let message = format!("process {} is still there after SIGKILL", process.pid);
            Err(Failure::new(Exit::Failed, message)
                .hint("it is blocked on disk I/O; check the kernel log"))
        }
    }
}

pub(super) fn signal(process: &Process, signal: Signal) -> Result<(), Failure> {
    let what = format!("cannot signal process {}", process.pid);
    let sent = process.signal(signal);
    sent.map_err(|error| Failure::io(&what, &error))
}

/// The folder itself is removed only if nothing else is in it.
fn remove(home: &ClusterDir, cluster: &LocalCluster) -> Result<(), Failure> {
    for node in &cluster.nodes {
        let folder = home.node(node.node);
        ignore_not_found(fs::remove_dir_all(&folder))
            .map_err(|error| Failure::io(&format!("cannot remove {}", folder.display()), &error))?;
    }
    let certificates = home.pki();
    ignore_not_found(fs::remove_dir_all(&certificates)).map_err(|error| {
        Failure::io(&format!("cannot remove {}", certificates.display()), &error)
    })?;
    // The state file is removed last, so that the command can be repeated after a failure.
    for file in [
        home.client_properties(),
        home.s3_key_file(),
        home.s3_environment(),
        home.settings(),
        home.state(),
    ] {
        ignore_not_found(fs::remove_file(&file))
            .map_err(|error| Failure::io(&format!("cannot remove {}", file.display()), &error))?;
    }
    fs::remove_dir(home.path()).ok();
    Ok(())
}

fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Child, Command, Stdio};

    fn shell(script: &str) -> (Child, Process) {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // The script prints a line once its signal handler is installed.
        let mut out = child.stdout.take().unwrap();
        io::Read::read_exact(&mut out, &mut [0; 1]).unwrap();
        let process = Process::from_pid(child.id()).unwrap();
        (child, process)
    }

    #[tokio::test]
    async fn a_slow_process_is_killed_and_a_paused_one_stops_gracefully() {
        let stubborn = "trap '' TERM; echo; while :; do sleep 0.05; done";
        let (mut stubborn, one) = shell(stubborn);
        let (mut paused, two) = shell("trap 'exit 0' TERM; echo; while :; do sleep 0.05; done");
        two.signal(Signal::STOP).unwrap();
        while two.state() != ProcessState::Paused {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let two_ends = stop(&[two], STOP_TIMEOUT).await.unwrap();
        assert_eq!(two_ends, [StopResult::Stopped]);
        let one_ends = stop(&[one], Duration::from_millis(50)).await.unwrap();
        assert_eq!(one_ends, [StopResult::Killed]);
        assert_eq!(paused.wait().unwrap().code(), Some(0));
        stubborn.wait().unwrap();
    }

    #[test]
    fn only_the_clusters_own_files_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let home = ClusterDir::new(folder.path().join("cluster"));
        let cluster = LocalCluster::new(2, 9092);
        fs::create_dir_all(home.data(1)).unwrap();
        state::write(&home, &cluster).unwrap();
        let theirs = home.path().join("node-7");
        fs::create_dir(&theirs).unwrap();
        remove(&home, &cluster).unwrap();
        assert!(theirs.exists() && !home.node(1).exists() && !home.state().exists());
        fs::remove_dir(&theirs).unwrap();
        remove(&home, &cluster).unwrap();
        assert!(!home.path().exists());
    }
}
