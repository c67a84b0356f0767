//! Asks leaders for the commit index of followers that have records above their high watermark, and make no progress.
//!
//! A follower restarts with the commit index of its last checkpoint, and an idle leader sends nothing. The follower would
//! hide the later records from the consumers in its rack until the next write. A leader of any release responds to a
//! pre-vote request with a heartbeat to its followers, which carries the index.

use super::election::{ElectionHost, GROUPS_PER_REQUEST_MAX, group_id};
use futures_util::future::join_all;
use logd_proto::rpc::peer as rpc;
use logd_replication::partition::PartitionRegistry;
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn request_missing_commits(
    host: Arc<dyn ElectionHost>,
    registry: Arc<PartitionRegistry>,
) {
    // The high watermarks of the replicas that had later records at the previous check.
    let mut waiting = HashMap::new();
    loop {
        let previous = std::mem::take(&mut waiting);
        let mut by_leader: BTreeMap<DiskId, Vec<rpc::GroupId>> = BTreeMap::new();
        for partition in registry.all() {
            tokio::task::coop::consume_budget().await;
            let (key, offsets) = (
                (partition.topic_id(), partition.index()),
                partition.offsets(),
            );
            if offsets.high_watermark == offsets.log_end {
                continue;
            }
            waiting.insert(key, offsets.high_watermark);
            let own = partition.election_state();
            let is_stuck = own.fresh || previous.get(&key) == Some(&offsets.high_watermark);
            if let Some(leader) = own
                .leader
                .filter(|leader| is_stuck && *leader != host.disk())
            {
                let group = group_id(key, partition.generation());
                by_leader.entry(leader).or_default().push(group);
            }
        }
        by_leader.retain(|leader, _| host.detector().is_alive(*leader));
        let mut requests = Vec::new();
        for (leader, groups) in by_leader {
            for part in groups.chunks(GROUPS_PER_REQUEST_MAX) {
                let request = rpc::Orphans {
                    disk: host.disk(),
                    groups: part.to_vec(),
                };
                requests.push(host.pre_vote(leader, request, REQUEST_TIMEOUT));
            }
        }
        // The next check repeats a request that failed.
        drop(join_all(requests).await);
        tokio::time::sleep(registry.scan_interval(CHECK_INTERVAL)).await;
    }
}
