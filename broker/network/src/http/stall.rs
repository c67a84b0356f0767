//! Deadlines for clients that send a body or read a response too slowly.
//!
//! Only time spent waiting for the client counts, not time during which the broker is busy or throttles it.

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use logd_base::tls::Stream;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// A client must transfer `timeout` times `min_bytes_per_second` within each `timeout` of waiting.
#[derive(Debug, Clone, Copy)]
pub struct StallLimit {
    pub timeout: Duration,
    pub min_bytes_per_second: u64,
}

#[derive(Debug)]
struct StallTimer {
    limit: StallLimit,
    /// Since the client last reached its minimum.
    waited: Duration,
    bytes: u64,
    /// The start and deadline of the current wait.
    waiting: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl StallTimer {
    fn new(limit: StallLimit) -> Self {
        Self {
            limit,
            waited: Duration::ZERO,
            bytes: 0,
            waiting: None,
        }
    }

    fn transferred(&mut self, bytes: usize) {
        if let Some((since, _)) = self.waiting.take() {
            self.waited += since.elapsed();
        }
        self.bytes += bytes as u64;
        let minimum = self.limit.timeout.as_secs_f64() * self.limit.min_bytes_per_second as f64;
        if self.bytes as f64 >= minimum.max(1.0) {
            (self.waited, self.bytes) = (Duration::ZERO, 0);
        }
    }

    /// Passes on the result of an operation, unless it has been pending for too long.
    fn watch<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
        bytes: impl FnOnce(&T) -> usize,
    ) -> Poll<io::Result<T>> {
        if let Poll::Ready(result) = &polled {
            self.transferred(result.as_ref().map_or(0, bytes));
            return polled;
        }
        let left = self.limit.timeout.saturating_sub(self.waited);
        let (_, deadline) = self
            .waiting
            .get_or_insert_with(|| (Instant::now(), Box::pin(sleep(left))));
        let expired = deadline.as_mut().poll(cx);
        expired.map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

/// Fails with [`io::ErrorKind::TimedOut`] if its client is too slow.
#[derive(Debug)]
pub struct RequestBody {
    body: Incoming,
    timer: StallTimer,
}

impl RequestBody {
    pub(super) fn new(body: Incoming, limit: StallLimit) -> Self {
        let timer = StallTimer::new(limit);
        Self { body, timer }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        let polled = polled.map(|frame| frame.transpose().map_err(io::Error::other));
        let length = |frame: &Option<Frame<Bytes>>| {
            let data = frame.as_ref().and_then(Frame::data_ref);
            data.map_or(0, Bytes::len)
        };
        self.timer.watch(cx, polled, length).map(Result::transpose)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A socket whose writes fail if its client reads too slowly.
#[derive(Debug)]
pub(super) struct ResponseSocket<'a> {
    stream: &'a mut Stream,
    timer: StallTimer,
}

impl<'a> ResponseSocket<'a> {
    pub fn new(stream: &'a mut Stream, limit: StallLimit) -> Self {
        let timer = StallTimer::new(limit);
        Self { stream, timer }
    }
}

impl AsyncRead for ResponseSocket<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ResponseSocket<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut *self.stream).poll_write_vectored(cx, data);
        self.timer.watch(cx, polled, |written| *written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut *self.stream).poll_flush(cx);
        self.timer.watch(cx, polled, |()| 0)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut *self.stream).poll_shutdown(cx);
        self.timer.watch(cx, polled, |()| 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::pin::pin;

    /// How many of 100 transfers succeed, if each takes a second, and the broker is busy for a minute between them.
    async fn transfers_of(bytes: usize) -> usize {
        let mut timer = StallTimer::new(StallLimit {
            timeout: Duration::from_millis(10_500),
            min_bytes_per_second: 100,
        });
        for done in 0..100 {
            let mut arrival = pin!(sleep(Duration::from_secs(1)));
            let watched = poll_fn(|cx| {
                let polled = arrival.as_mut().poll(cx).map(Ok);
                timer.watch(cx, polled, |()| bytes)
            });
            if watched.await.is_err() {
                return done;
            }
            sleep(Duration::from_secs(60)).await;
        }
        100
    }

    #[tokio::test(start_paused = true)]
    async fn a_trickle_times_out_and_the_brokers_own_delays_do_not_count() {
        assert_eq!(transfers_of(110).await, 100);
        assert_eq!(transfers_of(90).await, 10);
    }
}
