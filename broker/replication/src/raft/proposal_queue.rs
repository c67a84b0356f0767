//! Hands a group's proposals to openraft, in order.
//!
//! A Raft round costs nearly the same for one entry as for many. So while the scheduler is busy, small batches that find a
//! round in flight are collected until it ends, and share the next.
//!
//! While a collection exists, every proposal joins it, and only its task submits. So no proposal overtakes a collected batch,
//! and no cancelled caller leaves a gap. openraft still checks each proposal's term.

use super::countdown::Countdown;
use super::handle::RaftHandle;
use super::proposal::{PendingProposal, ProposeError, UnresolvedProposals, WriteReply};
use super::runtime::Scheduler;
use super::types::{CommittedLeaderId, EntryKind, Proposal};
use crate::metrics;
use logd_storage::Log;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A collection is submitted early when it reaches any of these. At the second, further proposers wait.
const COLLECTED_BYTES_MAX: usize = 128 << 10;
const COLLECTED_MAX: usize = 1_024;
const DELAY_MAX: Duration = Duration::from_millis(100);

pub(crate) struct ProposalQueue {
    raft: RaftHandle,
    log: Log,
    scheduler: Arc<Scheduler>,
    unresolved: UnresolvedProposals,
    state: Mutex<QueueState>,
    /// The collection has become empty, or has ended.
    drained: Notify,
}

#[derive(Default)]
struct QueueState {
    collection: Option<Collection>,
    /// The log's last index when the previous batch arrived.
    last_index: Option<u64>,
}

struct Collection {
    proposals: Vec<QueuedProposal>,
    bytes: usize,
    /// Ends with the round in flight.
    due: Countdown,
}

impl Collection {
    fn is_full(&self) -> bool {
        self.proposals.len() >= COLLECTED_MAX
    }

    fn push(&mut self, queued: QueuedProposal, may_wait: bool) {
        self.bytes += queued.proposal.body.len();
        self.proposals.push(queued);
        if !may_wait || self.bytes >= COLLECTED_BYTES_MAX || self.is_full() {
            self.due.interrupt();
        }
    }
}

struct QueuedProposal {
    proposal: Proposal,
    term: Option<u64>,
    reply: WriteReply,
}

impl ProposalQueue {
    pub(super) fn new(raft: RaftHandle, log: Log, scheduler: Arc<Scheduler>) -> Arc<Self> {
        Arc::new(Self {
            raft,
            log,
            scheduler,
            unresolved: UnresolvedProposals::default(),
            state: Mutex::default(),
            drained: Notify::new(),
        })
    }

    /// With a `term`, the entry is appended in that term or not at all. A cancelled call has proposed nothing.
    pub(super) async fn propose(
        self: &Arc<Self>,
        proposal: Proposal,
        term: Option<u64>,
    ) -> Result<PendingProposal, ProposeError> {
        let may_wait = term.is_some()
            && proposal.kind == EntryKind::Data
            && !proposal.is_stamped
            && proposal.body.len() < COLLECTED_BYTES_MAX;
        let (queued, pending) = loop {
            let drained = {
                let mut state = self.state.lock();
                if !state.collection.as_ref().is_some_and(Collection::is_full) {
                    if may_wait && self.scheduler.is_busy() {
                        self.collect_if_round_in_flight(&mut state);
                    }
                    let (reply, pending) = self.unresolved.add();
                    let queued = QueuedProposal {
                        proposal,
                        term,
                        reply,
                    };
                    let Some(collection) = &mut state.collection else {
                        break (queued, pending);
                    };
                    collection.push(queued, may_wait);
                    return Ok(pending);
                }
                self.drained.notified()
            };
            drained.await;
        };
        self.submit(queued).await?;
        Ok(pending)
    }

    fn collect_if_round_in_flight(self: &Arc<Self>, state: &mut QueueState) {
        if state.collection.is_some() {
            return;
        }
        let last_index = self.log.bounds().last.map(|id| id.index);
        // Until the log grows, the previous batch is in openraft's channel, where this one joins its round for free.
        let has_grown = std::mem::replace(&mut state.last_index, last_index) != last_index;
        if has_grown && let Some(due) = self.unresolved.watch_last() {
            self.scheduler.spawn(self.clone().submit_when(due.clone()));
            state.collection = Some(Collection {
                proposals: Vec::new(),
                bytes: 0,
                due,
            });
        }
    }

    /// On the scheduler, the Raft core runs after this task, and merges what it has submitted.
    async fn submit_when(self: Arc<Self>, due: Countdown) {
        let _ = tokio::time::timeout(DELAY_MAX, due.ended()).await;
        while let Some(proposals) = self.take_collected() {
            for queued in proposals {
                // If the group has stopped, the dropped reply tells the proposer.
                let _ = self.submit(queued).await;
            }
        }
    }

    /// Ends the collection if it is empty.
    fn take_collected(&self) -> Option<Vec<QueuedProposal>> {
        let mut state = self.state.lock();
        self.drained.notify_waiters();
        state.collection.take_if(|c| c.proposals.is_empty());
        Some(std::mem::take(&mut state.collection.as_mut()?.proposals))
    }

    /// Returns when all earlier proposals are in the log or refused.
    pub async fn flush(&self) {
        loop {
            let drained = self.drained.notified();
            match &self.state.lock().collection {
                Some(collection) => collection.due.interrupt(),
                None => break,
            }
            drained.await;
        }
        // The core handles its messages in order. If it has stopped, it appends nothing more.
        let _ = self.raft.with_raft_state(|_| ()).await;
    }

    /// Ends the waits that are abortable. The entries may still be committed.
    pub fn abort_waits(&self) {
        self.unresolved.abort();
    }

    async fn submit(&self, queued: QueuedProposal) -> Result<(), ProposeError> {
        let mut write = self.raft.write(queued.proposal).responder(queued.reply);
        if let Some(term) = queued.term {
            write = write.with_leader(CommittedLeaderId::new(term));
        }
        let sent = write.await;
        sent.map_err(|error| ProposeError::Stopped(error.to_string()))?;
        metrics::raft_proposed();
        Ok(())
    }
}
