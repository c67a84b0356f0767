//! Keeps this broker's leader table current, over whichever connections work.
//!
//! A broker long-polls each peer for that peer's claims after the version that it has. If it cannot call the peer, it sends
//! the same request to a third broker that can. A broker that can call nobody still serves clients, so its peers announce
//! their claims to it.

use super::manager::LeadershipManager;
use super::table::{CLAIMS_WAIT_MAX, ClaimVersion, Delivery};
use crate::metadata::command::UNASSIGNED;
use futures_util::StreamExt;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use logd_proto::rpc::peer::ClaimsRequest;
use logd_replication::peers::PeerStates;
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often the routes are chosen again, because missing heartbeats wake nobody.
const ROUTE_INTERVAL: Duration = Duration::from_millis(500);

const CALL_TIMEOUT: Duration = CLAIMS_WAIT_MAX.saturating_mul(2);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The pause after a response without versions, which has all claims of its broker.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Route {
    Fetch {
        leader: DiskId,
        source: DiskId,
    },
    /// A new connection begins with all claims, because the peer may have restarted.
    Announce {
        peer: DiskId,
        connection: u64,
    },
}

impl LeadershipManager {
    /// Runs until the links to the peers are gone.
    pub(crate) async fn exchange_claims(self: Arc<Self>) {
        let mut peer_states = self.detector.subscribe();
        let mut running: BTreeMap<Route, AbortHandle> = BTreeMap::new();
        let mut tasks = FuturesUnordered::new();
        loop {
            // The borrow must end first: `routes` takes locks whose holders wait to change these states.
            let states = peer_states.borrow_and_update().clone();
            let routes = self.routes(&states);
            let obsolete = running.extract_if(.., |route, _| !routes.contains(route));
            obsolete.for_each(|(_, task)| task.abort());
            for route in routes {
                running.entry(route).or_insert_with(|| {
                    let (task, handle) = abortable(self.follow(route));
                    tasks.push(task);
                    handle
                });
            }
            tokio::select! {
                biased;
                changed = timeout(ROUTE_INTERVAL, peer_states.changed()) => if let Ok(Err(_)) = changed { return },
                Some(_) = tasks.next() => {}
            }
        }
    }

    fn routes(&self, peer_states: &PeerStates) -> BTreeSet<Route> {
        let mut routes = BTreeSet::new();
        for (&peer, state) in peer_states {
            let source = match state.connection() {
                Some(connection) => {
                    // Heartbeats come over the peer's own connections, as its requests and announcements do.
                    let is_silent = !self.detector.has_heartbeat_from(peer);
                    let only_announces = self.peers.is_release_0_1_5(peer);
                    if is_silent || only_announces {
                        routes.insert(Route::Announce { peer, connection });
                    }
                    (is_silent || !only_announces).then_some(peer)
                }
                None => {
                    let mut third_brokers = self.detector.peers_that_reach(peer).into_iter();
                    third_brokers.find(|disk| self.detector.is_alive(*disk))
                }
            };
            routes.extend(source.map(|source| Route::Fetch {
                leader: peer,
                source,
            }));
        }
        routes
    }

    async fn follow(&self, route: Route) -> Infallible {
        match route {
            Route::Fetch { leader, source } => self.fetch_claims(leader, source).await,
            Route::Announce { peer, .. } => self.announce_claims(peer).await,
        }
    }

    async fn fetch_claims(&self, disk: DiskId, source: DiskId) -> Infallible {
        loop {
            let after @ ClaimVersion { start, change } = self.leaders.version_of(disk);
            let request = ClaimsRequest {
                node_id: self.metadata.view().node_of(disk).unwrap_or(UNASSIGNED),
                disk,
                start,
                change,
            };
            let Ok(claims) = self.peers.call(source, request, CALL_TIMEOUT).await else {
                sleep(RETRY_BACKOFF).await;
                continue;
            };
            let has_versions = claims.start > 0;
            self.leaders.record(disk, claims, Delivery::Fetched(after));
            if !has_versions {
                sleep(self.registry.scan_interval(POLL_INTERVAL)).await;
            }
        }
    }

    async fn announce_claims(&self, peer: DiskId) -> Infallible {
        let (own, mut sent) = (self.metadata.disk(), ClaimVersion::default());
        loop {
            let claims = self.leaders.next_claims(own, sent).await;
            let claims = claims.unwrap_or_default();
            let version = ClaimVersion::of(&claims);
            match self.peers.call(peer, claims, CALL_TIMEOUT).await {
                Ok(()) => sent = version,
                Err(_) => sleep(RETRY_BACKOFF).await,
            }
        }
    }
}
