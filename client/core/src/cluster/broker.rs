//! A broker's ID and address, as a response names them.

use logd_proto::address::join_host_port;
use logd_proto::messages::metadata_response::MetadataResponseBroker;

/// One broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerInfo {
    /// The broker id.
    pub id: i32,
    /// The advertised `host:port`.
    pub addr: String,
}

pub(super) fn broker_info(broker: &MetadataResponseBroker) -> BrokerInfo {
    BrokerInfo {
        id: broker.node_id,
        addr: join_host_port(&broker.host, broker.port),
    }
}
