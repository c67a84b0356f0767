//! Starts a broker process that outlives `logctl`.
//!
//! A broker that exits during startup is reported with the last lines that it logged since that
//! start. Ports are checked before any broker is started. The callers choose which brokers to
//! start.

use std::env;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use clap::Args;
use logctl_common::failure::{Exit, Failure};

use super::layout::{ClusterDir, loopback_address};
use super::process::Process;
use super::secure;
use super::settings;
use super::state::{LocalCluster, LocalNode};

/// Limits on the end of a broker's log that is shown to explain why it exited.
const LOG_TAIL_LINES: usize = 10;
const LOG_TAIL_BYTES: u64 = 16 << 10;

/// Where `logd` is.
#[derive(Debug, Args)]
pub struct LogdBinary {
    /// Path to the logd executable [default: next to logctl, then in PATH]
    #[arg(long, value_name = "FILE", env = "LOGCTL_LOGD")]
    logd: Option<PathBuf>,
}

impl LogdBinary {
    /// # Errors
    /// If it is not found.
    pub fn find(&self) -> Result<PathBuf, Failure> {
        if let Some(given) = &self.logd {
            let found = fs::canonicalize(given);
            return found.map_err(|error| {
                Failure::io(&format!("cannot use {} as logd", given.display()), &error)
            });
        }
        let beside = env::current_exe()
            .ok()
            .and_then(|current_exe| Some(current_exe.parent()?.join("logd")));
        let path = env::var_os("PATH").unwrap_or_default();
        let in_path = env::split_paths(&path).map(|folder| folder.join("logd"));
        let mut candidates = beside.into_iter().chain(in_path);
        let found = candidates.find(|file| file.is_file());
        found.and_then(|file| fs::canonicalize(file).ok()).ok_or_else(|| {
            Failure::not_found("logd is neither beside logctl nor in PATH").hint(
                "give its path with --logd FILE or LOGCTL_LOGD, or build it with `cargo build --release --bin logd`",
            )
        })
    }
}

/// # Errors
/// If a port is in use.
pub fn check_ports(nodes: &[&LocalNode]) -> Result<(), Failure> {
    for node in nodes {
        for (name, port) in node.ports.named() {
            if let Err(error) = TcpListener::bind(loopback_address(port)) {
                let address = loopback_address(port);
                let message = match error.kind() {
                    io::ErrorKind::AddrInUse => format!("{address} is in use"),
                    _ => format!("cannot listen on {address}: {error}"),
                };
                let message = format!("{message}; node {} needs it for {name}", node.node);
                return Err(Failure::new(Exit::Failed, message));
            }
        }
    }
    Ok(())
}

/// A broker that we have started.
#[derive(Debug)]
pub struct StartedBroker {
    pub node: u16,
    pub admin_port: u16,
    pub process: Process,
    child: Child,
    log: PathBuf,
    /// The length of its log before this start.
    log_bytes_before: u64,
}

impl StartedBroker {
    /// Returns the failure to report if the broker has exited.
    pub fn exit_failure(&mut self) -> Option<Failure> {
        let status = self.child.try_wait().ok()??;
        Some(self.failure_for_status(status))
    }

    fn failure_for_status(&self, status: ExitStatus) -> Failure {
        let (node, log) = (self.node, self.log.display());
        let tail = log_tail(&self.log, self.log_bytes_before).unwrap_or_default();
        let message = match tail.is_empty() {
            true => {
                format!("node {node} exited during startup ({status}) without writing to {log}")
            }
            false => format!(
                "node {node} exited during startup ({status}); last lines of {log}:\n{tail}"
            ),
        };
        Failure::new(Exit::Failed, message)
    }
}

fn log_tail(log: &Path, from: u64) -> io::Result<String> {
    let mut file = File::open(log)?;
    let end = file.metadata()?.len();
    file.seek(SeekFrom::Start(
        from.max(end.saturating_sub(LOG_TAIL_BYTES)),
    ))?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let last = lines
        .iter()
        .skip(lines.len().saturating_sub(LOG_TAIL_LINES));
    Ok(last
        .map(|line| format!("    {line}"))
        .collect::<Vec<_>>()
        .join("\n"))
}

/// A broker's arguments. With `bootstrap` it is its own only seed, and so creates the cluster without waiting for the others.
fn arguments(
    home: &Path,
    cluster: &LocalCluster,
    node: &LocalNode,
    bootstrap: bool,
) -> Vec<String> {
    let mut arguments = vec![
        "--data-dir".to_owned(),
        home.to_string_lossy().into_owned(),
        "--kafka-addr".to_owned(),
        loopback_address(node.ports.kafka),
        "--admin-addr".to_owned(),
        loopback_address(node.ports.admin),
        "--rpc-addr".to_owned(),
        loopback_address(node.ports.rpc),
    ];
    if node.witness {
        arguments.push("--witness".to_owned());
    }
    if cluster.nodes.len() > 1 {
        let seeds = match bootstrap {
            true => loopback_address(node.ports.rpc),
            false => cluster.seeds(),
        };
        arguments.extend(["--seed".to_owned(), seeds]);
    }
    arguments
}

/// Starts one broker. It may exit a moment later, which [`StartedBroker::exit_failure`] detects.
///
/// # Errors
/// If its directory, its log file or its process cannot be created.
pub fn spawn(
    home: &ClusterDir,
    logd: &Path,
    cluster: &LocalCluster,
    node: &LocalNode,
    bootstrap: bool,
) -> Result<StartedBroker, Failure> {
    let (number, log) = (node.node, home.log(node.node));
    let start_failure =
        |error: io::Error| Failure::io(&format!("cannot start node {number}"), &error);
    fs::create_dir_all(home.node(number)).map_err(start_failure)?;
    let out = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&log)
        .map_err(start_failure)?;
    let log_bytes_before = out.metadata().map_err(start_failure)?.len();
    // Absolute, so that a list of processes shows which cluster it belongs to.
    let data = fs::canonicalize(home.node(number))
        .map_err(start_failure)?
        .join("data");
    let mut command = Command::new(env::current_exe().map_err(start_failure)?);
    command
        .args(["dev", "detached", "--"])
        .arg(logd)
        .args(arguments(&data, cluster, node, bootstrap));
    settings::apply(home, &mut command)?;
    if cluster.secure {
        command.envs(secure::settings(home, number)?);
    }
    if let Some(port) = node.ports.zookeeper {
        command.env("LOGD_ZOOKEEPER__LISTEN", loopback_address(port));
    }
    if let Some(port) = node.ports.schema_registry {
        command.env("LOGD_SCHEMA_REGISTRY__LISTEN", loopback_address(port));
    }
    if let Some(port) = node.ports.s3 {
        command.envs(super::s3::settings(home, port)?);
    }
    command
        .stdin(Stdio::null())
        .stdout(out.try_clone().map_err(start_failure)?)
        .stderr(out);
    let mut child = command.spawn().map_err(start_failure)?;
    let Some(process) = Process::from_pid(child.id()) else {
        // Without its pid and start time, no later command could stop it.
        child.kill().ok();
        let message = format!(
            "cannot start node {number}: /proc does not show process {}",
            child.id()
        );
        return Err(Failure::new(Exit::Failed, message));
    };
    let admin_port = node.ports.admin;
    Ok(StartedBroker {
        node: number,
        admin_port,
        process,
        child,
        log,
        log_bytes_before,
    })
}

/// A program and its arguments.
#[derive(Debug, Args)]
pub struct DetachedCommand {
    #[arg(required = true, last = true, value_name = "PROGRAM")]
    program: Vec<std::ffi::OsString>,
}

/// Leaves the terminal's session, so that neither Ctrl-C nor a hangup reaches the broker, and
/// replaces this process with the broker. Returns only on failure.
pub fn exec_detached(detached: &DetachedCommand) -> Failure {
    let Some((program, arguments)) = detached.program.split_first() else {
        return Failure::usage("which program?");
    };
    if let Err(error) = rustix::process::setsid() {
        return Failure::io("cannot leave the session", &error.into());
    }
    let error = Command::new(program).args(arguments).exec();
    Failure::io(&format!("cannot run {}", program.display()), &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_of_several_brokers_gets_seeds() {
        let alone = LocalCluster::new(1, 9092);
        let command_line = arguments(Path::new("/d"), &alone, &alone.nodes[0], false).join(" ");
        assert_eq!(
            command_line,
            "--data-dir /d --kafka-addr 127.0.0.1:9092 --admin-addr 127.0.0.1:9644 --rpc-addr 127.0.0.1:9645"
        );
        let three = LocalCluster::new(3, 9092);
        let command_line = arguments(Path::new("/d"), &three, &three.nodes[1], false).join(" ");
        assert!(
            command_line.contains("--rpc-addr 127.0.0.1:9655"),
            "{command_line}"
        );
        assert!(
            command_line.ends_with("--seed 127.0.0.1:9645,127.0.0.1:9655,127.0.0.1:9665"),
            "{command_line}"
        );
    }

    #[test]
    fn a_port_in_use_is_reported_with_its_node_and_purpose() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut cluster = LocalCluster::new(1, 9092);
        cluster.nodes[0].ports.kafka = taken.local_addr().unwrap().port();
        let failure = check_ports(&[&cluster.nodes[0]]).unwrap_err();
        let Failure::Reported { message, .. } = failure else {
            panic!("it is told");
        };
        assert!(
            message.ends_with("is in use; node 1 needs it for kafka"),
            "{message}"
        );
    }

    #[test]
    fn the_log_tail_covers_only_the_current_start() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let logged: String = (1..=30).map(|n| format!("line {n}\n")).collect();
        fs::write(log.path(), &logged).unwrap();
        let tail = log_tail(log.path(), 0).unwrap();
        assert!(
            tail.starts_with("    line 21\n") && tail.ends_with("line 30"),
            "{tail}"
        );
        assert_eq!(log_tail(log.path(), logged.len() as u64).unwrap(), "");
        let since = logged.len() as u64 - "line 30\n".len() as u64;
        assert_eq!(log_tail(log.path(), since).unwrap(), "    line 30");
    }
}
