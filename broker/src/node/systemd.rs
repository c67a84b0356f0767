//! Tells systemd how this process is: it serves, it stops, or it needs more time to start.
//!
//! Promise: without `NOTIFY_SOCKET` nothing happens. A manager that does not read delays a start or a stop by
//! `SEND_TIMEOUT` a message. The crate `sd-notify` would wait for ever, and needs more lines than it saves.
//! Not here: the unit (docker/systemd/logd.service).

use crate::admin::{Health, Phase};
use std::ffi::OsStr;
use std::future::Future;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::pin::pin;
use std::time::Duration;
use tracing::warn;

const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// A start that takes longer asks for more time, this often.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);

/// The time asked for. The manager's own limit counts if it ends later.
const EXTENSION: Duration = Duration::from_secs(60);

/// systemd drops a message of more than 4 KiB.
const REASON_CHARS_MAX: usize = 900;

/// This broker serves.
pub fn ready() {
    notify("READY=1\nSTATUS=serves clients");
}

/// This broker stops, and may take this long for it.
pub fn stopping(at_most: Duration) {
    let time = at_most.as_micros();
    notify(&format!(
        "STOPPING=1\nEXTEND_TIMEOUT_USEC={time}\nSTATUS=finishes what is in flight"
    ));
}

/// Waits for a start. Systemd neither kills it while it recovers a large disk, nor while it waits for the other brokers:
/// the next start would have to wait again.
pub(super) async fn starting<T>(start: impl Future<Output = T>, health: &Health) -> T {
    let mut start = pin!(start);
    loop {
        match tokio::time::timeout(EXTEND_INTERVAL, &mut start).await {
            Ok(started) => return started,
            Err(_) => notify(&more_time(
                health.phase(),
                health.start_status().waiting_for(),
            )),
        }
    }
}

fn more_time(phase: Phase, waiting_for: Option<String>) -> String {
    let status = match waiting_for {
        // The reason can quote a peer's error, and a line break would begin another assignment.
        Some(reason) => {
            let line = reason.replace(char::is_control, " ");
            format!("{phase}: waiting for {line:.REASON_CHARS_MAX$}")
        }
        None => phase.to_string(),
    };
    format!(
        "EXTEND_TIMEOUT_USEC={}\nSTATUS={status}",
        EXTENSION.as_micros()
    )
}

fn notify(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    if let Err(error) = send(&socket, state) {
        warn!(%error, state, "cannot notify systemd");
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let own = UnixDatagram::unbound()?;
    own.set_write_timeout(Some(SEND_TIMEOUT))?;
    own.send_to(state.as_bytes(), socket)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_says_how_far_it_is() {
        let recovering = Phase::Recovering {
            done: 3,
            total: 9,
            bytes: 5 << 20,
        };
        assert_eq!(
            more_time(recovering, None),
            "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=recovering 3/9 partitions, 5 MiB replayed"
        );
    }

    #[test]
    fn a_waiting_broker_says_why_on_one_line() {
        assert_eq!(
            more_time(Phase::Starting, Some("b:9645 (refused\nREADY=1)".into())),
            "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=starting: waiting for b:9645 (refused READY=1)"
        );
    }

    #[test]
    fn a_manager_that_does_not_read_is_not_waited_for_long() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("notify");
        let manager = UnixDatagram::bind(&socket).unwrap();
        // As many as the kernel keeps for a socket, which a machine may have raised.
        let refused = (0..100_000).find_map(|_| send(socket.as_os_str(), "READY=1").err());
        assert_eq!(refused.unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(manager);
        assert!(send(socket.as_os_str(), "READY=1").is_err());
    }
}
