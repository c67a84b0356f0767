//! The fetch position and the buffered records of one assigned partition.

use std::collections::VecDeque;

use logd_proto::Uuid;
use tokio::time::Instant;

use super::fetch::Taken;
use super::options::StartAt;
use crate::offsets::OffsetAt;
use crate::record::ConsumedRecord;
use crate::telemetry::PartitionMetrics;

/// A partition is not fetched while it holds records of this many responses.
const BUFFERED_FETCHES_MAX: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchPosition {
    At(i64),
    /// Needs a ListOffsets request.
    Unresolved(OffsetAt),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    pub failing_since: Instant,
    pub failures: u32,
    pub until: Instant,
}

#[derive(Debug)]
pub(super) struct PartitionState {
    /// Changes with every seek, so that responses to earlier requests are ignored.
    pub epoch: u64,
    /// The topic that the offsets belong to, at the latest from the first successful fetch on.
    pub topic_id: Option<Uuid>,
    /// Runs ahead of the records that were returned.
    pub fetch_position: FetchPosition,
    /// The first offset, once it is known.
    pub start: Option<i64>,
    /// The offset after the last returned record.
    pub delivered: Option<i64>,
    pub high_watermark: Option<i64>,
    pub is_paused: bool,
    pub backoff: Option<Backoff>,
    /// The follower to fetch from, and when to ask the leader again.
    pub preferred_replica: Option<(i32, Instant)>,
    /// The records of each response, with the offset that follows them and any transaction markers.
    buffered: VecDeque<(VecDeque<ConsumedRecord>, i64)>,
    metrics: PartitionMetrics,
}

impl PartitionState {
    pub fn new(epoch: u64, start: StartAt, metrics: PartitionMetrics) -> PartitionState {
        let (fetch_position, start) = match start {
            StartAt::Offset(offset) => (FetchPosition::At(offset), Some(offset)),
            StartAt::Start => (FetchPosition::Unresolved(OffsetAt::Start), None),
            StartAt::End => (FetchPosition::Unresolved(OffsetAt::End), None),
            StartAt::Timestamp(at) => (FetchPosition::Unresolved(OffsetAt::Timestamp(at)), None),
        };
        PartitionState {
            epoch,
            topic_id: None,
            fetch_position,
            start,
            delivered: None,
            high_watermark: None,
            is_paused: false,
            backoff: None,
            preferred_replica: None,
            buffered: VecDeque::new(),
            metrics,
        }
    }

    pub fn position(&self) -> Option<i64> {
        self.delivered.or(self.start)
    }

    pub fn has_records(&self) -> bool {
        !self.buffered.is_empty()
    }

    pub fn is_held_back(&self) -> bool {
        self.is_paused || self.buffered.len() >= BUFFERED_FETCHES_MAX
    }

    pub fn on_fetched(&mut self, from: i64, taken: Taken) {
        self.fetch_position = FetchPosition::At(taken.next_offset);
        self.high_watermark = Some(taken.high_watermark);
        if taken.next_offset > from {
            self.buffered
                .push_back((taken.records.into(), taken.next_offset));
        }
        self.report_lag();
    }

    /// The position must not pass buffered records, so it moves when they have been returned.
    pub fn on_resolved(&mut self, offset: i64) {
        self.fetch_position = FetchPosition::At(offset);
        match self.buffered.back_mut() {
            Some((_, next_offset)) => *next_offset = offset,
            None => (self.start, self.delivered) = (Some(offset), None),
        }
    }

    /// Removes up to `limit` buffered records. The result is empty if the response had only markers.
    pub fn take(&mut self, limit: usize) -> Vec<ConsumedRecord> {
        let Some((mut records, next_offset)) = self.buffered.pop_front() else {
            return Vec::new();
        };
        self.delivered = Some(records.get(limit).map_or(next_offset, |next| next.offset));
        let taken: Vec<_> = match records.len() > limit {
            true => {
                let taken = records.drain(..limit).collect();
                self.buffered.push_front((records, next_offset));
                taken
            }
            false => records.into(),
        };
        self.metrics.consumed.increment(taken.len() as u64);
        self.report_lag();
        taken
    }

    fn report_lag(&self) {
        if let (Some(end), Some(position)) = (self.high_watermark, self.position()) {
            self.metrics
                .lag
                .set(end.saturating_sub(position).max(0) as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fetched(offsets: std::ops::Range<i64>, next_offset: i64) -> PartitionState {
        let metrics = PartitionMetrics::new(&"c".into(), &"t".into(), 0);
        let mut state = PartitionState::new(0, StartAt::Offset(offsets.start), metrics);
        let records = offsets
            .clone()
            .map(crate::consumer::tests::record)
            .collect();
        state.on_fetched(
            offsets.start,
            Taken {
                records,
                next_offset,
                ..Taken::default()
            },
        );
        state
    }

    #[test]
    fn the_position_follows_the_returned_records_and_then_passes_markers() {
        let mut state = fetched(5..8, 9);
        assert_eq!((state.take(2).len(), state.position()), (2, Some(7)));
        assert_eq!((state.take(2).len(), state.position()), (1, Some(9)));
        assert!(!state.has_records());
    }

    #[test]
    fn a_reset_does_not_move_the_position_past_buffered_records() {
        let mut state = fetched(5..8, 8);
        state.on_resolved(100);
        assert_eq!(state.position(), Some(5));
        assert_eq!((state.take(9).len(), state.position()), (3, Some(100)));
    }
}
