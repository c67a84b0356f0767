//! The committer and the copier of a disk, and waiting for their progress.

use crate::bypass::backlog::LastOperation;
use crate::commit::Committer;
use crate::copier::Copier;
use crate::engine::{Engine, WaitError};
use crate::health::DiskWorker;
use crate::wal::active::ActiveWalRecorder;
use crate::wal::writer::WalWriter;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) struct Workers {
    pub engine: Arc<Engine>,
    pub committer: Mutex<Committer>,
    pub copier: Mutex<Copier>,
}

impl Workers {
    /// `sequence` is the number of the next WAL group.
    pub fn new(engine: Arc<Engine>, recorder: ActiveWalRecorder, sequence: u64) -> Self {
        let wal = WalWriter::new(engine.wal_files.folder.clone(), recorder, sequence);
        Self {
            committer: Mutex::new(Committer::new(wal, &engine.options)),
            copier: Mutex::default(),
            engine,
        }
    }

    /// Commits one group and runs one round of copies. Returns whether either made progress.
    pub fn pump_once(&self) -> bool {
        let committed = self.committer.lock().step(&self.engine);
        let copied = self.copier.lock().step(&self.engine);
        committed.made_progress() || copied.made_progress()
    }

    /// Waits until operations up to this number are durable.
    pub fn wait_durable(&self, op: u64) -> Result<(), WaitError> {
        let engine = &self.engine;
        let is_durable = || engine.wal.durable_op() >= op;
        engine.wait_until(is_durable, DiskWorker::Committer, || self.pump_once())
    }

    /// Waits until an operation in a backlog has entered the commit queue, and returns its number.
    pub fn wait_numbered(&self, op: &LastOperation) -> Result<u64, WaitError> {
        let engine = &self.engine;
        let is_numbered = || op.get().is_some();
        engine.wait_until(is_numbered, DiskWorker::Committer, || self.pump_once())?;
        op.get().copied().ok_or(WaitError::Closed)
    }

    /// Waits until the copier has reached a barrier in its queue.
    pub fn wait_copied(&self, barrier: &AtomicBool) -> Result<(), WaitError> {
        let engine = &self.engine;
        let is_reached = || barrier.load(Ordering::Acquire);
        engine.wait_until(is_reached, DiskWorker::Copier, || self.pump_once())
    }
}
