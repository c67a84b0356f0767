//! Reads ahead of TLS. rustls asks for 4 KiB at a time, which takes five system calls for each record of a busy client.
//!
//! Bounds: the buffer, which exists only while more comes than was asked for.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const AHEAD_BYTES: usize = 64 << 10;

/// A socket whose client is read ahead of while it sends much.
#[derive(Debug)]
pub struct Ahead<S> {
    socket: S,
    /// Empty while little comes.
    buffer: Vec<u8>,
    begin: usize,
    end: usize,
    /// The last read got all that it had room for.
    busy: bool,
}

impl<S> Ahead<S> {
    pub fn new(socket: S) -> Self {
        Self {
            socket,
            buffer: Vec::new(),
            begin: 0,
            end: 0,
            busy: false,
        }
    }

    pub fn socket(&self) -> &S {
        &self.socket
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Ahead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        wanted: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.begin == this.end {
            if !this.busy {
                this.buffer = Vec::new();
                ready!(Pin::new(&mut this.socket).poll_read(cx, wanted))?;
                this.busy = wanted.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            this.buffer.resize(AHEAD_BYTES, 0);
            let mut ahead = ReadBuf::new(&mut this.buffer);
            let read = Pin::new(&mut this.socket).poll_read(cx, &mut ahead);
            let filled = ahead.filled().len();
            if read.is_pending() {
                // Its client may say nothing more for long.
                (this.buffer, this.busy) = (Vec::new(), false);
            }
            ready!(read)?;
            (this.begin, this.end) = (0, filled);
            this.busy = this.end > wanted.remaining();
        }
        let taken = wanted.remaining().min(this.end - this.begin);
        wanted.put_slice(&this.buffer[this.begin..this.begin + taken]);
        this.begin += taken;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Ahead<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn all_comes_in_order() {
        let sent: Vec<u8> = (0..300_000_u32).map(|n| n as u8).collect();
        let mut ahead = Ahead::new(&sent[..]);
        let (mut got, mut most) = (Vec::new(), 0);
        let mut piece = [0; 4096];
        while let read @ 1.. = ahead.read(&mut piece).await.unwrap() {
            got.extend_from_slice(&piece[..read]);
            most = most.max(ahead.buffer.len());
        }
        assert_eq!(got, sent);
        assert_eq!(most, AHEAD_BYTES);
        assert_eq!(ahead.read(&mut piece).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn who_is_quiet_holds_no_buffer() {
        let (mut client, socket) = tokio::io::duplex(1 << 20);
        let mut ahead = Ahead::new(socket);
        client.write_all(&[7; 100_000]).await.unwrap();
        let mut got = vec![0; 100_000];
        let mut most = 0;
        for piece in got.chunks_mut(4096) {
            ahead.read_exact(piece).await.unwrap();
            most = most.max(ahead.buffer.len());
        }
        assert_eq!(most, AHEAD_BYTES);
        assert!(ahead.read(&mut [0; 4096]).now_or_never().is_none());
        assert_eq!(ahead.buffer.capacity(), 0);
    }
}
