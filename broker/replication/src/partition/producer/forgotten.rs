//! A bounded superset of the producer IDs whose state a replica has removed.
//!
//! Each broker allocates IDs from its own block, so a single watermark would cover the other brokers' new producers.

use bytes::{Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};

/// Part of the format. Beyond it, the narrowest gaps between ranges are closed.
const RANGES_MAX: usize = 256;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForgottenProducers {
    /// The first and the last ID of each range: ascending, disjoint and not negative.
    ranges: Box<[(i64, i64)]>,
}

impl ForgottenProducers {
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub fn contains(&self, id: i64) -> bool {
        let at = self.ranges.partition_point(|(_, last)| *last < id);
        self.ranges.get(at).is_some_and(|(first, _)| *first <= id)
    }

    pub(super) fn insert(&mut self, ids: &[i64]) {
        let new = ids.iter().filter(|id| **id >= 0 && !self.contains(**id));
        let mut ranges: Vec<_> = new.map(|id| (*id, *id)).collect();
        if ranges.is_empty() {
            return;
        }
        ranges.extend_from_slice(&self.ranges);
        ranges.sort_unstable();
        // Of equal gaps the earliest is closed first, because new producers have high IDs.
        let gap = |before: &(i64, i64), after: &(i64, i64)| (after.0 - before.1, after.0);
        let mut gaps: Vec<_> = ranges.windows(2).map(|r| gap(&r[0], &r[1])).collect();
        gaps.sort_unstable();
        let widest_closed = gaps.into_iter().nth_back(RANGES_MAX - 1);
        ranges.dedup_by(|after, before| {
            let closes = after.0 - before.1 <= 1 || Some(gap(before, after)) <= widest_closed;
            if closes {
                before.1 = after.1;
            }
            closes
        });
        self.ranges = ranges.as_slice().into();
    }

    /// Varints: the number of ranges, then each bound's distance from the one before it.
    pub fn encode(&self, out: &mut BytesMut) {
        encode_varint(self.ranges.len() as u64, out);
        let mut previous = 0;
        for &(first, last) in &self.ranges {
            encode_varint(first.abs_diff(previous), out);
            encode_varint(last.abs_diff(first), out);
            previous = last;
        }
    }

    /// `None` if the bytes end early, or a number is out of range.
    pub fn decode(bytes: &mut Bytes) -> Option<Self> {
        let count = decode_varint(bytes)
            .ok()
            .filter(|n| *n <= RANGES_MAX as u64)?;
        let mut bound = 0_i64;
        let mut next = || {
            bound = bound.checked_add_unsigned(decode_varint(bytes).ok()?)?;
            Some(bound)
        };
        let ranges = (0..count).map(|_| Some((next()?, next()?)));
        ranges.collect::<Option<_>>().map(|ranges| Self { ranges })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(forgotten: &ForgottenProducers) -> Bytes {
        let mut out = BytesMut::new();
        forgotten.encode(&mut out);
        out.freeze()
    }

    #[test]
    fn the_unused_ids_of_each_brokers_block_stay_outside() {
        let (mut forgotten, blocks) = (ForgottenProducers::default(), [0, 1_000, 2_000]);
        for used in (0..900).step_by(3) {
            forgotten.insert(&blocks.map(|block| block + used));
            assert!(
                !blocks
                    .iter()
                    .any(|block| forgotten.contains(block + used + 1))
            );
        }
        assert_eq!(forgotten.ranges.len(), RANGES_MAX);
    }

    /// `docs/sizing.md` states these figures.
    #[test]
    fn the_size_is_bounded_however_far_apart_the_ids_are() {
        let sizes = [1, 1_000, 1 << 49].map(|distance| {
            let mut forgotten = ForgottenProducers::default();
            let id = |n: i64| (1 << 46) + (n + n / 39 * i64::from(distance > 1)) * distance;
            forgotten.insert(&Vec::from_iter((0..10_000).map(id)));
            (size_of_val(&*forgotten.ranges), encoded(&forgotten).len())
        });
        assert_eq!(sizes, [(16, 10), (4_096, 1_286), (4_096, 4_097)]);
    }

    proptest! {
        #[test]
        fn no_id_is_lost_and_none_is_added_below_the_limit(
            groups in prop::collection::vec(prop::collection::vec(prop_oneof![0..2_000_i64, 0..=i64::MAX, Just(i64::MAX)], 0..200), 0..6),
        ) {
            let (mut forgotten, all) = (ForgottenProducers::default(), groups.concat());
            groups.iter().for_each(|ids| forgotten.insert(ids));
            prop_assert!(forgotten.ranges.len() <= RANGES_MAX);
            prop_assert!(all.iter().all(|id| forgotten.contains(*id)));
            let mut covered = forgotten.ranges.iter().flat_map(|(first, last)| *first..=*last);
            prop_assert!(all.len() > RANGES_MAX || covered.all(|id| all.contains(&id)));
            prop_assert_eq!(ForgottenProducers::decode(&mut encoded(&forgotten)), Some(forgotten));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Some(mut forgotten) = ForgottenProducers::decode(&mut bytes.into()) {
                forgotten.insert(&[0, i64::MAX]);
            }
        }
    }
}
