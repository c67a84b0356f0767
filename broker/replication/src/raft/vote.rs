//! Votes that override openraft's leader lease, which never expires in a partition.

use super::state_machine::StateMachineAdapter;
use super::types::TypeConfig;
use openraft::Raft;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};

/// Handles a vote request as part of a leadership transfer. Terms and logs are compared as usual.
///
/// openraft ignores its lease only if the request names this replica's current vote. That is read from the core, because
/// metrics lag. If it changes meanwhile, the request may be refused.
pub(super) async fn vote_ignoring_lease(
    raft: &Raft<TypeConfig, StateMachineAdapter>,
    mut request: VoteRequest<TypeConfig>,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    let current = raft.with_raft_state(|state| *state.vote_ref()).await?;
    request.leadership_transfer_from = Some(current);
    raft.vote(request).await
}
