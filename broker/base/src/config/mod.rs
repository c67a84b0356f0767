//! Settings, by when and for what they are set: for the start, while the broker runs, for topics,
//! for consumer groups. `sections` declares the broker's, `units` reads times and sizes.
//!
//! Not here: who may change them, and how that reaches all brokers (`cluster::changes`).

pub mod address;
mod convert;
mod described;
mod error;
pub mod group;
pub mod live;
mod raw;
pub mod replication;
mod sections;
mod setting;
pub mod start;
pub mod topic;
pub mod units;
mod unused;
