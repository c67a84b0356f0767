//! Decides which records of a batch survive compaction. The code is pure.
//!
//! A record is removed if it has no key, or if a later record has its key. The last tombstone of a
//! key is kept until a delete horizon, which the first compaction to see it writes into its batch,
//! so that readers that started earlier can read it. No replica can miss a tombstone and keep the
//! records that it deletes: only entries that have left the Raft log are compacted, and a replica
//! that lacks those receives the leader's files instead of its own. A batch without records is
//! removed, but its header is kept if it may be needed to recognize a producer's retry.
//!
//! Only completed transactions are compacted. Records of aborted transactions are removed, and
//! those of committed ones lose their transactional flag, so nothing depends on the marker any
//! more. The marker is kept until a horizon like a tombstone, because a reader may already have its
//! records. This follows Kafka's `LogCleaner` and KIP-534.

use super::keys::{KeyHash, KeyMap, StreamingKeyHash};
use crate::partition::read::AbortedRanges;
use bytes::Bytes;
use logd_proto::record_batch::{
    BatchHeader, CompressionError, Marker, Passed, RecordsError, RetainError, Retained, Sieve,
    emptied, retain, sift, with_delete_horizon, without_transaction,
};
use std::collections::HashSet;

/// Batches that are larger, compressed or decompressed, are streamed instead of held in memory,
/// which is slower.
const IN_MEMORY_BYTES_MAX: usize = 4 << 20;

/// Markers are kept at least this long, because a reader looks them up a moment after it has read
/// the records.
const MARKER_MS_MIN: i64 = 60_000;

/// The inputs that decide which records of a batch are kept.
pub struct BatchFilter<'a> {
    /// The last offset of each key, among the records below `mapped_to`.
    pub keys: &'a KeyMap,
    pub mapped_to: i64,
    /// The base offsets of the batches that are needed to recognize producers' retries.
    pub producer_batches: &'a HashSet<i64>,
    pub aborted: &'a AbortedRanges,
    /// Tombstones with an earlier delete horizon are removed.
    pub now_ms: i64,
    /// The delete horizon for a tombstone that is seen for the first time.
    pub horizon_ms: i64,
    /// Polled while a large batch is read. If it returns false, the read fails.
    pub should_continue: &'a (dyn Fn() -> bool + Send + Sync),
}

/// A batch after filtering.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilteredBatch {
    /// Empty if the whole batch is removed.
    pub bytes: Bytes,
    /// The timestamp of the newest record, or -1 if there is none.
    pub max_timestamp: i64,
    pub kept: u64,
    pub removed: u64,
}

/// Whether consumers see the batch's records: it is neither a control batch nor part of an aborted
/// transaction.
pub fn is_visible(header: &BatchHeader, aborted: &AbortedRanges) -> bool {
    let is_aborted = || aborted.contains(header.producer_id, header.base_offset);
    !(header.attributes.is_control() || header.attributes.is_transactional() && is_aborted())
}

impl BatchFilter<'_> {
    /// Filters a batch. `max_timestamp` is the batch's maximum timestamp, as far as it is known.
    ///
    /// # Errors
    /// If the batch cannot be read.
    pub fn apply(&self, batch: &Bytes, max_timestamp: i64) -> Result<FilteredBatch, RetainError> {
        let untouched = |kept: i32| FilteredBatch {
            bytes: batch.clone(),
            max_timestamp,
            kept: kept.max(0) as u64,
            removed: 0,
        };
        if batch.is_empty() {
            return Ok(untouched(0));
        }
        let header = BatchHeader::parse(batch).map_err(RecordsError::from)?;
        if header.base_offset >= self.mapped_to {
            return Ok(untouched(header.record_count));
        }
        // The delete horizon is stored in place of the batch's base timestamp.
        let expired = header.attributes.has_delete_horizon() && header.base_timestamp < self.now_ms;
        if header.attributes.is_control() {
            let filtered = match Marker::read(batch) {
                Some(_) if expired => Bytes::new(),
                Some(_) if !header.attributes.has_delete_horizon() => {
                    let horizon = self.now_ms.saturating_add(MARKER_MS_MIN);
                    with_delete_horizon(batch, self.horizon_ms.max(horizon))
                }
                _ => batch.clone(),
            };
            return Ok(FilteredBatch {
                bytes: filtered,
                ..untouched(0)
            });
        }
        let filtered = match is_visible(&header, self.aborted) {
            true => self.retain_records(batch, expired)?,
            false => Retained {
                batch: emptied(&header)?,
                kept: 0,
                removed: header.record_count,
                max_timestamp: -1,
            },
        };
        let stays = filtered.kept > 0 || self.producer_batches.contains(&header.base_offset);
        let bytes = match header.attributes.is_transactional() {
            _ if !stays => Bytes::new(),
            true => without_transaction(&filtered.batch),
            false => filtered.batch,
        };
        Ok(FilteredBatch {
            bytes,
            max_timestamp: filtered.max_timestamp,
            kept: filtered.kept.max(0) as u64,
            removed: filtered.removed.max(0) as u64,
        })
    }

    fn retain_records(&self, batch: &Bytes, expired: bool) -> Result<Retained, RetainError> {
        let hasher = self.keys.hasher();
        if batch.len() <= IN_MEMORY_BYTES_MAX {
            let filtered = retain(batch, IN_MEMORY_BYTES_MAX, self.horizon_ms, &mut |record| {
                let key = record.key.map(|key| hasher.hash(key));
                self.keeps(record.offset, key, expired && record.value.is_none())
            });
            match filtered {
                Err(RetainError::Records(RecordsError::Compression(
                    CompressionError::TooLarge { .. },
                ))) => {}
                filtered => return filtered,
            }
        }
        let mut sieve = StreamingFilter {
            filter: self,
            key: hasher.begin(),
            expired,
        };
        sift(batch, self.horizon_ms, &mut sieve, &|_| {
            (self.should_continue)()
        })
    }

    fn keeps(&self, offset: i64, key: Option<KeyHash>, expired_tombstone: bool) -> bool {
        let is_last = |key| self.keys.get(key).is_none_or(|last| last <= offset);
        offset >= self.mapped_to || (!expired_tombstone && key.is_some_and(is_last))
    }
}

/// Filters the records of a streamed batch, whose keys arrive in pieces.
struct StreamingFilter<'a> {
    filter: &'a BatchFilter<'a>,
    key: StreamingKeyHash,
    expired: bool,
}

impl Sieve for StreamingFilter<'_> {
    fn key(&mut self, piece: &[u8]) {
        self.key.add(piece);
    }

    fn keeps(&mut self, record: &Passed) -> bool {
        let next = self.filter.keys.hasher().begin();
        let key = std::mem::replace(&mut self.key, next).hash();
        let key = record.has_key.then_some(key);
        let expired_tombstone = self.expired && !record.has_value;
        self.filter.keeps(record.offset, key, expired_tombstone)
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::KeyHasher;
    use super::*;
    use logd_proto::record_batch::{BatchBuilder, Records};

    const HORIZON: i64 = 1_050;

    fn keys(of: &[(&str, i64)]) -> KeyMap {
        let mut keys = KeyMap::new(1 << 12, 64, KeyHasher([1, 2]));
        for (key, offset) in of {
            let hash = keys.hasher().hash(key.as_bytes());
            keys.put(hash, *offset).unwrap();
        }
        keys
    }

    fn batch(builder: BatchBuilder, records: &[(Option<&str>, Option<&str>)]) -> Bytes {
        let mut builder = builder.base_offset(10);
        for (n, (key, value)) in records.iter().enumerate() {
            let (key, value) = (key.map(str::as_bytes), value.map(str::as_bytes));
            builder.push(100 + n as i64, key, value, &[]).unwrap();
        }
        builder.build().unwrap()
    }

    fn offsets(batch: &Bytes) -> Vec<i64> {
        let records = Records::open(batch, 1 << 20).unwrap();
        records.iter().map(|r| r.unwrap().offset).collect()
    }

    struct Case {
        keys: KeyMap,
        mapped_to: i64,
        producer_batches: HashSet<i64>,
        aborted: AbortedRanges,
        now_ms: i64,
    }

    fn case(of: &[(&str, i64)]) -> Case {
        Case {
            keys: keys(of),
            mapped_to: 100,
            producer_batches: HashSet::new(),
            aborted: AbortedRanges::default(),
            now_ms: 0,
        }
    }

    impl Case {
        fn filtered(&self, batch: &Bytes) -> FilteredBatch {
            let filter = BatchFilter {
                keys: &self.keys,
                mapped_to: self.mapped_to,
                producer_batches: &self.producer_batches,
                aborted: &self.aborted,
                now_ms: self.now_ms,
                horizon_ms: HORIZON,
                should_continue: &|| true,
            };
            filter.apply(batch, 107).unwrap()
        }
    }

    #[test]
    fn of_each_key_the_last_record_stays() {
        let given = [
            (Some("a"), Some("1")),
            (Some("b"), Some("2")),
            (Some("c"), Some("3")),
            (None, Some("4")),
        ];
        let filtered = case(&[("a", 50), ("b", 11)]).filtered(&batch(BatchBuilder::new(), &given));
        assert_eq!(
            offsets(&filtered.bytes),
            [11, 12],
            "b is the last one, c is not in the map"
        );
        assert_eq!(
            (filtered.kept, filtered.removed, filtered.max_timestamp),
            (2, 2, 102)
        );
    }

    #[test]
    fn what_was_not_mapped_stays_as_it_is() {
        let given = batch(
            BatchBuilder::new(),
            &[(Some("a"), Some("1")), (Some("a"), None)],
        );
        let mut case = case(&[("a", 50)]);
        case.mapped_to = 11;
        assert_eq!(offsets(&case.filtered(&given).bytes), [11]);
        case.mapped_to = 10;
        assert_eq!(case.filtered(&given).bytes, given);
    }

    #[test]
    fn the_last_tombstone_of_a_key_stays_until_its_delete_horizon() {
        let given = batch(
            BatchBuilder::new(),
            &[(Some("a"), None), (Some("b"), Some("2"))],
        );
        let mut case = case(&[("a", 10)]);
        let first = case.filtered(&given);
        assert_eq!(offsets(&first.bytes), [10, 11]);
        let header = BatchHeader::parse(&first.bytes).unwrap();
        assert!(header.attributes.has_delete_horizon());
        assert_eq!(header.base_timestamp, HORIZON);
        case.now_ms = HORIZON;
        assert_eq!(
            case.filtered(&first.bytes).bytes,
            first.bytes,
            "the time is set only once"
        );
        case.now_ms = HORIZON + 1;
        let later = case.filtered(&first.bytes);
        assert_eq!(offsets(&later.bytes), [11], "its time is over");
        case.mapped_to = 10;
        let unmapped = case.filtered(&first.bytes);
        assert_eq!(
            unmapped.bytes, first.bytes,
            "a later record of its key may come"
        );
    }

    #[test]
    fn a_later_tombstone_removes_what_came_before_it() {
        let given = [(Some("a"), Some("1")), (Some("a"), None)];
        let filtered = case(&[("a", 11)]).filtered(&batch(BatchBuilder::new(), &given));
        assert_eq!(offsets(&filtered.bytes), [11]);
    }

    #[test]
    fn an_empty_batch_is_removed_unless_its_producer_may_retry_it() {
        let numbered = BatchBuilder::new().producer(9, 0, 40);
        let given = batch(numbered, &[(Some("a"), Some("1")), (Some("a"), Some("2"))]);
        let mut case = case(&[("a", 50)]);
        assert_eq!(case.filtered(&given).bytes, Bytes::new());
        case.producer_batches.insert(10);
        let kept = case.filtered(&given);
        let header = BatchHeader::parse(&kept.bytes).unwrap();
        assert_eq!((header.record_count, header.last_sequence()), (0, 41));
        assert_eq!((kept.kept, kept.removed, kept.max_timestamp), (0, 2, -1));
        assert_eq!(case.filtered(&kept.bytes).bytes, kept.bytes, "and again");
        case.producer_batches.clear();
        assert_eq!(case.filtered(&kept.bytes).bytes, Bytes::new());
        assert_eq!(case.filtered(&Bytes::new()).bytes, Bytes::new());
    }

    #[test]
    fn records_of_a_transaction_become_plain_ones_or_go() {
        let transactional = || BatchBuilder::new().producer(9, 0, 0).transactional();
        let given = [(Some("a"), Some("1")), (Some("b"), Some("2"))];
        let mut case = case(&[("a", 50)]);
        let filtered = case.filtered(&batch(transactional(), &given));
        assert_eq!(offsets(&filtered.bytes), [11]);
        let header = BatchHeader::parse(&filtered.bytes).unwrap();
        assert!(!header.attributes.is_transactional());
        case.aborted = AbortedRanges::of(9, (5, 20));
        let filtered = case.filtered(&batch(transactional(), &given));
        assert_eq!((filtered.bytes, filtered.removed), (Bytes::new(), 2));
        case.producer_batches.insert(10);
        let filtered = case.filtered(&batch(transactional(), &given));
        let header = BatchHeader::parse(&filtered.bytes).unwrap();
        assert_eq!((header.record_count, header.last_sequence()), (0, 1));
    }

    #[test]
    fn a_marker_stays_for_a_while_and_what_is_no_marker_stays() {
        let marker = Marker {
            commits: true,
            coordinator_epoch: 1,
        };
        let mut case = case(&[]);
        let first = case.filtered(&marker.batch((9, 0), 5).unwrap()).bytes;
        assert_eq!(
            (first.len(), Marker::read(&first)),
            (Marker::BYTES, Some(marker))
        );
        let horizon = HORIZON.max(MARKER_MS_MIN);
        case.now_ms = horizon;
        assert_eq!(case.filtered(&first).bytes, first);
        case.now_ms = horizon + 1;
        assert_eq!(case.filtered(&first).bytes, Bytes::new());
        let other = batch(BatchBuilder::new().control(), &[(Some("a"), Some("1"))]);
        assert_eq!(case.filtered(&other).bytes, other);
    }
}
