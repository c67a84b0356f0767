//! Announces a starting broker's address to the other brokers, until it has registered.
//!
//! Any address may have changed while the brokers were down. Announcements go to the seeds, to the
//! last known addresses, and to the brokers that those refer to, so one common seed is enough.
//! `peers` handles the announcements that a broker receives.

use super::discovery::{SEED_POLL_INTERVAL, SEED_TIMEOUT};
use futures_util::future::join_all;
use logd_proto::collect::CollectBTree;
use logd_replication::peers::Peers;
use std::collections::BTreeSet;
use std::convert::Infallible;
use tracing::debug;

/// Referrals that one round follows.
const REFERRALS_MAX: usize = 256;

/// Repeats the announcement until the future is dropped.
pub(crate) async fn announce_address(peers: &Peers, seeds: &[String]) -> Infallible {
    let mut referrals = BTreeSet::new();
    loop {
        let known = seeds.iter().cloned().chain(peers.addresses());
        let targets: BTreeSet<String> = known
            .chain(referrals.into_iter().take(REFERRALS_MAX))
            .collect_btree();
        let announced = targets.into_iter().map(|address| async move {
            let response = peers.announce(&address, SEED_TIMEOUT).await;
            response.unwrap_or_else(|error| {
                debug!(%error, "announcing this broker's address failed");
                Vec::new()
            })
        });
        referrals = join_all(announced).await.into_iter().flatten().collect();
        tokio::time::sleep(SEED_POLL_INTERVAL).await;
    }
}
