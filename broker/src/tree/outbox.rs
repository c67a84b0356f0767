//! The response frames of one connection, on their way from the shard to the socket.

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    frames: BytesMut,
    /// The part of `frames` that is notifications.
    notification_bytes: usize,
    is_closed: bool,
    wants_resume: bool,
}

/// The shard's end. Dropping it closes the connection, after the frames that were written.
#[derive(Debug, Default)]
pub(super) struct Outbox(Arc<Shared>);

/// The connection's end.
#[derive(Clone, Debug)]
pub(super) struct OutboxReader(Arc<Shared>);

pub(super) struct Taken {
    pub frames: Bytes,
    /// No more frames will follow.
    pub is_closed: bool,
    /// The shard has paused the connection's requests, and waits to be told of this.
    pub wants_resume: bool,
}

impl Outbox {
    pub(super) fn reader(&self) -> OutboxReader {
        OutboxReader(self.0.clone())
    }

    pub(super) fn write(&self, encode: impl FnOnce(&mut BytesMut)) {
        self.update(|state| encode(&mut state.frames));
    }

    /// Writes a notification. Returns the bytes of all notifications that have not been taken.
    pub(super) fn notify(&self, frame: &[u8]) -> usize {
        self.update(|state| {
            state.frames.extend_from_slice(frame);
            state.notification_bytes += frame.len();
            state.notification_bytes
        })
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.state.lock();
        let was_empty = state.frames.is_empty();
        let result = change(&mut state);
        drop(state);
        if was_empty {
            self.0.changed.notify_one();
        }
        result
    }

    /// Whether `limit` bytes or more have not been taken. If so, taking them reports `wants_resume`.
    pub(super) fn pause_at(&self, limit: usize) -> bool {
        let mut state = self.0.state.lock();
        let is_full = state.frames.len() >= limit;
        state.wants_resume |= is_full;
        is_full
    }

    /// Closes the connection and frees the frames that have not been taken.
    pub(super) fn abort(&self) {
        let mut state = self.0.state.lock();
        state.frames = BytesMut::new();
        state.is_closed = true;
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.reader().close();
    }
}

impl OutboxReader {
    pub(super) fn take(&self) -> Taken {
        let mut state = self.0.state.lock();
        state.notification_bytes = 0;
        Taken {
            // Not `split`: an idle connection must not keep the buffer of its largest response.
            frames: std::mem::take(&mut state.frames).freeze(),
            is_closed: state.is_closed,
            wants_resume: std::mem::take(&mut state.wants_resume),
        }
    }

    /// Returns when there may be something new to take. Only one task may wait.
    pub(super) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.state.lock().is_closed
    }

    pub(super) fn close(&self) {
        self.0.state.lock().is_closed = true;
        self.0.changed.notify_one();
    }
}
