//! Ends a connection when its peer's certificate is revoked.

use super::material::Material;
use rustls::pki_types::CertificateDer;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

/// A stream whose reads and writes fail from the revocation on, including those that are waiting.
#[derive(Debug)]
pub struct Revocable<S> {
    pub(super) inner: S,
    /// For the reader and for the writer, which may be different tasks.
    signals: Option<[RevocationSignal; 2]>,
}

/// `None` once the certificate is revoked.
struct RevocationSignal(Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>);

impl std::fmt::Debug for RevocationSignal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RevocationSignal")
    }
}

impl RevocationSignal {
    /// Checks the current material first, which may be newer than that of the handshake.
    fn new(
        mut live: watch::Receiver<Arc<Material>>,
        chain: Arc<[CertificateDer<'static>]>,
    ) -> Self {
        Self(Some(Box::pin(async move {
            loop {
                let material = live.borrow_and_update().clone();
                if material.ends_connection(&chain) {
                    return;
                }
                drop(material);
                if live.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        })))
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let Some(revocation) = &mut self.0
            && revocation.as_mut().poll(cx).is_pending()
        {
            return Ok(());
        }
        self.0 = None;
        Err(io::Error::new(
            io::ErrorKind::ConnectionAborted,
            "the peer's certificate has been revoked (tls.crl_file)",
        ))
    }
}

impl<S> Revocable<S> {
    /// For a peer without a certificate, or a broker without revocation lists.
    pub(super) fn never(inner: S) -> Self {
        Self {
            inner,
            signals: None,
        }
    }

    pub(super) fn watching(
        inner: S,
        live: &watch::Receiver<Arc<Material>>,
        chain: Arc<[CertificateDer<'static>]>,
    ) -> Self {
        let signals =
            [chain.clone(), chain].map(|chain| RevocationSignal::new(live.clone(), chain));
        Self {
            inner,
            signals: Some(signals),
        }
    }
}

impl<S: Unpin> Revocable<S> {
    fn reader(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if let Some([reading, _]) = &mut self.signals {
            reading.check(cx)?;
        }
        Ok(Pin::new(&mut self.inner))
    }

    fn writer(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if let Some([_, writing]) = &mut self.signals {
            writing.check(cx)?;
        }
        Ok(Pin::new(&mut self.inner))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().reader(cx)?.poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writer(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writer(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer(cx)?.poll_shutdown(cx)
    }
}
