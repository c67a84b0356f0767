//! Saves wake-ups of threads on the path of a request.
//!
//! tokio wakes a second worker if a task is woken while it runs, or if it wakes two others. That worker seldom finds anything
//! to do, and costs about a twentieth of a lone batch's CPU time. `FuturesUnordered` wakes its own task whenever it has polled
//! all its futures, so after each request that arrives alone.

use futures_util::task::AtomicWaker;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::{Context, Poll, Wake, Waker};

/// Stands between one task and what it polls. Clones share the task.
#[derive(Clone)]
pub struct WakerProxy {
    state: Arc<ProxyState>,
    waker: Waker,
}

#[derive(Default)]
struct ProxyState {
    task: AtomicWaker,
    wakeups: AtomicU64,
    is_polling: AtomicBool,
}

impl Wake for ProxyState {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.wakeups.fetch_add(1, SeqCst);
        // Otherwise `poll` sees the count after it has cleared the flag.
        if !self.is_polling.load(SeqCst) {
            self.task.wake();
        }
    }
}

impl Default for WakerProxy {
    fn default() -> Self {
        let state = Arc::<ProxyState>::default();
        Self {
            waker: state.clone().into(),
            state,
        }
    }
}

impl WakerProxy {
    /// Calls `poll`, and once more if it is pending but was woken meanwhile. Only then does the task yield to the runtime.
    pub fn poll<T>(
        &self,
        cx: &mut Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.state.task.register(cx.waker());
        for _ in 0..2 {
            self.state.is_polling.store(true, SeqCst);
            let before = self.wakeups();
            let result = poll(&mut Context::from_waker(&self.waker));
            self.state.is_polling.store(false, SeqCst);
            if result.is_ready() || self.wakeups() == before {
                return result;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Wakes the task that has last called [`Self::poll`].
    pub fn waker(&self) -> &Waker {
        &self.waker
    }

    /// How often [`Self::waker`] has been woken.
    pub fn wakeups(&self) -> u64 {
        self.state.wakeups.load(SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use futures_util::stream::FuturesUnordered;
    use std::future::poll_fn;
    use tokio::sync::oneshot;

    #[test]
    fn a_new_future_does_not_wake_the_task_but_its_result_does() {
        let (task, proxy) = (WakerProxy::default(), WakerProxy::default());
        let cx = &mut Context::from_waker(task.waker());
        let (sender, receiver) = oneshot::channel();
        let mut futures = FuturesUnordered::from_iter([receiver]);
        assert!(
            proxy
                .poll(cx, |cx| futures.poll_next_unpin(cx))
                .is_pending()
        );
        assert_eq!((proxy.wakeups(), task.wakeups()), (1, 0));
        sender.send(7).unwrap();
        assert_eq!(task.wakeups(), 1);
        let next = proxy.poll(cx, |cx| futures.poll_next_unpin(cx));
        assert_eq!(next, Poll::Ready(Some(Ok(7))));
    }

    #[test]
    fn a_future_that_keeps_waking_itself_yields() {
        let task = WakerProxy::default();
        let polled = WakerProxy::default().poll(&mut Context::from_waker(task.waker()), |cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        assert_eq!((polled, task.wakeups()), (Poll::Pending, 1));
    }

    #[tokio::test]
    async fn no_wakeup_from_another_thread_is_lost() {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
        std::thread::spawn(move || (0..5_000).try_for_each(|n| sender.blocking_send(n)));
        let proxy = WakerProxy::default();
        for n in 0..5_000 {
            let next = poll_fn(|cx| proxy.poll(cx, |cx| receiver.poll_recv(cx)));
            assert_eq!(next.await, Some(n));
        }
    }
}
