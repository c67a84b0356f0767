//! Hands a group's proposals to openraft, in order.

use super::proposal::{Pending, ProposeError, UnresolvedProposals, WriteReply};
use super::runtime::Scheduler;
use super::state_machine::Machine;
use super::types::{CommittedLeaderId, Proposal, TypeConfig};
use crate::metrics;
use logd_storage::Log;
use openraft::Raft;
use std::sync::Arc;

pub(crate) struct ProposalQueue {
    raft: Raft<TypeConfig, Machine>,
    unresolved: UnresolvedProposals,
}

struct QueuedProposal {
    proposal: Proposal,
    term: Option<u64>,
    reply: WriteReply,
}

impl ProposalQueue {
    pub(super) fn new(raft: Raft<TypeConfig, Machine>, _: Log, _: Arc<Scheduler>) -> Arc<Self> {
        Arc::new(Self {
            raft,
            unresolved: UnresolvedProposals::default(),
        })
    }

    /// With a `term`, the entry is appended in that term or not at all. A cancelled call has proposed nothing.
    pub(super) async fn propose(
        self: &Arc<Self>,
        proposal: Proposal,
        term: Option<u64>,
    ) -> Result<Pending, ProposeError> {
        let (reply, pending) = self.unresolved.add();
        self.submit(QueuedProposal {
            proposal,
            term,
            reply,
        })
        .await?;
        Ok(pending)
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
