//! A connection's encoded responses, until its socket has taken them.

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use logd_base::metrics;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Slices handed to one vectored write: the kernel takes 1,024 at most.
const SLICES_PER_WRITE: usize = 1_024;

#[derive(Default)]
pub(super) struct Outbox {
    chunks: VecDeque<Bytes>,
    pub bytes: usize,
    /// An encrypted stream may hold back what was written until it is flushed.
    unflushed: bool,
}

impl Outbox {
    pub fn push(&mut self, chunks: Vec<Bytes>) {
        self.bytes += chunks.iter().map(Bytes::len).sum::<usize>();
        self.chunks
            .extend(chunks.into_iter().filter(|c| !c.is_empty()));
    }

    /// Whether the client has been sent everything.
    pub fn is_done(&self) -> bool {
        self.chunks.is_empty() && !self.unflushed
    }

    /// Writes what the socket takes. Returns how much that was.
    pub async fn write(&mut self, socket: &mut (impl AsyncWrite + Unpin)) -> io::Result<usize> {
        if self.chunks.is_empty() {
            socket.flush().await?;
            self.unflushed = false;
            return Ok(0);
        }
        let slices: Vec<IoSlice<'_>> = self
            .chunks
            .iter()
            .take(SLICES_PER_WRITE)
            .map(|c| IoSlice::new(c))
            .collect();
        let taken = socket.write_vectored(&slices).await?;
        let mut written = taken;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        metrics::bytes_sent(written);
        self.bytes -= written;
        while let Some(front) = self.chunks.front_mut() {
            if written < front.len() {
                front.advance(written);
                break;
            }
            written -= front.len();
            self.chunks.pop_front();
        }
        // The socket nearly always has space, so this flush completes immediately.
        self.unflushed = match self.chunks.is_empty() {
            true => socket.flush().now_or_never().transpose()?.is_none(),
            false => true,
        };
        Ok(taken)
    }
}
