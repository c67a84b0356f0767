//! Accepts connections on the inter-broker port, detects TLS, and identifies the caller.
//!
//! Once `rpc.tls` is on, plaintext connections are refused and existing ones are closed. The number
//! of connections is limited, and so is the time until the HTTP/2 preface. After that, HTTP/2 pings
//! detect dead callers. The services authorize each call.

use super::connector::Security;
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
    pub certified: Option<Certified>,
}

#[derive(Debug, Clone)]
pub struct Certified {
    /// The certificate's subject.
    pub subject: Subject,
    /// The certificate's names that match `rpc.peers`. Empty unless it is a broker's certificate.
    pub names: Arc<[String]>,
    /// While `rpc.tls` is on, every caller has a certificate, so the names identify the broker.
    mode: watch::Receiver<TlsMode>,
}

impl Certified {
    pub fn is_a_broker(&self) -> bool {
        !self.names.is_empty()
    }
}

impl Caller {
    /// Whether the caller may use the calls that are reserved for brokers.
    pub fn may_be_a_broker(&self) -> bool {
        let certified = self.certified.as_ref();
        certified.is_none_or(Certified::is_a_broker)
    }

    /// The broker names that the caller may act for. `None` if it is not restricted.
    pub fn bound_to(&self) -> Option<&Arc<[String]>> {
        let certified = self.certified.as_ref();
        let certified = certified.filter(|certified| *certified.mode.borrow() == TlsMode::On);
        certified.map(|certified| &certified.names)
    }
}

/// The length of the HTTP/2 connection preface.
const PREFACE_BYTES: usize = 24;

const PREFACE_DEADLINE: Duration = Duration::from_secs(10);

pub(super) struct Arrived {
    stream: Stream,
    caller: Caller,
    /// Resolves when the connection must be closed.
    unwanted: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Until the preface has arrived: its missing bytes, and its deadline.
    preface: Option<(usize, Pin<Box<Sleep>>)>,
    _place: OwnedSemaphorePermit,
}

impl Arrived {
    fn new(
        stream: Stream,
        caller: Caller,
        unwanted: impl Future<Output = ()> + Send + 'static,
        place: OwnedSemaphorePermit,
    ) -> Self {
        let deadline = Box::pin(tokio::time::sleep(PREFACE_DEADLINE));
        Self {
            stream,
            caller,
            unwanted: Box::pin(unwanted.fuse()),
            preface: Some((PREFACE_BYTES, deadline)),
            _place: place,
        }
    }

    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Also ends the connection when the sender of `listening` is dropped.
    fn closed_with(mut self, mut listening: watch::Receiver<()>) -> Self {
        let unwanted = self.unwanted;
        let closed = async move {
            tokio::select! {
                () = unwanted => {}
                _ = listening.changed() => {}
            }
        };
        self.unwanted = Box::pin(closed.fuse());
        self
    }
}

impl AsyncRead for Arrived {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unwanted.as_mut().poll(cx).is_ready() {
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

impl AsyncWrite for Arrived {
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
    security: Option<Security>,
    mode: watch::Receiver<TlsMode>,
    most: usize,
) -> impl Values<Item = Arrived> {
    let places = Arc::new(Semaphore::new(most));
    let mut arrived = tls::accept(socket, "rpc", move |socket, peer| {
        let (security, mode, places) = (security.clone(), mode.clone(), places.clone());
        async move {
            let place = places.try_acquire_owned();
            let place = place.map_err(|_| format!("{most} connections are open already"))?;
            enter(socket, peer, security, mode, place).await
        }
    });
    let listening = watch::Sender::new(());
    let accept = move |connection: Arrived| connection.closed_with(listening.subscribe());
    poll_fn(move |cx| arrived.poll_recv(cx).map(|next| next.map(&accept)))
}

async fn enter(
    socket: TcpStream,
    peer: SocketAddr,
    security: Option<Security>,
    mode: watch::Receiver<TlsMode>,
    place: OwnedSemaphorePermit,
) -> Result<Arrived, String> {
    let current = *mode.borrow();
    let encrypted = security.is_some() && tls::speaks_tls(&socket).await?;
    let Some(security) = security.filter(|_| encrypted) else {
        let access = PortKind::Rpc.decide(&rpc_policy(current), &ConnectionFacts::default());
        access.map_err(|_| "plaintext connection, but rpc.tls requires TLS")?;
        let anybody = Caller {
            peer,
            certified: None,
        };
        return Ok(Arrived::new(
            Stream::Plain(socket),
            anybody,
            is_on(mode),
            place,
        ));
    };
    if current == TlsMode::Off {
        return Err("TLS connection, but rpc.tls is off".into());
    }
    let stream = tls::encrypted(socket, security.certificates.rpc_acceptor()).await?;
    let shown = stream.certificate().ok_or("it presented no certificate")?;
    let certified = Certified {
        subject: subject(shown).ok_or("the subject of its certificate cannot be read")?,
        names: broker_names(shown, &security.peers).into(),
        mode,
    };
    let caller = Caller {
        peer,
        certified: Some(certified),
    };
    Ok(Arrived::new(stream, caller, pending(), place))
}

/// Resolves when TLS becomes required.
async fn is_on(mut mode: watch::Receiver<TlsMode>) {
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
    async fn who_does_not_begin_to_speak_is_let_go_and_who_does_may_be_quiet() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let mut arrived = Box::pin(incoming(socket, None, watch::channel(TlsMode::Off).1, 2));
        for (said, goes) in [(PREFACE_BYTES - 1, true), (PREFACE_BYTES, false)] {
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(&vec![b'x'; said]).await.unwrap();
            let mut here = arrived.next().await.unwrap();
            here.read_exact(&mut vec![0; said]).await.unwrap();
            // Pause only now, because a paused clock would advance while bytes are still in
            // transit.
            tokio::time::pause();
            let (mut next, patience) = ([0], Duration::from_secs(3_600));
            let ended = tokio::time::timeout(patience, here.read(&mut next)).await;
            assert_eq!(ended.is_ok(), goes, "after {said} bytes");
            tokio::time::resume();
        }
    }

    #[tokio::test]
    async fn connections_end_with_their_listener() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let mut arrived = Box::pin(incoming(socket, None, watch::channel(TlsMode::Off).1, 1));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(&[b'x'; PREFACE_BYTES]).await.unwrap();
        let mut here = arrived.next().await.unwrap();
        drop(arrived);
        let read = here.read(&mut [0]).await.map_err(|error| error.kind());
        assert_eq!(read, Err(io::ErrorKind::ConnectionAborted));
    }

    #[tokio::test]
    async fn more_connections_than_there_may_be_are_refused_until_one_ends() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let mut arrived = Box::pin(incoming(socket, None, watch::channel(TlsMode::Off).1, 1));
        let _first = TcpStream::connect(address).await.unwrap();
        let here = arrived.next().await.unwrap();
        let mut second = TcpStream::connect(address).await.unwrap();
        let mut next = [0];
        let ended = tokio::time::timeout(PREFACE_DEADLINE, second.read(&mut next)).await;
        assert_eq!(ended.expect("closed").unwrap(), 0);
        drop(here);
        let _third = TcpStream::connect(address).await.unwrap();
        assert!(arrived.next().await.is_some());
    }
}
