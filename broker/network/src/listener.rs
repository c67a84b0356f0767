//! Listening sockets, and the tasks that serve the connections they accept.

use crate::deadlines::ConnectionTimeouts;
use crate::limits::{ConnectionLimitError, SharedLimits};
use logd_base::login::Admission;
use logd_base::login::log_closed;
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

/// The limits of each connection of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    pub frame_bytes_max: usize,
    pub in_flight_max: usize,
    /// Produce requests in flight beyond `in_flight_max`.
    pub extra_produce_max: usize,
    pub timeouts: ConnectionTimeouts,
}

/// A listener's dynamic configuration. Changes apply to open connections too.
#[derive(Debug, Clone)]
pub struct ListenerSettings {
    pub admission: watch::Receiver<Arc<Admission>>,
    pub limits: watch::Receiver<ConnectionLimits>,
}

/// A bound socket that does not listen yet, so clients are refused and try another broker.
#[derive(Debug)]
pub struct Listener {
    name: Arc<str>,
    socket: Socket,
    address: SocketAddr,
}

impl Listener {
    /// Takes the address, but does not listen yet. If clients could connect to a broker that is not
    /// ready, they would wait for it while others could serve them.
    ///
    /// # Errors
    /// If the address is in use or not local.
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
        })
    }

    fn listen(self) -> Result<ListeningSocket, BindError> {
        let listening = self
            .socket
            .listen(BACKLOG)
            .and_then(|()| TcpListener::from_std(self.socket.into()));
        match listening {
            Ok(socket) => Ok(ListeningSocket {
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

    /// The bound address, with the actual port if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

struct ListeningSocket {
    name: Arc<str>,
    socket: TcpListener,
}

/// Accepts on its listeners until it is stopped.
#[derive(Debug)]
pub struct SocketServer {
    limits: SharedLimits,
    stop: watch::Sender<bool>,
    suspended: watch::Receiver<bool>,
    accepting: JoinSet<()>,
}

impl SocketServer {
    pub fn new(limits: SharedLimits) -> Self {
        Self {
            limits,
            stop: watch::channel(false).0,
            suspended: watch::channel(false).1,
            accepting: JoinSet::new(),
        }
    }

    /// While `suspended` is true, the listeners close their connections as at a shutdown, and each new one at once.
    #[must_use]
    pub fn suspended_by(self, suspended: watch::Receiver<bool>) -> Self {
        Self { suspended, ..self }
    }

    /// What the connections of all listeners count against.
    pub fn limits(&self) -> &SharedLimits {
        &self.limits
    }

    /// Listens and serves on one more listener.
    ///
    /// # Errors
    /// If another process has begun to listen on the address since it was bound.
    pub fn add(
        &mut self,
        listener: Listener,
        protocol: Arc<impl Protocol>,
    ) -> Result<(), BindError> {
        let (listener, stopping) = (listener.listen()?, self.stop.subscribe());
        self.accepting.spawn(accept(
            listener,
            protocol,
            self.limits.clone(),
            stopping,
            self.suspended.clone(),
        ));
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
pub trait Protocol: Send + Sync + 'static {
    /// Serves one client. The future must end soon after `stopping` turns true.
    fn serve(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        stopping: watch::Receiver<bool>,
    ) -> impl Future<Output = ()> + Send + 'static;

    /// Counts a connection that a limit has refused.
    fn refused(&self, limit: ConnectionLimitError);

    /// Whether `peer` is a trusted proxy. [`Protocol::serve`] then applies the per-address limit, to the proxy's client.
    fn is_proxy(&self, _peer: IpAddr) -> bool {
        false
    }

    /// Counts a connection that is about to be served. Returns how long to pause before accepting
    /// the next.
    fn pause(&self) -> Duration {
        Duration::ZERO
    }
}

async fn accept(
    listener: ListeningSocket,
    protocol: Arc<impl Protocol>,
    limits: SharedLimits,
    mut stopping: watch::Receiver<bool>,
    mut suspended: watch::Receiver<bool>,
) {
    let (mut connections, mut closing) = (JoinSet::new(), watch::Sender::new(false));
    let admit = |peer: IpAddr, is_proxy| match is_proxy {
        true => limits.admit_proxy(),
        false => limits.admit(peer.to_canonical()),
    };
    let (mut paused, mut pause) = (false, pin!(tokio::time::sleep(Duration::ZERO)));
    loop {
        tokio::select! {
            _ = stopping.changed() => break,
            Ok(()) = suspended.changed() => if *suspended.borrow_and_update() {
                std::mem::replace(&mut closing, watch::Sender::new(false)).send_replace(true);
            },
            Some(ended) = connections.join_next(), if !connections.is_empty() => if let Err(error) = ended {
                error!(%error, "a connection's task panicked; the connection is gone, the broker goes on");
            },
            () = &mut pause, if paused => paused = false,
            accepted = listener.socket.accept(), if !paused => match accepted {
                Ok((_, peer)) if *suspended.borrow() => {
                    log_closed(peer, &listener.name, "this broker's metadata is stale");
                }
                Ok((socket, peer)) => match admit(peer.ip(), protocol.is_proxy(peer.ip())) {
                    Ok(permit) => {
                        // Responses are written whole, so Nagle's algorithm would only delay them.
                        if let Err(error) = socket.set_nodelay(true) {
                            warn!(%peer, %error, "TCP_NODELAY refused");
                        }
                        let wait = protocol.pause();
                        paused = !wait.is_zero();
                        if paused {
                            pause.set(tokio::time::sleep(wait));
                        }
                        let served = protocol.clone().serve(socket, peer, closing.subscribe());
                        connections.spawn(async move {
                            served.await;
                            drop(permit);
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
    closing.send_replace(true);
    while connections.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Sends one byte, and keeps the connection until it is told to stop.
    struct Greeter;

    impl Protocol for Greeter {
        async fn serve(
            self: Arc<Self>,
            mut socket: TcpStream,
            _: SocketAddr,
            mut stopping: watch::Receiver<bool>,
        ) {
            socket.write_u8(1).await.unwrap();
            stopping.wait_for(|stop| *stop).await.unwrap();
        }

        fn refused(&self, _: ConnectionLimitError) {}
    }

    #[tokio::test]
    async fn a_suspended_server_closes_old_and_new_connections_and_then_resumes() {
        let suspended = watch::Sender::new(false);
        let mut server = SocketServer::new(SharedLimits::new(10, 10, 1 << 20))
            .suspended_by(suspended.subscribe());
        let listener = Listener::bind("test", ([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.address();
        server.add(listener, Arc::new(Greeter)).unwrap();
        let connect = async || TcpStream::connect(address).await.unwrap();
        for _ in 0..2 {
            let mut open = connect().await;
            assert_eq!(open.read_u8().await.unwrap(), 1);
            suspended.send_replace(true);
            assert!(open.read_u8().await.is_err());
            assert!(connect().await.read_u8().await.is_err());
            suspended.send_replace(false);
        }
    }
}
