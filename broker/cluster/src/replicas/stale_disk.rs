//! After a start, checks that this disk still has what it acknowledged, before it votes.
//!
//! The start counter reveals a stale copy of a disk only if the copy was made in an earlier run. So leaders
//! report to each connecting peer how far it had acknowledged their groups. A replica whose log ends earlier
//! receives entries like any other, and votes again once it has caught up to that position.
//!
//! Until every peer that is not dead has reported, this broker grants no vote, and requests none in partitions.
//! It waits at most [`REPORT_TIMEOUT`], because a silent peer may know nothing. A loss that no live broker
//! remembers goes unnoticed.

use super::heal;
use crate::data_dir::DataDir;
use logd_base::watch;
use logd_proto::rpc::v1 as rpc;
use logd_replication::peers::{FailureDetector, PeerState, PeerStates};
use logd_replication::raft::DiskId;
use logd_storage::{Disk, LogKey};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tracing::warn;

/// How long a start waits for what peers remember of it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether this disk may vote.
pub struct StaleDiskCheck {
    disk: Disk,
    data_dir: DataDir,
    since: Instant,
    peer_states: Mutex<Option<watch::Receiver<PeerStates>>>,
    reported: Mutex<BTreeSet<DiskId>>,
    done: AtomicBool,
}

impl std::fmt::Debug for StaleDiskCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("StaleDiskCheck").field(&self.done).finish()
    }
}

impl StaleDiskCheck {
    pub fn new(disk: Disk, data_dir: DataDir) -> Arc<Self> {
        Arc::new(Self {
            disk,
            data_dir,
            since: Instant::now(),
            peer_states: Mutex::default(),
            reported: Mutex::default(),
            done: AtomicBool::new(false),
        })
    }

    /// From here on it is known who the peers are.
    pub(crate) fn watch_peers(&self, detector: &FailureDetector) {
        *self.peer_states.lock() = Some(detector.subscribe());
    }

    /// Whether every peer that is not dead has reported, or the time is up.
    pub fn is_done(&self) -> bool {
        if self.done.load(Ordering::Acquire) {
            return true;
        }
        let reported = self.reported.lock();
        let waiting = match &*self.peer_states.lock() {
            None => true,
            Some(peer_states) => peer_states.borrow().iter().any(|(disk, peer_state)| {
                !matches!(peer_state, PeerState::Dead { .. }) && !reported.contains(disk)
            }),
        };
        let done = !waiting || self.since.elapsed() >= REPORT_TIMEOUT;
        if done {
            self.done.store(true, Ordering::Release);
        }
        done
    }

    /// Compares our logs with what a peer remembers. If a log is shorter, its replica votes only
    /// once it has reached the index that `raise_floor` is told. Blocks.
    pub(crate) fn check_report(
        &self,
        from: DiskId,
        report: &rpc::Acknowledged,
        raise_floor: impl Fn(LogKey, u64),
    ) {
        for group in &report.groups {
            if let Some(key) = key_of(group.group.as_ref()) {
                self.compare(key, group.index, &raise_floor);
            }
        }
        if report.complete {
            self.reported.lock().insert(from);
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
