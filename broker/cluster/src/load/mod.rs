//! The load of every broker, as far as this broker knows it.
//!
//! Load is advice. It is read before a command is proposed, never while one is applied, and it
//! decides no election and no lease.

mod gossip;
pub(super) mod monitor;
pub(super) mod report;
pub(super) mod spread;
pub(super) mod table;
pub(super) mod transport;
mod wire;

#[cfg(test)]
mod gossip_tests;
