//! Balances disk use and traffic across brokers: on request, continuously, and when replicas are placed.
//!
//! Load is measured before a command is proposed. The commands themselves are ordinary reassignments.

mod assignment;
pub(super) mod measure;
pub(super) mod model;
mod planner;
#[cfg(test)]
mod planner_tests;
pub(super) mod policy;
pub(super) mod rebalance;
pub(super) mod reports;
mod search;
