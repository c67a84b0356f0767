//! The phase of the node, from starting to stopped. Only `node` writes it; probes read it.

use crate::cluster::StartStatus;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Starting,
    Recovering {
        done: usize,
        total: usize,
        bytes: u64,
    },
    Ready,
    Draining,
    Failed,
    /// The process only waits for its end.
    Decommissioned,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Phase::Starting => "starting",
            Phase::Recovering { .. } => "recovering",
            Phase::Ready => "ready",
            Phase::Draining => "draining",
            Phase::Failed => "failed",
            Phase::Decommissioned => "decommissioned",
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Phase::Recovering { done, total, bytes } => write!(
                f,
                "recovering {done}/{total} partitions, {} MiB replayed",
                bytes >> 20
            ),
            other => f.write_str(other.name()),
        }
    }
}

#[derive(Debug, Clone)]
pub struct Health {
    phase: Arc<Mutex<Phase>>,
    lagging_partitions: Arc<Mutex<Option<usize>>>,
    start_status: StartStatus,
    born: Instant,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            phase: Arc::new(Mutex::new(Phase::Starting)),
            lagging_partitions: Arc::default(),
            start_status: StartStatus::default(),
            born: Instant::now(),
        }
    }
}

impl Health {
    pub fn phase(&self) -> Phase {
        *self.phase.lock()
    }

    pub fn set(&self, phase: Phase) {
        *self.phase.lock() = phase;
    }

    /// The partitions whose ISR this broker has yet to join after its start; `None` until they are counted.
    pub fn lagging_partitions(&self) -> Option<usize> {
        *self.lagging_partitions.lock()
    }

    pub fn set_lagging_partitions(&self, count: usize) {
        *self.lagging_partitions.lock() = Some(count);
    }

    pub fn start_status(&self) -> &StartStatus {
        &self.start_status
    }

    pub fn uptime(&self) -> Duration {
        self.born.elapsed()
    }
}
