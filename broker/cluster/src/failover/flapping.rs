//! Delays the promotion of a broker that keeps causing two-replica failovers. Pure.
//!
//! Each failover stops writes until the failure is detected. A learner receives all records too, but stops nothing
//! when it fails.

use logd_replication::raft::DiskId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Failovers this close together belong to one outage.
const SAME_OUTAGE: Duration = Duration::from_secs(1);

/// A broker that causes no failover for this long starts afresh.
const FORGET_AFTER: Duration = Duration::from_secs(300);

/// So many outages in a row cost no delay, which covers rolling restarts.
const FREE_OUTAGES: u32 = 2;

const DELAY_MIN: Duration = Duration::from_secs(4);
const DELAY_MAX: Duration = Duration::from_secs(60);

/// The number of recent outages of each disk, and the time of the last.
#[derive(Debug, Default)]
pub(crate) struct FlapHistory(BTreeMap<DiskId, (u32, Instant)>);

impl FlapHistory {
    pub fn record(&mut self, disk: DiskId, now: Instant) {
        self.0.retain(|_, (_, last)| now - *last < FORGET_AFTER);
        let (outages, last) = self.0.entry(disk).or_insert((1, now));
        *outages += u32::from(now - *last >= SAME_OUTAGE);
        *last = now;
    }

    pub fn may_promote(&self, disk: DiskId, now: Instant) -> bool {
        self.0.get(&disk).is_none_or(|(outages, last)| {
            outages
                .checked_sub(FREE_OUTAGES + 1)
                .is_none_or(|excess| now - *last >= DELAY_MAX.min(DELAY_MIN * (1 << excess.min(8))))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_from_the_third_outage_and_is_forgotten() {
        let (mut history, mut now) = (FlapHistory::default(), Instant::now());
        let mut delays = Vec::new();
        for pause in [5, 5, 5, 5, 5, 5, 5, 5, 400] {
            now += Duration::from_secs(pause);
            history.record(7, now);
            history.record(7, now);
            delays.extend((0..).find(|s| history.may_promote(7, now + Duration::from_secs(*s))));
            assert!(history.may_promote(8, now));
        }
        assert_eq!(delays, [0, 0, 4, 8, 16, 32, 60, 60, 0]);
    }
}
