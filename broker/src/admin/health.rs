//! The phase of the node, from starting to stopped. Only `node` writes it; probes read it.

use crate::cluster::StartStatus;
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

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
    has_stale_metadata: Arc<OnceLock<watch::Receiver<bool>>>,
    start_status: StartStatus,
    born: Instant,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            phase: Arc::new(Mutex::new(Phase::Starting)),
            lagging_partitions: Arc::default(),
            has_stale_metadata: Arc::default(),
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

    pub fn watch_stale_metadata(&self, is_stale: watch::Receiver<bool>) {
        self.has_stale_metadata.get_or_init(|| is_stale);
    }

    /// Whether the ports for clients are closed until the metadata is current again.
    pub fn has_stale_metadata(&self) -> bool {
        self.has_stale_metadata
            .get()
            .is_some_and(|is_stale| *is_stale.borrow())
    }

    pub fn start_status(&self) -> &StartStatus {
        &self.start_status
    }

    pub fn uptime(&self) -> Duration {
        self.born.elapsed()
    }
}
