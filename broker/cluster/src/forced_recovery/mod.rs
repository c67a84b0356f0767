//! Recovers a partition, or the metadata, when a majority is gone for good and an operator accepts
//! the loss.
//!
//! Not here: what each disk does about it (`replicas::generations`), and how other brokers give up
//! their metadata (`membership::rejoin`).

pub(super) mod metadata;
pub(super) mod partition;
pub(super) mod rules;
