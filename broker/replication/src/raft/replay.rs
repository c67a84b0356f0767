//! Replays the local log of a closed group, without a quorum.

use super::codec::decode_image;
use super::state_machine::{Apply, Committed};
use super::types::EntryKind;
use logd_storage::{EntryId, Kind, Log};
use std::io;

const READ_BYTES: usize = 4 << 20;

/// Gives `owner` the checkpointed state and every data entry behind it. The commit index is not stored, so the last entries
/// may be uncommitted: the result must not be served. Blocks on the disk, and writes nothing.
///
/// # Errors
/// If the log cannot be read, or `owner` rejects an entry.
pub fn replay_local(log: &Log, owner: &mut impl Apply) -> io::Result<()> {
    let bounds = log.bounds();
    let mut next = bounds.first_index;
    if let Some(captured) = log.recovered_state() {
        let image = decode_image(captured.state)?;
        let applied = image.applied.map(|id| EntryId {
            term: id.committed_leader_id().term,
            index: id.index(),
        });
        owner.restore(image.owner, applied)?;
        next = applied.map_or(next, |id| id.index + 1);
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
