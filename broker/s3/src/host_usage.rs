//! The unconfigured host names through which clients send path-style requests.
//!
//! A bucket named like the start of such a name would make all its requests ambiguous, so it is not created. Each broker keeps
//! its own clients' names in memory. A forgotten name costs availability only: ambiguous requests are refused in any case.

use futures_util::future::join_all;
use logd_cluster::Cluster;
use logd_replication::peers::{Peers, TunnelDialer, TunnelReceiver, TunnelSender};
use logd_replication::raft::DiskId;
use logd_service::BrokerContext;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The request is a bucket's name. The response is a host name that begins with it, or empty.
const TUNNEL_SERVICE: &str = "s3-host-usage";

const PEER_TIMEOUT: Duration = Duration::from_secs(2);

const IN_USE_FOR: Duration = Duration::from_secs(24 * 3600);

const HOSTS_MAX: usize = 256;

/// The limit of DNS.
const HOST_BYTES_MAX: usize = 253;

pub(crate) fn begins_with_bucket(host: &str, bucket: &str) -> bool {
    host.strip_prefix(bucket)
        .is_some_and(|rest| rest.starts_with('.'))
}

/// The most recently used names, with the time of that use.
#[derive(Default)]
struct RecentHosts(HashMap<String, Instant>);

impl RecentHosts {
    fn record(&mut self, host: &str, at: Instant) {
        if host.len() > HOST_BYTES_MAX {
            return;
        }
        let last = self.0.entry(host.to_owned()).or_insert(at);
        *last = at.max(*last);
        if self.0.len() > HOSTS_MAX {
            let oldest = self.0.values().min().copied();
            self.0.retain(|_, used| Some(*used) != oldest);
        }
    }

    fn beginning_with(&self, bucket: &str, now: Instant) -> Option<String> {
        let (host, _) = self.0.iter().find(|(host, used)| {
            begins_with_bucket(host, bucket) && now.duration_since(**used) < IN_USE_FOR
        })?;
        Some(host.clone())
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "clients use the host name {host}, and a bucket named {bucket} would make their requests ambiguous. Choose another \
     name, or add the endpoint's host name to s3.domains on the brokers"
)]
pub(crate) struct HostInUse {
    host: String,
    bucket: String,
}

/// Clones share their state.
#[derive(Clone)]
pub struct HostUsage {
    local: Arc<Mutex<RecentHosts>>,
    cluster: Arc<Cluster>,
    peers: Peers,
    disk: DiskId,
}

impl HostUsage {
    /// Also begins to answer the other brokers.
    pub(crate) fn start(broker: &BrokerContext<'_>) -> Self {
        let local = Arc::<Mutex<RecentHosts>>::default();
        let hosts = local.clone();
        let serve = move |sender, receiver| {
            tokio::spawn(timeout(
                PEER_TIMEOUT,
                answer_peer(hosts.clone(), sender, receiver),
            ));
        };
        broker.tunnels.set_service_handler(TUNNEL_SERVICE, serve);
        Self {
            local,
            cluster: broker.cluster.clone(),
            peers: broker.peers.clone(),
            disk: broker.coordinators.host().disk(),
        }
    }

    pub(crate) fn record(&self, host: &str, at: Instant) {
        self.local.lock().record(host, at);
    }

    pub(crate) fn last_recorded(&self, host: &str) -> Option<Instant> {
        self.local.lock().0.get(host).copied()
    }

    /// A broker that does not answer does not prevent the creation.
    pub(crate) async fn check_new_bucket(&self, bucket: &str) -> Result<(), HostInUse> {
        let mut found = self.local.lock().beginning_with(bucket, Instant::now());
        if found.is_none() {
            let ask = |peer| timeout(PEER_TIMEOUT, self.ask_peer(peer, bucket));
            let answers = join_all(self.peers_to_ask().into_iter().map(ask)).await;
            found = answers.into_iter().find_map(|answer| answer.ok()?);
        }
        let bucket = bucket.to_owned();
        found.map_or(Ok(()), |host| Err(HostInUse { host, bucket }))
    }

    fn peers_to_ask(&self) -> Vec<DiskId> {
        let view = self.cluster.view();
        let live = view
            .brokers
            .values()
            .filter(|broker| self.cluster.liveness.is_alive(broker.id));
        let disks = live.map(|broker| broker.replica);
        disks.filter(|disk| *disk != self.disk).collect()
    }

    async fn ask_peer(&self, peer: DiskId, bucket: &str) -> Option<String> {
        let dialer = TunnelDialer::for_service(self.peers.clone(), TUNNEL_SERVICE);
        let (mut sender, mut receiver) = dialer.open(peer).await.ok()?;
        sender.send(bucket.to_owned().into()).await.ok()?;
        let host = String::from_utf8(receiver.recv().await?.into()).ok()?;
        (!host.is_empty()).then_some(host)
    }
}

async fn answer_peer(
    hosts: Arc<Mutex<RecentHosts>>,
    mut sender: TunnelSender,
    mut receiver: TunnelReceiver,
) -> Option<()> {
    let request = receiver.recv().await?;
    let bucket = str::from_utf8(&request).ok()?;
    let host = hosts.lock().beginning_with(bucket, Instant::now());
    sender.send(host.unwrap_or_default().into()).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_reserves_its_leading_labels_until_it_expires_or_is_evicted() {
        let (mut hosts, start) = (RecentHosts::default(), Instant::now());
        hosts.record("logd.prod.svc", start);
        let reserved = ["logd", "logd.prod", "log", "prod", "logd.prod.svc"]
            .map(|bucket| hosts.beginning_with(bucket, start).is_some());
        assert_eq!(reserved, [true, true, false, false, false]);
        assert_eq!(hosts.beginning_with("logd", start + IN_USE_FOR), None);
        for n in 1..=HOSTS_MAX as u64 {
            hosts.record(&format!("host-{n}.test"), start + Duration::from_secs(n));
        }
        assert_eq!(hosts.0.len(), HOSTS_MAX);
        assert_eq!(hosts.beginning_with("logd", start), None);
    }
}
