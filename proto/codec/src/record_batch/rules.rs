//! Checks every record of a batch that a client wants to append.
//!
//! Promise: a batch of any size is looked through in bounded memory, and every record that is refused is named
//! (KIP-467), up to a number that an answer can hold.
//!
//! Not here: the header of the batch, which [`super::validate`] accepted before.

use super::inflate::{Inflating, Wanted};
use super::records::opened;
use super::scratch::with_decompressed;
use super::{Compression, HEADER_BYTES, NONE, Passed, RecordStream, RecordsError, portable};
use crate::ErrorCode;

/// The most refused records that are named; a batch with more is not checked to its end.
const NAMED_MAX: usize = 10_000;

/// What a partition demands of every record.
#[derive(Clone, Copy, Debug)]
pub struct RecordRules {
    /// Whether each needs a key, because the topic is compacted.
    pub keys_required: bool,
    /// Timestamps after this are refused.
    pub timestamp_max: i64,
    /// Timestamps before this are refused.
    pub timestamp_min: i64,
}

/// What the check of every record found out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordsSummary {
    /// The largest timestamp, -1 if none has one.
    pub max_timestamp: i64,
    /// The first record that has it.
    pub max_timestamp_offset_delta: i32,
    /// Bytes of the records when not compressed.
    pub bytes: usize,
}

/// Checks every record of a batch whose header [`super::validate`] accepted: well-formed, numbered
/// from zero without gaps, timestamps in bounds, keys where they are needed, and compressed in a way that Java's
/// clients can read. `wanted` is asked while the records
/// are decompressed, with the bytes so far.
///
/// # Errors
/// See [`RecordsError`]. Refused records are reported all together, so that the response can name each.
/// [`super::CompressionError::TooLarge`] when no more was wanted.
pub fn validate_records(
    batch: &[u8],
    rules: &RecordRules,
    wanted: Wanted<'_>,
) -> Result<RecordsSummary, RecordsError> {
    let (header, codec) = opened(batch)?;
    let body = batch.get(HEADER_BYTES..header.size()).unwrap_or_default();
    let check = |codec, body: &[u8]| {
        let bytes = Inflating::open_strictly(codec, body, wanted)?;
        check_all(RecordStream::new(header, bytes), rules)
    };
    let at_once = with_decompressed(codec, body, |records| {
        wanted(records.len()).then(|| check(Compression::None, records))
    });
    let summary = at_once.flatten().unwrap_or_else(|| check(codec, body))?;
    portable::check(codec, body).map_err(|reason| RecordsError::Malformed { index: 0, reason })?;
    Ok(summary)
}

fn check_all(
    mut stream: RecordStream<'_>,
    rules: &RecordRules,
) -> Result<RecordsSummary, RecordsError> {
    let mut summary = RecordsSummary {
        max_timestamp: NONE,
        max_timestamp_offset_delta: 0,
        bytes: 0,
    };
    let (mut refused, mut index) = (Refused::default(), 0i32);
    while let Some(record) = stream.next(|_, _| {}) {
        let record = record?;
        if record.offset_delta != index
            || (rules.keys_required && !record.has_key)
            || !rules.allow(record.timestamp)
        {
            refused.add(index, &record, rules);
            if refused.count >= NAMED_MAX {
                break;
            }
        }
        if record.timestamp > summary.max_timestamp {
            summary.max_timestamp = record.timestamp;
            summary.max_timestamp_offset_delta = index;
        }
        index = index.saturating_add(1);
    }
    summary.bytes = stream.bytes();
    refused.error().map_or(Ok(summary), Err)
}

impl RecordRules {
    #[inline]
    fn allow(&self, timestamp: i64) -> bool {
        timestamp == NONE || (self.timestamp_min..=self.timestamp_max).contains(&timestamp)
    }
}

#[derive(Debug, Default)]
struct Refused {
    count: usize,
    keyless: Vec<i32>,
    others: Vec<RecordsError>,
    untimely: bool,
}

impl Refused {
    /// One reason is enough for a record.
    #[cold]
    fn add(&mut self, index: i32, record: &Passed, rules: &RecordRules) {
        self.count = self.count.saturating_add(1);
        if record.offset_delta != index {
            self.others.push(RecordsError::OffsetDelta {
                index,
                found: record.offset_delta,
            });
        } else if rules.keys_required && !record.has_key {
            self.keyless.push(index);
        } else {
            self.untimely = true;
            self.others.push(RecordsError::Timestamp {
                index,
                timestamp: record.timestamp,
                min: rules.timestamp_min,
                max: rules.timestamp_max,
            });
        }
    }

    fn error(mut self) -> Option<RecordsError> {
        if !self.keyless.is_empty() {
            let indexes = self.keyless;
            self.others.push(RecordsError::Keyless { indexes });
        }
        if self.others.len() < 2 {
            return self.others.pop();
        }
        Some(RecordsError::Refused {
            code: match self.untimely {
                true => ErrorCode::InvalidTimestamp,
                false => ErrorCode::InvalidRecord,
            },
            count: self.count,
            records: self.others,
        })
    }
}
