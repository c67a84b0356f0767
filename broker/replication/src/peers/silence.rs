//! The peers whose heartbeats have stopped, whether or not they still answer this broker's.

use super::Standings;
use super::hearing::Hearing;
use super::link::Standing;
use crate::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How often heartbeats are checked. Their absence wakes nobody.
pub const HEARTBEAT_CHECK: Duration = Duration::from_millis(100);

/// How long a peer that still answers must have sent no heartbeat, beyond the lease. After a pause of this process,
/// every peer seems silent for a moment.
const SILENCE_CONFIRMED: Duration = Duration::from_millis(600);

/// When each peer was first seen to be silent.
#[derive(Debug, Default)]
pub struct SilentPeers(BTreeMap<DiskId, Instant>);

impl SilentPeers {
    /// Returns the peers whose silence is confirmed.
    pub fn update(&mut self, standings: &Standings, hearing: &Hearing) -> BTreeSet<DiskId> {
        self.0
            .retain(|disk, _| standings.contains_key(disk) && !hearing.hears(*disk));
        let mut silent = BTreeSet::new();
        for (disk, standing) in standings.iter().filter(|(d, _)| !hearing.hears(**d)) {
            let since = self.0.entry(*disk).or_insert_with(Instant::now);
            if matches!(standing, Standing::Dead { .. }) || since.elapsed() >= SILENCE_CONFIRMED {
                silent.insert(*disk);
            }
        }
        silent
    }
}
