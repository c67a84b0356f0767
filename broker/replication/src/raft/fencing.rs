//! Proposals that are valid in one term only.

use super::group::Group;
use super::proposal::{Pending, ProposeError, Reply};
use super::state_machine::Apply;
use super::types::{CommittedLeaderId, Proposal};
use crate::metrics;

impl<A: Apply> Group<A> {
    /// As [`Group::propose`], but the entry is appended in `term` or not at all. The Raft core
    /// compares the terms, so no election can come between the check and the append.
    ///
    /// # Errors
    /// [`ProposeError::Stopped`] if the group's core has ended. In another term the [`Pending`]
    /// resolves to [`ProposeError::NotLeader`].
    pub async fn propose_in_term(
        &self,
        proposal: Proposal,
        term: u64,
    ) -> Result<Pending, ProposeError> {
        let (reply, pending) = Reply::pair();
        let write = self.raft.write(proposal).responder(reply);
        let queued = write.with_leader(CommittedLeaderId::new(term)).await;
        queued.map_err(|error| ProposeError::Stopped(error.to_string()))?;
        metrics::raft_proposed();
        Ok(pending)
    }
}
