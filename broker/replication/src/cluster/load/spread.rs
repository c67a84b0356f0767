//! Runs gossip over the peer connections whenever the cluster can use it.

use super::gossip::{Gossiper, round_interval};
use super::report::BrokerLoad;
use super::transport::{GossipTransport, SendGossip};
use crate::cluster::handle::Cluster;
use crate::cluster::metadata::level::FeatureLevel;
use crate::cluster::metadata::state::ClusterState;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1::Gossip;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// Unacknowledged messages to all peers; further ones are dropped.
const IN_FLIGHT_MAX: usize = 64;

/// A message that has waited this long behind replication traffic is not sent.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps [`Cluster::loads`] up to date, from this broker's `samples` and from gossip.
pub async fn spread_load(cluster: Arc<Cluster>, samples: watch::Receiver<BrokerLoad>) {
    tokio::join!(
        record_own(&cluster, samples.clone()),
        gossip(&cluster, samples)
    );
}

async fn record_own(cluster: &Cluster, mut samples: watch::Receiver<BrokerLoad>) {
    let table = cluster.load_table();
    loop {
        table.record(cluster.disk(), samples.borrow_and_update().clone());
        table.retain_registered(&cluster.view());
        if samples.changed().await.is_err() {
            return;
        }
    }
}

fn interval_in(state: &ClusterState) -> Option<Duration> {
    round_interval(state.brokers.len()).filter(|_| state.features >= FeatureLevel::GOSSIP)
}

async fn gossip(cluster: &Arc<Cluster>, samples: watch::Receiver<BrokerLoad>) {
    let mut gossiper = Gossiper {
        node: cluster.node_id(),
        disk: cluster.disk(),
        transport: GossipTransport {
            inbox: cluster.gossip_inbox.clone(),
            send: sender(cluster),
        },
        table: cluster.load_table().clone(),
        samples,
    };
    let mut view = cluster.watch();
    loop {
        let state = cluster.view();
        let interval = interval_in(&state);
        let seeds: Vec<i32> = state.brokers.keys().copied().collect();
        drop(state);
        let running = async {
            match interval {
                Some(interval) => gossiper.run(&seeds, interval).await,
                None => std::future::pending().await,
            }
        };
        let changed = async { view.wait_for(|s| interval_in(s) != interval).await.is_ok() };
        tokio::select! {
            never = running => match never {},
            changed = changed => if !changed { return },
        }
    }
}

fn sender(cluster: &Cluster) -> SendGossip {
    let (view, peers) = (cluster.watch(), cluster.peers.clone());
    let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    Arc::new(move |node, message| {
        let disk = view.borrow().brokers.get(&node).map(|b| b.replica);
        let (Some(disk), Ok(permit)) = (disk, in_flight.clone().try_acquire_owned()) else {
            return;
        };
        let peers = peers.clone();
        tokio::spawn(async move {
            let body = Body::Gossip(Gossip { message });
            // The next round repairs a loss.
            drop(peers.tell(disk, body, SEND_TIMEOUT).await);
            drop(permit);
        });
    })
}
