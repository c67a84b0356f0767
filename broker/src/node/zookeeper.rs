//! Registers the tree, and opens the ZooKeeper port if `zookeeper.listen` is set.
//!
//! A broker without the port still holds replicas of the tree, and serves relayed clients when it leads. So the port can be
//! enabled one broker at a time, or on some brokers only.

use super::coordinators::Coordinators;
use super::dials::Dials;
use super::member::Member;
use super::now_ms;
use crate::api::Throttles;
use crate::coordinators::RegistrationError;
use crate::metrics::{self, ZooKeeperTree};
use crate::peers::TunnelAcceptor;
use crate::server::{BindError, Entrance, Limits, Listener, Server};
use crate::tls::Certificates;
use crate::tree::{Leader, TreeService, TreeSettings};
use crate::zookeeper::{
    Access, Authenticator, LocalTree, Port, PortParts, QuotaCharger, Router, serve_relayed,
    tree_limits,
};
use std::sync::Arc;
use tokio::task::JoinSet;

/// Quotas know every ZooKeeper client by this id, since the protocol has none.
const CLIENT_ID: &str = "zookeeper";

pub(super) fn register(
    member: &Member,
    coordinators: &Coordinators,
    tunnels: &TunnelAcceptor,
) -> Result<LocalTree, RegistrationError> {
    let live = member.settings.clone();
    let settings = TreeSettings {
        limits: Arc::new(move || tree_limits(&live.now().config)),
        clock: coordinators.clock.clone(),
        wall_clock: Arc::new(now_ms),
    };
    let local = LocalTree {
        tree: TreeService::register(&coordinators.runtime, settings)?,
        access: Access::new(member.authorizer.clone()),
    };
    let served = local.clone();
    tunnels.set_handler(move |sender, receiver| {
        tokio::spawn(serve_relayed(served.clone(), sender, receiver));
    });
    Ok(local)
}

/// What the port shares with the Kafka listeners.
pub(super) struct Shared<'a> {
    pub server: &'a mut Server,
    pub dials: &'a Dials,
    pub limits: &'a Limits,
    pub certificates: Option<&'a Certificates>,
}

pub(super) fn serve(
    listener: Option<Listener>,
    member: &Member,
    local: LocalTree,
    shared: Shared<'_>,
    tasks: &mut JoinSet<()>,
) -> Result<Option<Arc<Port>>, BindError> {
    let Some((listener, (admission, connection_limits))) = listener.zip(shared.dials.zookeeper())
    else {
        return Ok(None);
    };
    let router = Arc::new(Router::new(
        local,
        member.cluster.clone(),
        member.peers.clone(),
    ));
    tasks.spawn(router.clone().run(member.config.node.seeds.len()));
    let entrance = Entrance {
        admission,
        certificates: shared.certificates.cloned(),
    };
    let visitors = shared.limits.visitors().clone();
    let port = Arc::new(Port::new(PortParts {
        number: listener.address().port(),
        router,
        authenticator: Authenticator::new(entrance, member.cluster.watch(), visitors),
        limits: shared.limits.clone(),
        connection_limits,
        settings: member.settings.clone(),
        charge_quota: quota_charger(member),
    }));
    shared.server.add(listener, port.clone(), shared.limits)?;
    Ok(Some(port))
}

/// The port has meters of its own. Otherwise a user's throttled producer would delay the pings that keep that user's locks.
fn quota_charger(member: &Member) -> QuotaCharger {
    let (cluster, throttles) = (member.cluster.clone(), Throttles::default());
    Box::new(move |user, quota, bytes| {
        throttles.charge(&cluster.view().quotas, (user, CLIENT_ID), quota, bytes)
    })
}

/// Exports no series unless the port is open or the tree exists.
pub(super) fn sample(
    member: &Member,
    tree: Arc<TreeService>,
    port: Option<Arc<Port>>,
) -> metrics::Sampling {
    let settings = member.settings.clone();
    metrics::on_scrape(move || {
        match &port {
            Some(port) => metrics::set_zookeeper_traffic(port.traffic()),
            None if tree.topic().is_none() => return,
            None => {}
        }
        let (stats, limits) = (tree.stats(), tree_limits(&settings.now().config));
        metrics::set_zookeeper_tree(ZooKeeperTree {
            is_leader: tree.leader() == Leader::Local,
            sessions: stats.sessions,
            nodes: stats.nodes,
            ephemeral_nodes: stats.ephemerals,
            watches: stats.watches,
            tree_bytes: stats.tree_bytes,
            tree_bytes_max: limits.max_tree_bytes,
            watch_bytes: stats.watch_bytes,
            watch_bytes_max: limits.max_watch_bytes,
            sessions_expired: stats.expired_sessions_total,
            writes_refused: stats.refused_writes_total,
            slow_clients: stats.slow_clients_total,
        });
    })
}
