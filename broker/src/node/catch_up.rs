//! Tells `/readyz?in_sync` when a broker that has started is in the ISR of all its partitions.

use crate::admin::Health;
use crate::cluster::Cluster;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a partition without a known leader counts as lagging. One that stays offline has no ISR to join, and must not take
/// all its brokers out of a load balancer.
const LEADER_WAIT: Duration = Duration::from_secs(30);

/// Ends once no partition lags: a later lag is no reason to keep clients away.
pub(super) async fn report_until_in_sync(cluster: Arc<Cluster>, health: Health) {
    let mut offline_since = None;
    loop {
        let (out_of_sync, offline) = count_partitions(&cluster);
        offline_since = (offline > 0).then(|| offline_since.unwrap_or_else(Instant::now));
        let expects_leaders = offline_since.is_some_and(|since| since.elapsed() < LEADER_WAIT);
        let lagging = out_of_sync + if expects_leaders { offline } else { 0 };
        health.set_lagging_partitions(lagging);
        if lagging == 0 {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Those of this broker's partitions where it is outside the ISR, and those without a leader. A partition that is moving here
/// does not depend on this broker yet.
fn count_partitions(cluster: &Cluster) -> (usize, usize) {
    let (view, node) = (cluster.view(), cluster.node_id());
    let (mut out_of_sync, mut offline) = (0, 0);
    for topic in view.topics.values() {
        for (target, index) in topic.partitions.iter().zip(0..) {
            let claim = cluster.leadership.live_claim(&topic.id, index);
            let stays = target.contains(&node)
                && topic
                    .moves
                    .get(&index)
                    .is_none_or(|before| before.contains(&node));
            match claim {
                Some(claim) if stays || claim.voters.contains(&cluster.disk()) => {
                    out_of_sync += usize::from(!claim.in_sync.contains(&cluster.disk()));
                }
                None if stays => offline += 1,
                _ => {}
            }
        }
    }
    (out_of_sync, offline)
}
