//! Notices a disk that has stopped completing writes, and lets the other brokers replace this one.
//!
//! A leadership transfer is quickest, but a Raft group that waits for the disk cannot make one, and a follower has
//! nothing to transfer. So the broker also suspends its heartbeats, which starts the usual elections and failovers.

use super::slow_disk::Syncs;
use super::takeover::Neighbours;
use logd_storage::Disk;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// Time is counted in these intervals, so that a pause of the whole process is no stall.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// From here on, heartbeats report the disk as slow.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// From here on, the broker gives way. By then it knows whether the others' disks have stalled too.
const GIVE_WAY_AFTER: Duration = Duration::from_millis(2_500);

/// Runs until it is dropped. `on_suspend` is called when the heartbeats stop.
pub async fn watch_disk(
    neighbours: Arc<dyn Neighbours>,
    syncs: Arc<Syncs>,
    disk: Disk,
    on_suspend: impl Fn(),
) {
    let (hearing, standings) = (neighbours.hearing(), neighbours.standings());
    let (mut oldest, mut stalled_for) = (None, Duration::ZERO);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        hearing.note_running();
        let before = std::mem::replace(&mut oldest, disk.oldest_pending_write());
        if oldest.is_some() && oldest == before {
            stalled_for += CHECK_INTERVAL;
        } else if std::mem::take(&mut stalled_for) >= GIVE_WAY_AFTER {
            info!("the disk completes writes again");
        }
        hearing.set_own_disk_stalled(stalled_for >= REPORT_AFTER);
        if stalled_for < GIVE_WAY_AFTER {
            hearing.suspend_heartbeats(false);
            continue;
        }
        syncs.note_stall();
        // Without a healthy majority nobody could take over, and a slow cluster would become unavailable.
        let is_replaceable = {
            let peers = standings.borrow();
            let is_healthy = |disk: &&u64| hearing.hears(**disk) && !hearing.disk_is_slow(**disk);
            2 * peers.keys().filter(is_healthy).count() > peers.len() + 1
        };
        if stalled_for == GIVE_WAY_AFTER {
            warn!(
                ?stalled_for,
                is_replaceable, "the disk has stopped completing writes; check the device"
            );
        }
        if !hearing.suspend_heartbeats(is_replaceable) && is_replaceable {
            on_suspend();
        }
    }
}
