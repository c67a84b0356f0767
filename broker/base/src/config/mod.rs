//! Settings, by when and for what they are set: for the start, while the broker runs, for topics,
//! for consumer groups. `table` has a row for each of the broker's, `units` reads times and sizes.
//!
//! Not here: who may change them, and how that reaches all brokers (`cluster::changes`).

pub mod address;
pub mod group;
pub mod live;
pub mod replication;
pub mod start;
mod table;
pub mod topic;
pub mod units;
mod unused;
