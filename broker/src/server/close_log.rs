//! Logs why the broker closed a connection, at a bounded rate.

use crate::access::AUDIT;
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tracing::{debug, info};

/// Logs why the broker closed a connection, unless it has just logged another.
pub(crate) fn log_closed(peer: SocketAddr, listener: &str, reason: &str) {
    strangers().note(peer, listener, reason);
}

/// Logs connections that the broker closed, at most once a second: a scanner must not fill the log.
#[derive(Debug, Default)]
pub(super) struct Strangers {
    last: Mutex<Option<(Instant, u64)>>,
    spoke_tls: Mutex<Option<(Instant, IpAddr)>>,
}

/// How long a client that spoke TLS is remembered: its owner is looking for the mistake meanwhile.
const TLS_REMEMBERED: Duration = Duration::from_secs(600);

/// The last client that spoke TLS to a port that has none, if that was lately.
pub fn tls_client() -> Option<IpAddr> {
    let last = *strangers().spoke_tls.lock();
    last.filter(|(at, _)| at.elapsed() < TLS_REMEMBERED)
        .map(|(_, client)| client)
}

/// Says that somebody was not let in: in the audit log each time.
pub(crate) fn turned_away(peer: SocketAddr, listener: &str, reason: &str) {
    debug!(target: AUDIT, %peer, listener, reason, "not let in");
    strangers().note(peer, listener, reason);
}

pub(super) fn strangers() -> &'static Strangers {
    static STRANGERS: OnceLock<Strangers> = OnceLock::new();
    STRANGERS.get_or_init(Strangers::default)
}

impl Strangers {
    pub fn spoke_tls(&self, peer: SocketAddr) {
        *self.spoke_tls.lock() = Some((Instant::now(), peer.ip()));
    }

    pub fn note(&self, peer: SocketAddr, listener: &str, reason: &str) {
        let mut last = self.last.lock();
        let unsaid = match &mut *last {
            Some((at, unsaid)) if at.elapsed() < Duration::from_secs(1) => {
                *unsaid += 1;
                return;
            }
            Some((_, unsaid)) => *unsaid,
            None => 0,
        };
        *last = Some((Instant::now(), 0));
        drop(last);
        info!(%peer, listener, reason, others_unsaid = unsaid, "connection closed by the broker");
    }
}
