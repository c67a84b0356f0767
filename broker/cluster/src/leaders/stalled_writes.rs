//! Watches the partitions that have writes waiting: a leader that commits none gives way, whatever the cause.
//!
//! Only partitions with recent writes are visited, so idle ones cost nothing. The same partitions are passed on to the
//! periodic check of the ISR.

use super::manager::LeadershipManager;
use super::policy::stall::{STALL_CHECK_INTERVAL, WriteStallDetector};
use super::policy::transfer::TransferReason;
use std::sync::Arc;
use tokio::time::Instant;
use tracing::warn;

/// Runs until it is dropped.
pub async fn monitor_stalled_writes(leadership: Arc<LeadershipManager>) {
    let (me, detector) = (leadership.metadata.disk(), &leadership.detector);
    let registry = &leadership.registry;
    let mut stalls = WriteStallDetector::default();
    loop {
        if stalls.waiting().next().is_none() {
            registry.until_active().await;
        }
        tokio::time::sleep(STALL_CHECK_INTERVAL).await;
        let now = Instant::now();
        stalls.expire_resignations(now);
        let mut keys = registry.take_active();
        leadership.queue.record_writes(keys.iter().copied());
        keys.extend(stalls.waiting());
        for key in keys {
            let Some(partition) = registry.get(&key.0, key.1) else {
                stalls.forget(key);
                continue;
            };
            let successor = || {
                partition.successor(|disk| {
                    disk != me && TransferReason::Degraded.accepts(detector.health(disk))
                })
            };
            let progress = partition.writer().take_write_progress();
            let decision = stalls.observe(key, &progress, || successor().is_some(), now);
            partition.writer().set_stalled(decision.is_stalled);
            if decision.resign
                && let Some(successor) = successor()
            {
                warn!(
                    topic = partition.topic(),
                    partition = partition.index(),
                    "the leader commits nothing although its followers are healthy; it resigns"
                );
                partition.resign(successor);
                leadership.leaderless.report(&partition);
            }
            if decision.abort_writes {
                partition.writer().abort_writes();
            }
        }
    }
}
