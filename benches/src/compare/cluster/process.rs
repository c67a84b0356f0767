//! Child processes that do not outlive the harness.

use anyhow::{Context, Result, anyhow, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group, set_parent_process_death_signal};
use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

const LOG_TAIL_LINES: usize = 8;

/// A command whose process the kernel kills when the harness exits, even by SIGKILL. Spawn it on the main thread.
///
/// Only the child can request that, so the command goes through [`exec_child`]; `pre_exec` would need `unsafe`.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command
        .args(["exec-child", &std::process::id().to_string(), "--"])
        .arg(program);
    command
}

/// The hidden `exec-child` subcommand. Returns only on failure.
pub fn exec_child(parent: u32, command: &[OsString]) -> Result<()> {
    let (program, arguments) = command.split_first().context("no program")?;
    set_parent_process_death_signal(Some(Signal::KILL))?;
    ensure!(parent_id() == parent, "the harness has already exited");
    let error = Command::new(program).args(arguments).exec();
    bail!("cannot run {}: {error}", program.display())
}

/// Catches SIGINT, SIGTERM and SIGHUP from now on. The future gives the exit status for the first one.
pub fn interruption() -> Result<impl Future<Output = u8>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => 130,
            _ = terminate.recv() => 143,
            _ = hangup.recv() => 129,
        }
    })
}

/// The first line that `program --version` prints.
pub fn version_of(program: impl AsRef<OsStr>) -> Result<String> {
    let output = Command::new(program).arg("--version").output()?;
    ensure!(
        output.status.success(),
        "--version failed with {}",
        output.status
    );
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().unwrap_or_default().into())
}

/// A child process that is killed when dropped.
pub struct Process {
    name: String,
    child: RefCell<Child>,
    log: PathBuf,
}

impl Process {
    pub fn spawn(name: &str, mut command: Command, log: &Path) -> Result<Self> {
        let output =
            File::create(log).with_context(|| format!("cannot create {}", log.display()))?;
        // With a separate process group, Ctrl-C reaches only the harness and does not look like a broker failure.
        let child = command
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        Ok(Self {
            name: name.into(),
            child: child.into(),
            log: log.into(),
        })
    }

    pub fn id(&self) -> u32 {
        self.child.borrow().id()
    }

    /// Does nothing if the process has exited: its id may have been reused.
    pub fn signal(&self, signal: Signal) {
        if let Ok(None) = self.exit_status() {
            let _ = kill_process_group(Pid::from_child(&self.child.borrow()), signal);
        }
    }

    pub fn check_running(&self) -> Result<()> {
        self.exit_status()?
            .map_or(Ok(()), |status| Err(self.exit_error(status)))
    }

    pub async fn wait_for_success(&self, timeout: Duration) -> Result<()> {
        let started = Instant::now();
        loop {
            match self.exit_status()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(self.exit_error(status)),
                None if started.elapsed() >= timeout => break,
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
        bail!(
            "{} did not finish in {timeout:?}; see {}",
            self.name,
            self.log.display()
        )
    }

    fn exit_status(&self) -> std::io::Result<Option<ExitStatus>> {
        self.child.borrow_mut().try_wait()
    }

    fn exit_error(&self, status: ExitStatus) -> anyhow::Error {
        let log = std::fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        // Java stack frames would push the message out of the excerpt.
        let lines: Vec<_> = log
            .lines()
            .filter(|line| !line.starts_with("\tat "))
            .collect();
        let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n    ");
        anyhow!(
            "{} exited with {status}; {} ends with:\n    {tail}",
            self.name,
            self.log.display()
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.child.get_mut().wait();
    }
}
