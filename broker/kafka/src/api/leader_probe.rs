//! Checks that leaders still respond, before librdkafka is told of them.
//!
//! The kernel closes a crashed broker's sockets one by one, so a client can ask for metadata a moment before this broker
//! has lost its own connection. librdkafka would then be told the dead leader, and not ask again for a second.

use futures_util::future::join_all;
use logd_cluster::Cluster;
use logd_proto::Uuid;
use logd_proto::collect::CollectBTree;
use logd_proto::rpc::peer::EchoRequest;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The most that a slow or distant leader delays a response.
const PROBE_TIMEOUT: Duration = Duration::from_millis(20);

/// Probes share a stream with heartbeats and votes, so further requests go without them.
static PROBING_REQUESTS: Semaphore = Semaphore::const_new(16);

/// Returns once each remote leader of `topics` has responded or has lost its connection, or after the timeout.
pub(super) async fn probe_leaders(cluster: &Cluster, topics: &[Uuid]) {
    let Ok(_permit) = PROBING_REQUESTS.try_acquire() else {
        return;
    };
    let view = cluster.view();
    let topics = topics.iter().filter_map(|id| view.topic_by_id(id));
    let claims = topics.flat_map(|t| cluster.leaders.of_topic(&t.id, t.partitions.len()));
    let leaders: BTreeSet<i32> = claims.flatten().map(|claim| claim.node).collect_btree();
    let peers = leaders
        .into_iter()
        .filter(|node| *node != cluster.node_id());
    let probes = peers.map(|node| cluster.query(node, EchoRequest {}, PROBE_TIMEOUT));
    let probes: Vec<_> = probes.collect();
    drop(tokio::time::timeout(PROBE_TIMEOUT, join_all(probes)).await);
}
