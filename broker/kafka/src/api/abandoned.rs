//! Lets a handler finish after its client has disconnected, which would otherwise cancel it.

use super::{HandlerFuture, HandlerOutcome};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tracing::debug;

/// A disconnect returns a request's memory to the request budget, so these requests need a limit of their own.
const BUDGET_BYTES: usize = 4 << 20;

/// A small request counts as this size, which limits their number.
const REQUEST_BYTES_MIN: usize = 16 << 10;

/// How long a handler goes on without its client.
const DURATION_MAX: Duration = Duration::from_secs(60);

/// The budget of the requests whose handlers still run although their clients have disconnected.
#[derive(Debug, Clone)]
pub struct AbandonedRequests {
    budget: Arc<Semaphore>,
    stopping: watch::Receiver<bool>,
}

impl AbandonedRequests {
    /// The handlers are cancelled once `stopping` is true.
    pub fn new(stopping: watch::Receiver<bool>) -> Self {
        let budget = Arc::new(Semaphore::new(BUDGET_BYTES));
        Self { budget, stopping }
    }

    /// The result runs `handler` in the caller's task. If it is dropped before its end, even unpolled, the handler moves to a
    /// task of its own, as far as the budget allows.
    pub(super) fn outlive_client(
        &self,
        request_bytes: usize,
        handler: HandlerFuture,
    ) -> HandlerFuture {
        let mut guard = SpawnOnDrop {
            handler: Some(handler),
            requests: self.clone(),
            bytes: u32::try_from(request_bytes.max(REQUEST_BYTES_MIN)).unwrap_or(u32::MAX),
        };
        Box::pin(poll_fn(move |cx| guard.poll(cx)))
    }
}

struct SpawnOnDrop {
    /// Absent once it has ended or panicked.
    handler: Option<HandlerFuture>,
    requests: AbandonedRequests,
    bytes: u32,
}

impl SpawnOnDrop {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<HandlerOutcome> {
        let Some(mut handler) = self.handler.take() else {
            return Poll::Ready(HandlerOutcome::Close);
        };
        let outcome = handler.as_mut().poll(cx);
        self.handler = outcome.is_pending().then_some(handler);
        outcome
    }
}

impl Drop for SpawnOnDrop {
    fn drop(&mut self) {
        let (Some(handler), Ok(runtime)) = (self.handler.take(), Handle::try_current()) else {
            return;
        };
        let AbandonedRequests {
            budget,
            mut stopping,
        } = self.requests.clone();
        let Ok(permit) = budget.try_acquire_many_owned(self.bytes) else {
            debug!("too many requests of disconnected clients are running: one is cancelled");
            return;
        };
        runtime.spawn(async move {
            tokio::select! {
                biased;
                _ = stopping.wait_for(|is_stopping| *is_stopping) => {}
                _ = tokio::time::timeout(DURATION_MAX, handler) => {}
            }
            drop(permit);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    const SECOND: Duration = Duration::from_secs(1);

    /// Drops a handler that takes this long. The result says whether it reaches its end.
    fn abandon(
        requests: &AbandonedRequests,
        request_bytes: usize,
        duration: Duration,
        is_polled: bool,
    ) -> impl Future<Output = bool> + use<> {
        let (finish, finished) = oneshot::channel();
        let handler = Box::pin(async move {
            tokio::time::sleep(duration).await;
            finish.send(()).unwrap();
            HandlerOutcome::Close
        });
        let running = requests.outlive_client(request_bytes, handler);
        if is_polled {
            assert!(running.now_or_never().is_none());
        }
        finished.map(|outcome| outcome.is_ok())
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_outlives_its_client_until_its_deadline_or_the_brokers_stop() {
        let (stop, stopping) = watch::channel(false);
        let requests = AbandonedRequests::new(stopping);
        for is_polled in [false, true] {
            assert!(abandon(&requests, 100, DURATION_MAX / 2, is_polled).await);
            assert!(!abandon(&requests, 100, DURATION_MAX * 2, is_polled).await);
        }
        let finished = abandon(&requests, 100, SECOND, true);
        stop.send_replace(true);
        assert!(!finished.await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_beyond_the_budget_is_cancelled_until_the_others_have_ended() {
        let (_stop, stopping) = watch::channel(false);
        let requests = AbandonedRequests::new(stopping);
        let abandon = |request_bytes| abandon(&requests, request_bytes, SECOND, true);
        assert!(!abandon(BUDGET_BYTES + 1).await);
        let admitted: Vec<_> = (0..BUDGET_BYTES / REQUEST_BYTES_MIN)
            .map(|_| abandon(1))
            .collect();
        assert!(!abandon(1).await);
        for finished in admitted {
            assert!(finished.await);
        }
        assert!(abandon(BUDGET_BYTES).await);
    }

    #[tokio::test]
    async fn a_connected_client_needs_no_budget() {
        let requests = AbandonedRequests::new(watch::channel(false).1);
        let handler = Box::pin(async { HandlerOutcome::NoResponse(SECOND) });
        let answer = requests.outlive_client(usize::MAX, handler).await;
        assert!(matches!(answer, HandlerOutcome::NoResponse(SECOND)));
    }
}
