//! The outcome of a proposal, on its way from openraft to the proposer.

use super::countdown::Countdown;
use super::types::{DiskId, Outcome, TypeConfig};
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
    verdict: AtomicU8,
    state: Mutex<SlotState>,
}

#[derive(Debug, Default)]
struct SlotState {
    result: Option<Result<Outcome, ProposeError>>,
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

    fn resolve(&self, result: Result<Outcome, ProposeError>) {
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

    fn poll(&self, cx: &Context<'_>, abortable: bool) -> Poll<Result<Outcome, ProposeError>> {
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
pub struct Refusal(Arc<ResultSlot>);

impl Refusal {
    const REFUSED: u8 = 1;
    const APPLIED: u8 = 2;

    pub fn is_certain(&self) -> bool {
        self.0.verdict.load(Ordering::Acquire) == Self::REFUSED
    }

    /// Set just after the state machine has applied the entry, and before it applies the next.
    pub fn was_applied(&self) -> bool {
        self.0.verdict.load(Ordering::Acquire) == Self::APPLIED
    }

    pub(crate) fn set(&self) {
        self.0.verdict.store(Self::REFUSED, Ordering::Release);
    }

    fn set_applied(&self) {
        self.0.verdict.store(Self::APPLIED, Ordering::Release);
    }
}

/// A group's proposals that have no outcome yet, oldest first.
#[derive(Clone, Default)]
pub(super) struct UnresolvedProposals(Arc<Mutex<VecDeque<Arc<ResultSlot>>>>);

impl UnresolvedProposals {
    pub fn add(&self) -> (WriteReply, Pending) {
        let slot = Arc::new(ResultSlot::default());
        self.0.lock().push_back(slot.clone());
        let reply = Reply {
            refusal: Refusal(slot.clone()),
            unresolved: self.clone(),
            proposed: Instant::now(),
            result: PhantomData,
        };
        (reply, Pending(slot))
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
pub struct Reply<T> {
    refusal: Refusal,
    unresolved: UnresolvedProposals,
    proposed: Instant,
    result: PhantomData<fn(T)>,
}

pub(super) type WriteReply = Reply<ClientWriteResult<TypeConfig>>;

impl<T: Send + 'static> Responder<TypeConfig, T> for Reply<T> {
    fn on_complete(self, result: T) {
        metrics::raft_committed(self.proposed.elapsed());
        // openraft's trait is generic, but proposals always have this result type.
        let Some(written) = (&result as &dyn Any).downcast_ref::<ClientWriteResult<TypeConfig>>()
        else {
            return;
        };
        match written {
            Ok(_) => self.refusal.set_applied(),
            Err(ClientWriteError::ForwardToLeader(_)) => self.refusal.set(),
            Err(_) => {}
        }
        self.refusal.0.resolve(match written {
            Ok(response) => Ok(response.data.clone()),
            Err(error) => Err(refused(error.clone())),
        });
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        let slot = &self.refusal.0;
        self.unresolved.remove(slot);
        if !self.refusal.was_applied() && slot.state.lock().result.is_none() {
            slot.resolve(Err(ProposeError::Unknown));
        }
    }
}

/// A queued proposal: resolves when its entry is applied, or known not to be.
#[derive(Debug)]
pub struct Pending(Arc<ResultSlot>);

impl Pending {
    /// A handle that shows a rejection even if this future is no longer polled.
    pub fn refusal(&self) -> Refusal {
        Refusal(self.0.clone())
    }

    pub(crate) fn count_in(&self, countdown: &Countdown) {
        self.0.count_in(countdown);
    }

    /// As `poll`, but the outcome is [`ProposeError::Unknown`] once the group's waiting writes are aborted.
    pub(crate) fn poll_abortable(&self, cx: &Context<'_>) -> Poll<Result<Outcome, ProposeError>> {
        self.0.poll(cx, true)
    }
}

impl Future for Pending {
    type Output = Result<Outcome, ProposeError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx, false)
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
