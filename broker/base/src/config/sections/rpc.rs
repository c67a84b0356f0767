//! `[rpc]`: the inter-broker port.

use super::tls::TlsMode;
use crate::config::convert::host_port;
use crate::config::error::ConfigError;
use crate::config::setting::{AUTO, settings};
use std::net::SocketAddr;

settings! {
    [rpc] RawRpc => RpcConfig {
        addr: SocketAddr,
        tls: TlsMode,
        /// `--rpc-tls` was given. It overrides dynamic configuration, to recover a locked-out broker.
        by_flag: bool,
    };

    /// Bind address of the inter-broker listener (gRPC), which `logctl` also uses.
    addr: String = "127.0.0.1:9645" => ();

    /// Address advertised to other brokers; empty: the bound address.
    advertise: String = "" => (advertise: Option<(String, u16)> = advertise);

    /// Replication throttle: total bytes per second sent to new replicas (Raft learners), in addition to
    /// what their partitions receive meanwhile; 0: unlimited.
    learner_bytes_per_second: u64 = 100 << 20, dynamic;

    /// Mutual TLS (mTLS) on the inter-broker listener, for brokers and operators. on: required;
    /// optional: plaintext is also accepted; off; auto: on if a certificate and tls.ca_file are
    /// set. Beyond loopback, a broker with logins needs mTLS or an explicit value. The flag overrides dynamic configuration.
    tls: String = AUTO, dynamic, security => ();

    /// Subject alternative name patterns that identify a broker certificate: uri:logd://broker/*,
    /// or dns:*.kafka.internal, where * matches within one DNS label.
    peers: Vec<String> = vec!["uri:logd://broker/*".into()], security => (peers: Vec<String> = peers);
}

fn advertise(text: &str) -> Result<Option<(String, u16)>, ConfigError> {
    let address = (!text.is_empty()).then(|| host_port("rpc.advertise", text));
    address.transpose()
}

fn peers(patterns: &[String]) -> Result<Vec<String>, ConfigError> {
    if let Some(pattern) = patterns.iter().find(|p| !is_peer_pattern(p)) {
        let allowed = "uri: or dns: followed by a name with at most one wildcard (*)";
        return Err(ConfigError::invalid("rpc.peers", pattern, allowed));
    }
    Ok(patterns.to_vec())
}

fn is_peer_pattern(pattern: &str) -> bool {
    let named = |kind| pattern.strip_prefix(kind).is_some_and(|p| !p.is_empty());
    (named("uri:") || named("dns:")) && pattern.matches('*').count() <= 1
}
