//! Selects records by their own timestamps, which need not be in the order of their offsets.

use logd_client_core::ConsumedRecord;

/// In milliseconds since 1970.
#[derive(Debug, Default)]
pub struct TimeRange {
    pub from: Option<i64>,
    /// Exclusive.
    pub until: Option<i64>,
    /// The number of records that were outside of the range.
    pub skipped: u64,
}

impl TimeRange {
    pub fn is_unbounded(&self) -> bool {
        self.from.is_none() && self.until.is_none()
    }

    pub fn select(&mut self, records: &mut Vec<ConsumedRecord>) {
        let before = records.len();
        records.retain(|record| {
            self.from.is_none_or(|from| record.timestamp >= from)
                && self.until.is_none_or(|until| record.timestamp < until)
        });
        self.skipped += (before - records.len()) as u64;
    }
}
