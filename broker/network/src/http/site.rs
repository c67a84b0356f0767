//! What a listener needs to know about the service behind it.

use super::stall::{RequestBody, StallLimit};
use axum::http::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;
use logd_base::tls::Acceptor;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Answers the requests of one connection. A future is dropped if its client disconnects. An error in the body of a response
/// cuts the connection.
pub type RequestHandler =
    Box<dyn Fn(Request<RequestBody>) -> BoxFuture<'static, Response> + Send + Sync>;

#[derive(Debug, Clone)]
pub enum TlsPolicy {
    Off,
    /// The client's first byte decides.
    Optional(Acceptor),
    Required(Acceptor),
}

#[derive(Debug, Clone, Copy)]
pub struct SiteLimits {
    /// At the limit, the connection that has been idle longest is closed.
    pub connections: usize,
    /// If none is idle, the oldest is closed instead of the new one. For a port that must never lock out health probes.
    pub always_admits: bool,
    /// How long the head of the next request may take to arrive.
    pub idle_timeout: Duration,
    pub stall: StallLimit,
}

/// The other end of a connection.
#[derive(Debug, Clone)]
pub struct Client {
    pub address: SocketAddr,
    pub encrypted: bool,
    /// In DER, verified by the handshake.
    pub certificate: Option<Arc<[u8]>>,
}

/// A service on an HTTP port. Each method is called for every new connection.
pub trait Site: Send + Sync + 'static {
    /// Names the port in logs.
    fn name(&self) -> &'static str;

    /// `local` is the address that the client connected to.
    fn tls(&self, peer: IpAddr, local: IpAddr) -> TlsPolicy;

    fn limits(&self) -> SiteLimits;

    /// `None` closes the connection.
    fn connect(self: Arc<Self>, client: Client) -> Option<RequestHandler>;
}
