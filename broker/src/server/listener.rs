//! Listening sockets, and the tasks that serve the connections they accept.

use super::connection::{Connection, ConnectionLimits};
use super::entrance::{Entrance, Turned};
use super::limits::Limits;
use crate::access::AUDIT;
use crate::api::Handler;
use crate::login::{Door, Failures};
use crate::metrics;
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{debug, error, info, warn};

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
                Some(Protocol::TCP),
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
        let stop = watch::channel(false).0;
        let mut accepting = JoinSet::new();
        let failures = Arc::default();
        for (listener, bounds, entrance) in listeners {
            accepting.spawn(accept(Accepting {
                listener: listener.listen()?,
                handler: handler.clone(),
                limits: limits.clone(),
                bounds,
                entrance,
                failures: Arc::clone(&failures),
                stopping: stop.subscribe(),
            }));
        }
        Ok(Self { stop, accepting })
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

/// A listener at work, with all that its connections take.
struct Accepting<H> {
    listener: Listening,
    handler: Arc<H>,
    limits: Limits,
    bounds: watch::Receiver<ConnectionLimits>,
    entrance: Entrance,
    failures: Arc<Mutex<Failures>>,
    stopping: watch::Receiver<bool>,
}

async fn accept<H: Handler>(mut at: Accepting<H>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            _ = at.stopping.changed() => break,
            Some(ended) = connections.join_next(), if !connections.is_empty() => if let Err(error) = ended {
                error!(%error, "a connection's task panicked; the connection is gone, the broker goes on");
            },
            accepted = at.listener.socket.accept() => match accepted {
                Ok((socket, peer)) => match at.limits.enter(peer.ip().to_canonical()) {
                    Ok(place) => {
                        let served = serve(&at, socket, peer);
                        let open = metrics::connection_opened();
                        connections.spawn(async move {
                            served.await;
                            drop((place, open));
                        });
                    }
                    Err(full) => {
                        metrics::connection_refused(full.label());
                        strangers().note(peer, &at.listener.name, &full.to_string());
                    }
                },
                Err(error) => {
                    // Out of descriptors, most likely: accepting again at once would only spin.
                    warn!(listener = %at.listener.name, %error, "accepting failed");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
        }
    }
    drop(at);
    while connections.join_next().await.is_some() {}
}

/// One client, from its socket to its end.
fn serve<H: Handler>(
    at: &Accepting<H>,
    socket: TcpStream,
    peer: SocketAddr,
) -> impl Future<Output = ()> + Send + use<H> {
    // Answers are written whole; waiting for more to send only delays them.
    if let Err(error) = socket.set_nodelay(true) {
        warn!(%peer, %error, "TCP_NODELAY refused");
    }
    let (listener, handler, limits) = (
        at.listener.name.clone(),
        at.handler.clone(),
        at.limits.clone(),
    );
    let (bounds, entrance, failures) =
        (at.bounds.clone(), at.entrance.clone(), at.failures.clone());
    let mut stopping = at.stopping.clone();
    async move {
        let patience = bounds.borrow().patience.handshake;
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
            door: Door::new(now, entered.encrypted, entered.certified),
            failures,
            bounds,
            stopping,
        };
        connection.serve().await;
    }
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
