//! The process between `logctl lock run` and its command.
//!
//! logctl holds the session and keeps sending deadlines. The supervisor stops the command and its descendants when a
//! deadline passes or the socket closes, so they also stop when logctl is paused or killed. It exits only when no
//! descendant is left.
//!
//! The command stays in logctl's process group, where the terminal reaches it. The supervisor leaves that group, so
//! that a signal to the whole job does not pause or kill it.

use std::ffi::OsString;
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, send, sendmsg,
};
use rustix::process::{Pid, Signal, WaitStatus, getpid, kill_process, setpgid};
use rustix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::descendants;
use super::forward::{ForwardedSignals, is_from_terminal};

/// The supervisor is the logctl executable under this name, which `killall logctl` does not match.
const PROGRAM_NAME: &str = "lock-supervisor";

/// Under this name the executable only sends itself SIGINT.
const INTERRUPTED_NAME: &str = "logctl-interrupted";

/// Timers stand still while the machine is suspended, so deadlines are compared with the clock this often.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The time since boot, including suspension. It is the same in all processes.
pub fn boot_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// When the command is stopped unless later deadlines arrive, in [`boot_time`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Deadlines {
    pub terminate: Duration,
    pub kill: Duration,
}

/// A message from logctl.
#[derive(Debug, Serialize, Deserialize)]
pub enum Instruction {
    Start {
        lock: String,
        token: i64,
        deadlines: Deadlines,
    },
    Renew(Deadlines),
    Forward {
        signal: i32,
        from_terminal: bool,
    },
    /// Stop the command, with a grace period.
    Stop,
    /// The lock has passed on, so there is no time left.
    Kill,
}

/// The supervisor's only message.
#[derive(Debug, Serialize, Deserialize)]
pub enum CommandOutcome {
    /// The command ended on its own, with this exit code in the shell's convention.
    Exited(u8),
    /// The supervisor stopped the command, or did not start it because the deadline had passed.
    Stopped,
    SpawnFailed {
        not_found: bool,
        reason: String,
    },
}

/// One end of the socket between logctl and the supervisor. Each message is a line of JSON.
pub struct SupervisorChannel(Lines<BufReader<UnixStream>>);

impl SupervisorChannel {
    fn new(socket: StdUnixStream) -> io::Result<SupervisorChannel> {
        socket.set_nonblocking(true)?;
        Ok(SupervisorChannel(
            BufReader::new(UnixStream::from_std(socket)?).lines(),
        ))
    }

    /// Never blocks. A peer that is dead or has stopped reading misses the message, and each side stops the command
    /// without the other.
    pub fn send(&mut self, message: &impl Serialize) {
        if let Ok(line) = serde_json::to_string(message) {
            let socket = self.0.get_mut().get_ref();
            send(socket, (line + "\n").as_bytes(), SendFlags::NOSIGNAL).ok();
        }
    }

    /// Returns `None` when the peer is gone. Cancel safe.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}

/// Starts a supervisor, which waits for [`Instruction::Start`] and exits if the channel closes first.
pub fn spawn(command: &[OsString]) -> io::Result<SupervisorChannel> {
    let (ours, theirs) = StdUnixStream::pair()?;
    // The socket takes the place of the supervisor's stdin, so the command's stdin is sent through it.
    let stdin = io::stdin();
    let descriptors = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    ancillary.push(SendAncillaryMessage::ScmRights(&descriptors));
    let byte = [IoSlice::new(&[0])];
    sendmsg(&ours, &byte, &mut ancillary, SendFlags::NOSIGNAL)?;
    Command::new("/proc/self/exe")
        .arg0(PROGRAM_NAME)
        .stdin(OwnedFd::from(theirs))
        .spawn()?;
    // As arguments, the command would make `pkill -f` match the supervisor too.
    (&ours).write_all((serde_json::to_string(command)? + "\n").as_bytes())?;
    SupervisorChannel::new(ours)
}

fn receive_stdin(socket: &StdUnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let mut buffers = [IoSliceMut::new(&mut byte)];
    recvmsg(
        socket,
        &mut buffers,
        &mut ancillary,
        RecvFlags::CMSG_CLOEXEC,
    )?;
    let received = ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    received.ok_or_else(|| io::Error::other("logctl sent no standard input"))
}

/// Ends this process by SIGINT, which tells a calling shell to abandon its loop or script. Only `exec` can remove the
/// signal's handler without unsafe code. Returns if that fails.
pub fn die_of_interrupt() {
    let error = Command::new("/proc/self/exe").arg0(INTERRUPTED_NAME).exec();
    tracing::debug!(%error, "cannot end by SIGINT");
}

/// Does the work of a process that was started by [`spawn`] or [`die_of_interrupt`].
pub fn run_if_requested() -> Option<ExitCode> {
    let name = std::env::args_os().next()?;
    if name == INTERRUPTED_NAME {
        kill_process(getpid(), Signal::INT).ok();
        return Some(ExitCode::from(130));
    }
    if name != PROGRAM_NAME {
        return None;
    }
    // Otherwise `top` shows "exe".
    std::fs::write("/proc/self/comm", PROGRAM_NAME).ok();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    match runtime.and_then(|runtime| runtime.block_on(run())) {
        Ok(()) => Some(ExitCode::SUCCESS),
        Err(error) => {
            eprintln!("error: {PROGRAM_NAME}: {error}");
            Some(ExitCode::FAILURE)
        }
    }
}

async fn run() -> io::Result<()> {
    // A service manager signals every process of a unit. The supervisor has to outlive the command.
    let _ignored = ForwardedSignals::install()?;
    let child_exits = signal(SignalKind::child())?;
    descendants::adopt_orphans()?;
    let socket = StdUnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let stdin = receive_stdin(&socket)?;
    let mut channel = SupervisorChannel::new(socket)?;
    let line: Vec<OsString> = channel.receive().await.unwrap_or_default();
    let Some((program, arguments)) = line.split_first() else {
        return Ok(());
    };
    let mut command = Command::new(program);
    command.args(arguments).stdin(stdin);

    let Some(Instruction::Start {
        lock,
        token,
        deadlines,
    }) = channel.receive().await
    else {
        return Ok(());
    };
    if boot_time() >= deadlines.terminate {
        channel.send(&CommandOutcome::Stopped);
        return Ok(());
    }
    command.env("LOGD_LOCK", lock);
    command.env("LOGD_LOCK_TOKEN", token.to_string());
    let spawned = command.spawn();
    // Closes this process's copy of stdin, so that a writer notices when the command closes its own.
    drop(command);
    let outcome = match spawned {
        Ok(child) => {
            setpgid(None, None).ok();
            supervise(
                Pid::from_child(&child),
                deadlines,
                &mut channel,
                child_exits,
            )
            .await
        }
        Err(error) => CommandOutcome::SpawnFailed {
            not_found: error.kind() == io::ErrorKind::NotFound,
            reason: error.to_string(),
        },
    };
    channel.send(&outcome);
    Ok(())
}

/// Returns when no descendant is left.
async fn supervise(
    child: Pid,
    mut deadlines: Deadlines,
    channel: &mut SupervisorChannel,
    mut child_exits: tokio::signal::unix::Signal,
) -> CommandOutcome {
    let mut exit_code = None;
    let mut stop_requested = false;
    let mut connected = true;
    // Set when SIGTERM is sent: the time for SIGKILL, and the command's exit code if it had already ended.
    let mut stopping: Option<(Duration, Option<u8>)> = None;
    loop {
        let any_left = descendants::reap(|pid, status| {
            if pid == child {
                exit_code = Some(shell_exit_code(status));
            }
        });
        if !any_left {
            let own_exit = stopping.map_or(exit_code, |(_, own_exit)| own_exit);
            return own_exit.map_or(CommandOutcome::Stopped, CommandOutcome::Exited);
        }
        let now = boot_time();
        if stopping.is_none()
            && (stop_requested || exit_code.is_some() || now >= deadlines.terminate)
        {
            let grace = deadlines.kill.saturating_sub(deadlines.terminate);
            let kill_at = deadlines.kill.min(now + grace);
            stopping = Some((kill_at, exit_code));
            // After a suspension the lock may have passed on, and the command must not run again.
            if now < kill_at {
                descendants::signal(&[Signal::TERM, Signal::CONT]);
            }
        }
        if stopping.is_some_and(|(kill_at, _)| now >= kill_at) {
            descendants::signal(&[Signal::KILL]);
        }
        tokio::select! {
            instruction = channel.receive(), if connected => match instruction {
                Some(Instruction::Renew(later)) => deadlines = later,
                Some(Instruction::Forward { signal, from_terminal }) => {
                    // Once the command is reaped, its pid may belong to another process.
                    if let (None, Some(signal)) = (exit_code, Signal::from_named_raw(signal))
                        && !(from_terminal && is_from_terminal(signal, child))
                    {
                        kill_process(child, signal).ok();
                    }
                }
                Some(Instruction::Kill) => {
                    stopping = Some((Duration::ZERO, stopping.map_or(exit_code, |(_, own_exit)| own_exit)));
                }
                Some(Instruction::Stop | Instruction::Start { .. }) => stop_requested = true,
                None => (stop_requested, connected) = (true, false),
            },
            _ = child_exits.recv() => {}
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
    }
}

fn shell_exit_code(status: WaitStatus) -> u8 {
    let signalled = status.terminating_signal().map(|signal| 128 + signal);
    let code = status.exit_status().or(signalled);
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}
