//! A disk that has come back proves that it still has what it acknowledged, before it votes.
//!
//! The start counter tells an older copy of a disk only if it was taken in an earlier run. So
//! leaders tell each peer that connects how far it had acknowledged their groups. If a log ends
//! before that, the disk is an older copy. Such a replica is written to like any other, and votes
//! again when it is as far as it had been.
//! Invariant: until every peer that is there has said so, this broker gives no vote, and asks for
//! none in partitions. After [`PATIENCE`] it waits no longer: a silent peer may know nothing.
//! Not here: damaged files (`heal`), and what no live broker remembers.

use super::heal;
use crate::peers::{Peers, Standing, Standings};
use crate::raft::DiskId;
use logd_proto::rpc::v1 as rpc;
use logd_storage::{Disk, LogKey};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

/// How long a start waits for what peers remember of it.
const PATIENCE: Duration = Duration::from_secs(5);

/// Whether this disk may vote.
pub struct Vetting {
    disk: Disk,
    data_dir: PathBuf,
    since: Instant,
    standings: Mutex<Option<watch::Receiver<Standings>>>,
    heard: Mutex<BTreeSet<DiskId>>,
    done: AtomicBool,
}

impl std::fmt::Debug for Vetting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Vetting").field(&self.done).finish()
    }
}

impl Vetting {
    pub fn new(disk: Disk, data_dir: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            disk,
            data_dir,
            since: Instant::now(),
            standings: Mutex::default(),
            heard: Mutex::default(),
            done: AtomicBool::new(false),
        })
    }

    /// From here on it is known who the peers are.
    pub(in crate::cluster) fn among(&self, peers: &Peers) {
        *self.standings.lock() = Some(peers.standings());
    }

    /// True once every peer that is there has said what it remembers, or had the time to.
    pub fn is_done(&self) -> bool {
        if self.done.load(Ordering::Acquire) {
            return true;
        }
        let heard = self.heard.lock();
        let waiting = match &*self.standings.lock() {
            None => true,
            Some(standings) => standings.borrow().iter().any(|(disk, standing)| {
                !matches!(standing, Standing::Dead { .. }) && !heard.contains(disk)
            }),
        };
        let done = !waiting || self.since.elapsed() >= PATIENCE;
        if done {
            self.done.store(true, Ordering::Release);
        }
        done
    }

    /// Compares our logs with what a peer remembers. If a log is shorter, its replica votes only
    /// once it has reached the index that `raise_floor` is told. Blocks.
    pub(in crate::cluster) fn remembered(
        &self,
        from: DiskId,
        said: &rpc::Acknowledged,
        raise_floor: impl Fn(LogKey, u64),
    ) {
        for group in &said.groups {
            if let Some(key) = key_of(group.group.as_ref()) {
                self.compare(key, group.index, &raise_floor);
            }
        }
        if said.complete {
            self.heard.lock().insert(from);
        }
    }

    fn compare(&self, key: LogKey, acknowledged: u64, raise_floor: impl Fn(LogKey, u64)) {
        let last = self.disk.log(key).and_then(|log| log.bounds().last);
        let last = last.map_or(0, |id| id.index);
        if last >= acknowledged || self.done.load(Ordering::Acquire) {
            return;
        }
        warn!(log = %key, last, acknowledged, "this log lacks entries that it had acknowledged (an older copy of the disk?); the replica will not vote \
             until it has caught up");
        if let Err(error) = heal::set_floor(&self.data_dir, key, acknowledged) {
            warn!(%error, "cannot write the stale replica's marker file; the voting restriction will not survive a restart");
        }
        raise_floor(key, acknowledged);
    }
}

fn key_of(group: Option<&rpc::GroupId>) -> Option<LogKey> {
    let group = group?;
    Some(LogKey {
        topic: <[u8; 16]>::try_from(&group.topic_id[..]).ok()?,
        partition: group.partition,
    })
}
