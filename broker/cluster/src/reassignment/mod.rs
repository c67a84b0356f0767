//! Plans which replicas move between brokers, and the safe steps by which each Raft group reaches its target.

pub(super) mod copies;
pub(super) mod moves;
pub(super) mod plan;
pub(super) mod planner;
pub(super) mod rebalance;
pub(super) mod repair;
pub(super) mod sizes;
pub(super) mod slots;
pub(super) mod voters;
