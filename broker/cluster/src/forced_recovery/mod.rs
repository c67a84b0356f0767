//! Recovers a partition, or the metadata, when a majority is permanently lost and an operator accepts the loss of data.
//!
//! `replicas::generations` applies a partition's recovery to each disk, and `membership::rejoin` makes the other
//! brokers discard their old metadata.

pub(super) mod metadata;
pub(super) mod partition;
pub(super) mod rules;
