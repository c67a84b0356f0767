//! A bounded channel for openraft, whose memory follows its content.
//!
//! A group has six of these, and they rarely hold more than two messages. tokio's channel allocates blocks of 32 and
//! cycles through them, which costs an idle group 30 KB and a busy one a cache miss per message.

use openraft::OptionalSend;
use openraft::async_runtime::mpsc::{
    Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError,
};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use tokio::sync::Notify;
use tokio::sync::mpsc::error::TrySendError;

/// An empty queue keeps memory for this many messages at most.
const IDLE_SLOTS_MAX: usize = 32;

pub struct MpscChannel;

struct Shared<T> {
    state: Mutex<State<T>>,
    capacity: usize,
    /// Wakes the blocked senders when the queue stops being full, or is closed.
    not_full: Notify,
}

struct State<T> {
    queue: VecDeque<T>,
    receiver: Option<Waker>,
    senders: usize,
    closed: bool,
}

pub struct Sender<T>(Arc<Shared<T>>);

/// Does not keep the channel open.
pub struct WeakSender<T>(Arc<Shared<T>>);

pub struct Receiver<T>(Arc<Shared<T>>);

impl Mpsc for MpscChannel {
    type Sender<T: OptionalSend> = Sender<T>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                queue: VecDeque::new(),
                receiver: None,
                senders: 1,
                closed: false,
            }),
            capacity,
            not_full: Notify::new(),
        });
        (Sender(shared.clone()), Receiver(shared))
    }
}

impl<T> Shared<T> {
    fn push(&self, message: T) -> Result<(), TrySendError<T>> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(TrySendError::Closed(message));
        }
        if state.queue.len() == self.capacity {
            return Err(TrySendError::Full(message));
        }
        state.queue.push_back(message);
        let receiver = state.receiver.take();
        drop(state);
        if let Some(receiver) = receiver {
            receiver.wake();
        }
        Ok(())
    }

    async fn push_when_not_full(&self, mut message: T) -> Result<(), SendError<T>> {
        loop {
            let not_full = self.not_full.notified();
            match self.push(message) {
                Err(TrySendError::Full(returned)) => message = returned,
                result => return result.map_err(|error| SendError(error.into_inner())),
            }
            not_full.await;
        }
    }

    /// If the queue is empty, `waker` is registered for the next message.
    fn pop(&self, waker: Option<&Waker>) -> Result<T, TryRecvError> {
        let mut state = self.state.lock();
        if state.queue.len() == self.capacity {
            self.not_full.notify_waiters();
        }
        if let Some(message) = state.queue.pop_front() {
            return Ok(message);
        }
        if state.senders == 0 {
            return Err(TryRecvError::Disconnected);
        }
        if let Some(waker) = waker {
            state
                .receiver
                .get_or_insert_with(|| waker.clone())
                .clone_from(waker);
            // The next message goes into the first slot, which is the most likely to be cached.
            state.queue.clear();
            state.queue.shrink_to(IDLE_SLOTS_MAX);
        }
        Err(TryRecvError::Empty)
    }
}

impl<T: Send> MpscSender<MpscChannel, T> for Sender<T> {
    async fn send(&self, message: T) -> Result<(), SendError<T>> {
        // Boxed, so that this rare wait does not enlarge the futures of every group.
        let blocked = match self.0.push(message) {
            Ok(()) => return Ok(()),
            Err(error) => Box::pin(self.0.push_when_not_full(error.into_inner())),
        };
        blocked.await
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(self.0.clone())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.state.lock().senders += 1;
        Self(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.senders -= 1;
        if state.senders == 0
            && let Some(receiver) = state.receiver.take()
        {
            drop(state);
            receiver.wake();
        }
    }
}

impl<T: Send> MpscWeakSender<MpscChannel, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        let mut state = self.0.state.lock();
        (state.senders > 0).then(|| {
            state.senders += 1;
            Sender(self.0.clone())
        })
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + OptionalSend {
        poll_fn(|cx| match self.0.pop(Some(cx.waker())) {
            Err(TryRecvError::Empty) => Poll::Pending,
            result => Poll::Ready(result.ok()),
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.pop(None)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.closed = true;
        state.receiver = None;
        // Dropping a request tells its caller that no response will come.
        let unread = std::mem::take(&mut state.queue);
        drop(state);
        drop(unread);
        self.0.not_full.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test(flavor = "multi_thread")]
    async fn blocked_senders_deliver_everything_in_their_own_order() {
        let (sender, mut receiver) = MpscChannel::channel(2);
        for (id, sender) in vec![sender; 4].into_iter().enumerate() {
            tokio::spawn(async move {
                for sequence in 0..5_000 {
                    sender.send((id, sequence)).await.unwrap();
                }
            });
        }
        let mut expected = [0; 4];
        while let Some((id, sequence)) = receiver.recv().await {
            assert_eq!(sequence, expected[id]);
            expected[id] += 1;
        }
        assert_eq!(expected, [5_000; 4]);
    }

    #[tokio::test]
    async fn closing_drops_queued_messages_and_fails_blocked_senders() {
        let (sender, receiver) = MpscChannel::channel(1);
        let message = Arc::new(());
        sender.send(message.clone()).await.unwrap();
        let mut blocked = Box::pin(sender.send(Arc::new(())));
        assert!((&mut blocked).now_or_never().is_none());
        drop(receiver);
        assert_eq!(Arc::strong_count(&message), 1);
        assert!(matches!(blocked.now_or_never(), Some(Err(_))));
    }
}
