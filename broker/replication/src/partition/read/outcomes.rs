//! Transaction outcomes: finds the transactional batches and markers in the result of a read. Pure.

use bytes::{Bytes, BytesMut};
use logd_proto::fetch::AbortedTransaction;
use logd_proto::record_batch::{BatchError, BatchHeader, HEADER_BYTES, Marker, verify_checksum};
use std::collections::HashMap;

/// A marker in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredMarker {
    pub offset: i64,
    pub producer_id: i64,
    pub commits: bool,
}

/// The aborted transactions of a part of the log.
#[derive(Debug, Default)]
pub struct AbortedRanges {
    /// For each producer, in order: the offsets of the marker before an aborted transaction and of
    /// its abort marker.
    by_producer: HashMap<i64, Vec<(i64, i64)>>,
}

impl AbortedRanges {
    /// Adds an aborted transaction that began after the marker at offset `before`.
    pub fn add(&mut self, before: i64, end: &StoredMarker) {
        let all = self.by_producer.entry(end.producer_id).or_default();
        all.push((before, end.offset));
    }

    /// Whether a producer's transaction that has a batch at this offset was aborted.
    pub fn contains(&self, producer_id: i64, offset: i64) -> bool {
        let all = self
            .by_producer
            .get(&producer_id)
            .map_or(&[][..], |all| all);
        let at = all.partition_point(|(_, end)| *end < offset);
        all.get(at).is_some_and(|(before, _)| *before < offset)
    }

    #[cfg(test)]
    pub fn of(producer_id: i64, between: (i64, i64)) -> Self {
        let by_producer = HashMap::from([(producer_id, vec![between])]);
        Self { by_producer }
    }
}

/// A batch of a transaction, or the marker that ends one.
#[derive(Debug, Clone, Copy)]
pub struct TransactionalBatch {
    pub producer_id: i64,
    pub base_offset: i64,
    /// Where it begins among the bytes that were read.
    pub position: usize,
    /// For a marker, whether it commits.
    pub marker_commits: Option<bool>,
}

impl TransactionalBatch {
    pub fn as_marker(&self) -> Option<StoredMarker> {
        Some(StoredMarker {
            offset: self.base_offset,
            producer_id: self.producer_id,
            commits: self.marker_commits?,
        })
    }
}

/// The outcome of each producer's next marker, collected while iterating backwards. The latest is
/// cached, because adjacent batches mostly have the same producer.
#[derive(Debug, Default)]
pub struct KnownOutcomes {
    latest: Option<(i64, bool)>,
    others: HashMap<i64, bool>,
}

impl KnownOutcomes {
    pub fn learn(&mut self, producer_id: i64, commits: bool) {
        let before = self.latest.replace((producer_id, commits));
        if let Some((before, commits)) = before.filter(|(before, _)| *before != producer_id) {
            self.others.insert(before, commits);
        }
    }

    pub fn of(&self, producer_id: i64) -> Option<bool> {
        match self.latest {
            Some((latest, commits)) if latest == producer_id => Some(commits),
            _ => self.others.get(&producer_id).copied(),
        }
    }
}

/// The batches that a `read_committed` consumer may receive.
#[derive(Debug)]
pub struct StableBatches {
    pub slices: Vec<Bytes>,
    /// The aborted transactions among them.
    pub aborted: Vec<AbortedTransaction>,
    /// Another read may return more batches immediately.
    pub more: bool,
}

impl StableBatches {
    pub fn all(slices: Vec<Bytes>, aborted: Vec<AbortedTransaction>) -> Self {
        Self {
            slices,
            aborted,
            more: false,
        }
    }
}

/// Copies a range out of consecutive slices, up to their end: a damaged batch may declare any
/// length.
fn copy_range(slices: &[Bytes], position: usize, length: usize) -> Bytes {
    let (mut skip, mut out) = (position, BytesMut::new());
    for slice in slices {
        let from = skip.min(slice.len());
        skip -= from;
        let rest = &slice[from..];
        out.extend_from_slice(&rest[..rest.len().min(length - out.len())]);
        if out.len() == length {
            break;
        }
    }
    out.freeze()
}

/// The first `length` bytes.
pub fn truncate_slices(slices: Vec<Bytes>, length: usize) -> Vec<Bytes> {
    let mut left = length;
    let taken = slices.into_iter().map(|slice| {
        let taken = slice.slice(..slice.len().min(left));
        left -= taken.len();
        taken
    });
    taken.take_while(|slice| !slice.is_empty()).collect()
}

/// Finds the transactional batches and markers among whole batches.
///
/// # Errors
/// If the bytes are not valid batches, or a marker does not match its checksum.
pub fn transactional_batches(slices: &[Bytes]) -> Result<Vec<TransactionalBatch>, BatchError> {
    let bytes: usize = slices.iter().map(Bytes::len).sum();
    let (mut batches, mut position) = (Vec::new(), 0);
    let (mut slice, mut before) = (0, 0);
    while position < bytes {
        while position - before >= slices[slice].len() {
            before += slices[slice].len();
            slice += 1;
        }
        let rest = &slices[slice][position - before..];
        let joined = |length| copy_range(&slices[slice..], position - before, length);
        let header = match rest.len() >= HEADER_BYTES {
            true => BatchHeader::parse(rest),
            false => BatchHeader::parse(&joined(HEADER_BYTES)),
        };
        let header = header?;
        let flags = header.attributes;
        // A marker decides batches that the consumer delivers before it checks the marker. Its flags may be what is damaged.
        if flags.is_control() || header.size() == Marker::BYTES {
            match rest.get(..header.size()) {
                Some(whole) => verify_checksum(whole, &header)?,
                None => verify_checksum(&joined(header.size()), &header)?,
            }
        }
        let marker = flags.is_control().then(|| {
            let whole = rest.get(..header.size());
            let marker = whole.and_then(Marker::as_written);
            marker.or_else(|| Marker::read(&joined(header.size())))
        });
        // Control batches that are not markers do not affect transactions.
        if flags.is_transactional() && marker != Some(None) {
            batches.push(TransactionalBatch {
                producer_id: header.producer_id,
                base_offset: header.base_offset,
                position,
                marker_commits: marker.flatten().map(|marker| marker.commits),
            });
        }
        position += header.size();
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_no_longer_than_what_there_is() {
        let slices = [Bytes::from_static(b"abc"), Bytes::from_static(b"def")];
        assert_eq!(copy_range(&slices, 2, 2), "cd");
        assert_eq!(copy_range(&slices, 2, usize::MAX), "cdef");
        assert_eq!(copy_range(&slices, 9, 1), "");
    }

    #[test]
    fn a_damaged_marker_decides_nothing() {
        let abort = Marker {
            commits: false,
            coordinator_epoch: 0,
        };
        let abort = abort.batch((7, 0), 0).unwrap();
        // The outcome, the control flag, and the producer id.
        for (position, bit) in [(HEADER_BYTES + 8, 1), (22, 0x20), (50, 1)] {
            let mut damaged = abort.to_vec();
            damaged[position] ^= bit;
            let found = transactional_batches(&[damaged.into()]);
            assert!(
                matches!(found, Err(BatchError::Checksum { .. })),
                "{found:?}"
            );
        }
    }

    #[test]
    fn markers_are_found_wherever_the_slices_are_split() {
        let batch = |producer_id, commits| {
            let marker = Marker {
                commits,
                coordinator_epoch: 0,
            };
            marker.batch((producer_id, 0), 0).unwrap()
        };
        let log = [batch(7, true), batch(8, false)].concat();
        for length in 1..=log.len() {
            let slices: Vec<Bytes> = log.chunks(length).map(Bytes::copy_from_slice).collect();
            let found = transactional_batches(&slices).unwrap();
            let found: Vec<_> = found
                .iter()
                .map(|p| (p.producer_id, p.position, p.marker_commits))
                .collect();
            assert_eq!(found, [(7, 0, Some(true)), (8, Marker::BYTES, Some(false))]);
        }
    }
}
