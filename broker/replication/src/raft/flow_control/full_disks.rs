//! The peers that have rejected records because their disks are full. All groups of a broker share the table.

use crate::raft::types::DiskId;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A heartbeat that arrives this long after a rejection was sent after it.
const HEARTBEAT_DELAY_MAX: Duration = Duration::from_secs(2);

/// Heartbeats do not distinguish a full disk from a slow one, so an entry expires.
const EXPIRATION: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
pub(in crate::raft) struct FullDisks(Arc<RwLock<HashMap<DiskId, Instant>>>);

impl FullDisks {
    pub fn insert(&self, disk: DiskId) {
        self.0.write().insert(disk, Instant::now());
    }

    /// A heartbeat says that the disk is neither full nor slow.
    pub fn on_healthy(&self, disk: DiskId) {
        let is_outdated = |since: &Instant| since.elapsed() >= HEARTBEAT_DELAY_MAX;
        if self.0.read().get(&disk).is_some_and(is_outdated) {
            self.0.write().remove(&disk);
        }
    }

    pub fn contains(&self, disk: DiskId) -> bool {
        let full = self.0.read();
        full.get(&disk).is_some_and(|at| at.elapsed() < EXPIRATION)
    }

    pub fn is_empty(&self) -> bool {
        self.0.read().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disk_counts_as_full_until_a_later_heartbeat_says_otherwise() {
        let full = FullDisks::default();
        full.insert(7);
        full.on_healthy(7);
        assert!(full.contains(7) && !full.contains(8));
        tokio::time::advance(HEARTBEAT_DELAY_MAX).await;
        assert!(full.contains(7));
        full.on_healthy(7);
        assert!(!full.contains(7) && full.is_empty());
        full.insert(7);
        tokio::time::advance(EXPIRATION).await;
        assert!(!full.contains(7), "it may only be slow");
    }
}
