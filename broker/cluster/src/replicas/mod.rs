//! The replicas on this broker's disk: opened and closed as the metadata wants it, and healed.
//!
//! Not here: who is a member of their groups (`reassignment`).

pub(super) mod acknowledged;
mod configure;
pub(super) mod generations;
pub(super) mod markers;
pub(super) mod rebuild;
pub(super) mod reconcile;
pub(super) mod stale_disk;
