//! Passes the started requests of an exchange from its reader to its response stream.
//!
//! The stream's task is woken when a response is ready, and not for each request. An append already wakes its Raft group, and
//! waking a second task would [wake a second thread](logd_base::wakeups).

use futures_util::future::{MaybeDone, maybe_done};
use futures_util::stream::poll_fn;
use futures_util::{FutureExt, Stream, StreamExt};
use logd_base::wakeups::WakerProxy;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc::{self, error::TryRecvError};
use tokio::task::coop::unconstrained;

/// Messages of one exchange that are being worked on; beyond it the peer's stream is not read.
const CONCURRENT_REQUESTS_MAX: usize = 4_096;

/// Started requests on their way from the reader to the response stream.
const QUEUED_RESPONSES_MAX: usize = 1_024;

pub(super) struct ResponseSender<F: Future> {
    queue: mpsc::Sender<(u64, MaybeDone<F>)>,
    /// Dropped after the queue, so that the stream finds it closed.
    stream: WakeOnDrop,
}

struct WakeOnDrop(WakerProxy);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.waker().wake_by_ref();
    }
}

/// The stream yields each request's ID with its response, as they complete.
pub(super) fn response_queue<F: Future + Unpin>()
-> (ResponseSender<F>, impl Stream<Item = (u64, F::Output)>) {
    let (queue, mut queued) = mpsc::channel(QUEUED_RESPONSES_MAX);
    let proxy = WakerProxy::default();
    let stream = WakeOnDrop(proxy.clone());
    let started = poll_fn(move |_| match queued.try_recv() {
        Ok(request) => Poll::Ready(Some(request)),
        Err(TryRecvError::Empty) => Poll::Pending,
        Err(TryRecvError::Disconnected) => Poll::Ready(None),
    });
    let mut responses = started
        .map(|(id, response)| finish(id, response))
        .buffer_unordered(CONCURRENT_REQUESTS_MAX);
    let responses = poll_fn(move |cx| proxy.poll(cx, |cx| responses.poll_next_unpin(cx)));
    (ResponseSender { queue, stream }, responses)
}

fn finish<F: Future + Unpin>(
    id: u64,
    mut response: MaybeDone<F>,
) -> impl Future<Output = (u64, F::Output)> {
    unconstrained(std::future::poll_fn(move |cx| {
        ready!(response.poll_unpin(cx));
        let output = Pin::new(&mut response).take_output();
        output.map_or(Poll::Pending, |output| Poll::Ready((id, output)))
    }))
}

impl<F: Future + Unpin> ResponseSender<F> {
    /// False if the stream has been dropped.
    pub async fn send(&self, id: u64, response: F) -> bool {
        let (stream, mut response) = (&self.stream.0, maybe_done(response));
        let before = stream.wakeups();
        let is_ready = unconstrained(&mut response)
            .poll_unpin(&mut Context::from_waker(stream.waker()))
            .is_ready();
        let is_sent = self.queue.send((id, response)).await.is_ok();
        // A wake-up since `before` may have been this response's, and have come before it was in the queue.
        let is_filling = self.queue.capacity() < QUEUED_RESPONSES_MAX / 2;
        if is_ready || is_filling || stream.wakeups() != before {
            stream.waker().wake_by_ref();
        }
        is_sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn the_stream_is_woken_by_a_response_and_by_the_end_but_not_by_a_request() {
        let ((sender, mut stream), task) = (response_queue(), WakerProxy::default());
        let mut next = || stream.poll_next_unpin(&mut Context::from_waker(task.waker()));
        assert!(next().is_pending());
        let (respond, response) = oneshot::channel();
        assert!(sender.send(1, response).await);
        assert_eq!(task.wakeups(), 0);
        respond.send("appended").unwrap();
        assert_eq!(task.wakeups(), 1);
        assert_eq!(next(), Poll::Ready(Some((1, Ok("appended")))));
        assert!(next().is_pending());
        drop(sender);
        assert_eq!((task.wakeups(), next()), (2, Poll::Ready(None)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_passes_thousands_of_appends_that_wait_for_the_disk() {
        let (sender, mut stream) = response_queue();
        let first = tokio::spawn(async move { stream.next().await });
        tokio::task::yield_now().await;
        let all = async {
            for id in 0..CONCURRENT_REQUESTS_MAX as u64 - 1 {
                assert!(sender.send(id, std::future::pending().boxed()).await);
            }
            assert!(sender.send(u64::MAX, std::future::ready(()).boxed()).await);
            first.await.unwrap()
        };
        let first = tokio::time::timeout(std::time::Duration::from_secs(1), all).await;
        assert_eq!(first, Ok(Some((u64::MAX, ()))));
        assert!(!sender.send(0, std::future::pending().boxed()).await);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_response_that_completes_while_it_is_queued_is_not_missed() {
        let (sender, mut stream) = response_queue();
        let (done, mut completed) = mpsc::channel(1);
        tokio::spawn(async move {
            while let Some((id, _)) = stream.next().await {
                done.send(id).await.unwrap();
            }
        });
        let (work, requests) = std::sync::mpsc::channel::<oneshot::Sender<()>>();
        std::thread::spawn(move || requests.iter().try_for_each(|respond| respond.send(())));
        for id in 0..5_000 {
            let (respond, response) = oneshot::channel();
            work.send(respond).unwrap();
            assert!(sender.send(id, response).await);
            assert_eq!(completed.recv().await, Some(id));
        }
    }
}
