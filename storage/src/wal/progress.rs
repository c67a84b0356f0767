//! How far the WAL is durable, and which format a recovery from it needs.

use super::Position;
use crate::locks::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub(crate) struct WalProgress {
    position: Mutex<Position>,
    durable_op: AtomicU64,
    /// The last group that needs format 2, if there is any, and the first one that a recovery would read.
    format_2_until: AtomicU64,
    replay_from: AtomicU64,
}

impl WalProgress {
    pub fn new(position: Position, durable_op: u64) -> Self {
        let progress = Self::default();
        progress.advance(position, durable_op);
        progress
    }

    pub fn advance(&self, position: Position, durable_op: u64) {
        *self.position.lock() = position;
        self.durable_op.store(durable_op, Ordering::Release);
    }

    /// Where the next group goes, as of the last one that is durable.
    pub fn position(&self) -> Position {
        *self.position.lock()
    }

    /// Operations up to this number are durable.
    pub fn durable_op(&self) -> u64 {
        self.durable_op.load(Ordering::Acquire)
    }

    pub fn note_format_2(&self, sequence: u64) {
        self.format_2_until.fetch_max(sequence, Ordering::AcqRel);
    }

    /// A recovery would begin with this group from now on.
    pub fn replays_from(&self, sequence: u64) {
        self.replay_from.store(sequence, Ordering::Release);
    }

    /// Whether an older build could recover what is there now.
    pub fn needs_format_2(&self) -> bool {
        let until = self.format_2_until.load(Ordering::Acquire);
        until > 0 && until >= self.replay_from.load(Ordering::Acquire)
    }
}
