//! The response frames of one connection, on their way from the shard to the socket.
//!
//! They are taken in chunks, so the backlog of a client that does not read stays where the shard can
//! count and free it.

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;

const CHUNK_BYTES: usize = 64 << 10;

/// The bytes in all outboxes of a broker.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadBytes(Arc<AtomicUsize>);

impl UnreadBytes {
    pub(super) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
    total: UnreadBytes,
}

#[derive(Debug, Default)]
struct State {
    frames: BytesMut,
    /// At most this part of `frames` is notifications.
    notification_bytes: usize,
    /// The bytes that were taken from the front of `frames` and still occupy its allocation.
    consumed: usize,
    is_closed: bool,
    /// The shard has paused the connection's requests until `frames` is shorter than this.
    resume_below: usize,
}

impl Shared {
    /// Keeps the total up to date, and wakes the reader for the first frame.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let before = state.frames.len();
        let result = change(&mut state);
        let after = state.frames.len();
        self.total
            .0
            .fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        drop(state);
        if before == 0 && after > 0 {
            self.changed.notify_one();
        }
        result
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.update(|state| state.frames.clear());
    }
}

/// The shard's end. Dropping it closes the connection, after the frames that were written.
#[derive(Debug)]
pub(super) struct Outbox(Arc<Shared>);

/// The connection's end.
#[derive(Clone, Debug)]
pub(super) struct OutboxReader(Arc<Shared>);

pub(super) struct Taken {
    /// May end within a frame.
    pub bytes: Bytes,
    /// Nothing more will follow.
    pub is_closed: bool,
    /// The shard has paused the connection's requests, and waits to be told of this.
    pub wants_resume: bool,
}

impl Outbox {
    pub(super) fn new(total: UnreadBytes) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::default(),
            changed: Notify::new(),
            total,
        }))
    }

    pub(super) fn reader(&self) -> OutboxReader {
        OutboxReader(self.0.clone())
    }

    pub(super) fn unread(&self) -> usize {
        self.0.state.lock().frames.len()
    }

    pub(super) fn write(&self, encode: impl FnOnce(&mut BytesMut)) {
        self.0.update(|state| encode(&mut state.frames));
    }

    /// Writes a notification. Returns the bytes of all notifications that have not been taken.
    pub(super) fn notify(&self, frame: &[u8]) -> usize {
        self.0.update(|state| {
            state.frames.extend_from_slice(frame);
            state.notification_bytes += frame.len();
            state.notification_bytes
        })
    }

    /// Whether `limit` bytes or more have not been taken. If so, taking them reports `wants_resume`.
    pub(super) fn pause_at(&self, limit: usize) -> bool {
        let mut state = self.0.state.lock();
        let is_full = state.frames.len() >= limit;
        if is_full {
            state.resume_below = limit;
        }
        is_full
    }

    /// Closes the connection and frees the frames that have not been taken.
    pub(super) fn abort(&self) {
        self.0.update(|state| {
            state.frames = BytesMut::new();
            state.is_closed = true;
        });
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.reader().close();
    }
}

impl OutboxReader {
    pub(super) fn take(&self) -> Taken {
        self.0.update(|state| {
            let bytes = match state.frames.get(..CHUNK_BYTES).map(Bytes::copy_from_slice) {
                Some(chunk) if chunk.len() < state.frames.len() => {
                    state.frames.advance(chunk.len());
                    chunk
                }
                // Not `split`: an idle connection must not keep the buffer of its largest response.
                _ => std::mem::take(&mut state.frames).freeze(),
            };
            let left = state.frames.len();
            state.consumed += bytes.len();
            if state.consumed > left {
                (state.frames, state.consumed) = (BytesMut::from(&state.frames[..]), 0);
            }
            state.notification_bytes = state.notification_bytes.min(left);
            let wants_resume = left < state.resume_below;
            if wants_resume {
                state.resume_below = 0;
            }
            Taken {
                bytes,
                is_closed: state.is_closed && left == 0,
                wants_resume,
            }
        })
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
