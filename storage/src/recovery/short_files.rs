//! Finds segments that have lost durable bytes, and fences their logs.

use crate::LogKey;
use crate::error::{Damage, ReadError};
use crate::log::inner::Logs;
use crate::log::state::{LogState, Segment};

/// A segment that is shorter than what the checkpoint, or an operation, knows to be in it.
pub(crate) struct ShortSegment {
    pub key: LogKey,
    pub segment: u64,
    pub damage: Damage,
}

pub(super) fn short_files(state: &LogState) -> Vec<ShortSegment> {
    let segments = state.all_segments();
    segments.filter_map(|s| short_file(state.key, s)).collect()
}

pub(super) fn short_file(key: LogKey, segment: &Segment) -> Option<ShortSegment> {
    let (entry_count, bytes) = segment.file.inherited();
    match segment.file.check_lengths(entry_count, bytes) {
        Err(ReadError::Damaged(damage)) => {
            // Either replay drops the segment, or its log is fenced: nothing more is written to it.
            segment.file.mark_dropped();
            Some(ShortSegment {
                key,
                segment: segment.file.id,
                damage,
            })
        }
        _ => None,
    }
}

/// Fences the logs that still have such a segment. If replay dropped the segment, its files may be
/// legitimately missing.
pub(super) fn fence_short(logs: &Logs, short: &[ShortSegment]) {
    for ShortSegment {
        key,
        segment,
        damage,
    } in short
    {
        let Some(log) = logs.get(key) else { continue };
        let present = {
            let state = log.state.lock();
            state.all_segments().any(|s| s.file.id == *segment)
        };
        if present {
            log.fence(damage);
        }
    }
}
