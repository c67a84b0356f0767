//! Why a log is not compacted although its topic's settings ask for it.

use super::plan::{self, CleanerLimits, CleanerRules, DirtyRange};
use crate::partition::blockage::{Blockage, BlockageCause};
use crate::partition::replica::LocalReplica;
use logd_storage::SegmentInfo;

const UNLIMITED: CleanerLimits = CleanerLimits {
    offset: i64::MAX,
    index: u64::MAX,
};

/// `planned` is what may be compacted now.
pub(super) fn diagnose(
    replica: &LocalReplica,
    rules: &CleanerRules,
    planned: Option<DirtyRange>,
    now_ms: i64,
) -> Option<Blockage> {
    if let Some(due) = planned.filter(|range| range.due) {
        let detail = format!("the cleaner has not finished {} dirty bytes", due.bytes);
        return Some(Blockage::wait(BlockageCause::Backlog, due.from, detail));
    }
    let future = |segment: &SegmentInfo| {
        Blockage::future_timestamp(segment.max_timestamp, segment.next_offset, now_ms)
            .filter(|_| rules.lag_min_ms > 0)
    };
    let segments = replica.log.segments();
    let mut backdated = segments.clone();
    for segment in backdated.iter_mut().filter(|s| future(s).is_some()) {
        segment.max_timestamp = 0;
    }
    let unconstrained =
        plan::dirty_range(&backdated, &UNLIMITED, rules, now_ms).filter(|range| range.due)?;
    let reached = planned.map_or(unconstrained.from, |range| range.to);
    let next = segments.iter().find(|s| s.next_offset > reached)?;
    let progress = &replica.progress;
    let (open, cursor) = (progress.first_open(), progress.cursors.compaction_limit());
    let (cause, detail) = if progress.has_remote_tier() {
        (
            BlockageCause::RemoteStorage,
            "older records are only in the bucket".to_owned(),
        )
    } else if open < next.next_offset {
        (
            BlockageCause::OpenTransaction,
            format!("a transaction is open at offset {open}"),
        )
    } else if cursor < next.next_offset {
        (
            BlockageCause::Reader,
            format!("a coordinator or a backup is reading from offset {cursor}"),
        )
    } else {
        (
            BlockageCause::Replication,
            format!("a replica has not reached offset {}", next.next_offset),
        )
    };
    future(next).or(Some(Blockage::wait(cause, reached, detail)))
}
