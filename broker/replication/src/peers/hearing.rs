//! Who has been heard, and who has heard us, a moment ago.
//!
//! Two times are kept for each peer. *Heard* is when its last ping came: for [`SILENCE`] from then
//! on we vote for nobody against it. *Answered* is when we sent the last of our pings that it
//! answered: for [`SILENCE`] from then on it votes for nobody against us, as it got that ping later
//! than that. So a leader cannot have been replaced if a majority still answers it, without a lapse
//! since that majority last confirmed it.
//! All times are this machine's monotonic time, which runs on while the process is stopped.

use crate::raft::DiskId;
use parking_lot::RwLock;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A peer that has said nothing for this long counts as dead.
pub const SILENCE: Duration = Duration::from_millis(1_500);

/// A peer whose answer is late by no more than this is most often only busy.
const LATE: Duration = Duration::from_secs(1);

/// How many disks are kept of those that a peer says answer it.
const HEARD_MAX: usize = 1_024;

#[derive(Debug, Clone, Default)]
struct Times {
    heard: Option<Instant>,
    answered: Option<Instant>,
    /// Its last ping said that its disk is slow, or has no room.
    slow: bool,
    /// The disks that answer it, as its last ping said.
    hears: BTreeSet<DiskId>,
}

/// Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Hearing {
    peers: Arc<RwLock<HashMap<DiskId, Times>>>,
    own_disk_is_slow: Arc<AtomicBool>,
    own_disk_is_stalled: Arc<AtomicBool>,
    heartbeats_suspended: Arc<AtomicBool>,
    /// When this process was last seen running, and when it last resumed after a pause.
    running: Arc<RwLock<(Option<Instant>, Option<Instant>)>>,
    /// How often a peer did not hear us for so long that it may have voted for another leader.
    lapses: Arc<AtomicU64>,
}

impl Hearing {
    /// The peer's ping came.
    pub fn heard(&self, disk: DiskId, slow: bool, hears: &[DiskId]) {
        let mut peers = self.peers.write();
        let times = peers.entry(disk).or_default();
        times.heard = Some(Instant::now());
        times.slow = slow;
        let hears = hears.iter().take(HEARD_MAX);
        if !times.hears.iter().eq(hears.clone()) {
            times.hears = hears.copied().collect();
        }
    }

    /// A peer that we hear says that this disk answers it.
    pub fn is_heard_elsewhere(&self, disk: DiskId) -> bool {
        self.peer_that_hears(disk).is_some()
    }

    /// A peer whose heartbeats arrive, and list `disk` as reachable.
    pub fn peer_that_hears(&self, disk: DiskId) -> Option<DiskId> {
        let peers = self.peers.read();
        let mut others = peers.iter().filter(|(peer, _)| **peer != disk);
        let found = others.find(|(_, times)| recent(times.heard) && times.hears.contains(&disk));
        found.map(|(peer, _)| *peer)
    }

    /// What our own pings say of our disk.
    pub fn set_own_disk_slow(&self, slow: bool) {
        self.own_disk_is_slow.store(slow, Ordering::Release);
    }

    pub fn own_disk_is_slow(&self) -> bool {
        self.own_disk_is_slow.load(Ordering::Acquire) || self.own_disk_is_stalled()
    }

    pub fn set_own_disk_stalled(&self, stalled: bool) {
        self.own_disk_is_stalled.store(stalled, Ordering::Release);
    }

    /// This broker's disk has completed no write for seconds.
    pub fn own_disk_is_stalled(&self) -> bool {
        self.own_disk_is_stalled.load(Ordering::Acquire)
    }

    /// Without heartbeats this broker's leases expire, and its peers replace it. Returns the previous value.
    pub fn suspend_heartbeats(&self, suspended: bool) -> bool {
        self.heartbeats_suspended.swap(suspended, Ordering::AcqRel)
    }

    pub fn heartbeats_are_suspended(&self) -> bool {
        self.heartbeats_suspended.load(Ordering::Acquire)
    }

    /// Called several times a second, to tell pauses of this process.
    pub fn note_running(&self) {
        let (now, mut running) = (Instant::now(), self.running.write());
        if running
            .0
            .replace(now)
            .is_some_and(|seen| now - seen > SILENCE)
        {
            running.1 = Some(now);
        }
    }

    /// This process was paused until a moment ago, so it cannot tell yet who has been silent.
    pub fn has_just_resumed(&self) -> bool {
        let (seen, resumed) = *self.running.read();
        seen.is_some_and(|at| at.elapsed() > SILENCE)
            || resumed.is_some_and(|at| at.elapsed() < LATE)
    }

    /// A peer reported a slow disk and then fell silent, as one does whose disk hangs.
    pub fn disk_is_stalled(&self, disk: DiskId) -> bool {
        self.disk_is_slow(disk) && !self.hears(disk)
    }

    /// A peer's process was reachable once, and has not refused a connection since.
    pub fn may_be_running(&self, disk: DiskId) -> bool {
        self.peers.read().contains_key(&disk)
    }

    /// A peer's last ping said that its disk is slow, or has no room.
    pub fn disk_is_slow(&self, disk: DiskId) -> bool {
        self.peers.read().get(&disk).is_some_and(|t| t.slow)
    }

    /// We hear each other, and its disk keeps up: it may be given partitions to lead.
    pub fn may_lead(&self, disk: DiskId) -> bool {
        let slow = self.peers.read().get(&disk).is_none_or(|t| t.slow);
        !slow && self.hears(disk) && self.is_heard_by(disk)
    }

    /// The peer answered a ping that was sent then.
    pub fn answered(&self, disk: DiskId, sent: Instant) {
        let mut times = self.peers.write();
        let answered = &mut times.entry(disk).or_default().answered;
        if !recent(*answered) {
            // Counted before the answer: whoever sees that the peer hears us must see the lapse
            // too.
            self.lapses.fetch_add(1, Ordering::AcqRel);
        }
        *answered = (*answered).max(Some(sent));
    }

    /// Rises whenever a peer hears us again that may have voted for another leader meanwhile. What
    /// it confirmed before does not count any more.
    pub fn lapses(&self) -> u64 {
        self.lapses.load(Ordering::Acquire)
    }

    /// The peer's process has ended: nothing it said counts any more.
    pub fn gone(&self, disk: DiskId) {
        self.peers.write().remove(&disk);
    }

    /// We have heard it within `SILENCE`.
    pub fn hears(&self, disk: DiskId) -> bool {
        recent(self.peers.read().get(&disk).and_then(|t| t.heard))
    }

    /// Whether the peer's last ping arrived less than `age` ago.
    pub fn pinged_within(&self, disk: DiskId, age: Duration) -> bool {
        let pinged = self.peers.read().get(&disk).and_then(|t| t.heard);
        pinged.is_some_and(|at| at.elapsed() < age)
    }

    /// It has heard us within `SILENCE`, and we know.
    pub fn is_heard_by(&self, disk: DiskId) -> bool {
        recent(self.peers.read().get(&disk).and_then(|t| t.answered))
    }

    /// It has heard us within `SILENCE`, or is late with saying so.
    pub fn was_heard_lately_by(&self, disk: DiskId) -> bool {
        let answered = self.peers.read().get(&disk).and_then(|t| t.answered);
        answered.is_some_and(|at| at.elapsed() < SILENCE + LATE)
    }
}

fn recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < SILENCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_was_heard_counts_for_a_while() {
        let hearing = Hearing::default();
        assert!(!hearing.hears(1) && !hearing.is_heard_by(1));
        hearing.heard(1, true, &[]);
        assert!(hearing.disk_is_slow(1) && !hearing.disk_is_slow(2));
        hearing.heard(1, false, &[]);
        assert!(!hearing.disk_is_slow(1));
        tokio::time::advance(SILENCE / 2).await;
        hearing.answered(1, Instant::now());
        // An answer that comes late says nothing new.
        hearing.answered(1, Instant::now() - SILENCE);
        assert!(hearing.hears(1) && hearing.is_heard_by(1));
        tokio::time::advance(SILENCE / 2).await;
        assert!(!hearing.hears(1) && hearing.is_heard_by(1));
        assert_eq!(hearing.lapses(), 1, "it was never heard before");
        hearing.answered(1, Instant::now());
        assert_eq!(hearing.lapses(), 1);
        tokio::time::advance(SILENCE).await;
        assert!(!hearing.is_heard_by(1) && hearing.was_heard_lately_by(1));
        hearing.answered(1, Instant::now());
        assert_eq!(hearing.lapses(), 2);
        tokio::time::advance(SILENCE + LATE).await;
        assert!(!hearing.was_heard_lately_by(1));
        hearing.gone(1);
        assert!(!hearing.is_heard_by(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_peers_word_for_another_counts_as_long_as_the_peer_is_heard() {
        let hearing = Hearing::default();
        hearing.heard(1, false, &[1, 2]);
        assert!(hearing.is_heard_elsewhere(2));
        assert!(!hearing.is_heard_elsewhere(1), "its word for itself");
        hearing.heard(1, false, &[]);
        assert!(!hearing.is_heard_elsewhere(2));
        hearing.heard(1, false, &[2]);
        tokio::time::advance(SILENCE).await;
        assert!(!hearing.is_heard_elsewhere(2), "it has fallen silent");
    }
}
