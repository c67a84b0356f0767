//! When a leader that makes no progress gives way: for one partition's writes, and for a whole disk.
//!
//! Time is counted in checks, so a pause of the whole process is no stall.

use logd_proto::Uuid;
use logd_replication::partition::WriteProgress;
use logd_replication::peers::PeerHealth;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

pub const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long writes wait at a replica without a lease. A late heartbeat or a leadership transfer takes less.
const ABORT_AFTER: Duration = Duration::from_secs(1);

/// A leader that commits nothing for this long is stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(4);

/// A large batch extends the timeout by its duration at this rate.
const BYTES_PER_SECOND_MIN: f64 = 8e6;

/// A replica resigns at most once in this time. If all replicas are equally slow, one therefore stays the leader.
const RESIGN_INTERVAL: Duration = Duration::from_secs(60);

/// The partitions that a broker gives up at first. If its peers are as starved as it is, more elections only add load. The
/// number doubles with each `STALL_TIMEOUT` for which the stall lasts.
const FIRST_RESIGNATIONS_MAX: usize = 64;

/// How long a slow commit extends the timeout of this broker's partitions.
const SLOW_COMMIT_REMEMBERED: Duration = Duration::from_secs(30);

type Key = (Uuid, i32);

/// How long one partition has made no progress.
#[derive(Debug, Clone, Copy, Default)]
struct WriteWait {
    position: (u64, bool, i64),
    total: Duration,
    without_lease: Duration,
    /// The time for which a majority of other voters could have done the work.
    replaceable: Duration,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StallDecision {
    pub is_stalled: bool,
    pub abort_writes: bool,
    pub resign: bool,
}

/// Tracks the partitions whose writes are waiting.
#[derive(Debug, Default)]
pub struct WriteStallDetector {
    waits: BTreeMap<Key, WriteWait>,
    resigned_at: BTreeMap<Key, Instant>,
    /// The entries of `resigned_at` that are older than `STALL_TIMEOUT`.
    earlier_resignations: usize,
    slowest_commit: Option<(Duration, Instant)>,
}

impl WriteStallDetector {
    /// Called once per check for each partition that is active or waiting.
    pub fn observe(
        &mut self,
        key: Key,
        progress: &WriteProgress,
        is_replaceable: impl FnOnce() -> bool,
        now: Instant,
    ) -> StallDecision {
        let position = (progress.term, progress.serving, progress.high_watermark);
        let before = self.waits.remove(&key);
        if let Some(ended) = before
            .filter(|w| progress.leads && w.position != position && w.position.0 == position.0)
        {
            self.record_commit(ended.replaceable, now);
        }
        if !progress.is_waiting {
            return StallDecision::default();
        }
        let Some(mut wait) = before.filter(|wait| wait.position == position) else {
            let wait = WriteWait {
                position,
                ..WriteWait::default()
            };
            self.waits.insert(key, wait);
            return StallDecision::default();
        };
        let count = |time: Duration, holds: bool| (time + STALL_CHECK_INTERVAL) * u32::from(holds);
        wait.total += STALL_CHECK_INTERVAL;
        wait.without_lease = count(wait.without_lease, !progress.leads_majority);
        wait.replaceable = count(
            wait.replaceable,
            progress.leads_majority && is_replaceable(),
        );
        self.waits.insert(key, wait);
        let transfer =
            Duration::from_secs_f64(progress.next_batch_bytes as f64 / BYTES_PER_SECOND_MIN);
        let resign = wait.replaceable >= self.timeout(now) + transfer && self.may_resign(key, now);
        StallDecision {
            is_stalled: progress.leads && wait.total >= STALL_TIMEOUT + transfer,
            abort_writes: resign || wait.without_lease >= ABORT_AFTER,
            resign,
        }
    }

    /// The partitions whose writes were waiting at the last check.
    pub fn waiting(&self) -> impl Iterator<Item = &Key> {
        self.waits.keys()
    }

    pub fn forget(&mut self, key: Key) {
        self.waits.remove(&key);
    }

    /// Called at the start of each check.
    pub fn expire_resignations(&mut self, now: Instant) {
        self.resigned_at.retain(|_, at| now - *at < RESIGN_INTERVAL);
        let times = self.resigned_at.values();
        self.earlier_resignations = times.filter(|at| now - **at >= STALL_TIMEOUT).count();
    }

    fn record_commit(&mut self, took: Duration, now: Instant) {
        let slowest = self.slowest(now);
        if took > Duration::ZERO && took >= slowest / 2 {
            self.slowest_commit = Some((took.max(slowest), now));
        }
    }

    fn slowest(&self, now: Instant) -> Duration {
        let recent = self
            .slowest_commit
            .filter(|(_, at)| now - *at < SLOW_COMMIT_REMEMBERED);
        recent.map_or(Duration::ZERO, |(took, _)| took)
    }

    /// A broker whose commits are slow, but do end, keeps its leaderships.
    fn timeout(&self, now: Instant) -> Duration {
        STALL_TIMEOUT.max(2 * self.slowest(now))
    }

    fn may_resign(&mut self, key: Key, now: Instant) -> bool {
        let last = self.resigned_at.get(&key);
        let recent = self.resigned_at.len() - self.earlier_resignations;
        let may = last.is_none_or(|at| now - *at >= RESIGN_INTERVAL)
            && recent < FIRST_RESIGNATIONS_MAX + self.earlier_resignations;
        if may {
            self.resigned_at.insert(key, now);
        }
        may
    }
}

/// From here on, heartbeats report the disk as slow.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// From here on, the broker gives way. By then it knows whether the others' disks have stalled too.
const GIVE_WAY_AFTER: Duration = Duration::from_millis(2_500);

/// For how long a disk's oldest pending write has been the same.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskStall(pub Duration);

impl DiskStall {
    /// The stall after one more check.
    pub fn next(self, is_same_write_pending: bool) -> Self {
        Self((self.0 + STALL_CHECK_INTERVAL) * u32::from(is_same_write_pending))
    }

    pub fn is_reported(self) -> bool {
        self.0 >= REPORT_AFTER
    }

    pub fn should_give_way(self) -> bool {
        self.0 >= GIVE_WAY_AFTER
    }
}

/// Whether a broker's healthy peers are a majority of the cluster. Otherwise nobody could take over, and giving way
/// would make a slow cluster unavailable.
pub fn has_healthy_majority(peers: &[PeerHealth]) -> bool {
    let healthy = peers
        .iter()
        .filter(|p| p.sends_heartbeats && !p.disk_is_slow);
    2 * healthy.count() > peers.len() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const STUCK: WriteProgress = WriteProgress {
        term: 3,
        serving: true,
        high_watermark: 10,
        is_waiting: true,
        leads: true,
        leads_majority: true,
        next_batch_bytes: 0,
    };

    struct DetectorWithClock(WriteStallDetector, Instant);

    impl DetectorWithClock {
        fn new() -> Self {
            Self(WriteStallDetector::default(), Instant::now())
        }

        /// The time in ms until a decision `matches`, within `limit_ms`.
        fn until(
            &mut self,
            (progress, is_replaceable): (WriteProgress, bool),
            limit_ms: u64,
            matches: impl Fn(StallDecision) -> bool,
        ) -> Option<u64> {
            (0..=limit_ms).step_by(250).find(|_| {
                self.1 += STALL_CHECK_INTERVAL;
                matches(
                    self.0
                        .observe((Uuid::ZERO, 0), &progress, || is_replaceable, self.1),
                )
            })
        }

        fn until_resigned(&mut self, progress: WriteProgress, limit_ms: u64) -> Option<u64> {
            self.until((progress, true), limit_ms, |decision| decision.resign)
        }
    }

    #[tokio::test]
    async fn a_stalled_leader_resigns_once_a_minute_and_only_if_others_can_take_over() {
        let mut detector = DetectorWithClock::new();
        assert_eq!(
            detector.until((STUCK, false), 9_000, |v| v.is_stalled),
            Some(4_000)
        );
        assert_eq!(
            detector.until((STUCK, false), 9_000, |v| v.resign || v.abort_writes),
            None
        );
        assert_eq!(detector.until_resigned(STUCK, 9_000), Some(3_750));
        let reelected = WriteProgress { term: 5, ..STUCK };
        assert_eq!(detector.until_resigned(reelected, 99_000), Some(59_750));
    }

    #[test]
    fn a_broker_whose_partitions_all_stall_gives_them_up_in_doubling_batches() {
        let (mut detector, mut now) = (WriteStallDetector::default(), Instant::now());
        let (mut led, mut batches) = (Vec::from_iter(0..2_000), Vec::new());
        for elapsed_ms in (0..30_000).step_by(250) {
            let before = led.len();
            detector.expire_resignations(now);
            led.retain(|index| {
                let decision = detector.observe((Uuid::ZERO, *index), &STUCK, || true, now);
                !decision.resign
            });
            if led.len() < before {
                batches.push((elapsed_ms / 1_000, before - led.len()));
            }
            now += STALL_CHECK_INTERVAL;
        }
        assert_eq!(
            batches,
            [
                (4, 64),
                (8, 128),
                (12, 256),
                (16, 512),
                (20, 1_024),
                (24, 16)
            ]
        );
    }

    #[tokio::test]
    async fn slow_commits_and_large_batches_extend_the_timeout() {
        let mut detector = DetectorWithClock::new();
        for (high_watermark, took_ms) in [(1, 3_000), (2, 5_000), (3, 9_000)] {
            let slow = WriteProgress {
                high_watermark,
                ..STUCK
            };
            assert_eq!(detector.until_resigned(slow, took_ms), None);
        }
        assert_eq!(detector.until_resigned(STUCK, 99_000), Some(18_000));
        let large = WriteProgress {
            next_batch_bytes: 80_000_000,
            ..STUCK
        };
        assert_eq!(
            DetectorWithClock::new().until_resigned(large, 99_000),
            Some(14_000)
        );
    }

    #[tokio::test]
    async fn a_leader_without_a_majority_aborts_its_writes_and_stays_when_that_returns() {
        let mut detector = DetectorWithClock::new();
        let isolated = WriteProgress {
            leads_majority: false,
            ..STUCK
        };
        assert_eq!(
            detector.until((isolated, true), 9_000, |v| v.abort_writes),
            Some(1_000)
        );
        assert_eq!(detector.until_resigned(isolated, 30_000), None);
        assert_eq!(detector.until_resigned(STUCK, 3_000), None);
    }

    #[test]
    fn a_stalled_disk_is_reported_first_and_gives_way_only_to_a_healthy_majority() {
        let after = |checks| (0..checks).fold(DiskStall::default(), |stall, _| stall.next(true));
        assert_eq!((0..20).find(|n| after(*n).is_reported()), Some(8));
        assert_eq!((0..20).find(|n| after(*n).should_give_way()), Some(10));
        assert!(!after(20).next(false).is_reported());

        let [healthy, slow] = [false, true].map(|disk_is_slow| PeerHealth {
            is_stopping: false,
            sends_heartbeats: true,
            grants_lease: false,
            disk_is_slow,
        });
        assert!(has_healthy_majority(&[healthy, healthy]));
        assert!(!has_healthy_majority(&[healthy]));
        assert!(!has_healthy_majority(&[healthy, slow]));
        assert!(!has_healthy_majority(&[healthy, PeerHealth::default()]));
    }
}
