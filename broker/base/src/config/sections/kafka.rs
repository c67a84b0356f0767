//! `[kafka]`: the Kafka listeners.

use super::listener::{ListenerConfig, RawListener};
use crate::config::described::Kind;
use crate::config::error::ConfigError;
use crate::config::setting::{INT_MAX, settings};

settings! {
    [kafka] RawKafka => KafkaConfig {
        /// `kafka.listeners`, or else the one listener of `kafka.addr`.
        listeners: Vec<ListenerConfig>,
    };

    /// Bind address of the Kafka listener, unless kafka.listeners is set; port 0 picks a free port.
    addr: String = "127.0.0.1:9092" => ();

    /// Address advertised to clients (Kafka's advertised.listeners); empty: the bound address.
    advertise: String = "" => ();

    /// Named listeners, which replace the single default listener.
    listeners: Vec<RawListener> = vec![], security => ();

    /// Addresses and CIDR ranges of proxies, whose connections must begin with a PROXY protocol
    /// header. A listener's own list replaces it.
    proxy_protocol_from: Vec<String> = vec![], security => ();

    /// Connections per second that all Kafka listeners together accept; further ones wait. 0: no
    /// limit.
    connection_rate_max: u32 = 0, range 0..=INT_MAX, alias "max.connection.creation.rate", dynamic;

    /// Maximum record bytes in one Fetch response.
    fetch_max_bytes: usize = 55 << 20, range 1024..=1 << 30, alias "fetch.max.bytes", dynamic;

    /// Where a consumer that sets client.rack fetches. rack: from a follower in that rack; leader:
    /// from the leader.
    // A safe default: it redirects only consumers that name a rack, to brokers that have one.
    replica_selector: String = "rack", dynamic
        => (replica_selector: ReplicaSelector = replica_selector);

    /// A producer id expires after this long without a write.
    producer_id_expiration_ms: i64 = 86_400_000, min 1, alias "producer.id.expiration.ms",
        kind Kind::Int, dynamic;
}

/// The replica that consumers fetch from (KIP-392).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaSelector {
    Leader,
    Rack,
}

fn replica_selector(text: &str) -> Result<ReplicaSelector, ConfigError> {
    match text {
        "leader" => Ok(ReplicaSelector::Leader),
        "rack" => Ok(ReplicaSelector::Rack),
        other => Err(ConfigError::invalid(
            "kafka.replica_selector",
            other,
            "leader or rack",
        )),
    }
}
