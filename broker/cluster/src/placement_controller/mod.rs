//! The reassignments that the controller starts for safety: it empties leaving brokers, and repairs fragile placements.

pub(super) mod decommission;
pub(super) mod problems;
pub(super) mod repair;
