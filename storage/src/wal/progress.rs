//! How far the WAL is durable.

use super::WalPosition;
use crate::locks::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub(crate) struct WalProgress {
    position: Mutex<WalPosition>,
    durable_op: AtomicU64,
}

impl WalProgress {
    pub fn new(position: WalPosition, durable_op: u64) -> Self {
        let progress = Self::default();
        progress.advance(position, durable_op);
        progress
    }

    pub fn advance(&self, position: WalPosition, durable_op: u64) {
        *self.position.lock() = position;
        self.durable_op.store(durable_op, Ordering::Release);
    }

    /// Where the next group goes, as of the last one that is durable.
    pub fn position(&self) -> WalPosition {
        *self.position.lock()
    }

    /// Operations up to this number are durable.
    pub fn durable_op(&self) -> u64 {
        self.durable_op.load(Ordering::Acquire)
    }
}
