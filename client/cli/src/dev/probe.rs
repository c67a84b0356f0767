//! Checks whether a broker is ready, with one GET request to its admin port.
//!
//! The check gives up after [`TIMEOUT`], because a paused broker accepts the connection but never
//! responds.

use std::time::Duration;

use logd_client_tools::properties::http::{StatusCode, probe};

use super::layout::loopback_address;

/// The response is one line served from memory, so a healthy broker needs far less.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// The broker's status line, such as `recovering 3/9 partitions`.
    NotReady(String),
    NoResponse,
}

pub async fn readiness(admin_port: u16) -> Readiness {
    match probe(&loopback_address(admin_port), "/readyz", TIMEOUT).await {
        Ok((StatusCode::OK, _)) => Readiness::Ready,
        Ok((_, line)) => Readiness::NotReady(line),
        Err(_) => Readiness::NoResponse,
    }
}

pub async fn has_console(admin_port: u16) -> bool {
    let response = probe(&loopback_address(admin_port), "/console", TIMEOUT).await;
    matches!(response, Ok((StatusCode::SEE_OTHER, _)))
}
