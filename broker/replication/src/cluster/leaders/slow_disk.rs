//! A broker whose disk is slow, or has no room, leads nothing while others can.
//!
//! A slow leader delays all its partitions. A slow follower delays none, as the other replicas are
//! a majority. So leadership moves to where disks keep up, and the pings say which brokers should
//! not be given any.
//! Not here: a disk that hangs (`stalled_disk`), or has failed (the process ends).

use super::takeover::Neighbours;
use crate::partition::Registry;
use futures_util::StreamExt;
use logd_storage::Disk;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// A sync that takes this long is slow: a hundred times what disks that work take.
const SLOW: Duration = Duration::from_millis(200);

/// The disk is slow while at least `MANY` of its last `OF` syncs were slow.
const OF: usize = 8;
const MANY: usize = 5;

/// Older syncs do not count.
const REMEMBERED: Duration = Duration::from_secs(10);

/// How often leaderships are looked at while the disk is slow.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Partitions handed over at once; each waits for what is in flight on the slow disk.
const AT_ONCE: usize = 64;

/// The last syncs of this broker's disk.
#[derive(Debug, Default)]
pub struct Syncs {
    last: Mutex<VecDeque<(Instant, Duration)>>,
    stalled_at: Mutex<Option<Instant>>,
}

impl Syncs {
    /// A sync has ended. Called on the committer's thread: quick.
    pub fn took(&self, time: Duration) {
        let mut last = self.last.lock();
        if last.len() == OF {
            last.pop_front();
        }
        last.push_back((Instant::now(), time));
    }

    /// The mean duration of the recent syncs, if there were any.
    pub fn mean(&self) -> Option<Duration> {
        let last = self.last.lock();
        let recent = last.iter().filter(|(at, _)| at.elapsed() < REMEMBERED);
        let (sum, count) = recent.fold((Duration::ZERO, 0), |(sum, n), (_, t)| (sum + *t, n + 1));
        sum.checked_div(count)
    }

    /// A sync is overdue. That alone makes the disk slow for a while.
    pub(super) fn note_stall(&self) {
        *self.stalled_at.lock() = Some(Instant::now());
    }

    pub fn are_slow(&self) -> bool {
        if self
            .stalled_at
            .lock()
            .is_some_and(|at| at.elapsed() < REMEMBERED)
        {
            return true;
        }
        let last = self.last.lock();
        let recent = last.iter().filter(|(at, _)| at.elapsed() < REMEMBERED);
        recent.filter(|(_, time)| *time >= SLOW).count() >= MANY
    }
}

/// Hands over what this broker leads while its disk is slow or full and another's is not.
pub async fn avoid_slow_disk(
    neighbours: Arc<dyn Neighbours>,
    registry: Arc<Registry>,
    syncs: Arc<Syncs>,
    disk: Disk,
) {
    let (hearing, mut slow) = (neighbours.hearing(), false);
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let full = !disk.space().accepting;
        let was = std::mem::replace(&mut slow, full || syncs.are_slow());
        hearing.set_own_disk_slow(slow);
        match (was, slow) {
            (false, true) => warn!(
                full,
                slower_than_ms = SLOW.as_millis() as u64,
                "the disk is slow or full: transferring leadership to other brokers"
            ),
            (true, false) => info!("the disk is no longer slow or full"),
            _ => {}
        }
        if slow {
            let led: Vec<_> = registry
                .all()
                .into_iter()
                .filter(|p| p.outlook().leads && !p.is_alone())
                .collect();
            futures_util::stream::iter(led)
                .for_each_concurrent(AT_ONCE, |partition| {
                    let order = neighbours.preference(&partition);
                    async move {
                        // There may be no broker that can take over; the next round tries again.
                        let _ = partition
                            .hand_over_in_order(&order, |disk| hearing.may_lead(disk))
                            .await;
                    }
                })
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_slow_when_most_of_its_last_syncs_are_and_for_a_while() {
        let syncs = Syncs::default();
        for _ in 0..OF {
            syncs.took(Duration::from_millis(1));
        }
        for n in 1..=MANY {
            syncs.took(SLOW);
            assert_eq!(syncs.are_slow(), n >= MANY);
        }
        assert_eq!(syncs.mean(), Some(Duration::from_micros(125_375)));
        tokio::time::advance(REMEMBERED).await;
        assert_eq!(syncs.mean(), None);
        assert!(!syncs.are_slow());
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_sync_among_many_is_nothing() {
        let syncs = Syncs::default();
        for _ in 0..10 {
            syncs.took(SLOW);
            syncs.took(Duration::from_millis(1));
            assert!(!syncs.are_slow());
        }
    }
}
