//! The rows of the section `balance`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const ENABLE: Row = row(
    "balance.enable",
    "logd.balance.enable",
    Kind::Boolean,
    Applies::AtOnce,
    "The controller continuously reassigns partitions to even out disk use and traffic. Set it for \
     all brokers.",
);

pub(super) const TOLERANCE: Row = row(
    "balance.tolerance_percent",
    "logd.balance.tolerance_percent",
    Kind::Int,
    Applies::AtOnce,
    "How far a broker's load may be from its fair share before a rebalance by load moves anything. \
     A rebalance aims for half of it.",
);

pub(super) const INTERVAL: Row = row(
    "balance.interval_ms",
    "logd.balance.interval_ms",
    Kind::Long,
    Applies::AtOnce,
    "How long the cluster must be healthy and free of reassignments before each round of \
     continuous balancing.",
);

pub(super) const MAX_MOVES: Row = row(
    "balance.max_moves",
    "logd.balance.max_moves",
    Kind::Int,
    Applies::AtOnce,
    "Maximum number of partitions that one round of continuous balancing changes.",
);

pub(super) const COOLDOWN: Row = row(
    "balance.cooldown_ms",
    "logd.balance.cooldown_ms",
    Kind::Long,
    Applies::AtOnce,
    "Continuous balancing leaves a partition alone for this long after any reassignment of it.",
);
