//! Accepts HTTP connections within a limit, and drains them at a stop.

use super::connection::{self, Activity};
use super::site::{Client, Site, SiteLimits, TlsPolicy};
use logd_base::tls::{self, Stream};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tracing::debug;

/// A bound socket. Clients wait in its backlog until it is served.
#[derive(Debug)]
pub struct HttpListener {
    socket: TcpListener,
    address: SocketAddr,
    suspended: watch::Receiver<bool>,
}

impl HttpListener {
    /// # Errors
    /// If the address is in use or not local.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = TcpListener::bind(address).await?;
        let address = socket.local_addr()?;
        Ok(Self {
            socket,
            address,
            suspended: watch::channel(false).1,
        })
    }

    /// While `suspended` is true, connections end after their current request, and new ones at once.
    #[must_use]
    pub fn suspended_by(self, suspended: watch::Receiver<bool>) -> Self {
        Self { suspended, ..self }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn serve(self, site: Arc<dyn Site>) -> HttpServer {
        let (draining, mut task) = (watch::channel(false).0, JoinSet::new());
        task.spawn(accept(
            self.socket,
            site,
            draining.subscribe(),
            self.suspended,
        ));
        HttpServer { draining, task }
    }
}

/// Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct HttpServer {
    draining: watch::Sender<bool>,
    task: JoinSet<()>,
}

impl HttpServer {
    /// Closes the port and the idle connections, and gives the requests in progress `timeout` to finish.
    pub async fn drain(mut self, timeout: Duration) {
        self.draining.send_replace(true);
        drop(tokio::time::timeout(timeout, self.task.join_next()).await);
        self.task.shutdown().await;
    }
}

struct OpenConnection {
    task: AbortHandle,
    activity: Arc<Activity>,
}

async fn accept(
    socket: TcpListener,
    site: Arc<dyn Site>,
    mut draining: watch::Receiver<bool>,
    mut suspended: watch::Receiver<bool>,
) {
    let for_handshakes = site.clone();
    let mut accepted = tls::accept(socket, site.name(), move |socket, peer| {
        handshake(socket, peer, for_handshakes.clone())
    });
    let (mut tasks, mut open) = (JoinSet::new(), Vec::new());
    let mut closing = watch::Sender::new(false);
    loop {
        let (stream, address) = tokio::select! {
            Some(arrival) = accepted.recv() => arrival,
            _ = draining.changed() => break,
            Ok(()) = suspended.changed() => {
                if *suspended.borrow_and_update() {
                    std::mem::replace(&mut closing, watch::Sender::new(false)).send_replace(true);
                }
                continue;
            }
        };
        if *suspended.borrow() {
            debug!(port = site.name(), peer = %address, "closing a connection: this broker's metadata is stale");
            continue;
        }
        while tasks.try_join_next().is_some() {}
        let client = Client {
            address,
            encrypted: matches!(stream, Stream::Tls(_)),
            certificate: stream.certificate().map(|der| Arc::from(&der[..])),
        };
        // This comes first, so that a refused client cannot evict another connection.
        let Some(handler) = site.clone().connect(client) else {
            continue;
        };
        let limits = site.limits();
        if !make_space(&mut open, limits) {
            debug!(port = site.name(), peer = %address, "closing a connection: all others are busy");
            continue;
        }
        let (activity, draining) = (Activity::new(), closing.subscribe());
        let serving = connection::serve(stream, handler, limits, activity.clone(), draining);
        let task = tasks.spawn(serving);
        open.push(OpenConnection { task, activity });
    }
    drop(accepted);
    closing.send_replace(true);
    while tasks.join_next().await.is_some() {}
}

/// False if the limit is reached and no connection may be closed. `open` is ordered by age.
fn make_space(open: &mut Vec<OpenConnection>, limits: SiteLimits) -> bool {
    open.retain(|connection| !connection.task.is_finished());
    if open.len() < limits.connections {
        return true;
    }
    let all = open.iter().enumerate();
    let idle = all.filter_map(|(index, c)| Some((c.activity.idle_since()?, index)));
    let longest_idle = idle.min().map(|(_, index)| index);
    let Some(index) = longest_idle.or(limits.always_admits.then_some(0)) else {
        return false;
    };
    open.remove(index).task.abort();
    true
}

async fn handshake(
    socket: TcpStream,
    peer: SocketAddr,
    site: Arc<dyn Site>,
) -> Result<(Stream, SocketAddr), String> {
    let local = socket.local_addr().map_err(|error| error.to_string())?;
    let (acceptor, required) = match site.tls(peer.ip(), local.ip()) {
        TlsPolicy::Off => return Ok((Stream::Plain(socket), peer)),
        TlsPolicy::Optional(acceptor) => (acceptor, false),
        TlsPolicy::Required(acceptor) => (acceptor, true),
    };
    let stream = match tls::speaks_tls(&socket).await? {
        true => tls::encrypted(socket, acceptor).await?,
        false if required => {
            return Err("plaintext connection, but the port requires TLS (https://)".into());
        }
        false => Stream::Plain(socket),
    };
    Ok((stream, peer))
}
