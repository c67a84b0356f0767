//! A locked record, and its acknowledgement.

use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use logd_proto::{ErrorCode, Uuid};
use tokio::sync::{mpsc, oneshot};

use crate::error::ConsumeError;
use crate::record::ConsumedRecord;

/// The discriminants are the protocol's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcknowledgeType {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

#[derive(Debug)]
pub(super) struct Acknowledgement {
    pub partition: (Uuid, i32),
    pub offset: i64,
    pub kind: AcknowledgeType,
    pub confirm: Option<oneshot::Sender<ErrorCode>>,
    /// The most acknowledgements of its partition that may be sent in one request with it, itself
    /// included.
    pub batch_size_max: usize,
}

/// A record that is locked for this consumer. Dropping it releases it.
#[derive(Debug)]
pub struct ShareRecord {
    pub(super) record: ConsumedRecord,
    /// While the batch is still compressed, `record` has only its position, and is not returned to the application.
    pub(super) deferred_batch: Option<Bytes>,
    pub(super) topic_id: Uuid,
    pub(super) delivery_count: i16,
    /// The session that holds the lock; `None` once the record is acknowledged.
    pub(super) session: Option<mpsc::UnboundedSender<Acknowledgement>>,
}

impl ShareRecord {
    /// 1 on the first delivery.
    pub fn delivery_count(&self) -> i16 {
        self.delivery_count
    }

    /// The record is processed, and is not delivered again.
    pub fn accept(mut self) -> Confirmation {
        self.finish(AcknowledgeType::Accept)
    }

    /// The record is delivered again, to any member, unless it has reached the group's delivery limit.
    pub fn release(mut self) -> Confirmation {
        self.finish(AcknowledgeType::Release)
    }

    /// The record cannot be processed. It goes to the group's dead-letter topic, if there is one.
    pub fn reject(mut self) -> Confirmation {
        self.finish(AcknowledgeType::Reject)
    }

    /// Restarts the lock's timeout, for work that takes longer.
    pub fn renew(&self) -> Confirmation {
        self.send(AcknowledgeType::Renew)
    }

    pub(super) fn is_locked(&self) -> bool {
        self.session.as_ref().is_some_and(|s| !s.is_closed())
    }

    pub(super) fn finish(&mut self, kind: AcknowledgeType) -> Confirmation {
        let confirmation = self.send(kind);
        self.session = None;
        confirmation
    }

    fn send(&self, kind: AcknowledgeType) -> Confirmation {
        let (confirm, mut code) = oneshot::channel();
        if let Some(session) = &self.session {
            drop(session.send(Acknowledgement {
                partition: (self.topic_id, self.partition),
                offset: self.offset,
                kind,
                confirm: Some(confirm),
                batch_size_max: usize::MAX,
            }));
            // A message that races with the session's end stays queued while any record holds a sender.
            if session.is_closed() {
                code.close();
            }
        }
        Confirmation {
            topic: self.topic.clone(),
            partition: self.partition,
            code,
        }
    }
}

impl Deref for ShareRecord {
    type Target = ConsumedRecord;

    fn deref(&self) -> &ConsumedRecord {
        &self.record
    }
}

impl Drop for ShareRecord {
    fn drop(&mut self) {
        if self.session.is_some() {
            drop(self.send(AcknowledgeType::Release));
        }
    }
}

/// Resolves when an acknowledgement is durable. It is sent whether or not this is awaited. After an error the record may be
/// delivered again: its lock has expired, or the partition's leader or the connection was lost.
#[derive(Debug)]
pub struct Confirmation {
    topic: Arc<str>,
    partition: i32,
    code: oneshot::Receiver<ErrorCode>,
}

impl Confirmation {
    /// `None` until the outcome is known.
    pub(super) fn outcome(&mut self) -> Option<ErrorCode> {
        match self.code.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => None,
            outcome => Some(outcome.unwrap_or(ErrorCode::ShareSessionNotFound)),
        }
    }
}

impl Future for Confirmation {
    type Output = Result<(), ConsumeError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let code = std::task::ready!(Pin::new(&mut self.code).poll(context));
        Poll::Ready(match code.unwrap_or(ErrorCode::ShareSessionNotFound) {
            ErrorCode::None => Ok(()),
            code => Err(ConsumeError::Refused {
                topic: self.topic.clone(),
                partition: self.partition,
                code,
            }),
        })
    }
}
