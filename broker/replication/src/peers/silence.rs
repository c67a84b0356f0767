//! The peers whose heartbeats have stopped, whether or not they still answer this broker's.

use super::Standings;
use super::hearing::{Hearing, SILENCE};
use super::link::Standing;
use crate::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How often heartbeats are checked. Their absence wakes nobody.
pub const HEARTBEAT_CHECK: Duration = Duration::from_millis(100);

/// How long a peer that still answers must be seen to send no heartbeat. After a pause of this process,
/// every peer seems silent for a moment.
const SILENCE_CONFIRMED: Duration = Duration::from_millis(600);

/// When each peer's heartbeat was first seen to be overdue.
#[derive(Debug, Default)]
pub struct SilentPeers(BTreeMap<DiskId, Instant>);

impl SilentPeers {
    /// Returns the peers whose silence is confirmed.
    pub fn update(&mut self, standings: &Standings, hearing: &Hearing) -> BTreeSet<DiskId> {
        // A peer whose disk hangs has already waited seconds before it fell silent. So the confirmation runs during its
        // lease, and not after it.
        let is_overdue = |disk: DiskId| match hearing.disk_is_slow(disk) {
            true => !hearing.pinged_within(disk, SILENCE - SILENCE_CONFIRMED),
            false => !hearing.hears(disk),
        };
        self.0
            .retain(|disk, _| standings.contains_key(disk) && is_overdue(*disk));
        let mut silent = BTreeSet::new();
        for (disk, standing) in standings.iter().filter(|(disk, _)| is_overdue(**disk)) {
            let since = self.0.entry(*disk).or_insert_with(Instant::now);
            let is_confirmed =
                matches!(standing, Standing::Dead { .. }) || since.elapsed() >= SILENCE_CONFIRMED;
            if is_confirmed && !hearing.hears(*disk) {
                silent.insert(*disk);
            }
        }
        silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time from a peer's last heartbeat to its confirmed silence, if this process pauses after that heartbeat.
    async fn detection_time(standing: Standing, disk_is_slow: bool, pause: Duration) -> Duration {
        let (hearing, standings) = (Hearing::default(), [(1, standing)].into());
        let (mut peers, began) = (SilentPeers::default(), Instant::now());
        hearing.heard(1, disk_is_slow, &[]);
        tokio::time::advance(pause).await;
        while peers.update(&standings, &hearing).is_empty() {
            tokio::time::advance(HEARTBEAT_CHECK).await;
        }
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn silence_needs_an_expired_lease_and_time_to_confirm_it() {
        let dead = Standing::Dead { why: String::new() };
        let (none, long) = (Duration::ZERO, SILENCE * 2);
        for (standing, disk_is_slow, pause, expected) in [
            (Standing::Unknown, false, none, SILENCE + SILENCE_CONFIRMED),
            (Standing::Unknown, true, none, SILENCE),
            (Standing::Unknown, true, long, long + SILENCE_CONFIRMED),
            (dead, true, none, SILENCE),
        ] {
            assert_eq!(
                detection_time(standing, disk_is_slow, pause).await,
                expected
            );
        }
    }
}
