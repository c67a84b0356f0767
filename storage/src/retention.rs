//! Decides which segments of a log have expired, by age or size. Pure.
//!
//! The result is only a new start offset. The log's owner drops the segments, and may have to
//! consult other replicas first.

use crate::SegmentInfo;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetentionPolicy {
    pub max_bytes: Option<u64>,
    pub max_age_ms: Option<i64>,
}

/// The log's start offset after dropping the expired segments; `None` if none has expired. A
/// segment, even the active one, expires by age when its newest record is too old. It expires by
/// size only if the remaining segments still hold `max_bytes`.
pub fn expired(segments: &[SegmentInfo], policy: RetentionPolicy, now_ms: i64) -> Option<i64> {
    let by_age = segments.iter().take_while(|s| is_old(s, policy, now_ms));
    let by_size = count_over_size(segments, policy);
    let drop = by_age.count().max(by_size);
    drop.checked_sub(1).map(|last| segments[last].next_offset)
}

fn is_old(segment: &SegmentInfo, policy: RetentionPolicy, now_ms: i64) -> bool {
    // A segment of unknown age stays.
    policy.max_age_ms.is_some_and(|age| {
        segment.max_timestamp >= 0 && now_ms.saturating_sub(segment.max_timestamp) > age
    })
}

fn count_over_size(segments: &[SegmentInfo], policy: RetentionPolicy) -> usize {
    let Some(max_bytes) = policy.max_bytes else {
        return 0;
    };
    let mut left: u64 = segments.iter().map(|s| s.bytes).sum();
    segments
        .iter()
        .take_while(|s| {
            let expires = s.sealed && left.saturating_sub(s.bytes) >= max_bytes;
            left = left.saturating_sub(s.bytes);
            expires
        })
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EntryId;

    fn segment(from: i64, bytes: u64, max_timestamp: i64, sealed: bool) -> SegmentInfo {
        SegmentInfo {
            base_offset: from,
            last: EntryId {
                term: 1,
                index: from as u64 + 9,
            },
            next_offset: from + 10,
            bytes,
            max_timestamp,
            first_timestamp: max_timestamp,
            sealed,
            clean: false,
        }
    }

    fn three() -> Vec<SegmentInfo> {
        vec![
            segment(0, 100, 1_000, true),
            segment(10, 100, 2_000, true),
            segment(20, 50, 3_000, false),
        ]
    }

    fn age(ms: i64) -> RetentionPolicy {
        RetentionPolicy {
            max_age_ms: Some(ms),
            max_bytes: None,
        }
    }

    fn size(bytes: u64) -> RetentionPolicy {
        RetentionPolicy {
            max_age_ms: None,
            max_bytes: Some(bytes),
        }
    }

    #[test]
    fn without_a_policy_everything_stays() {
        assert_eq!(
            expired(&three(), RetentionPolicy::default(), i64::MAX),
            None
        );
        assert_eq!(expired(&[], age(0), 0), None);
    }

    #[test]
    fn what_is_older_than_the_age_goes_whole_segments_at_a_time() {
        assert_eq!(expired(&three(), age(1_000), 2_000), None);
        assert_eq!(expired(&three(), age(1_000), 2_001), Some(10));
        assert_eq!(expired(&three(), age(1_000), 9_000), Some(30));
    }

    #[test]
    fn a_younger_segment_in_front_protects_those_behind_it() {
        let mut segments = three();
        segments[0].max_timestamp = 8_500;
        assert_eq!(expired(&segments, age(1_000), 9_000), None);
    }

    #[test]
    fn a_segment_goes_by_size_only_if_enough_is_left() {
        assert_eq!(expired(&three(), size(250), 0), None);
        assert_eq!(expired(&three(), size(151), 0), None);
        assert_eq!(expired(&three(), size(150), 0), Some(10));
        assert_eq!(
            expired(&three(), size(0), 0),
            Some(20),
            "the growing one stays"
        );
    }

    #[test]
    fn a_segment_of_unknown_age_stays() {
        let segments = [segment(0, 1, -1, true)];
        assert_eq!(expired(&segments, age(1), i64::MAX), None);
    }
}
