//! The two directions of a client's connection to the shard: flow control, and the lease check.

use super::client::Identity;
use super::service::PARTITION;
use super::shard::{ConnectionId, Input, Message};
use crate::coordinators::{Lease, Service};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore};

/// The request bytes of one connection that may wait for execution.
const WINDOW_BYTES: u32 = 1 << 20;

/// What a request counts besides its frame, which bounds the number of small ones.
pub(super) const REQUEST_OVERHEAD: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the tree has closed the connection")]
pub struct ConnectionClosed;

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<OutboxState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct OutboxState {
    frames: BytesMut,
    /// The part of `frames` that is notifications.
    notification_bytes: usize,
    closed: bool,
    /// The shard has paused the connection's requests until `frames` is taken.
    wants_resume: bool,
}

/// The shard's end of a connection's responses. Dropping it closes the connection, after the frames
/// that were written.
#[derive(Debug, Default)]
pub(super) struct Outbox(Arc<Shared>);

impl Outbox {
    pub(super) fn write(&self, encode: impl FnOnce(&mut BytesMut)) {
        let mut state = self.0.state.lock();
        let was_empty = state.frames.is_empty();
        encode(&mut state.frames);
        drop(state);
        if was_empty {
            self.0.changed.notify_one();
        }
    }

    /// Writes a notification. Returns the bytes of all notifications that have not been taken.
    pub(super) fn notify(&self, frame: &[u8]) -> usize {
        self.write(|out| out.extend_from_slice(frame));
        let mut state = self.0.state.lock();
        state.notification_bytes += frame.len();
        state.notification_bytes
    }

    /// Whether `limit` bytes or more have not been taken. Taking them then sends [`Input::Resume`].
    pub(super) fn pause_above(&self, limit: usize) -> bool {
        let mut state = self.0.state.lock();
        let is_full = state.frames.len() >= limit;
        state.wants_resume |= is_full;
        is_full
    }

    /// Frees the frames that have not been taken.
    pub(super) fn discard(&self) {
        self.0.state.lock().frames = BytesMut::new();
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.0.state.lock().closed = true;
        self.0.changed.notify_one();
    }
}

pub(super) fn open(service: Arc<Service<Message>>, id: ConnectionId) -> (Outbox, RequestSender) {
    let outbox = Outbox::default();
    let sender = RequestSender {
        service,
        id,
        shared: outbox.0.clone(),
        window: Arc::new(Semaphore::new(WINDOW_BYTES as usize)),
    };
    (outbox, sender)
}

/// Passes a client's requests to the tree, in the order of the calls. Dropping it disconnects the
/// client; its session lives on until it is resumed or expires.
#[derive(Debug)]
pub struct RequestSender {
    service: Arc<Service<Message>>,
    id: ConnectionId,
    shared: Arc<Shared>,
    window: Arc<Semaphore>,
}

impl RequestSender {
    /// Queues request frames, without their lengths. Waits while the client is too far ahead of its
    /// responses, so those must be received concurrently. The wait ends with the session at the latest.
    ///
    /// # Errors
    /// If the connection is closed. Its remaining responses can still be received.
    pub async fn send(&self, frames: Vec<Bytes>) -> Result<(), ConnectionClosed> {
        let size: usize = frames.iter().map(|f| f.len() + REQUEST_OVERHEAD).sum();
        let size = u32::try_from(size).map_or(WINDOW_BYTES, |size| size.min(WINDOW_BYTES));
        let permit = self.window.clone().acquire_many_owned(size).await;
        let permit = permit.map_err(|_| ConnectionClosed)?;
        self.submit(Input::Requests(frames, Some(permit))).await
    }

    /// Reports a successful password login, in place of its `addauth` frame. The tree answers that frame.
    ///
    /// # Errors
    /// As [`RequestSender::send`].
    pub async fn log_in(&self, identity: Identity) -> Result<(), ConnectionClosed> {
        self.submit(Input::LoggedIn(Box::new(identity))).await
    }

    /// Reports a failed login, in place of its `addauth` frame. The tree answers that frame with
    /// `AUTH_FAILED` and closes the connection.
    ///
    /// # Errors
    /// As [`RequestSender::send`].
    pub async fn fail_login(&self) -> Result<(), ConnectionClosed> {
        self.submit(Input::LoginFailed).await
    }

    /// Expires the connection's session, for example because its user was deleted.
    ///
    /// # Errors
    /// As [`RequestSender::send`].
    pub async fn end_session(&self) -> Result<(), ConnectionClosed> {
        self.submit(Input::EndSession).await
    }

    async fn submit(&self, input: Input) -> Result<(), ConnectionClosed> {
        if self.shared.state.lock().closed {
            return Err(ConnectionClosed);
        }
        let message = Message::Input(self.id, input);
        if self.service.notify(PARTITION, message).await.is_err() {
            // Later requests must not overtake the lost ones.
            self.shared.state.lock().closed = true;
            self.shared.changed.notify_one();
            return Err(ConnectionClosed);
        }
        Ok(())
    }

    pub(super) fn responses(&self, lease: Lease) -> ResponseReceiver {
        ResponseReceiver {
            service: self.service.clone(),
            id: self.id,
            shared: self.shared.clone(),
            lease,
            taken: Bytes::new(),
            must_resume: false,
        }
    }
}

impl Drop for RequestSender {
    fn drop(&mut self) {
        // If the message is lost, the connection's state goes when its session expires.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let (service, message) = (
                self.service.clone(),
                Message::Input(self.id, Input::Disconnect),
            );
            runtime.spawn(async move { service.notify(PARTITION, message).await });
        }
    }
}

/// A client's replies and notifications.
pub struct ResponseReceiver {
    service: Arc<Service<Message>>,
    id: ConnectionId,
    shared: Arc<Shared>,
    lease: Lease,
    /// Frames that wait for the lease check.
    taken: Bytes,
    must_resume: bool,
}

impl std::fmt::Debug for ResponseReceiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ResponseReceiver").field(&self.id).finish()
    }
}

impl ResponseReceiver {
    /// Whole frames with their lengths, to be written to the client as they are. After `None` the
    /// client must be disconnected. Cancel safe.
    pub async fn recv(&mut self) -> Option<Bytes> {
        while self.taken.is_empty() {
            let is_closed = self.take();
            if self.taken.is_empty() {
                if is_closed {
                    return None;
                }
                self.shared.changed.notified().await;
            }
        }
        if self.must_resume {
            let resume = Message::Input(self.id, Input::Resume);
            self.service.notify(PARTITION, resume).await.ok()?;
            self.must_resume = false;
        }
        // An isolated leader must not even answer a ping: its successor may have expired the session.
        let is_current = skips_lease_check() || self.lease.is_held().await;
        is_current.then(|| std::mem::take(&mut self.taken))
    }

    /// Takes the written frames, and returns whether no more will follow.
    fn take(&mut self) -> bool {
        let mut state = self.shared.state.lock();
        // Not `split`: an idle connection must not keep the buffer of its largest response.
        self.taken = std::mem::take(&mut state.frames).freeze();
        self.must_resume |= std::mem::take(&mut state.wants_resume);
        state.notification_bytes = 0;
        state.closed
    }
}

/// An injected bug, which shows that the linearizability check can fail.
fn skips_lease_check() -> bool {
    cfg!(feature = "mutants")
        && std::env::var_os("LOGD_MUTANT").is_some_and(|name| name == "tree-lease")
}
