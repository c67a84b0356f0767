//! Logs why the broker closed a connection, at a bounded rate.

use crate::access::AUDIT;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tracing::{debug, info};

/// The name that users' log filters know.
const TARGET: &str = "logd_network::close_log";

/// When the last line was logged, and how many were suppressed since.
static LAST_LINE: Mutex<Option<(Instant, u64)>> = Mutex::new(None);

/// Logs why the broker closed a connection, at most once a second: a scanner must not fill the log.
pub fn log_closed(peer: SocketAddr, listener: &str, reason: &str) {
    let mut last = LAST_LINE.lock();
    let suppressed = match &mut *last {
        Some((at, suppressed)) if at.elapsed() < Duration::from_secs(1) => {
            *suppressed += 1;
            return;
        }
        Some((_, suppressed)) => *suppressed,
        None => 0,
    };
    *last = Some((Instant::now(), 0));
    drop(last);
    info!(target: TARGET, %peer, listener, reason, others_unsaid = suppressed, "connection closed by the broker");
}

/// Like [`log_closed`], but every rejection is also in the audit log.
pub fn log_rejected(peer: SocketAddr, listener: &str, reason: &str) {
    debug!(target: AUDIT, %peer, listener, reason, "not let in");
    log_closed(peer, listener, reason);
}
