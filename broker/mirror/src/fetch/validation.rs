//! Whether the source's log continues the mirror's. Pure.

use crate::error::{MirrorError, Result};
use bytes::{Bytes, BytesMut};
use logd_proto::record_batch::{BatchError, BatchHeader, Marker, batches, patch, verify_checksum};
use logd_replication::partition::EpochEnd;
use logd_storage::PAYLOAD_BYTES_MAX;
use std::collections::BTreeSet;
use std::ops::Range;

/// Each 2^32 offsets of a gap take one log entry.
const OFFSET_MAX: i64 = 1 << 48;

/// The end of a mirror's log.
#[derive(Debug, Clone, Default)]
pub struct LogTail {
    pub end: i64,
    /// The last batch, until the source has sent it again on this connection.
    pub unconfirmed: Option<BatchHeader>,
    /// Producers with a transaction that is open here, and whose copied records the source has compacted away. A cleaner
    /// keeps a marker only while such records exist, so any gap may hide it.
    pub unprotected_producers: BTreeSet<i64>,
}

/// What else decides whether a fetched batch is accepted.
#[derive(Debug, Clone, Copy)]
pub struct BatchRules {
    /// The mirror has no records, so it may begin inside a batch.
    pub is_empty: bool,
    pub source_end: i64,
    pub source_epoch_max: i32,
    /// The mirror of a compacted topic lags by more than `delete.retention.ms`.
    pub may_miss_tombstones: bool,
}

impl LogTail {
    pub fn fetch_offset(&self) -> i64 {
        self.end - i64::from(self.unconfirmed.is_some())
    }

    /// Checks the offsets of a source's leader before the first fetch from it. `epoch_end` is for the last batch's epoch.
    /// Returns the offsets that the source has deleted and the mirror lacks.
    pub fn resume(
        &mut self,
        source: Range<i64>,
        epoch_end: Option<EpochEnd>,
    ) -> Result<Range<i64>> {
        let end = self.end;
        if source.start < 0 || source.end < source.start || source.end > OFFSET_MAX {
            return Err(MirrorError::Retriable(format!(
                "the source has the offsets {source:?}; a mirror supports 0..{OFFSET_MAX}"
            )));
        }
        if source.start >= end {
            self.unconfirmed = None;
            return Ok(end..source.start);
        }
        if let Some((last, found)) = self
            .unconfirmed
            .zip(epoch_end.filter(|found| found.end_offset >= 0))
            && (found.end_offset < end || (0..last.partition_leader_epoch).contains(&found.epoch))
        {
            return Err(diverged(found.end_offset.min(last.base_offset)));
        }
        match (source.end < end, self.unconfirmed) {
            (false, _) => Ok(end..end),
            (true, None) => Err(diverged(source.end)),
            // A new leader's high watermark may lag. If records are lost instead, the last batch will differ.
            (true, Some(_)) => Err(MirrorError::Retriable(format!(
                "the source's log ends at offset {}, and the mirror's at {end}",
                source.end
            ))),
        }
    }

    /// Returns the new batches of a fetch, and moves behind them. A bad batch is an error once it comes first.
    pub fn accept(
        &mut self,
        records: Bytes,
        rules: BatchRules,
    ) -> Result<Vec<(BatchHeader, Bytes)>> {
        let (mut accepted, requested, mut previous_end) = (Vec::new(), self.fetch_offset(), None);
        for batch in batches(records) {
            let batch = batch
                .and_then(|(header, bytes)| check_batch(&header, &bytes).map(|()| (header, bytes)));
            let (header, bytes) = match batch {
                Ok(batch) => batch,
                Err(_) if !accepted.is_empty() => break,
                Err(error) => return Err(describe_unreadable(self.fetch_offset(), error)),
            };
            // The checksum does not cover the base offset. The damaged one may be that of the previous batch.
            let has_gap = header.base_offset > self.end;
            let follows_unrequested = previous_end.is_some_and(|end| end <= requested);
            if Some(header.base_offset) < previous_end.replace(header.next_offset())
                || (has_gap
                    && (follows_unrequested
                        || header.next_offset() > rules.source_end.min(OFFSET_MAX)))
            {
                return Err(MirrorError::Retriable(format!(
                    "the source sent a damaged batch: offset {} is out of order in a fetch from {requested}",
                    header.base_offset
                )));
            }
            if header.next_offset() <= requested
                || (accepted.is_empty() && !self.is_new(&header, rules)?)
            {
                continue;
            }
            if header.partition_leader_epoch > rules.source_epoch_max {
                return Err(MirrorError::Retriable(format!(
                    "the batch at offset {} has leader epoch {}, which is too high for this mirror: resync the topic",
                    header.base_offset, header.partition_leader_epoch
                )));
            }
            if rules.may_miss_tombstones && !rules.is_empty && (has_gap || lacks_records(&header)) {
                return Err(MirrorError::Diverged(format!(
                    "the source has compacted offset {} while the mirror lagged by more than delete.retention.ms, so \
                     tombstones or transaction markers may be missing; raise that setting on the source before a resync",
                    self.end
                )));
            }
            self.check_markers(&header, has_gap)?;
            self.end = header.next_offset();
            accepted.push(standard_marker(&header, &bytes).unwrap_or((header, bytes)));
        }
        // The next fetch brings such a batch with its successor, which confirms its offset.
        if let [.., (previous, _), (last, _)] = &accepted[..]
            && last.base_offset > previous.next_offset()
            && self.end < rules.source_end
        {
            self.end = previous.next_offset();
            accepted.pop();
        }
        Ok(accepted)
    }

    /// Without its own marker, a transaction would get the outcome of its producer's next one.
    fn check_markers(&mut self, header: &BatchHeader, has_gap: bool) -> Result<()> {
        let may_skip_marker = has_gap && !self.unprotected_producers.is_empty();
        let is_awaited = header.attributes.is_control()
            && self.unprotected_producers.remove(&header.producer_id);
        match may_skip_marker || (is_awaited && header.record_count == 0) {
            true => Err(MirrorError::Diverged(format!(
                "the source has compacted offset {}, which may have been the marker of a transaction that is open here",
                self.end
            ))),
            false => Ok(()),
        }
    }

    /// A fetch begins with the mirror's last batch, unless the source has compacted it away.
    fn is_new(&mut self, header: &BatchHeader, rules: BatchRules) -> Result<bool> {
        let (last, is_new) = (self.unconfirmed.take(), header.next_offset() > self.end);
        let fits = match is_new {
            true => header.base_offset >= self.end || rules.is_empty,
            false => last.is_none_or(|last| is_same_batch(&last, header)),
        };
        if fits {
            Ok(is_new)
        } else {
            Err(diverged(self.end - 1))
        }
    }
}

fn diverged(offset: i64) -> MirrorError {
    MirrorError::Diverged(format!(
        "the source's log has diverged at or before offset {offset}: it was truncated, as by an unclean leader election"
    ))
}

pub fn describe_unreadable(offset: i64, error: BatchError) -> MirrorError {
    MirrorError::Retriable(match error {
        BatchError::Magic(format @ (0 | 1)) => format!(
            "offset {offset} has message format {format}, which logd does not store: start later with `mirror create --from TIME`"
        ),
        BatchError::TooLarge { size, limit } => {
            format!("the batch at offset {offset} has {size} bytes; logd stores at most {limit}")
        }
        error => format!("the source sent a damaged batch at offset {offset}: {error}"),
    })
}

fn check_batch(header: &BatchHeader, bytes: &Bytes) -> Result<(), BatchError> {
    verify_checksum(bytes, header)?;
    let (count, last_offset_delta) = (header.record_count, header.last_offset_delta);
    if count < 0 || last_offset_delta < 0 || count - 1 > last_offset_delta {
        return Err(BatchError::Count {
            count,
            last_offset_delta,
        });
    }
    match bytes.len() {
        size if size > PAYLOAD_BYTES_MAX => Err(BatchError::TooLarge {
            size,
            limit: PAYLOAD_BYTES_MAX,
        }),
        _ => Ok(()),
    }
}

/// Whether batches that continue a log at `end` lack any offset's record.
pub fn has_gaps(mut end: i64, batches: &[(BatchHeader, Bytes)]) -> bool {
    batches.iter().any(|(header, _)| {
        std::mem::replace(&mut end, header.next_offset()) < header.base_offset
            || lacks_records(header)
    })
}

fn lacks_records(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta
}

/// Compaction on either side changes a batch's checksum, but none of these fields.
fn is_same_batch(a: &BatchHeader, b: &BatchHeader) -> bool {
    let identity = |h: &BatchHeader| {
        (
            h.base_offset,
            h.partition_leader_epoch,
            h.producer_id,
            h.base_sequence,
        )
    };
    let is_rewritten = |h: &BatchHeader| {
        lacks_records(h) || h.attributes.has_delete_horizon() || h.attributes.is_control()
    };
    let has_left_transaction = a.attributes.is_transactional() != b.attributes.is_transactional();
    identity(a) == identity(b)
        && (a.crc == b.crc || is_rewritten(a) || is_rewritten(b) || has_left_transaction)
}

/// Readers find markers by their size, which Kafka's compaction changes. `None` if the batch can stay as it is.
fn standard_marker(header: &BatchHeader, bytes: &Bytes) -> Option<(BatchHeader, Bytes)> {
    if !header.attributes.is_control() || bytes.len() == Marker::BYTES {
        return None;
    }
    let batch = Marker::read(bytes)?.batch(
        (header.producer_id, header.producer_epoch),
        header.max_timestamp,
    );
    let mut batch = BytesMut::from(batch.ok()?);
    patch(
        &mut batch,
        header.last_offset(),
        header.partition_leader_epoch,
    );
    Some((BatchHeader::parse(&batch).ok()?, batch.freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::record_batch::BatchBuilder;

    const RULES: BatchRules = BatchRules {
        is_empty: false,
        source_end: 100,
        source_epoch_max: 9,
        may_miss_tombstones: false,
    };

    fn batch(offsets: Range<i64>, epoch: i32, value: &str) -> Vec<u8> {
        let mut builder = BatchBuilder::new();
        offsets
            .clone()
            .for_each(|_| builder.push(1, None, Some(value.as_bytes()), &[]).unwrap());
        let mut bytes = builder.build().unwrap().to_vec();
        patch(&mut bytes, offsets.start, epoch);
        bytes
    }

    fn last() -> Vec<u8> {
        batch(8..10, 3, "last")
    }

    fn tail() -> LogTail {
        LogTail {
            end: 10,
            unconfirmed: BatchHeader::parse(&last()).ok(),
            ..LogTail::default()
        }
    }

    fn kind<T>(result: Result<T>) -> Result<T, &'static str> {
        result.map_err(|error| {
            if matches!(error, MirrorError::Diverged(_)) {
                "diverged"
            } else {
                "retriable"
            }
        })
    }

    fn accept(fetched: &[Vec<u8>], rules: BatchRules) -> Result<Vec<i64>, &'static str> {
        let accepted = kind(tail().accept(fetched.concat().into(), rules))?;
        Ok(accepted
            .iter()
            .map(|(header, _)| header.base_offset)
            .collect())
    }

    #[test]
    fn no_gap_may_precede_the_marker_of_a_transaction_that_the_source_has_compacted() {
        let marker = |offset| {
            let mut bytes = Marker {
                commits: true,
                coordinator_epoch: 0,
            }
            .batch((7, 0), 1)
            .unwrap()
            .to_vec();
            patch(&mut bytes, offset, 3);
            bytes
        };
        let accept = |first: Vec<u8>| {
            let mut tail = LogTail {
                unprotected_producers: [7].into(),
                ..tail()
            };
            kind(tail.accept([first, batch(99..100, 3, "x")].concat().into(), RULES))
                .map(|batches| has_gaps(10, &batches))
        };
        assert_eq!(accept(marker(10)), Ok(true));
        assert_eq!(accept(marker(11)), Err("diverged"));
        let emptied = logd_proto::record_batch::emptied(&BatchHeader::parse(&marker(10)).unwrap());
        assert_eq!(accept(emptied.unwrap().to_vec()), Err("diverged"));
    }

    #[test]
    fn old_and_partial_batches_are_dropped_and_gaps_kept() {
        let partial = batch(30..33, 4, "x")[..70].to_vec();
        let fetched = [
            batch(5..8, 3, "x"),
            last(),
            batch(10..12, 3, "x"),
            batch(20..21, 4, "x"),
            partial,
        ];
        assert_eq!(accept(&fetched, RULES), Ok(vec![10]));
        assert_eq!(accept(&fetched[3..], RULES), Ok(vec![20]));
        let lagging = BatchRules {
            may_miss_tombstones: true,
            ..RULES
        };
        assert_eq!(accept(&fetched[..3], lagging), Ok(vec![10]));
        assert_eq!(accept(&fetched, lagging), Err("diverged"));
    }

    #[test]
    fn a_replaced_last_batch_is_a_divergence_even_in_the_same_epoch() {
        for other in [
            batch(8..10, 3, "other"),
            batch(8..10, 4, "last"),
            batch(9..10, 3, "last"),
            batch(8..11, 3, "last"),
        ] {
            assert_eq!(accept(&[other], RULES), Err("diverged"));
        }
        assert_eq!(
            accept(
                &[batch(8..11, 3, "x")],
                BatchRules {
                    is_empty: true,
                    ..RULES
                }
            ),
            Ok(vec![8])
        );
    }

    #[test]
    fn no_flipped_bit_leaves_a_gap() {
        let fetched = [
            batch(10..12, 3, "a"),
            batch(12..14, 3, "b"),
            batch(14..16, 3, "c"),
        ];
        for bit in 0..fetched.concat().len() * 8 {
            let mut damaged = fetched.concat();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let accepted = accept(&[last(), damaged], RULES).unwrap_or_default();
            assert!(
                [10, 12, 14].starts_with(&accepted),
                "bit {bit}: {accepted:?}"
            );
        }
    }

    #[test]
    fn a_new_leader_is_checked_before_the_first_fetch() {
        let resume = |source, epoch, end_offset| {
            kind(tail().resume(source, Some(EpochEnd { epoch, end_offset })))
        };
        assert_eq!(resume(0..20, 3, 10), Ok(10..10));
        assert_eq!(resume(0..20, -1, -1), Ok(10..10));
        assert_eq!(resume(15..20, 3, 15), Ok(10..15));
        assert_eq!(resume(0..20, 3, 9), Err("diverged"));
        assert_eq!(resume(0..20, 2, 12), Err("diverged"));
        assert_eq!(resume(0..9, 3, 10), Err("retriable"));
        assert_eq!(resume(i64::MAX..i64::MAX, 3, 10), Err("retriable"));
    }
}
