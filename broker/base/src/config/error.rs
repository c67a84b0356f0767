//! What is wrong with a value in the settings: which key, and what to do.

use std::fmt::Display;
use std::net::SocketAddr;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("`{key}`: `{value}` is not an address: write HOST:PORT, such as 127.0.0.1:9092")]
    Address { key: String, value: String },
    #[error("`{key}` is {value}, must be {allowed}")]
    Range {
        key: &'static str,
        value: String,
        allowed: String,
    },
    #[error("two listeners are named `{0}`; listener names must be unique")]
    ListenerTwice(String),
    #[error(
        "`{key}` listens on {address}, a non-loopback address, where anyone who connects can \
         read, write and delete everything. Bind to 127.0.0.1, enable TLS and authentication \
         ([tls] and [auth]), or pass --insecure (LOGD_NODE__INSECURE=true)"
    )]
    Exposed { key: String, address: SocketAddr },
    #[error(
        "`rpc.addr` is {0}, which other brokers cannot connect to: set `rpc.advertise` \
         (--rpc-advertise HOST:PORT) to this broker's address in the seed list"
    )]
    NoRpcAdvertise(SocketAddr),
    #[error("`{key}`: {why}")]
    Security { key: &'static str, why: String },
}

impl ConfigError {
    pub(super) fn invalid(key: &'static str, text: impl Display, allowed: &str) -> Self {
        Self::Range {
            key,
            value: format!("`{text}`"),
            allowed: allowed.to_owned(),
        }
    }

    pub(super) fn security(key: &'static str, why: impl Display) -> Self {
        let why = why.to_string();
        Self::Security { key, why }
    }

    /// The key whose value is wrong.
    pub fn key(&self) -> &str {
        match self {
            ConfigError::Address { key, .. } | ConfigError::Exposed { key, .. } => key,
            ConfigError::Range { key, .. } | ConfigError::Security { key, .. } => key,
            ConfigError::ListenerTwice(_) => "kafka.listeners",
            ConfigError::NoRpcAdvertise(_) => "rpc.addr",
        }
    }
}
