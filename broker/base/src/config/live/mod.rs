//! The settings that this broker uses now: its own, overridden by those set while it ran.
//!
//! Promise: what was set for this broker beats what was set for all, which beats the flags, the
//! environment and the file it was started with; a value that is not possible here is left out and
//! logged, and all others apply. A security setting is enforced even then, or its port closes (`start/enforcement`).
//! Invariant: one [`ConfigPublisher`] makes each [`ConfigSnapshot`]; code that needs a setting reads [`DynamicConfig::snapshot`] each
//! time, or watches for changes.
//! Not here: who may set what, and how that reaches all brokers (`cluster`).

mod check;
mod describe;
mod merge;
#[cfg(test)]
mod open_ports_tests;
mod overrides;
mod review;
#[cfg(test)]
mod security_tests;
mod snapshot;
mod throttled;

pub use super::raw::SETTINGS;
pub use super::setting::{Applies, FIXED, Setting};
pub use super::start::ReplicaSelector;
pub use super::unused::unused_of;
pub use check::{check, list_here};
pub use merge::{SettingError, name_of, restricts_access};
pub use overrides::ConfigOverrides;
pub use review::SecurityReview;
pub use snapshot::{ConfigPublisher, ConfigSnapshot, DynamicConfig};
