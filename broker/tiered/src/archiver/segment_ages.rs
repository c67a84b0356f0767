//! For local retention, a segment with a timestamp in the future ages from its upload. Pure.
//!
//! The upload time is in the catalog, so neither a restart nor a leader change resets the age.

use crate::format::Entry;
use logd_storage::SegmentInfo;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Default)]
pub struct SegmentAges {
    /// By the segment's end offset.
    uploaded_ms: BTreeMap<i64, i64>,
}

impl SegmentAges {
    /// The end offsets of the segments whose upload times must be looked up. `uploaded` are the offsets in both tiers.
    pub fn unknown(&self, segments: &[SegmentInfo], uploaded: Range<i64>, now_ms: i64) -> Vec<i64> {
        segments
            .iter()
            .filter(|segment| segment.max_timestamp > now_ms)
            .map(|segment| segment.next_offset)
            .filter(|end| uploaded.contains(&(end - 1)) && !self.uploaded_ms.contains_key(end))
            .collect()
    }

    /// Takes the times from consecutive data objects. The clock of their uploader may have been ahead too.
    pub fn record(&mut self, ends: &[i64], objects: &[Entry], now_ms: i64) {
        for end in ends {
            if let Some(object) = objects.iter().find(|object| object.records.end >= *end) {
                self.uploaded_ms
                    .insert(*end, object.uploaded_ms.min(now_ms));
            }
        }
    }

    /// Lowers timestamps to the known upload times, and forgets the segments that have grown or are gone.
    pub fn limit_timestamps(&mut self, segments: &mut [SegmentInfo]) {
        let known = std::mem::take(&mut self.uploaded_ms);
        for segment in segments {
            if let Some(&uploaded_ms) = known.get(&segment.next_offset) {
                segment.max_timestamp = segment.max_timestamp.min(uploaded_ms);
                self.uploaded_ms.insert(segment.next_offset, uploaded_ms);
            }
        }
    }
}
