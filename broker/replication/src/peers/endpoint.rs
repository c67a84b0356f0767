//! HTTP/2 settings and errors of the connections between brokers.

use super::executor::PeerExecutor;
use crate::config::address::{join_host_port, split_host_port};
use hyper::server::conn::http2;
use hyper_util::rt::TokioTimer;
use std::time::Duration;
use tonic::transport::Endpoint;

/// Bytes of one message between brokers.
pub(super) const MESSAGE_BYTES_MAX: usize = 96 << 20;

/// A peer on the same continent accepts a connection within this time. One that does not counts as
/// unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Heartbeats cover only one of a link's connections. HTTP/2 pings keep the others open in firewalls, and end one that
/// is cut. A ping may wait behind a socket buffer full of records.
const PING_AFTER_SILENCE: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(8);

/// One stream carries all bulk traffic to a peer, at most a window per round trip: 480 MB/s at 70 ms. The connection's window
/// has room for all its streams, so that none can hold up the heartbeats.
const STREAM_WINDOW_BYTES: u32 = 32 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    #[error("`{0}` is not an address: write HOST:PORT")]
    Address(String),
    #[error("{address} cannot be reached: {why}")]
    Unreachable { address: String, why: String },
    #[error("{address} refuses connections")]
    ConnectionRefused { address: String },
    #[error("{address} did not answer within {timeout:?}")]
    TimedOut { address: String, timeout: Duration },
    #[error("{address} does not belong to a cluster yet")]
    NoCluster { address: String },
    #[error("{address} answers {why}")]
    Refused { address: String, why: String },
}

pub(super) fn endpoint(address: &str) -> Result<Endpoint, RpcError> {
    let invalid = || RpcError::Address(address.to_owned());
    let (host, port) = split_host_port(address).ok_or_else(invalid)?;
    let uri = format!("http://{}", join_host_port(host, port));
    let endpoint = Endpoint::from_shared(uri).map_err(|_| invalid())?;
    Ok(endpoint
        .executor(PeerExecutor)
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(PING_AFTER_SILENCE)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
}

/// A batch of the default maximum size arrives in one frame, and is not copied to be reassembled.
const FRAME_BYTES_MAX: u32 = (1 << 20) + (16 << 10);

/// More calls that are cancelled before a busy broker has accepted them end their connection, with all its other calls.
const CANCELLED_CALLS_MAX: usize = 4_096;

/// The settings of an accepted connection. tonic's own server takes no executor.
pub(super) fn http2_server() -> http2::Builder<PeerExecutor> {
    let mut server = http2::Builder::new(PeerExecutor);
    server
        .timer(TokioTimer::new())
        // The console and `logctl` make any number of calls on one connection.
        .max_concurrent_streams(None)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    server
}

/// Classifies a failed connection attempt by its root cause.
pub(super) fn unreachable(address: &str, error: &(dyn std::error::Error + 'static)) -> RpcError {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    let address = address.to_owned();
    let io = cause.downcast_ref::<std::io::Error>();
    if io.is_some_and(|e| e.kind() == std::io::ErrorKind::ConnectionRefused) {
        return RpcError::ConnectionRefused { address };
    }
    let why = cause.to_string();
    RpcError::Unreachable { address, why }
}
