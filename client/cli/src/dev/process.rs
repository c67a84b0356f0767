//! A process that outlives the command that started it, and that later commands can find again.
//!
//! A process is identified by its pid *and* its start time, so a later process that reuses the pid
//! is never signalled. Like the broker, this works only on Linux.

use std::fs;
use std::io;
use std::time::{Duration, Instant};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

/// How often to check whether a process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub pid: i32,
    /// The machine's boot ID. Start times count from the boot.
    boot: String,
    /// The process's start time, in clock ticks since the boot.
    started_ticks: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    Running,
    /// Stopped by a signal until another one resumes it.
    Paused,
    Exited,
}

/// The fields that are needed from `/proc/PID/stat`.
struct ProcStat {
    state: char,
    threads: u32,
    started_ticks: u64,
}

impl ProcStat {
    fn process_state(&self) -> ProcessState {
        match self.state {
            // The first thread has ended, and others still hold files and ports.
            'Z' if self.threads > 1 => ProcessState::Running,
            // The process has exited but was not reaped. In a container without an init process it
            // never is.
            'Z' | 'X' | 'x' => ProcessState::Exited,
            'T' | 't' => ProcessState::Paused,
            _ => ProcessState::Running,
        }
    }
}

fn stat(pid: i32) -> Option<ProcStat> {
    parse_stat(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// The second field is the program's name in parentheses, and may itself contain some, so parsing
/// starts after the last one.
fn parse_stat(line: &str) -> Option<ProcStat> {
    let (_, rest) = line.rsplit_once(") ")?;
    let mut fields = rest.split_whitespace();
    Some(ProcStat {
        state: fields.next()?.chars().next()?,
        threads: fields.nth(16)?.parse().ok()?,
        started_ticks: fields.nth(1)?.parse().ok()?,
    })
}

fn boot() -> Option<String> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

impl Process {
    /// Identifies a process that was just started and has not been reaped.
    pub fn from_pid(pid: u32) -> Option<Process> {
        let pid = i32::try_from(pid).ok()?;
        Some(Process {
            pid,
            boot: boot()?,
            started_ticks: stat(pid)?.started_ticks,
        })
    }

    pub fn state(&self) -> ProcessState {
        let stat = stat(self.pid).filter(|now| now.started_ticks == self.started_ticks);
        let stat = stat.filter(|_| boot().as_ref() == Some(&self.boot));
        stat.map_or(ProcessState::Exited, |stat| stat.process_state())
    }

    pub fn has_exited(&self) -> bool {
        self.state() == ProcessState::Exited
    }

    /// `None` if it cannot be determined.
    pub fn uptime(&self) -> Option<Duration> {
        let since_boot = fs::read_to_string("/proc/uptime").ok()?;
        let since_boot: f64 = since_boot.split_whitespace().next()?.parse().ok()?;
        let started = self.started_ticks as f64 / rustix::param::clock_ticks_per_second() as f64;
        Duration::try_from_secs_f64((since_boot - started).max(0.0)).ok()
    }

    /// Signals this process, and never another one with the same pid. Does nothing if it has
    /// exited.
    ///
    /// # Errors
    /// If it belongs to another user.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let Some(pid) = Pid::from_raw(self.pid) else {
            return Ok(());
        };
        let sent = pidfd_open(pid, PidfdFlags::empty()).and_then(|handle| {
            // A pidfd always refers to the process for which it was opened. Checking the identity
            // after opening it therefore rules out pid reuse.
            match self.has_exited() {
                true => Ok(()),
                false => pidfd_send_signal(&handle, signal),
            }
        });
        match sent {
            Err(rustix::io::Errno::SRCH) => Ok(()),
            other => Ok(other?),
        }
    }

    /// Waits for the process to exit. Returns false if it still runs after `time`.
    pub async fn exits_within(&self, time: Duration) -> bool {
        let started_at = Instant::now();
        while !self.has_exited() {
            if started_at.elapsed() >= time {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_name_full_of_brackets_does_not_shift_the_fields() {
        let fields = "S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 4711 20 21";
        let stat = parse_stat(&format!("42 (a) S (b)) {fields}")).unwrap();
        let read = (stat.state, stat.threads, stat.started_ticks);
        assert_eq!(read, ('S', 17, 4711));
        assert!(parse_stat("42 (cut").is_none() && parse_stat("42 (cut) S 1 2").is_none());
    }

    #[test]
    fn a_process_has_ended_when_its_last_thread_has() {
        let life = |state, threads| {
            let started_ticks = 1;
            let stat = ProcStat {
                state,
                threads,
                started_ticks,
            };
            stat.process_state()
        };
        assert_eq!(life('Z', 2), ProcessState::Running);
        assert_eq!(life('Z', 1), ProcessState::Exited);
    }

    #[tokio::test]
    async fn a_process_is_paused_goes_on_and_ends() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let process = Process::from_pid(child.id()).unwrap();
        assert_eq!(process.state(), ProcessState::Running);
        assert!(process.uptime().unwrap() < Duration::from_secs(600));
        process.signal(Signal::STOP).unwrap();
        while process.state() != ProcessState::Paused {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        process.signal(Signal::KILL).unwrap();
        assert!(process.exits_within(Duration::from_secs(60)).await);
        // The process is a zombie, which counts as exited. Signalling it is not an error.
        process.signal(Signal::TERM).unwrap();
        child.wait().unwrap();
        process.signal(Signal::TERM).unwrap();
    }

    #[test]
    fn a_reused_pid_is_not_signalled() {
        let us = Process::from_pid(std::process::id()).unwrap();
        let before = Process {
            started_ticks: us.started_ticks - 1,
            ..us.clone()
        };
        let earlier = Process {
            boot: "another run of this machine".to_owned(),
            ..us
        };
        for gone in [before, earlier] {
            assert!(gone.has_exited());
            // If the signal were delivered, it would kill this test.
            gone.signal(Signal::KILL).unwrap();
        }
    }
}
