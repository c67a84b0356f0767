//! The checks of a new connection before TLS: finds the client's address, and applies the
//! connection limits and quotas.

use super::proxy::{self, ProxyError};
use crate::api::Handler;
use logd_base::config::start::AcceptConfig;
use logd_base::metrics;
use logd_network::{
    AcceptRate, ConnectionPermit, PAUSE_MAX, SharedLimits, log_closed, log_rejected,
};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// The checks of one listener.
pub(super) struct AcceptChecks {
    listener: Arc<str>,
    config: AcceptConfig,
    rate: AcceptRate,
    limits: SharedLimits,
}

impl AcceptChecks {
    pub fn new(listener: Arc<str>, config: AcceptConfig, limits: SharedLimits) -> Self {
        let rate = AcceptRate::default();
        rate.set(config.connection_rate_max);
        Self {
            listener,
            config,
            rate,
            limits,
        }
    }

    pub fn is_proxy(&self, peer: IpAddr) -> bool {
        self.config.is_proxy(peer)
    }

    /// Counts a connection against the accept rates of the listener and the broker. Returns how
    /// long to pause accepting.
    pub fn pause(&self) -> Duration {
        let now = Instant::now();
        let pause = self
            .rate
            .count(now)
            .max(self.limits.accept_rate().count(now));
        if !pause.is_zero() {
            metrics::quota_exceeded("max.connection.creation.rate");
        }
        pause
    }

    /// Returns the client's address and, behind a proxy, its permit for that address's connection
    /// limit. `None` if the connection must be closed; the reason is then logged and counted.
    pub async fn admit(
        &self,
        socket: &mut TcpStream,
        peer: SocketAddr,
        handler: &impl Handler,
        timeout: Duration,
    ) -> Option<(SocketAddr, Option<ConnectionPermit>)> {
        let client = match proxy::client_address(socket, peer, &self.config, timeout).await {
            Ok(client) => client,
            Err(ProxyError::Closed) => return None,
            Err(ProxyError::Silent) => {
                metrics::connection_closed("handshake");
                return None;
            }
            Err(why) => {
                metrics::connection_closed("proxy");
                log_rejected(peer, &self.listener, &why.to_string());
                return None;
            }
        };
        let ip = client.ip().to_canonical();
        let proxied = self.is_proxy(peer.ip());
        let permit = match proxied.then(|| self.limits.admit_proxied(ip)).transpose() {
            Ok(permit) => permit,
            Err(full) => {
                self.refuse(client, full.label(), &full.to_string());
                return None;
            }
        };
        let wait = handler.charge_connection(ip);
        if wait.is_zero() {
            return Some((client, permit));
        }
        let reason = "the address has exceeded its connection_creation_rate";
        self.refuse(client, "rate", reason);
        // As in Kafka: a client that reconnects at once is slowed down, and its next connection is within the quota.
        tokio::time::sleep(wait.min(PAUSE_MAX)).await;
        None
    }

    fn refuse(&self, client: SocketAddr, label: &'static str, reason: &str) {
        self.rate.refund();
        self.limits.accept_rate().refund();
        metrics::connection_refused(label);
        log_closed(client, &self.listener, reason);
    }
}
