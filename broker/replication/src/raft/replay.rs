//! Replays the local log of a closed group, without a quorum.

use super::codec::decode_checkpoint;
use super::state_machine::{CommittedEntry, StateMachine};
use super::types::EntryKind;
use bytes::Bytes;
use logd_storage::inspect::LogContents;
use logd_storage::{CapturedState, EntryId, Log, LogEntryKind};
use std::io;

const READ_BYTES: usize = 4 << 20;

/// As [`replay_local`], for a log that was read from a data directory without opening it.
///
/// # Errors
/// If the state machine rejects an entry.
pub fn replay_contents(
    contents: LogContents,
    state_machine: &mut impl StateMachine,
) -> io::Result<()> {
    let applied = contents
        .captured
        .map(|state| restore(state, state_machine))
        .transpose()?;
    let first = applied.flatten().map_or(0, |id| id.index + 1);
    for (_, (index_entry, payload)) in contents.entries.range(first..) {
        state_machine.apply(CommittedEntry {
            term: index_entry.term,
            index: index_entry.index,
            kind: EntryKind::Data,
            base_offset: index_entry.base_offset,
            records: index_entry.records,
            max_timestamp: index_entry.max_timestamp,
            head: &Bytes::new(),
            body: payload,
        })?;
    }
    Ok(())
}

/// Returns the last entry that the state includes.
fn restore(
    captured: CapturedState,
    state_machine: &mut impl StateMachine,
) -> io::Result<Option<EntryId>> {
    let checkpoint = decode_checkpoint(captured.state)?;
    let applied = checkpoint.applied.map(|id| EntryId {
        term: id.committed_leader_id().term,
        index: id.index(),
    });
    state_machine.restore(checkpoint.state, applied)?;
    Ok(applied)
}

/// Applies the checkpointed state and every later data entry to `state_machine`. The commit index
/// is not stored, so the last entries may be uncommitted, and the result must not be served. Blocks
/// on the disk, and writes nothing.
///
/// # Errors
/// If the log cannot be read, or the state machine rejects an entry.
pub fn replay_local(log: &Log, state_machine: &mut impl StateMachine) -> io::Result<()> {
    let bounds = log.bounds();
    let mut next = bounds.first_index;
    if let Some(captured) = log.recovered_state() {
        next = restore(captured, state_machine)?.map_or(next, |id| id.index + 1);
    }
    let end = bounds.last.map_or(0, |id| id.index + 1);
    while next < end {
        let entries = log
            .entries(next, end, READ_BYTES)
            .map_err(io::Error::other)?;
        let last = entries
            .last()
            .ok_or_else(|| io::Error::other(format!("entry {next} is missing")))?;
        next = last.id.index + 1;
        for entry in entries
            .iter()
            .filter(|entry| entry.kind == LogEntryKind::Data)
        {
            state_machine.apply(CommittedEntry {
                term: entry.id.term,
                index: entry.id.index,
                kind: EntryKind::Data,
                base_offset: entry.base_offset,
                records: entry.records,
                max_timestamp: entry.max_timestamp,
                head: &entry.head,
                body: &entry.body,
            })?;
        }
    }
    Ok(())
}
