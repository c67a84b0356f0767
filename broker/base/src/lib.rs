//! The broker's base modules: configuration, metrics and security. Internal to `logd`, which re-exports them.

pub mod login;
pub mod tls;

pub mod access;
pub mod backoff;
pub mod blocking;
pub mod config;
pub mod metrics;
pub mod tasks;
pub mod text;
pub mod wakeups;
pub mod watch;
