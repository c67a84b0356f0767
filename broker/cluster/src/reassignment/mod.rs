//! Replicas move from broker to broker: what is to move, and one safe step after the other until it is there.

pub(super) mod copies;
pub(super) mod moves;
pub(super) mod plan;
pub(super) mod planner;
pub(super) mod rebalance;
pub(super) mod repair;
pub(super) mod sizes;
pub(super) mod slots;
pub(super) mod voters;
