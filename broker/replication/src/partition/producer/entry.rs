//! What a partition remembers of one producer.

use std::collections::VecDeque;

/// Batches remembered per producer: what a client may have in flight (KIP-98).
pub const REMEMBERED_BATCHES: usize = 5;

pub(super) fn next_sequence(sequence: i32) -> i32 {
    if sequence == i32::MAX {
        0
    } else {
        sequence + 1
    }
}

/// Sequences wrap, so half of them precede any given one.
pub(super) fn precedes(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(other.wrapping_sub(sequence) & i32::MAX))
}

/// A committed batch, with what the response to a duplicate needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchMetadata {
    pub first: i32,
    pub last: i32,
    pub base_offset: i64,
    pub timestamp: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ProducerState {
    pub epoch: i16,
    /// When this replica applied the last batch or marker. Record timestamps are the client's, and may be anything.
    pub seen_ms: i64,
    /// The offset of that batch or marker. `None` if the producer was read from the fixed format, which lacks it.
    pub last_offset: Option<i64>,
    pub batches: VecDeque<BatchMetadata>,
}

impl ProducerState {
    pub fn push(&mut self, batch: BatchMetadata) {
        let batches = &mut self.batches;
        // The leader had expired the producer. Its earlier batches would make new ones look like duplicates.
        if batches
            .back()
            .is_some_and(|last| next_sequence(last.last) != batch.first)
        {
            batches.clear();
        }
        match batches.len() {
            // Short-lived producers write a single batch.
            0 => batches.reserve_exact(1),
            REMEMBERED_BATCHES => _ = batches.pop_front(),
            len => batches.reserve_exact(REMEMBERED_BATCHES - len),
        }
        batches.push_back(batch);
    }
}
