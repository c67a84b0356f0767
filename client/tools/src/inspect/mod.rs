//! Times, offset resets and cluster-wide queries, for `logctl` and the web console.

pub mod destination;
pub mod reset;
pub mod times;

pub use logd_client_core::inspect::{records, survey};
