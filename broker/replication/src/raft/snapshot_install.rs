//! Installs a leader's snapshot on a follower, after making the follower's log consistent with it.

use super::state_machine::StateMachineAdapter;
use super::types::{LogId, RaftVote, TypeConfig, log_id};
use bytes::Bytes;
use futures_util::TryFutureExt;
use logd_storage::Log;
use openraft::Raft;
use openraft::alias::SnapshotOf;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse};
use std::error::Error;

pub(super) async fn install_snapshot(
    raft: &Raft<TypeConfig, StateMachineAdapter>,
    log: &Log,
    vote: RaftVote,
    snapshot: SnapshotOf<TypeConfig, Bytes>,
) -> Result<SnapshotResponse<TypeConfig>, Box<dyn Error + Send + Sync>> {
    // Conflicts are intended here, and the installation reports a higher vote.
    let empty_append = |prev_log_id, leader_commit| {
        raft.append_entries(AppendEntriesRequest {
            vote,
            prev_log_id,
            leader_commit,
            entries: Vec::new(),
        })
        .map_ok(drop)
    };
    // A replica that holds the snapshot's last entry only commits up to it, and openraft then skips the snapshot.
    // Installing it would move openraft's log progress back, and could be acknowledged before the fsync.
    let last = snapshot.meta.last_log_id;
    empty_append(last, last).await?;
    // That append also adopted the sender's vote, so no earlier leader can change the log from here on. What the
    // sender itself appends meanwhile, up to `last`, is committed at once and cannot be truncated.
    if let Some(conflict) = last.and_then(|last| first_conflict(log, last)) {
        empty_append(Some(conflict), None).await?;
    }
    Ok(raft.install_full_snapshot(vote, snapshot).await?)
}

/// A log id that makes Raft truncate the entries that have a later term than the snapshot's `last` entry but no later
/// index. They contradict the committed log, and openraft expects a log that it replaces to end before `last`.
fn first_conflict(log: &Log, last: LogId) -> Option<LogId> {
    let term = last.committed_leader_id().term;
    let later_term = log.terms().into_iter().find(|start| start.term > term)?;
    // Term 0 sorts below any commit point, in case the sender has replaced the entry by now.
    (later_term.index <= last.index()).then(|| log_id(0, later_term.index))
}
