//! The outcome of a proposal, on its way from openraft to the proposer.

use super::countdown::Countdown;
use super::types::{ApplyResult, DiskId, TypeConfig};
use crate::metrics;
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::{ClientWriteResult, responder::Responder};
use parking_lot::{Mutex, MutexGuard};
use std::any::Any;
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

/// A group without proposals keeps memory for this many at most.
const IDLE_SLOTS_MAX: usize = 32;

/// Why a proposal was rejected, or is not known to be committed.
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

/// All that is shared about one proposal, in one allocation.
#[derive(Debug, Default)]
struct ResultSlot {
    /// See [`ProposalStatus`].
    status: AtomicU8,
    state: Mutex<SlotState>,
}

#[derive(Debug, Default)]
struct SlotState {
    result: Option<Result<ApplyResult, ProposeError>>,
    aborted: bool,
    waiter: Option<Waker>,
    /// The proposer's countdown. Any others are kept separately, so that the usual case allocates
    /// nothing.
    countdown: Option<Countdown>,
    more_countdowns: Vec<Countdown>,
}

impl ResultSlot {
    fn count_in(&self, countdown: &Countdown) {
        let mut state = self.state.lock();
        if state.aborted || matches!(state.result, Some(Err(_))) {
            countdown.interrupt();
        } else if state.result.is_none() {
            countdown.increment();
            let earlier = state.countdown.replace(countdown.clone());
            state.more_countdowns.extend(earlier);
        }
    }

    fn resolve(&self, result: Result<ApplyResult, ProposeError>) {
        let mut state = self.state.lock();
        state.result = Some(result);
        Self::wake(state);
    }

    fn abort(&self) {
        let mut state = self.state.lock();
        state.aborted = true;
        Self::wake(state);
    }

    fn wake(mut state: MutexGuard<'_, SlotState>) {
        let is_applied = matches!(state.result, Some(Ok(_)));
        let (waiter, countdown) = (state.waiter.take(), state.countdown.take());
        let more = std::mem::take(&mut state.more_countdowns);
        drop(state);
        for countdown in countdown.into_iter().chain(more) {
            match is_applied {
                true => countdown.decrement(),
                false => countdown.interrupt(),
            }
        }
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    fn poll(&self, cx: &Context<'_>, abortable: bool) -> Poll<Result<ApplyResult, ProposeError>> {
        let mut state = self.state.lock();
        if let Some(result) = &state.result {
            return Poll::Ready(result.clone());
        }
        if abortable && state.aborted {
            return Poll::Ready(Err(ProposeError::Unknown));
        }
        state.waiter = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Tells without waiting whether a proposal was applied or rejected. A rejected proposal is not in
/// the log, and never will be. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct ProposalStatus(Arc<ResultSlot>);

impl ProposalStatus {
    const REJECTED: u8 = 1;
    const APPLIED: u8 = 2;

    pub fn was_rejected(&self) -> bool {
        self.0.status.load(Ordering::Acquire) == Self::REJECTED
    }

    /// Set just after the state machine has applied the entry, and before it applies the next.
    pub fn was_applied(&self) -> bool {
        self.0.status.load(Ordering::Acquire) == Self::APPLIED
    }

    pub(crate) fn set_rejected(&self) {
        self.0.status.store(Self::REJECTED, Ordering::Release);
    }

    fn set_applied(&self) {
        self.0.status.store(Self::APPLIED, Ordering::Release);
    }
}

/// A group's proposals that have no outcome yet, oldest first.
#[derive(Clone, Default)]
pub(super) struct UnresolvedProposals(Arc<Mutex<VecDeque<Arc<ResultSlot>>>>);

impl UnresolvedProposals {
    pub fn add(&self) -> (WriteReply, PendingProposal) {
        let slot = Arc::new(ResultSlot::default());
        self.0.lock().push_back(slot.clone());
        let reply = ProposalResponder {
            status: ProposalStatus(slot.clone()),
            unresolved: self.clone(),
            proposed: Instant::now(),
            result: PhantomData,
        };
        (reply, PendingProposal(slot))
    }

    /// A countdown for the newest proposal, if there is any.
    pub fn watch_last(&self) -> Option<Countdown> {
        let last = self.0.lock().back()?.clone();
        let countdown = Countdown::default();
        last.count_in(&countdown);
        Some(countdown)
    }

    pub fn abort(&self) {
        let slots = self.0.lock().clone();
        slots.iter().for_each(|slot| slot.abort());
    }

    /// Nearly always the first.
    fn remove(&self, slot: &Arc<ResultSlot>) {
        let mut slots = self.0.lock();
        if let Some(at) = slots.iter().position(|other| Arc::ptr_eq(other, slot)) {
            slots.remove(at);
        }
        if slots.is_empty() {
            slots.shrink_to(IDLE_SLOTS_MAX);
        }
    }
}

/// Delivers a proposal's result. Unlike openraft's own responder, it accepts that the proposer may
/// be gone. If it is dropped unused, the outcome is unknown.
pub struct ProposalResponder<T> {
    status: ProposalStatus,
    unresolved: UnresolvedProposals,
    proposed: Instant,
    result: PhantomData<fn(T)>,
}

pub(super) type WriteReply = ProposalResponder<ClientWriteResult<TypeConfig>>;

impl<T: Send + 'static> Responder<TypeConfig, T> for ProposalResponder<T> {
    fn on_complete(self, result: T) {
        metrics::raft_committed(self.proposed.elapsed());
        // openraft's trait is generic, but proposals always have this result type.
        let Some(written) = (&result as &dyn Any).downcast_ref::<ClientWriteResult<TypeConfig>>()
        else {
            return;
        };
        match written {
            Ok(_) => self.status.set_applied(),
            Err(ClientWriteError::ForwardToLeader(_)) => self.status.set_rejected(),
            Err(_) => {}
        }
        self.status.0.resolve(match written {
            Ok(response) => Ok(response.data.clone()),
            Err(error) => Err(to_propose_error(error.clone())),
        });
    }
}

impl<T> Drop for ProposalResponder<T> {
    fn drop(&mut self) {
        let slot = &self.status.0;
        self.unresolved.remove(slot);
        if !self.status.was_applied() && slot.state.lock().result.is_none() {
            slot.resolve(Err(ProposeError::Unknown));
        }
    }
}

/// A queued proposal: resolves when its entry is applied, or known not to be.
#[derive(Debug)]
pub struct PendingProposal(Arc<ResultSlot>);

impl PendingProposal {
    /// A handle that shows a rejection even if this future is no longer polled.
    pub fn status(&self) -> ProposalStatus {
        ProposalStatus(self.0.clone())
    }

    pub(crate) fn count_in(&self, countdown: &Countdown) {
        self.0.count_in(countdown);
    }

    /// As `poll`, but the outcome is [`ProposeError::Unknown`] once the group's waiting writes are aborted.
    pub(crate) fn poll_abortable(
        &self,
        cx: &Context<'_>,
    ) -> Poll<Result<ApplyResult, ProposeError>> {
        self.0.poll(cx, true)
    }
}

impl Future for PendingProposal {
    type Output = Result<ApplyResult, ProposeError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx, false)
    }
}

pub(super) fn to_propose_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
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
