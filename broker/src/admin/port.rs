//! The admin port's connections: plain, or encrypted for everybody but this machine.
//!
//! Promise: a probe always gets in, however many connections there are that say nothing.
//! Bounds: connections, and the time until a request has come.

use crate::tls::{self, Certificates, Stream};
use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use std::collections::VecDeque;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

/// Connections at once: probes and scrapers are few. Beyond it the oldest is closed.
const CONNECTIONS_MAX: usize = 64;

/// A connection on which no request comes for so long is closed. Scrapers open another one.
const REQUEST_DEADLINE: Duration = Duration::from_secs(90);

/// How long answers may take to be read when the broker stops.
const PARTING: Duration = Duration::from_secs(1);

/// Answers until `stop` resolves.
pub(super) async fn serve(
    socket: TcpListener,
    certificates: Option<Certificates>,
    router: Router,
    stop: impl Future<Output = ()>,
) {
    let mut arrived = tls::accept(socket, "admin", move |socket, peer| {
        enter(socket, peer, certificates.clone())
    });
    let http = http();
    let (mut connections, mut oldest_first) = (JoinSet::new(), VecDeque::new());
    let stopping = watch::channel(false).0;
    let mut stop = pin!(stop);
    loop {
        let stream = tokio::select! {
            Some(stream) = arrived.recv() => stream,
            () = &mut stop => break,
        };
        while connections.try_join_next().is_some() {}
        make_room(&mut oldest_first);
        let answering = answer(http.clone(), stream, router.clone(), stopping.subscribe());
        oldest_first.push_back(connections.spawn(answering));
    }
    stopping.send_replace(true);
    let finished = async { while connections.join_next().await.is_some() {} };
    // Who has not read by now is not waited for.
    let _ = tokio::time::timeout(PARTING, finished).await;
}

fn http() -> Builder<TokioExecutor> {
    let mut http = Builder::new(TokioExecutor::new()).http1_only();
    http.http1()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_DEADLINE);
    http
}

fn make_room(oldest_first: &mut VecDeque<AbortHandle>) {
    oldest_first.retain(|connection| !connection.is_finished());
    if oldest_first.len() >= CONNECTIONS_MAX
        && let Some(oldest) = oldest_first.pop_front()
    {
        oldest.abort();
    }
}

/// Serves a connection until its client leaves or is too slow, or the broker stops.
async fn answer(
    http: Builder<TokioExecutor>,
    stream: Stream,
    router: Router,
    mut stopping: watch::Receiver<bool>,
) {
    let service = TowerToHyperService::new(router);
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        _ = connection.as_mut() => return,
        _ = stopping.wait_for(|stop| *stop) => {}
    }
    connection.as_mut().graceful_shutdown();
    // However it ends, it was the last of it.
    let _ = connection.await;
}

async fn enter(
    socket: TcpStream,
    peer: SocketAddr,
    certificates: Option<Certificates>,
) -> Result<Stream, String> {
    let Some(certificates) = certificates else {
        return Ok(Stream::Plain(socket));
    };
    if tls::speaks_tls(&socket).await? {
        return tls::encrypted(socket, certificates.now().server_of_web()).await;
    }
    let own = socket.local_addr().map_err(|error| error.to_string())?;
    match is_here(peer.ip(), own.ip()) {
        true => Ok(Stream::Plain(socket)),
        false => Err("plaintext connection, but admin.tls requires TLS (https://)".into()),
    }
}

/// Whether a client is on this machine, as `logd healthcheck` is: who connects to one of a machine's own addresses
/// comes from the same one.
fn is_here(peer: IpAddr, own: IpAddr) -> bool {
    let (peer, own) = (peer.to_canonical(), own.to_canonical());
    peer.is_loopback() || peer == own
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[test]
    fn who_asks_a_machine_from_its_own_address_is_here() {
        let here = |peer: &str, own: &str| is_here(peer.parse().unwrap(), own.parse().unwrap());
        assert!(here("10.0.0.5", "10.0.0.5") && here("::ffff:10.0.0.5", "10.0.0.5"));
        assert!(here("127.0.0.1", "127.0.0.1") && here("::1", "::1"));
        assert!(!here("10.0.0.6", "10.0.0.5"));
    }

    async fn bind() -> (TcpListener, SocketAddr) {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    fn router() -> Router {
        Router::new().route("/livez", get(|| async { "alive\n" }))
    }

    #[tokio::test]
    async fn who_does_not_finish_a_request_is_let_go() {
        let (socket, address) = bind().await;
        let mut slow = TcpStream::connect(address).await.unwrap();
        slow.write_all(b"GET /livez HTTP/1.1\r\n").await.unwrap();
        let (here, _) = socket.accept().await.unwrap();
        here.readable().await.unwrap();
        // No sooner: a clock that nobody waits for runs ahead of bytes that are on their way.
        tokio::time::pause();
        let stopping = watch::channel(false).0;
        let served = answer(http(), Stream::Plain(here), router(), stopping.subscribe());
        let ended = tokio::time::timeout(2 * REQUEST_DEADLINE, served).await;
        assert!(ended.is_ok());
    }

    #[tokio::test]
    async fn however_many_say_nothing_a_probe_is_answered() {
        let (socket, address) = bind().await;
        tokio::spawn(serve(socket, None, router(), std::future::pending()));
        let mut silent = Vec::new();
        for _ in 0..=CONNECTIONS_MAX {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        let mut probe = TcpStream::connect(address).await.unwrap();
        probe
            .write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut answer = String::new();
        probe.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("alive\n"), "{answer}");
        let mut next = [0];
        let ended = silent[0].read(&mut next);
        // Long before it would be closed for its silence.
        let ended = tokio::time::timeout(REQUEST_DEADLINE / 2, ended).await;
        let ended = ended.expect("the oldest made room");
        assert_eq!(ended.unwrap(), 0);
    }
}
