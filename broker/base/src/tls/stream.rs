//! A client's socket, encrypted or not.
//!
//! Invariant: an encrypted stream has sent what was written to it only after a flush.

use super::Ahead;
use super::gathering::Gathering;
use super::revocable::Revocable;
use rustls::pki_types::CertificateDer;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Box<Encrypted>),
}

#[derive(Debug)]
pub struct Encrypted {
    stream: Revocable<TlsStream<Ahead<TcpStream>>>,
    gathering: Option<Gathering>,
    /// Counts this connection among those of its client's certificate.
    _connection_token: Option<Arc<()>>,
}

impl Stream {
    pub(super) fn encrypted(
        stream: Revocable<TlsStream<Ahead<TcpStream>>>,
        connection_token: Option<Arc<()>>,
    ) -> Self {
        Self::Tls(Box::new(Encrypted {
            stream,
            gathering: None,
            _connection_token: connection_token,
        }))
    }

    /// For a reader that makes room for more than one TLS record only if so many bytes are sure to come.
    #[must_use]
    pub fn for_frames(mut self) -> Self {
        if let Stream::Tls(tls) = &mut self {
            tls.gathering = Some(Gathering::new());
        }
        self
    }

    /// The certificate that the client showed.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        match self {
            Stream::Plain(_) => None,
            Stream::Tls(tls) => tls.stream.inner.get_ref().1.peer_certificates()?.first(),
        }
    }
}

impl Encrypted {
    fn read(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = self.read_all(cx, buffer);
        if let Some(gathering) = &mut self.gathering {
            let socket = self.stream.inner.get_ref().0.socket();
            match &read {
                Poll::Pending => gathering.wait(socket, buffer.remaining(), cx),
                Poll::Ready(_) => gathering.has_read(),
            }
        }
        read
    }

    /// Reads what there is and has room. A single read gives one record, and each costs its reader a round of its own.
    fn read_all(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let begun = buffer.filled().len();
        loop {
            let before = buffer.filled().len();
            let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
            let now = buffer.filled().len();
            match read {
                Poll::Ready(Ok(())) if now > before && buffer.remaining() > 0 => {}
                Poll::Ready(Ok(())) => return read,
                // Whatever it is, it will be so again at the next read.
                _ if now > begun => return Poll::Ready(Ok(())),
                _ => return read,
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_read(cx, buffer),
            Stream::Tls(tls) => tls.read(cx, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            Stream::Tls(tls) => Pin::new(&mut tls.stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, slices),
            Stream::Tls(tls) => Pin::new(&mut tls.stream).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Stream::Plain(socket) => socket.is_write_vectored(),
            Stream::Tls(tls) => tls.stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Stream::Tls(tls) => Pin::new(&mut tls.stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Stream::Tls(tls) => Pin::new(&mut tls.stream).poll_shutdown(cx),
        }
    }
}
