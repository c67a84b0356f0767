//! Asks a broker whether it is ready: one GET on its admin port.
//!
//! Promise: an answer, or none, within [`TIMEOUT`]; a broker that is paused accepts and says nothing.

use std::time::Duration;

use logd_client_tools::properties::http::{StatusCode, probe};

use super::layout::local;

/// The page is a line from memory: a broker that needs longer is not well.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// What it says instead, such as `recovering 3/9 partitions`.
    NotYet(String),
    Silent,
}

pub async fn readiness(admin_port: u16) -> Readiness {
    match probe(&local(admin_port), "/readyz", TIMEOUT).await {
        Ok((StatusCode::OK, _)) => Readiness::Ready,
        Ok((_, line)) => Readiness::NotYet(line),
        Err(_) => Readiness::Silent,
    }
}

pub async fn has_console(admin_port: u16) -> bool {
    let response = probe(&local(admin_port), "/console", TIMEOUT).await;
    matches!(response, Ok((StatusCode::SEE_OTHER, _)))
}
