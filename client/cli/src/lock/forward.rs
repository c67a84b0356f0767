//! The signals that `logctl lock run` passes on to its command.

use std::future::poll_fn;
use std::task::Poll;
use std::{fs, io};

use futures_util::FutureExt;
use rustix::process::{Pid, Signal};
use tokio::signal::unix::{self, SignalKind};

const FORWARDED: [Signal; 6] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
];

/// From its creation on, the forwarded signals no longer end this process.
pub struct ForwardedSignals {
    handlers: Vec<(Signal, unix::Signal)>,
    interrupted: bool,
}

impl ForwardedSignals {
    /// A signal that is ignored, as under `nohup`, gets no handler, so the command inherits it as ignored.
    pub fn install() -> io::Result<ForwardedSignals> {
        let ignored = ignored_mask(&fs::read_to_string("/proc/self/status")?);
        let mut handlers = Vec::new();
        for signal in FORWARDED {
            if ignored & (1 << (signal.as_raw() - 1)) == 0 {
                let kind = SignalKind::from_raw(signal.as_raw());
                handlers.push((signal, unix::signal(kind)?));
            }
        }
        Ok(ForwardedSignals {
            handlers,
            interrupted: false,
        })
    }

    /// Whether SIGINT has arrived at any time.
    pub fn was_interrupted(&mut self) -> bool {
        while self.next().now_or_never().is_some() {}
        self.interrupted
    }

    /// Cancel safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, handler) in &mut self.handlers {
                if handler.poll_recv(context).is_ready() {
                    self.interrupted |= *signal == Signal::INT;
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }
}

fn ignored_mask(status: &str) -> u64 {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.unwrap_or(0)
}

/// Whether a terminal may have sent this signal to the process, as a member of its foreground job. If that holds for
/// both logctl and the command, the signal is not forwarded: many programs skip their cleanup on a second Ctrl-C.
pub fn is_from_terminal(signal: Signal, process: Pid) -> bool {
    let stat = || fs::read(format!("/proc/{}/stat", process.as_raw_nonzero()));
    matches!(signal, Signal::INT | Signal::QUIT)
        && stat().is_ok_and(|stat| is_in_foreground(&String::from_utf8_lossy(&stat)))
}

/// Compares the process group with the terminal's foreground group, which is -1 without a terminal.
fn is_in_foreground(stat: &str) -> bool {
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let fields: Vec<&str> = fields.split_whitespace().collect();
    matches!(fields[..], [_, _, group, _, _, foreground, ..] if group == foreground)
}
