//! Scale tests are small on the debug broker. `.ci/run scale` runs them at full size on the release broker.

use std::ffi::OsString;

/// The path of an optimized broker. Without the prefix `LOGD_`, because brokers read those variables as settings.
const RELEASE_BROKER: &str = "TEST_RELEASE_BROKER";

pub fn broker_program() -> OsString {
    std::env::var_os(RELEASE_BROKER).unwrap_or_else(|| env!("CARGO_BIN_EXE_logd").into())
}

/// `full` on the release broker, and otherwise a tenth of it.
pub fn scaled(full: usize) -> usize {
    match std::env::var_os(RELEASE_BROKER) {
        Some(_) => full,
        None => full / 10,
    }
}
