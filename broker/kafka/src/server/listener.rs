//! A Kafka listener: takes each accepted socket through its checks and TLS to the connection loop.

use super::accept_checks::AcceptChecks;
use super::connection::Connection;
use crate::api::Api;
use logd_base::config::start::AcceptConfig;
use logd_base::login::{Authenticator, PortKind};
use logd_base::metrics;
use logd_base::tls::Certificates;
use logd_network::{
    BindError, ConnectionLimitError, ConnectionLimits, HandshakeError, Handshaker, Listener,
    ListenerSettings, Protocol, SharedLimits, SocketServer, log_rejected,
};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// A listener that is bound and does not accept yet.
pub struct KafkaListener {
    pub socket: Listener,
    pub accept: AcceptConfig,
    pub certificates: Option<Certificates>,
}

/// Opens the listeners. Neither generic nor async, so that the request path gets this crate's optimization level.
///
/// # Errors
/// As [`SocketServer::add`].
pub fn serve(
    server: &mut SocketServer,
    listeners: Vec<KafkaListener>,
    settings: &[ListenerSettings],
    api: Api,
) -> Result<(), BindError> {
    let handler = Arc::new(api);
    for (listener, settings) in listeners.into_iter().zip(settings) {
        let (name, limits) = (Arc::from(listener.socket.name()), server.limits().clone());
        let protocol = KafkaProtocol {
            accept_checks: AcceptChecks::new(Arc::clone(&name), listener.accept, limits.clone()),
            listener: name,
            handler: handler.clone(),
            limits,
            connection_limits: settings.limits.clone(),
            handshaker: Handshaker {
                port: PortKind::Kafka,
                admission: settings.admission.clone(),
                certificates: listener.certificates,
            },
        };
        server.add(listener.socket, Arc::new(protocol))?;
    }
    Ok(())
}

/// What the connections of a Kafka listener share.
struct KafkaProtocol {
    accept_checks: AcceptChecks,
    listener: Arc<str>,
    handler: Arc<Api>,
    limits: SharedLimits,
    connection_limits: watch::Receiver<ConnectionLimits>,
    handshaker: Handshaker,
}

impl Protocol for KafkaProtocol {
    async fn serve(
        self: Arc<Self>,
        mut socket: TcpStream,
        peer: SocketAddr,
        mut stopping: watch::Receiver<bool>,
    ) {
        let _open = metrics::connection_opened();
        let timeouts = self.connection_limits.borrow().timeouts;
        let admitted = tokio::select! {
            admitted = self.accept_checks.admit(&mut socket, peer, &*self.handler, timeouts.handshake) => admitted,
            _ = stopping.wait_for(|stop| *stop) => return,
        };
        let Some((peer, _permit)) = admitted else {
            return;
        };
        let timeout = match self.handshaker.is_required() {
            true => timeouts.handshake,
            false => timeouts.idle,
        };
        let client = tokio::select! {
            client = self.handshaker.handshake(socket, peer.ip(), timeout) => client,
            _ = stopping.wait_for(|stop| *stop) => return,
        };
        let client = match client {
            Ok(client) => client,
            Err(HandshakeError::Silent) => return,
            Err(why) => {
                metrics::connection_closed("tls");
                return log_rejected(peer, &self.listener, &why.to_string());
            }
        };
        let mut admission = self.handshaker.admission.clone();
        let now = admission.borrow().clone();
        // The settings may have changed since the socket was accepted: the connection checks them before its first request.
        admission.mark_changed();
        let connection = Connection {
            peer,
            listener: self.listener.clone(),
            handler: self.handler.clone(),
            limits: self.limits.clone(),
            settings: ListenerSettings {
                admission,
                limits: self.connection_limits.clone(),
            },
            authenticator: Authenticator::new(
                now,
                client.facts.encrypted,
                client.certificate_principal,
            ),
            stopping,
        };
        connection.serve(client.stream).await;
    }

    fn refused(&self, limit: ConnectionLimitError) {
        metrics::connection_refused(limit.label());
    }

    fn is_proxy(&self, peer: IpAddr) -> bool {
        self.accept_checks.is_proxy(peer)
    }

    fn pause(&self) -> Duration {
        self.accept_checks.pause()
    }
}
