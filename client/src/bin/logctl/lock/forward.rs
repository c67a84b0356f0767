//! The signals that `logctl lock run` passes on to its command.

use std::future::poll_fn;
use std::task::Poll;
use std::{fs, io};

use rustix::process::Signal;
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
pub struct ForwardedSignals(Vec<(Signal, unix::Signal)>);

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
        Ok(ForwardedSignals(handlers))
    }

    /// Cancel safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, handler) in &mut self.0 {
                if handler.poll_recv(context).is_ready() {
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

/// Whether the terminal has sent this signal to the whole foreground job, which includes the command. Many programs
/// skip their cleanup on a second Ctrl-C, so it must not be forwarded as well.
pub fn is_from_terminal(signal: Signal) -> bool {
    matches!(signal, Signal::INT | Signal::QUIT)
        && fs::read_to_string("/proc/self/stat").is_ok_and(|stat| is_in_foreground(&stat))
}

/// Compares the process group with the terminal's foreground group, which is -1 without a terminal.
fn is_in_foreground(stat: &str) -> bool {
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let fields: Vec<&str> = fields.split_whitespace().collect();
    matches!(fields[..], [_, _, group, _, _, foreground, ..] if group == foreground)
}
