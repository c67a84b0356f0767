//! Logs why the broker closed a connection, at a bounded rate.

use logd_base::access::AUDIT;
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use tracing::{debug, info};

/// How long a client that tried TLS is remembered: its owner is looking for the mistake meanwhile.
const TLS_REMEMBERED: Duration = Duration::from_secs(600);

/// When the last line was logged, and how many were suppressed since.
static LAST_LINE: Mutex<Option<(Instant, u64)>> = Mutex::new(None);

static LAST_TLS_CLIENT: Mutex<Option<(Instant, IpAddr)>> = Mutex::new(None);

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
    info!(%peer, listener, reason, others_unsaid = suppressed, "connection closed by the broker");
}

/// Like [`log_closed`], but every rejection is also in the audit log.
pub fn log_rejected(peer: SocketAddr, listener: &str, reason: &str) {
    debug!(target: AUDIT, %peer, listener, reason, "not let in");
    log_closed(peer, listener, reason);
}

pub fn record_tls_client(peer: SocketAddr) {
    *LAST_TLS_CLIENT.lock() = Some((Instant::now(), peer.ip()));
}

/// The last client that tried TLS on a plaintext port, if that was recent.
pub fn tls_client() -> Option<IpAddr> {
    let (at, client) = (*LAST_TLS_CLIENT.lock())?;
    (at.elapsed() < TLS_REMEMBERED).then_some(client)
}
