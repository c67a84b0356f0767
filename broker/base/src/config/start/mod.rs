//! Settings: defaults, then the file, then `LOGD_SECTION__KEY`, then flags; resolved once into plain values.
//!
//! Promise: a key nobody knows is an error with a suggestion, a value that cannot work says why and what
//! to do, and every value knows where it came from. Nothing else in the broker reads the environment.

mod compat;
mod enforcement;
mod kafka_names;
mod layers;
mod lines;
mod listeners;
mod mistakes;
mod open_ports;
mod origin;
mod ranges;
mod resolve;
#[cfg(test)]
mod sasl_tests;
mod security;
mod services;
mod tls_files;
#[cfg(test)]
mod written_tests;

pub use super::error::ConfigError;
pub use super::raw::RawConfig;
pub use super::sections::auth::{Acls, AuthConfig, FirstUsers, SaslMechanism};
pub use super::sections::kafka::{KafkaConfig, ReplicaSelector};
pub use super::sections::kerberos::KerberosConfig;
pub use super::sections::listener::{AcceptConfig, ListenerConfig, ListenerSecurity};
pub use super::sections::oauth::{JwksLocation, OAuthConfig};
pub use super::sections::resources::StartupTopic;
pub use super::sections::share::{OffsetReset, ShareConfig, ShareSettings};
pub use super::sections::tls::{ClientCertificates, TlsFiles, TlsMode};
pub use super::sections::{
    admin::AdminConfig, balance::BalanceConfig, console::ConsoleConfig, group::GroupConfig,
    limits::LimitsConfig, log::LogFormat, mirror::MirrorConfig, node::NodeConfig,
    remote::RemoteConfig, rpc::RpcConfig, s3::S3Config, storage::StorageConfig,
    topics::TopicsConfig, zookeeper::ZooKeeperConfig,
};
pub use compat::is_kafka_variable;
pub use enforcement::{ClosedPort, NO_RPC_CERTIFICATES};
pub(crate) use enforcement::{StoredSetting, weakens};
pub use kafka_names::SECTION as KAFKA_NAMES;
pub use layers::{LoadedConfig, OverlayError, Overrides, load, load_with_errors, overlay, texts};
pub use logd_crypto::{Password, Secret};
pub use mistakes::{Mistakes, mistakes};
pub use origin::{LoadError, Origin};
pub use ranges::range_of;
pub use resolve::{Config, IneffectiveSetting, UnguardedPort};
