//! The addresses advertised to clients. Internal listeners have no sockets, so their addresses only
//! identify a broker.

use logd_cluster::BrokerInfo;

const INTERNAL_LISTENER_PREFIX: &str = "logd:";
const INTERNAL_HOST_PREFIX: &str = "broker-";

/// The listener name of the connections that one of the broker's own services makes.
pub fn internal_listener(service: &str) -> String {
    format!("{INTERNAL_LISTENER_PREFIX}{service}")
}

pub fn internal_address(node: i32) -> String {
    format!("{INTERNAL_HOST_PREFIX}{node}:0")
}

pub fn node_at_internal_address(address: &str) -> Option<i32> {
    let rest = address.strip_prefix(INTERNAL_HOST_PREFIX)?;
    rest.strip_suffix(":0")?.parse().ok()
}

/// `None` if the broker lacks the listener.
pub(super) fn advertised(broker: &BrokerInfo, listener: &str) -> Option<(String, u16)> {
    let internal = || (format!("{INTERNAL_HOST_PREFIX}{}", broker.id), 0);
    let configured = broker.listeners.get(listener).cloned();
    configured.or_else(|| {
        listener
            .starts_with(INTERNAL_LISTENER_PREFIX)
            .then(internal)
    })
}
