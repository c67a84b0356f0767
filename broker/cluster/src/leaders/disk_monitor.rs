//! Moves leadership away from a disk that is slow, full or stalled. A disk that fails ends the process instead.
//!
//! A slow leader delays all its partitions, whereas a slow follower delays none, because the other replicas are
//! a majority. So the broker transfers its leaderships, and its heartbeats tell the others to give it none.
//!
//! A Raft group that waits for a stalled disk cannot make a transfer, and a follower has nothing to transfer.
//! Such a broker also suspends its heartbeats, which starts the usual elections and failovers.

use super::manager::LeadershipManager;
use super::policy::stall::{DiskStall, STALL_CHECK_INTERVAL, has_healthy_majority};
use super::policy::transfer::TransferReason;
use logd_storage::Disk;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// A sync that takes this long is slow: a hundred times what disks that work take.
const SLOW_SYNC: Duration = Duration::from_millis(200);

/// The disk is slow while at least `SLOW_SYNCS_MIN` of its last `WINDOW_SYNCS` syncs were slow.
const WINDOW_SYNCS: usize = 8;
const SLOW_SYNCS_MIN: usize = 5;

/// Older syncs do not count.
const WINDOW_AGE_MAX: Duration = Duration::from_secs(10);

const SLOW_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The last syncs of this broker's disk.
#[derive(Debug, Default)]
pub struct SyncLatencies {
    last: Mutex<VecDeque<(Instant, Duration)>>,
    stalled_at: Mutex<Option<Instant>>,
}

impl SyncLatencies {
    /// Records a completed sync. It runs on the committer's thread, so it must be quick.
    pub fn record(&self, time: Duration) {
        let mut last = self.last.lock();
        if last.len() == WINDOW_SYNCS {
            last.pop_front();
        }
        last.push_back((Instant::now(), time));
    }

    /// The mean duration of the recent syncs, if there were any.
    pub fn mean(&self) -> Option<Duration> {
        let last = self.last.lock();
        let recent = last.iter().filter(|(at, _)| at.elapsed() < WINDOW_AGE_MAX);
        let (sum, count) = recent.fold((Duration::ZERO, 0), |(sum, n), (_, t)| (sum + *t, n + 1));
        sum.checked_div(count)
    }

    /// A sync is overdue. That alone makes the disk slow for a while.
    fn record_stall(&self) {
        *self.stalled_at.lock() = Some(Instant::now());
    }

    pub fn are_slow(&self) -> bool {
        if self
            .stalled_at
            .lock()
            .is_some_and(|at| at.elapsed() < WINDOW_AGE_MAX)
        {
            return true;
        }
        let last = self.last.lock();
        let recent = last.iter().filter(|(at, _)| at.elapsed() < WINDOW_AGE_MAX);
        recent.filter(|(_, time)| *time >= SLOW_SYNC).count() >= SLOW_SYNCS_MIN
    }
}

/// Tells the peers and the replica controller whether this broker's disk is slow or full.
pub async fn monitor_slow_disk(
    leadership: Arc<LeadershipManager>,
    syncs: Arc<SyncLatencies>,
    disk: Disk,
) {
    let (detector, is_degraded) = (&leadership.detector, &leadership.disk_is_degraded);
    loop {
        tokio::time::sleep(SLOW_CHECK_INTERVAL).await;
        let full = !disk.space().accepting;
        let slow = full || syncs.are_slow();
        detector.set_own_disk_slow(slow);
        let has_changed = is_degraded.swap(slow, Ordering::Relaxed) != slow;
        if has_changed {
            leadership.queue.request_scan();
        }
        match (has_changed, slow) {
            (true, true) => warn!(
                full,
                slower_than_ms = SLOW_SYNC.as_millis() as u64,
                "the disk is slow or full: transferring leadership to other brokers"
            ),
            (true, false) => info!("the disk is no longer slow or full"),
            _ => {}
        }
    }
}

/// Runs until it is dropped.
pub async fn monitor_stalled_disk(
    leadership: Arc<LeadershipManager>,
    syncs: Arc<SyncLatencies>,
    disk: Disk,
) {
    let detector = &leadership.detector;
    let (mut oldest, mut stall) = (None, DiskStall::default());
    loop {
        tokio::time::sleep(STALL_CHECK_INTERVAL).await;
        detector.note_running();
        let before = std::mem::replace(&mut oldest, disk.oldest_pending_write());
        let gave_way = stall.should_give_way();
        stall = stall.next(oldest.is_some() && oldest == before);
        if gave_way && !stall.should_give_way() {
            info!("the disk completes writes again");
        }
        detector.set_own_disk_stalled(stall.is_reported());
        if !stall.should_give_way() {
            detector.suspend_heartbeats(false);
            continue;
        }
        syncs.record_stall();
        let peers: Vec<_> = detector
            .states()
            .keys()
            .map(|d| detector.health(*d))
            .collect();
        let is_replaceable = has_healthy_majority(&peers);
        if !gave_way {
            warn!(
                stalled_for = ?stall.0,
                is_replaceable, "the disk has stopped completing writes; check the device"
            );
        }
        if !detector.suspend_heartbeats(is_replaceable) && is_replaceable {
            let leadership = leadership.clone();
            // It fails at once on a broker that is not the controller.
            tokio::spawn(async move {
                let reason = TransferReason::StalledDisk;
                leadership.transfer_controller(reason, |_| true).await
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_slow_when_most_of_its_last_syncs_are_and_for_a_while() {
        let syncs = SyncLatencies::default();
        for _ in 0..WINDOW_SYNCS {
            syncs.record(Duration::from_millis(1));
        }
        for n in 1..=SLOW_SYNCS_MIN {
            syncs.record(SLOW_SYNC);
            assert_eq!(syncs.are_slow(), n >= SLOW_SYNCS_MIN);
        }
        assert_eq!(syncs.mean(), Some(Duration::from_micros(125_375)));
        tokio::time::advance(WINDOW_AGE_MAX).await;
        assert_eq!(syncs.mean(), None);
        assert!(!syncs.are_slow());
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_sync_among_many_is_nothing() {
        let syncs = SyncLatencies::default();
        for _ in 0..10 {
            syncs.record(SLOW_SYNC);
            syncs.record(Duration::from_millis(1));
            assert!(!syncs.are_slow());
        }
    }
}
