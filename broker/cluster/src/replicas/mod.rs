//! The replicas on this broker's disk: opened and closed as the metadata wants it, and healed.
//!
//! Not here: who is a member of their groups (`reassignment`).

pub(super) mod acknowledged;
mod configure;
pub(super) mod generations;
pub(super) mod heal;
pub(super) mod notes;
pub(super) mod reconcile;
pub(super) mod stale_disk;
