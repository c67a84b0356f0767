//! tokio's watch channel, with receivers that wake in the order in which they began to wait.
//!
//! tokio wakes them in a random order that cannot be seeded. Use this channel where several tasks wait for one value,
//! so that the simulation stays reproducible. The methods behave as tokio's.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use tokio::sync::watch::{Ref, error::RecvError};
use tokio::sync::{Notify, watch};

pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

#[derive(Debug, Clone, Default)]
pub struct Sender<T> {
    value: watch::Sender<T>,
    /// Dropped after `value`, so that the woken receivers find the channel closed.
    waiters: WakeOnDrop,
}

#[derive(Debug, Clone, Default)]
struct WakeOnDrop(Arc<Notify>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> Sender<T> {
    pub fn new(value: T) -> Self {
        Self {
            value: watch::Sender::new(value),
            waiters: WakeOnDrop::default(),
        }
    }

    pub fn subscribe(&self) -> Receiver<T> {
        Receiver {
            value: self.value.subscribe(),
            waiters: self.waiters.0.clone(),
        }
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = self.value.send_if_modified(modify);
        if is_modified {
            self.waiters.0.notify_waiters();
        }
        is_modified
    }

    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.value.send_modify(modify);
        self.waiters.0.notify_waiters();
    }

    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|current| std::mem::swap(current, &mut value));
        value
    }
}

/// Dereferences to tokio's receiver for the methods that do not wait.
#[derive(Debug, Clone)]
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    waiters: Arc<Notify>,
}

impl<T> Deref for Receiver<T> {
    type Target = watch::Receiver<T>;

    fn deref(&self) -> &Self::Target {
        &self.value
    }
}

impl<T> DerefMut for Receiver<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.value
    }
}

impl<T> Receiver<T> {
    /// Takes precedence over [`std::borrow::Borrow`].
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// # Errors
    /// If all senders are gone, and the last value has been seen.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let notified = self.waiters.notified();
            if self.value.has_changed().unwrap_or(true) {
                break;
            }
            notified.await;
        }
        self.value.changed().await
    }

    /// `is_wanted` may see a value twice.
    ///
    /// # Errors
    /// If all senders are gone, and the last value is not wanted.
    pub async fn wait_for(
        &mut self,
        is_wanted: impl Fn(&T) -> bool,
    ) -> Result<Ref<'_, T>, RecvError> {
        while !is_wanted(&self.value.borrow_and_update()) {
            self.changed().await?;
        }
        self.value.wait_for(is_wanted).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::{JoinSet, yield_now};

    #[tokio::test]
    async fn receivers_wake_in_order_at_a_change_and_at_the_close() {
        for wanted in [1, 2] {
            let (sender, mut tasks) = (Sender::new(0), JoinSet::new());
            for number in 0..20 {
                let mut receiver = sender.subscribe();
                tasks.spawn(async move {
                    (
                        number,
                        receiver.wait_for(|value| *value == wanted).await.is_ok(),
                    )
                });
            }
            yield_now().await;
            sender.send_replace(1);
            yield_now().await;
            let _open = (wanted == 1).then_some(sender);
            let expected: Vec<_> = (0..20).map(|number| (number, wanted == 1)).collect();
            assert_eq!(tasks.join_all().await, expected);
        }
    }
}
