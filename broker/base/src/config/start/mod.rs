//! Settings: defaults, then the file, then `LOGD_SECTION__KEY`, then flags; resolved once into plain values.
//!
//! Promise: a key nobody knows is an error with a suggestion, a value that cannot work says why and what
//! to do, and every value knows where it came from. Nothing else in the broker reads the environment.

mod accept;
mod compat;
mod console;
mod error;
mod kafka_names;
mod layers;
mod lines;
mod mistakes;
mod origin;
mod ranges;
mod raw;
mod resolve;
mod resources;
mod s3;
mod sasl;
mod security;
mod services;
mod tls_files;
#[cfg(test)]
mod written_tests;

pub use accept::AcceptConfig;
pub use compat::is_kafka_variable;
pub use console::ConsoleConfig;
pub use error::ConfigError;
pub use kafka_names::SECTION as KAFKA_NAMES;
pub use layers::{Loaded, OverlayError, Overrides, load, load_all, overlay, texts};
pub use logd_crypto::{Password, Secret};
pub use mistakes::{Mistakes, mistakes};
pub use origin::{LoadError, Origin};
pub use ranges::range_of;
pub use raw::{Balance, Raw, Topics};
pub use resolve::{
    AdminConfig, Config, GroupConfig, KafkaConfig, LimitsConfig, ListenerConfig, LogFormat,
    NodeConfig, ReplicaSelector, S3Config, StorageConfig, ZooKeeperConfig,
};
pub use sasl::{FirstUsers, JwksLocation, OAuthConfig, SaslMechanism};
pub use security::{
    Acls, AuthConfig, ClientCertificates, NOBODY_IS_ASKED, RpcSecurity, Terms, TlsMode,
};
pub use tls_files::TlsFiles;
