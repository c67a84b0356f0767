//! Asks leaders for the commit index of followers that have records above their high watermark, and make no progress.
//!
//! A follower restarts with the commit index of its last checkpoint, and an idle leader sends nothing. The follower would
//! hide the later records from the consumers in its rack until the next write.

use super::election::send_heartbeats;
use super::group_id::{GROUPS_PER_MESSAGE_MAX, PartitionKey, find_replica, group_id, key_of};
use super::manager::LeadershipManager;
use logd_proto::rpc::peer::{CommitIndexRequest, GroupId};
use logd_replication::partition::Partition;
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Finds those followers in the replica controller's periodic scans.
#[derive(Default)]
pub(crate) struct StuckFollowers {
    /// The high watermarks of the replicas that have later records, in the previous scan and in this one.
    previous: HashMap<PartitionKey, i64>,
    current: HashMap<PartitionKey, i64>,
    by_leader: BTreeMap<DiskId, Vec<GroupId>>,
}

impl StuckFollowers {
    pub fn visit(&mut self, partition: &Partition) {
        let (key, offsets) = (key_of(partition), partition.offsets());
        if offsets.high_watermark == offsets.log_end {
            return;
        }
        self.current.insert(key, offsets.high_watermark);
        let own = partition.election_state();
        let is_stuck = own.fresh || self.previous.get(&key) == Some(&offsets.high_watermark);
        if let Some(leader) = own.leader.filter(|_| is_stuck) {
            let groups = self.by_leader.entry(leader).or_default();
            groups.push(group_id(partition));
        }
    }

    /// Ends a scan. The next one repeats a request that fails.
    pub fn send_requests(&mut self, leadership: &LeadershipManager) {
        self.previous = std::mem::take(&mut self.current);
        let by_leader = std::mem::take(&mut self.by_leader).into_iter();
        for (leader, groups) in by_leader.filter(|(disk, _)| leadership.detector.is_alive(*disk)) {
            for groups in groups.chunks(GROUPS_PER_MESSAGE_MAX).map(Vec::from) {
                let (peers, disk) = (leadership.peers.clone(), leadership.metadata.disk());
                let request = CommitIndexRequest { disk, groups };
                tokio::spawn(async move { peers.call(leader, request, REQUEST_TIMEOUT).await });
            }
        }
    }
}

impl LeadershipManager {
    pub(crate) fn send_commit_indexes(&self, groups: &[GroupId]) {
        let replicas = groups
            .iter()
            .filter_map(|g| find_replica(&self.registry, g));
        let led = replicas.filter(|p| p.election_state().leads && p.lease().reaches_majority());
        led.for_each(send_heartbeats);
    }
}
