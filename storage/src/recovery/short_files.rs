//! Finds segments that have lost durable bytes, and fences their logs.

use crate::LogKey;
use crate::error::{Damage, ReadError};
use crate::log::inner::Logs;
use crate::log::state::{Segment, State};

/// A segment that is shorter than what the checkpoint, or an operation, knows to be in it.
pub(crate) struct Short {
    pub key: LogKey,
    pub segment: u64,
    pub damage: Damage,
}

pub(super) fn short_files(state: &State) -> Vec<Short> {
    let segments = state.all_segments();
    segments.filter_map(|s| short_file(state.key, s)).collect()
}

pub(super) fn short_file(key: LogKey, segment: &Segment) -> Option<Short> {
    let (rows, bytes) = segment.file.inherited();
    match segment.file.check_lengths(rows, bytes) {
        Err(ReadError::Damaged(damage)) => {
            // Either replay drops the segment, or its log is fenced: nothing more is written to it.
            segment.file.drop_files_later();
            Some(Short {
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
pub(super) fn fence_short(logs: &Logs, short: &[Short]) {
    for Short {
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
