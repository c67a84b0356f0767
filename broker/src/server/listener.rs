//! Listening sockets, and the tasks that serve the connections they accept.

use super::arrival::ArrivalChecks;
use super::close_log::{log_closed, turned_away};
use super::connection::{Connection, ConnectionLimits};
use super::entrance::{Entrance, Turned};
use super::limits::{Full, Limits};
use crate::api::Handler;
use crate::config::start::AcceptConfig;
use crate::login::{Authenticator, Failures};
use crate::metrics;
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{error, warn};

/// Connections the kernel keeps for us while we are busy accepting.
const BACKLOG: i32 = 1024;

#[derive(Debug, thiserror::Error)]
#[error("listener {name} cannot bind {address}: {source}")]
pub struct BindError {
    pub name: String,
    pub address: SocketAddr,
    pub source: io::Error,
}

/// A bound socket that does not listen yet: whoever connects is refused, and tries another broker.
#[derive(Debug)]
pub struct Listener {
    name: Arc<str>,
    socket: Socket,
    address: SocketAddr,
    accept: AcceptConfig,
}

impl Listener {
    /// Takes the address, but does not listen yet. If clients could connect to a broker that is not
    /// ready, they would wait for it while others could serve them.
    ///
    /// # Errors
    /// If the address is taken or not ours.
    pub fn bind(name: &str, address: SocketAddr) -> Result<Self, BindError> {
        let bound = || -> io::Result<(Socket, SocketAddr)> {
            let socket = Socket::new(
                Domain::for_address(address),
                Type::STREAM,
                Some(socket2::Protocol::TCP),
            )?;
            socket.set_reuse_address(true)?;
            socket.set_nonblocking(true)?;
            socket.bind(&address.into())?;
            let address = socket.local_addr()?.as_socket();
            let address = address.ok_or_else(|| io::Error::other("no internet address"))?;
            Ok((socket, address))
        };
        let (socket, address) = bound().map_err(|source| BindError {
            name: name.to_owned(),
            address,
            source,
        })?;
        Ok(Self {
            name: name.into(),
            socket,
            address,
            accept: AcceptConfig::default(),
        })
    }

    /// Sets the trusted proxies and the connection rate of a Kafka listener.
    #[must_use]
    pub fn accepting(self, accept: AcceptConfig) -> Self {
        Self { accept, ..self }
    }

    fn listen(self) -> Result<Listening, BindError> {
        let listening = self
            .socket
            .listen(BACKLOG)
            .and_then(|()| TcpListener::from_std(self.socket.into()));
        match listening {
            Ok(socket) => Ok(Listening {
                name: self.name,
                socket,
            }),
            Err(source) => Err(BindError {
                name: self.name.to_string(),
                address: self.address,
                source,
            }),
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Where it really listens, also when port 0 was asked for.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

struct Listening {
    name: Arc<str>,
    socket: TcpListener,
}

/// Accepts on its listeners until it is stopped.
#[derive(Debug)]
pub struct Server {
    stop: watch::Sender<bool>,
    accepting: JoinSet<()>,
}

impl Server {
    /// Listens and serves.
    ///
    /// # Errors
    /// If another process has begun to listen on an address since it was bound.
    pub fn serve<H: Handler>(
        listeners: Vec<(Listener, watch::Receiver<ConnectionLimits>, Entrance)>,
        handler: &Arc<H>,
        limits: &Limits,
    ) -> Result<Self, BindError> {
        let mut server = Self {
            stop: watch::channel(false).0,
            accepting: JoinSet::new(),
        };
        let failures = Arc::default();
        for (listener, bounds, entrance) in listeners {
            let (name, accept) = (listener.name.clone(), listener.accept.clone());
            let kafka = Kafka {
                arrival: Arc::new(ArrivalChecks::new(name, accept, limits.clone())),
                listener: listener.name.clone(),
                handler: handler.clone(),
                limits: limits.clone(),
                bounds,
                entrance,
                failures: Arc::clone(&failures),
            };
            server.add(listener, kafka, limits)?;
        }
        Ok(server)
    }

    /// Listens and serves on one more listener. Its connections count against `limits`.
    pub(crate) fn add(
        &mut self,
        listener: Listener,
        protocol: impl Protocol,
        limits: &Limits,
    ) -> Result<(), BindError> {
        let (listener, stopping) = (listener.listen()?, self.stop.subscribe());
        self.accepting
            .spawn(accept(listener, protocol, limits.clone(), stopping));
        Ok(())
    }

    /// Takes no more requests, finishes those in flight, and closes; gives up at the deadline.
    pub async fn drain(mut self, deadline: Duration) {
        self.stop.send_replace(true);
        let finished = async { while self.accepting.join_next().await.is_some() {} };
        if tokio::time::timeout(deadline, finished).await.is_err() {
            warn!("some connections did not finish in time and were cut");
        }
    }
}

/// What a listener does with the connections that it accepts.
pub(crate) trait Protocol: Send + 'static {
    /// Serves one client. The future must end soon after `stopping` turns true.
    fn serve(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
        stopping: watch::Receiver<bool>,
    ) -> impl Future<Output = ()> + Send + use<Self>;

    /// Counts a connection that a limit has refused.
    fn refused(&self, limit: Full);

    /// Whether `peer` is a trusted proxy. [`Protocol::serve`] then applies the per-address limit, to the proxy's client.
    fn is_proxy(&self, _peer: IpAddr) -> bool {
        false
    }

    /// Counts a connection that is about to be served. Returns how long to accept no other.
    fn pause(&self) -> Duration {
        Duration::ZERO
    }
}

async fn accept(
    listener: Listening,
    protocol: impl Protocol,
    limits: Limits,
    mut stopping: watch::Receiver<bool>,
) {
    let mut connections = JoinSet::new();
    let enter = |peer: IpAddr, is_proxy| match is_proxy {
        true => limits.enter_proxy(),
        false => limits.enter(peer.to_canonical()),
    };
    let (mut paused, mut pause) = (false, pin!(tokio::time::sleep(Duration::ZERO)));
    loop {
        tokio::select! {
            _ = stopping.changed() => break,
            Some(ended) = connections.join_next(), if !connections.is_empty() => if let Err(error) = ended {
                error!(%error, "a connection's task panicked; the connection is gone, the broker goes on");
            },
            () = &mut pause, if paused => paused = false,
            accepted = listener.socket.accept(), if !paused => match accepted {
                Ok((socket, peer)) => match enter(peer.ip(), protocol.is_proxy(peer.ip())) {
                    Ok(place) => {
                        // Answers are written whole; waiting for more to send only delays them.
                        if let Err(error) = socket.set_nodelay(true) {
                            warn!(%peer, %error, "TCP_NODELAY refused");
                        }
                        let wait = protocol.pause();
                        paused = !wait.is_zero();
                        if paused {
                            pause.set(tokio::time::sleep(wait));
                        }
                        let served = protocol.serve(socket, peer, stopping.clone());
                        connections.spawn(async move {
                            served.await;
                            drop(place);
                        });
                    }
                    Err(full) => {
                        protocol.refused(full);
                        log_closed(peer, &listener.name, &full.to_string());
                    }
                },
                Err(error) => {
                    // Out of descriptors, most likely: accepting again at once would only spin.
                    warn!(listener = %listener.name, %error, "accepting failed");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// What the connections of a Kafka listener share.
struct Kafka<H> {
    arrival: Arc<ArrivalChecks>,
    listener: Arc<str>,
    handler: Arc<H>,
    limits: Limits,
    bounds: watch::Receiver<ConnectionLimits>,
    entrance: Entrance,
    failures: Arc<Mutex<Failures>>,
}

impl<H: Handler> Protocol for Kafka<H> {
    fn serve(
        &self,
        mut socket: TcpStream,
        peer: SocketAddr,
        mut stopping: watch::Receiver<bool>,
    ) -> impl Future<Output = ()> + Send + use<H> {
        let (listener, handler, limits) = (
            self.listener.clone(),
            self.handler.clone(),
            self.limits.clone(),
        );
        let (bounds, entrance, failures) = (
            self.bounds.clone(),
            self.entrance.clone(),
            self.failures.clone(),
        );
        let arrival = self.arrival.clone();
        let open = metrics::connection_opened();
        async move {
            let _open = open;
            let patience = bounds.borrow().patience.handshake;
            let admitted = tokio::select! {
                admitted = arrival.admit(&mut socket, peer, &*handler, patience) => admitted,
                _ = stopping.wait_for(|stop| *stop) => return,
            };
            let Some((peer, _place)) = admitted else {
                return;
            };
            let entered = tokio::select! {
                entered = entrance.enter(socket, patience) => entered,
                _ = stopping.wait_for(|stop| *stop) => return,
            };
            let entered = match entered {
                Ok(entered) => entered,
                Err(Turned::Silent) => return,
                Err(why) => {
                    metrics::connection_closed("tls");
                    return turned_away(peer, &listener, &why.to_string());
                }
            };
            let mut admission = entrance.admission;
            let now = admission.borrow().clone();
            // The settings may have changed since the socket was accepted: the connection checks them before its first request.
            admission.mark_changed();
            let connection = Connection {
                socket: entered.stream,
                peer,
                listener,
                handler,
                limits,
                admission,
                authenticator: Authenticator::new(now, entered.encrypted, entered.certified),
                failures,
                bounds,
                stopping,
            };
            connection.serve().await;
        }
    }

    fn refused(&self, limit: Full) {
        metrics::connection_refused(limit.label());
    }

    fn is_proxy(&self, peer: IpAddr) -> bool {
        self.arrival.is_proxy(peer)
    }

    fn pause(&self) -> Duration {
        self.arrival.pause()
    }
}
