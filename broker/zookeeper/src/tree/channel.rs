//! The two directions of a client's connection to the shard: flow control, and the lease check.

use super::client::Identity;
use super::message::{ConnectionId, Input, Message, PARTITION, REQUEST_OVERHEAD};
use super::outbox::OutboxReader;
use bytes::Bytes;
use logd_coordinator::{Lease, Service};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The request bytes of one connection that may wait for execution.
const WINDOW_BYTES: u32 = 1 << 20;

/// What a login counts towards that window.
const LOGIN_BYTES: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the tree has closed the connection")]
pub struct ConnectionClosed;

/// Passes a client's requests to the tree, in the order of the calls. Dropping it disconnects the
/// client; its session lives on until it is resumed or expires.
#[derive(Debug)]
pub struct RequestSender {
    service: Arc<Service<Message>>,
    id: ConnectionId,
    outbox: OutboxReader,
    window: Arc<Semaphore>,
}

impl RequestSender {
    pub(super) fn new(
        service: Arc<Service<Message>>,
        id: ConnectionId,
        outbox: OutboxReader,
    ) -> Self {
        let window = Arc::new(Semaphore::new(WINDOW_BYTES as usize));
        Self {
            service,
            id,
            outbox,
            window,
        }
    }

    /// Queues request frames, without their lengths. Waits while the client is too far ahead of its
    /// responses, so those must be received concurrently. The wait ends with the session at the latest.
    ///
    /// # Errors
    /// If the connection is closed. Its remaining responses can still be received.
    pub async fn send(&self, frames: Vec<Bytes>) -> Result<(), ConnectionClosed> {
        let size: usize = frames.iter().map(|f| f.len() + REQUEST_OVERHEAD).sum();
        let requests = Input::Requests {
            _permit: Some(self.reserve(size).await?),
            frames: frames.into(),
        };
        self.submit(Message::Input(self.id, requests)).await
    }

    /// Reports a password login in place of its `addauth` frame, which had `xid`. The tree answers
    /// that frame; without an identity it answers `AUTH_FAILED` and closes the connection.
    ///
    /// # Errors
    /// As [`RequestSender::send`].
    pub async fn log_in(
        &self,
        xid: i32,
        identity: Option<Identity>,
    ) -> Result<(), ConnectionClosed> {
        let login = Input::Login {
            xid,
            identity: identity.map(Box::new),
            _permit: Some(self.reserve(LOGIN_BYTES).await?),
        };
        self.submit(Message::Input(self.id, login)).await
    }

    async fn reserve(&self, size: usize) -> Result<OwnedSemaphorePermit, ConnectionClosed> {
        let size = u32::try_from(size).map_or(WINDOW_BYTES, |size| size.min(WINDOW_BYTES));
        let permit = self.window.clone().acquire_many_owned(size).await;
        permit.map_err(|_| ConnectionClosed)
    }

    /// Expires the connection's session, for example because its user was deleted.
    ///
    /// # Errors
    /// As [`RequestSender::send`].
    pub async fn end_session(&self) -> Result<(), ConnectionClosed> {
        self.submit(Message::EndSession(self.id)).await
    }

    async fn submit(&self, message: Message) -> Result<(), ConnectionClosed> {
        if self.outbox.is_closed() {
            return Err(ConnectionClosed);
        }
        if self.service.notify(PARTITION, message).await.is_err() {
            // Later requests must not overtake the lost ones.
            self.outbox.close();
            return Err(ConnectionClosed);
        }
        Ok(())
    }

    pub(super) fn responses(&self, lease: Lease) -> ResponseReceiver {
        ResponseReceiver {
            service: self.service.clone(),
            id: self.id,
            outbox: self.outbox.clone(),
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
            let (service, message) = (self.service.clone(), Message::Disconnect(self.id));
            runtime.spawn(async move { service.notify(PARTITION, message).await });
        }
    }
}

/// A client's replies and notifications.
pub struct ResponseReceiver {
    service: Arc<Service<Message>>,
    id: ConnectionId,
    outbox: OutboxReader,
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
    /// Bytes to be written to the client as they are; they may end within a frame. After `None` the
    /// client must be disconnected. Cancel safe.
    pub async fn recv(&mut self) -> Option<Bytes> {
        while self.taken.is_empty() {
            let taken = self.outbox.take();
            self.must_resume |= taken.wants_resume;
            self.taken = taken.bytes;
            if self.taken.is_empty() {
                if taken.is_closed {
                    return None;
                }
                self.outbox.changed().await;
            }
        }
        if self.must_resume {
            let resume = Message::Resume(self.id);
            self.service.notify(PARTITION, resume).await.ok()?;
            self.must_resume = false;
        }
        // An isolated leader must not even answer a ping: its successor may have expired the session.
        let is_current = skips_lease_check() || self.lease.is_held().await;
        is_current.then(|| std::mem::take(&mut self.taken))
    }
}

/// An injected bug, which shows that the linearizability check can fail.
fn skips_lease_check() -> bool {
    cfg!(feature = "mutants") && std::env::var_os("TREE_MUTANT").is_some_and(|name| name == "lease")
}
