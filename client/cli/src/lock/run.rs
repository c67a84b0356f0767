//! `logctl lock run`: holds the session and the lock, and keeps the supervisor informed.

use std::ffi::OsString;
use std::future::pending;
use std::io;
use std::time::Duration;

use clap::Args;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_client_core::coordination::{ErrorKind, Lock, LockLoss, Session, SessionBuilder};
use rustix::process::{Signal, getpid};

use super::forward::{self, ForwardedSignals};
use super::supervisor::{
    self, CommandOutcome, Deadlines, Instruction, SupervisorChannel, boot_time,
};
use super::{LockName, descendants};
use crate::zookeeper;

/// `EX_TEMPFAIL` of sysexits.h.
const NOT_ACQUIRED: Exit = Exit::Code(75);
const LOST: Exit = Exit::Code(76);

const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct Options {
    /// The lock's name, or the absolute path of its node; NAME stands for /locks/NAME
    #[arg(value_parser = LockName::parse)]
    name: LockName,
    /// How long the lock outlives a dead holder (the session timeout; brokers allow 4s to 40s by default). In an
    /// outage, the command gets SIGTERM after 75% of this time and SIGKILL after 95%
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = args::duration)]
    ttl: Duration,
    /// Exit with 75 if the lock is held
    #[arg(short, long, conflicts_with = "wait")]
    no_wait: bool,
    /// Exit with 75 if the lock is not acquired within this time [default: wait indefinitely]
    #[arg(short, long, value_name = "TIME", value_parser = args::duration)]
    wait: Option<Duration>,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub async fn run(
    context: &Context,
    server: &zookeeper::Options,
    options: Options,
) -> Result<Exit, Failure> {
    let builder = server.session(context).await?.session_timeout(options.ttl);
    let setup_failed = |error: io::Error| {
        Failure::new(
            Exit::Failed,
            format!("cannot supervise the command: {error}"),
        )
    };
    descendants::adopt_orphans().map_err(setup_failed)?;
    // Started in advance, so that the command starts as soon as the lock is acquired.
    let mut supervisor = supervisor::spawn(&options.command).map_err(setup_failed)?;
    let mut session = builder.clone().connect().await?;
    let granted = session.timeout();
    if granted.as_millis() != options.ttl.as_millis() {
        context.out.warn(&format!(
            "the server granted a TTL of {granted:?} instead of {:?}; see zookeeper.min_session_timeout_ms and \
             zookeeper.max_session_timeout_ms",
            options.ttl
        ));
    }
    let mut signals = ForwardedSignals::install().map_err(setup_failed)?;
    let acquired = tokio::select! {
        acquired = acquire(context, &builder, &mut session, &options) => acquired,
        signal = signals.next() => {
            let exit = Exit::Code(u8::try_from(128 + signal.as_raw()).unwrap_or(1));
            Err(Failure::new(exit, "interrupted while waiting for the lock; the command was not started"))
        }
    };
    let result = match &acquired {
        Ok(lock) => {
            hold(
                context,
                lock,
                &session,
                &mut supervisor,
                &mut signals,
                &options,
            )
            .await
        }
        Err(failure) => Err(failure.clone()),
    };
    // Closing the session deletes the lock's node.
    let closed = tokio::select! {
        closed = session.close() => closed,
        // The signal that ended the command may still be pending, and must not leave the lock held.
        _ = async { tokio::time::sleep(PAUSE).await; signals.next().await } => Ok(()),
    };
    if let (Err(error), Ok(_)) = (closed, &result) {
        context.out.warn(&format!(
            "the lock may stay held until its TTL has passed: {error}"
        ));
    }
    let exit = result.unwrap_or_else(|failure| context.out.fail(&failure));
    if exit.code() == Exit::Interrupted.code() && signals.was_interrupted() {
        supervisor::die_of_interrupt();
    }
    Ok(exit)
}

/// Replaces a session that expires while it waits.
async fn acquire(
    context: &Context,
    builder: &SessionBuilder,
    session: &mut Session,
    options: &Options,
) -> Result<Lock, Failure> {
    let LockName { name, path } = &options.name;
    let owner = owner(options);
    if options.no_wait {
        return match session.try_lock(path, owner).await? {
            Some(lock) => Ok(lock),
            None => Err(Failure::new(
                NOT_ACQUIRED,
                held_by(session, &options.name).await,
            )),
        };
    }
    let observer = session.clone();
    let notice = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        context.out.note(&format!(
            "waiting: {}",
            held_by(&observer, &options.name).await
        ));
        pending().await
    };
    let timeout = async {
        match options.wait {
            Some(wait) => {
                tokio::time::sleep(wait).await;
                format!("lock {name:?} was not acquired within {wait:?}")
            }
            None => pending().await,
        }
    };
    let contend = async {
        loop {
            match session.lock(path, owner.clone()).await {
                Err(error) if error.kind() == ErrorKind::SessionExpired => {
                    context
                        .out
                        .note("the session expired; joining the queue again");
                    *session = reconnect(builder).await?;
                }
                acquired => return Ok(acquired?),
            }
        }
    };
    tokio::select! {
        biased;
        acquired = contend => acquired,
        message = timeout => Err(Failure::new(NOT_ACQUIRED, message)),
        never = notice => never,
    }
}

/// Waits for as long as the brokers are down.
async fn reconnect(builder: &SessionBuilder) -> Result<Session, Failure> {
    loop {
        match builder.clone().connect().await {
            Err(error) if error.kind() == ErrorKind::Unavailable => tokio::time::sleep(PAUSE).await,
            connected => return Ok(connected?),
        }
    }
}

/// The arguments are left out, because they may contain secrets.
fn owner(options: &Options) -> String {
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    format!("{} on {host}, pid {}", program(options), std::process::id())
}

fn program(options: &Options) -> String {
    let program = options.command.first();
    program
        .map(|program| program.to_string_lossy().into_owned())
        .unwrap_or_default()
}

async fn held_by(session: &Session, lock: &LockName) -> String {
    let name = &lock.name;
    match session.election(&lock.path).leader().await {
        Ok(Some(holder)) => format!(
            "lock {name:?} is held by {:?}",
            String::from_utf8_lossy(&holder.data)
        ),
        _ => format!("lock {name:?} is not available"),
    }
}

fn deadlines(lock: &Lock, ttl: Duration) -> Deadlines {
    // The clock is read first, so a pause between the two calls makes the deadlines earlier.
    let now = boot_time();
    let expiry = now + lock.valid_for();
    Deadlines {
        terminate: expiry.saturating_sub(ttl / 4),
        kill: expiry.saturating_sub(ttl / 20),
    }
}

/// Runs the command. When this returns, none of its processes is left, unless the user gave up on one that cannot be
/// killed.
async fn hold(
    context: &Context,
    lock: &Lock,
    session: &Session,
    supervisor: &mut SupervisorChannel,
    signals: &mut ForwardedSignals,
    options: &Options,
) -> Result<Exit, Failure> {
    let name = &options.name.name;
    let mut current = deadlines(lock, session.timeout());
    supervisor.send(&Instruction::Start {
        lock: name.clone(),
        token: lock.token(),
        deadlines: current,
    });
    let (mut loss, mut is_killing) = (None, false);
    let mut renewals =
        tokio::time::interval((session.timeout() / 100).max(Duration::from_millis(1)));
    renewals.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let outcome = loop {
        tokio::select! {
            biased;
            outcome = supervisor.receive() => break outcome,
            reason = lock.lost(), if loss.is_none() => {
                loss = Some(reason);
                supervisor.send(&Instruction::Stop);
            }
            signal = signals.next() => {
                let from_terminal = forward::is_from_terminal(signal, getpid());
                supervisor.send(&Instruction::Forward { signal: signal.as_raw(), from_terminal });
            }
            _ = renewals.tick() => {
                let renewed = deadlines(lock, session.timeout());
                if loss.is_none() && renewed.kill > current.kill {
                    current = renewed;
                    supervisor.send(&Instruction::Renew(current));
                } else if loss.is_some() && boot_time() > current.kill + session.timeout() / 50 {
                    // The supervisor should have finished by now, and may be paused.
                    break None;
                }
            }
        }
        if loss.is_some() && !is_killing && lock.valid_for().is_zero() {
            is_killing = true;
            current.kill = current.kill.min(boot_time());
            supervisor.send(&Instruction::Kill);
        }
    };
    match (outcome, loss) {
        (Some(CommandOutcome::Exited(code)), _) => Ok(Exit::Code(code)),
        (Some(CommandOutcome::SpawnFailed { not_found, reason }), _) => Err(Failure::new(
            Exit::Code(if not_found { 127 } else { 126 }),
            format!("cannot run {:?}: {reason}", program(options)),
        )),
        (Some(CommandOutcome::Stopped), loss) => {
            Err(lost(name, loss.unwrap_or(LockLoss::Disconnected)))
        }
        (None, loss) => {
            kill_descendants(context, signals).await?;
            let ended = || {
                Failure::new(
                    Exit::Failed,
                    "the supervisor process ended, so the command was killed",
                )
            };
            Err(loss.map_or_else(ended, |loss| lost(name, loss)))
        }
    }
}

/// Takes over from a supervisor that is dead, paused or unable to kill a process.
async fn kill_descendants(
    context: &Context,
    signals: &mut ForwardedSignals,
) -> Result<(), Failure> {
    let kill = async {
        let mut interval = Duration::from_millis(10);
        while descendants::reap(|_, _| {}) {
            descendants::signal(&[Signal::KILL]);
            tokio::time::sleep(interval).await;
            interval = (interval * 2).min(PAUSE);
        }
    };
    let give_up = async {
        tokio::time::sleep(2 * PAUSE).await;
        context
            .out
            .warn("a process of the command survives SIGKILL, perhaps under sudo; waiting for it");
        signals.next().await
    };
    tokio::select! {
        () = kill => Ok(()),
        _ = give_up => Err(Failure::new(LOST, "a process of the command still runs, without the lock")),
    }
}

fn lost(name: &str, loss: LockLoss) -> Failure {
    Failure::new(
        LOST,
        format!("lock {name:?} was lost ({loss}); the command was stopped"),
    )
}
