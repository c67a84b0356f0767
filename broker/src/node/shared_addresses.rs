//! Warns when another live broker advertises one of this broker's addresses. Clients can then reach only one of them.

use crate::cluster::Cluster;
use crate::config::address::join_host_port;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn warn_of_conflicts(cluster: Arc<Cluster>) {
    let mut reported = Vec::new();
    loop {
        for conflict in conflicts(&cluster) {
            if !reported.contains(&conflict) {
                let (other, listener, address) = &conflict;
                warn!(
                    "broker {other} also advertises {address} on listener {listener}, so clients cannot reach both brokers: \
                     give each its own --advertise HOST:PORT (kafka.advertise)"
                );
                reported.push(conflict);
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The other broker, the listener and the address. A dead broker is no conflict: its replacement may have its address.
fn conflicts(cluster: &Cluster) -> Vec<(i32, String, String)> {
    let (view, mut found) = (cluster.view(), Vec::new());
    let Some(own) = view.data_brokers().find(|b| b.id == cluster.node_id()) else {
        return found;
    };
    for other in view.data_brokers().filter(|b| b.id != own.id) {
        for (listener, address @ (host, port)) in &own.listeners {
            if other.listeners.get(listener) == Some(address) && cluster.liveness.is_alive(other.id)
            {
                found.push((other.id, listener.clone(), join_host_port(host, *port)));
            }
        }
    }
    found
}
