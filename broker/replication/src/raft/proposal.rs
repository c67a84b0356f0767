//! The outcome of a proposal, on its way from openraft to the proposer.

use super::types::{DiskId, Outcome, TypeConfig};
use crate::metrics;
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::{ClientWriteResult, responder::Responder};
use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::sync::oneshot;

/// Why a proposal was not taken, or is not known to be committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this replica does not lead the group (leader: {leader:?})")]
    NotLeader { leader: Option<DiskId> },
    #[error("the leader has not heard from a majority for a while; try again")]
    LeaseExpired,
    #[error("the entry's outcome is unknown: leadership changed before it was committed")]
    Unknown,
    #[error("the group's members cannot be changed now: {0}")]
    ChangeRefused(String),
    #[error("the group has stopped: {0}")]
    Stopped(String),
}

/// Whether a proposal was refused: it is not in the log, and never will be. Clones share the
/// answer.
#[derive(Debug, Clone, Default)]
pub struct Refusal(Arc<AtomicU8>);

impl Refusal {
    const REFUSED: u8 = 1;
    const APPLIED: u8 = 2;

    pub fn is_certain(&self) -> bool {
        self.0.load(Ordering::Acquire) == Self::REFUSED
    }

    /// Whether the entry was applied instead. Set just after the owner has seen the entry, and before it sees the next.
    pub fn was_applied(&self) -> bool {
        self.0.load(Ordering::Acquire) == Self::APPLIED
    }

    pub(crate) fn set(&self) {
        self.0.store(Self::REFUSED, Ordering::Release);
    }

    fn set_applied(&self) {
        self.0.store(Self::APPLIED, Ordering::Release);
    }
}

/// Where a proposal's outcome goes. Unlike openraft's own, it does not mind that nobody waits any
/// more: a client may go away.
pub struct Reply<T> {
    to: oneshot::Sender<T>,
    proposed: Instant,
    refusal: Refusal,
}

impl Reply<ClientWriteResult<TypeConfig>> {
    pub(super) fn pair() -> (Self, Pending) {
        let (to, answer) = oneshot::channel();
        let refusal = Refusal::default();
        let reply = Self {
            to,
            proposed: Instant::now(),
            refusal: refusal.clone(),
        };
        (reply, Pending { answer, refusal })
    }
}

impl<T: Send + 'static> Responder<TypeConfig, T> for Reply<T> {
    fn on_complete(self, result: T) {
        metrics::raft_committed(self.proposed.elapsed());
        // openraft leaves the type open; what is proposed has this one.
        let written = (&result as &dyn Any).downcast_ref::<ClientWriteResult<TypeConfig>>();
        match written {
            Some(Ok(_)) => self.refusal.set_applied(),
            Some(Err(ClientWriteError::ForwardToLeader(_))) => self.refusal.set(),
            _ => {}
        }
        let _ = self.to.send(result);
    }
}

/// A queued proposal: resolves when its entry is applied, or known not to be.
#[derive(Debug)]
pub struct Pending {
    answer: oneshot::Receiver<ClientWriteResult<TypeConfig>>,
    refusal: Refusal,
}

impl Pending {
    /// For those who must know of a refusal even if nobody waits here any more.
    pub fn refusal(&self) -> Refusal {
        self.refusal.clone()
    }
}

impl Future for Pending {
    type Output = Result<Outcome, ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = Pin::new(&mut self.answer).poll(cx);
        answer.map(|answer| match answer {
            Ok(Ok(response)) => Ok(response.data),
            Ok(Err(error)) => Err(refused(error)),
            Err(_) => Err(ProposeError::Unknown),
        })
    }
}

pub(super) fn refused(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(forward)
            if forward.reason == ForwardReason::LeaseExpired =>
        {
            ProposeError::LeaseExpired
        }
        ClientWriteError::ForwardToLeader(forward) => ProposeError::NotLeader {
            leader: forward.leader_id,
        },
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Unknown,
        other => ProposeError::Stopped(other.to_string()),
    }
}
