//! Replays the local log of a closed group, without a quorum.

use super::codec::decode_image;
use super::state_machine::{Apply, Committed};
use super::types::EntryKind;
use bytes::Bytes;
use logd_storage::inspect::LogContents;
use logd_storage::{Captured, EntryId, Kind, Log};
use std::io;

const READ_BYTES: usize = 4 << 20;

/// As [`replay_local`], for a log that was read from a data directory without opening it.
///
/// # Errors
/// If the state machine rejects an entry.
pub fn replay_contents(contents: LogContents, owner: &mut impl Apply) -> io::Result<()> {
    let applied = contents
        .captured
        .map(|state| restore(state, owner))
        .transpose()?;
    let first = applied.flatten().map_or(0, |id| id.index + 1);
    for (_, (row, payload)) in contents.entries.range(first..) {
        owner.apply(Committed {
            term: row.term,
            index: row.index,
            kind: EntryKind::Data,
            base_offset: row.base_offset,
            records: row.records,
            max_timestamp: row.max_timestamp,
            head: &Bytes::new(),
            body: payload,
        })?;
    }
    Ok(())
}

/// Returns the last entry that the state includes.
fn restore(captured: Captured, owner: &mut impl Apply) -> io::Result<Option<EntryId>> {
    let image = decode_image(captured.state)?;
    let applied = image.applied.map(|id| EntryId {
        term: id.committed_leader_id().term,
        index: id.index(),
    });
    owner.restore(image.owner, applied)?;
    Ok(applied)
}

/// Applies the checkpointed state and every later data entry to `state_machine`. The commit index
/// is not stored, so the last entries may be uncommitted, and the result must not be served. Blocks
/// on the disk, and writes nothing.
///
/// # Errors
/// If the log cannot be read, or the state machine rejects an entry.
pub fn replay_local(log: &Log, owner: &mut impl Apply) -> io::Result<()> {
    let bounds = log.bounds();
    let mut next = bounds.first_index;
    if let Some(captured) = log.recovered_state() {
        next = restore(captured, owner)?.map_or(next, |id| id.index + 1);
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
        for entry in entries.iter().filter(|entry| entry.kind == Kind::Data) {
            owner.apply(Committed {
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
