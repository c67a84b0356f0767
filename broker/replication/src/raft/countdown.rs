//! One wakeup for many proposals.

use parking_lot::Mutex;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

/// Ends when all the proposals that it counts are applied, or as soon as one fails. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct Countdown(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    remaining: usize,
    interrupted: bool,
    waiter: Option<Waker>,
}

impl State {
    fn has_ended(&self) -> bool {
        self.remaining == 0 || self.interrupted
    }
}

impl Countdown {
    /// For one task, once every proposal is counted.
    pub async fn ended(&self) {
        poll_fn(|cx| {
            let mut state = self.0.lock();
            if state.has_ended() {
                return Poll::Ready(());
            }
            state.waiter = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    pub(crate) fn interrupt(&self) {
        self.update(|state| state.interrupted = true);
    }

    pub(super) fn increment(&self) {
        self.0.lock().remaining += 1;
    }

    pub(super) fn decrement(&self) {
        self.update(|state| state.remaining -= 1);
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        if state.has_ended()
            && let Some(waiter) = state.waiter.take()
        {
            drop(state);
            waiter.wake();
        }
    }
}
