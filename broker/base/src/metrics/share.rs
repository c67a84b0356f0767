//! Share groups.

use super::table::{SHARE_DEAD_LETTER_FAILURES, SHARE_DISCARDED, SHARE_RECORDS, SHARE_SESSIONS};
use super::{CORE, counter, gauge};
use metrics::Counter;
use std::sync::LazyLock;

/// What happened to a record in a share group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareEvent {
    Delivered,
    Accepted,
    Released,
    Rejected,
    Expired,
    DeadLettered,
}

/// Records that a share group gave up without a dead letter, by reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiscardedRecords {
    pub rejected: i64,
    pub delivery_limit: i64,
    /// Offsets that left the log while they were unfinished.
    pub deleted: i64,
}

static DISCARDED: LazyLock<[Counter; 3]> = LazyLock::new(|| {
    ["rejected", "delivery_limit", "deleted"]
        .map(|reason| counter(&CORE.recorder, &SHARE_DISCARDED, &[reason]))
});

/// All series appear together, because `increase()` misses the event that creates one.
static RECORDS: LazyLock<[Counter; 6]> = LazyLock::new(|| {
    counter(&CORE.recorder, &SHARE_DEAD_LETTER_FAILURES, &[]).increment(0);
    LazyLock::force(&DISCARDED);
    [
        "delivered",
        "accepted",
        "released",
        "rejected",
        "expired",
        "dead_lettered",
    ]
    .map(|event| counter(&CORE.recorder, &SHARE_RECORDS, &[event]))
});

pub fn share_records(event: ShareEvent, records: i64) {
    RECORDS[event as usize].increment(records.unsigned_abs());
}

pub fn share_records_discarded(records: DiscardedRecords) {
    let counts = [records.rejected, records.delivery_limit, records.deleted];
    for (counter, count) in DISCARDED.iter().zip(counts) {
        counter.increment(count.unsigned_abs());
    }
}

pub fn share_sessions_changed(by: i64) {
    gauge(&CORE.recorder, &SHARE_SESSIONS, &[]).increment(by as f64);
}

pub fn dead_letter_failed() {
    counter(&CORE.recorder, &SHARE_DEAD_LETTER_FAILURES, &[]).increment(1);
}
