//! Opens, closes and rebuilds the replicas on this broker's disk, as the metadata requires.
//!
//! `reassignment` decides the members of their Raft groups.

pub(super) mod acknowledged;
mod configure;
pub(super) mod generations;
pub(super) mod markers;
pub(super) mod rebuild;
pub(super) mod reconcile;
pub(super) mod stale_disk;
