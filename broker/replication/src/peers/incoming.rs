//! Accepts connections on the inter-broker port, detects TLS, and identifies the caller.
//!
//! Once `rpc.tls` is on, plaintext connections are refused and existing ones are closed. The number
//! of connections is limited, and so is the time until the HTTP/2 preface. After that, HTTP/2 pings
//! detect dead callers. The services authorize each call.

use super::connector::PeerTls;
use crate::config::start::TlsMode;
use crate::login::{ConnectionFacts, PortKind, rpc_policy};
use crate::tls::{self, Stream, Subject, broker_names, subject};
use futures_util::FutureExt;
use futures_util::stream::{Stream as Values, poll_fn};
use std::future::{Future, pending};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Sleep;

/// The caller of an RPC, stored in the request's extensions.
#[derive(Debug, Clone)]
pub struct Caller {
    pub peer: SocketAddr,
    /// `None` for a plaintext connection, whose caller is unauthenticated.
    pub certificate: Option<CallerCertificate>,
}

#[derive(Debug, Clone)]
pub struct CallerCertificate {
    /// The certificate's subject.
    pub subject: Subject,
    /// The certificate's names that match `rpc.peers`. Empty unless it is a broker's certificate.
    pub names: Arc<[String]>,
    /// While `rpc.tls` is on, every caller has a certificate, so the names identify the broker.
    mode: watch::Receiver<TlsMode>,
}

impl CallerCertificate {
    pub fn is_a_broker(&self) -> bool {
        !self.names.is_empty()
    }
}

impl Caller {
    /// Whether the caller may use the calls that are reserved for brokers.
    pub fn may_be_a_broker(&self) -> bool {
        let certificate = self.certificate.as_ref();
        certificate.is_none_or(CallerCertificate::is_a_broker)
    }

    /// The broker names that the caller may act for. `None` if it is not restricted.
    pub fn restricted_to(&self) -> Option<&Arc<[String]>> {
        let certificate = self.certificate.as_ref();
        let certificate =
            certificate.filter(|certificate| *certificate.mode.borrow() == TlsMode::On);
        certificate.map(|certificate| &certificate.names)
    }
}

/// The length of the HTTP/2 connection preface.
const PREFACE_BYTES: usize = 24;

const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct RpcConnection {
    stream: Stream,
    caller: Caller,
    /// Resolves when the connection must be closed.
    must_close: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Until the preface has arrived: its missing bytes, and its deadline.
    preface: Option<(usize, Pin<Box<Sleep>>)>,
    _permit: OwnedSemaphorePermit,
}

impl RpcConnection {
    fn new(
        stream: Stream,
        caller: Caller,
        must_close: impl Future<Output = ()> + Send + 'static,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let deadline = Box::pin(tokio::time::sleep(PREFACE_TIMEOUT));
        Self {
            stream,
            caller,
            must_close: Box::pin(must_close.fuse()),
            preface: Some((PREFACE_BYTES, deadline)),
            _permit: permit,
        }
    }

    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Also ends the connection when the sender of `listening` is dropped.
    fn closed_with(mut self, mut listening: watch::Receiver<()>) -> Self {
        let must_close = self.must_close;
        let closed = async move {
            tokio::select! {
                () = must_close => {}
                _ = listening.changed() => {}
            }
        };
        self.must_close = Box::pin(closed.fuse());
        self
    }
}

impl AsyncRead for RpcConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.must_close.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(cx, buffer);
        if let Some((missing, deadline)) = &mut this.preface {
            *missing = missing.saturating_sub(buffer.filled().len() - before);
            if *missing == 0 {
                this.preface = None;
            } else if read.is_pending() && deadline.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        read
    }
}

impl AsyncWrite for RpcConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

/// Accepts up to `connections_max` concurrent connections, until the stream is dropped.
///
/// Dropping the stream also ends its connections. They are served on detached tasks, which would go on
/// answering pings, so that peers would take a stopped broker for a live leader.
pub(super) fn incoming(
    socket: TcpListener,
    security: Option<PeerTls>,
    mode: watch::Receiver<TlsMode>,
    connections_max: usize,
) -> impl Values<Item = RpcConnection> {
    let permits = Arc::new(Semaphore::new(connections_max));
    let mut accepted = tls::accept(socket, "rpc", move |socket, peer| {
        let (security, mode, permits) = (security.clone(), mode.clone(), permits.clone());
        async move {
            let permit = permits.try_acquire_owned();
            let permit =
                permit.map_err(|_| format!("{connections_max} connections are open already"))?;
            accept_connection(socket, peer, security, mode, permit).await
        }
    });
    let listening = watch::Sender::new(());
    let accept = move |connection: RpcConnection| connection.closed_with(listening.subscribe());
    poll_fn(move |cx| accepted.poll_recv(cx).map(|next| next.map(&accept)))
}

async fn accept_connection(
    socket: TcpStream,
    peer: SocketAddr,
    security: Option<PeerTls>,
    mode: watch::Receiver<TlsMode>,
    permit: OwnedSemaphorePermit,
) -> Result<RpcConnection, String> {
    let current = *mode.borrow();
    let encrypted = security.is_some() && tls::speaks_tls(&socket).await?;
    let Some(security) = security.filter(|_| encrypted) else {
        let access = PortKind::Rpc.decide(&rpc_policy(current), &ConnectionFacts::default());
        access.map_err(|_| "plaintext connection, but rpc.tls requires TLS")?;
        let anonymous = Caller {
            peer,
            certificate: None,
        };
        return Ok(RpcConnection::new(
            Stream::Plain(socket),
            anonymous,
            until_tls_required(mode),
            permit,
        ));
    };
    if current == TlsMode::Off {
        return Err("TLS connection, but rpc.tls is off".into());
    }
    let stream = tls::encrypted(socket, security.certificates.rpc_acceptor()).await?;
    let presented = stream.certificate().ok_or("it presented no certificate")?;
    let certificate = CallerCertificate {
        subject: subject(presented).ok_or("the subject of its certificate cannot be read")?,
        names: broker_names(presented, &security.peers).into(),
        mode,
    };
    let caller = Caller {
        peer,
        certificate: Some(certificate),
    };
    Ok(RpcConnection::new(stream, caller, pending(), permit))
}

/// Resolves when TLS becomes required.
async fn until_tls_required(mut mode: watch::Receiver<TlsMode>) {
    if mode.wait_for(|mode| *mode == TlsMode::On).await.is_err() {
        // The broker stops.
        pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_connection_is_closed_without_a_preface_but_may_idle_after_it() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let mut accepted = Box::pin(incoming(socket, None, watch::channel(TlsMode::Off).1, 2));
        for (sent, is_closed) in [(PREFACE_BYTES - 1, true), (PREFACE_BYTES, false)] {
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(&vec![b'x'; sent]).await.unwrap();
            let mut connection = accepted.next().await.unwrap();
            connection.read_exact(&mut vec![0; sent]).await.unwrap();
            // Pause only now, because a paused clock would advance while bytes are still in
            // transit.
            tokio::time::pause();
            let (mut next, limit) = ([0], Duration::from_secs(3_600));
            let ended = tokio::time::timeout(limit, connection.read(&mut next)).await;
            assert_eq!(ended.is_ok(), is_closed, "after {sent} bytes");
            tokio::time::resume();
        }
    }

    #[tokio::test]
    async fn connections_end_with_their_listener() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let mut accepted = Box::pin(incoming(socket, None, watch::channel(TlsMode::Off).1, 1));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(&[b'x'; PREFACE_BYTES]).await.unwrap();
        let mut connection = accepted.next().await.unwrap();
        drop(accepted);
        let read = connection
            .read(&mut [0])
            .await
            .map_err(|error| error.kind());
        assert_eq!(read, Err(io::ErrorKind::ConnectionAborted));
    }

    #[tokio::test]
    async fn more_connections_than_there_may_be_are_refused_until_one_ends() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let mut accepted = Box::pin(incoming(socket, None, watch::channel(TlsMode::Off).1, 1));
        let _first = TcpStream::connect(address).await.unwrap();
        let connection = accepted.next().await.unwrap();
        let mut second = TcpStream::connect(address).await.unwrap();
        let mut next = [0];
        let ended = tokio::time::timeout(PREFACE_TIMEOUT, second.read(&mut next)).await;
        assert_eq!(ended.expect("closed").unwrap(), 0);
        drop(connection);
        let _third = TcpStream::connect(address).await.unwrap();
        assert!(accepted.next().await.is_some());
    }
}
