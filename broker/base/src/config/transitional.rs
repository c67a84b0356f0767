//! Former names, until their callers are updated. Delete this file and every other line in `config` that contains
//! "transitional". Those lines keep these fields:
//!
//! - `config.admin_addr`: use `config.admin.addr`
//! - `config.rpc_addr`: use `config.rpc.addr`
//! - `config.rpc_advertise`: use `config.rpc.advertise`
//! - `config.rpc_learner_bytes_per_second`: use `config.rpc.learner_bytes_per_second`
//! - `config.log_format`: use `config.log.format`
//! - `config.log_level`: use `config.log.level`
//! - `config.audit_file`: use `config.log.audit_file`
//! - `snapshot.said`: use `snapshot.overrides`

use super::sections::resources::RawResources;
use super::start::{Config, LoadError, Overrides, load_with_errors};
use std::path::Path;
use std::sync::Arc;

// Use the name before each `as`.
pub use super::live::{
    ConfigOverrides as Said, ConfigPublisher as Keeper, ConfigSnapshot as Now,
    DynamicConfig as Live, SETTINGS as TABLE, Setting as Row,
};
pub use super::start::{
    BalanceConfig as Balance, ListenerSecurity as Terms, LoadedConfig as Loaded,
    NO_AUTH_METHOD as NOBODY_IS_ASKED, RawConfig as Raw, TopicsConfig as Topics,
};

/// Use `load_with_errors`, which returns no `Result`.
pub fn load_all(
    file: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    flags: Overrides,
) -> Result<(Loaded, Vec<LoadError>), LoadError> {
    Ok(load_with_errors(file, env, flags))
}

impl Live {
    /// Use `snapshot`.
    pub fn now(&self) -> Arc<Now> {
        self.snapshot()
    }
}

impl Keeper {
    /// Use `update`.
    pub fn hear(&self, node: i32, said: &Arc<Said>, tell: impl FnOnce(&Now)) -> bool {
        self.update(node, said, tell)
    }
}

impl Config {
    /// Use `authenticates`.
    pub fn asks(&self) -> bool {
        self.authenticates()
    }
}

impl Terms {
    /// Use `authenticates`.
    pub fn asks(&self) -> bool {
        self.authenticates()
    }

    /// Use `summary`.
    pub fn told(&self) -> String {
        self.summary()
    }
}

impl RawResources {
    /// Use `config.resources.file.as_deref()`.
    pub fn file(&self) -> Option<&Path> {
        (!self.file.is_empty()).then(|| Path::new(&self.file))
    }
}
