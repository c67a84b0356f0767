//! Remembers the last client that tried TLS on a plaintext port.

use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// How long such a client is reported, which gives its owner time to look for the mistake.
const TLS_CLIENT_RETENTION: Duration = Duration::from_secs(600);

static LAST_TLS_CLIENT: Mutex<Option<(Instant, IpAddr)>> = Mutex::new(None);

pub fn record_tls_client(peer: SocketAddr) {
    *LAST_TLS_CLIENT.lock() = Some((Instant::now(), peer.ip()));
}

/// The last client that tried TLS on a plaintext port, if that was recent.
pub fn tls_client() -> Option<IpAddr> {
    let (at, client) = (*LAST_TLS_CLIENT.lock())?;
    (at.elapsed() < TLS_CLIENT_RETENTION).then_some(client)
}
