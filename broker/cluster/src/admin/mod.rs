//! Administrative requests of clients and operators. Any broker validates one, proposes a metadata command, and
//! responds once it has applied the command. The Kafka and operator APIs call `MetadataClient::catch_up` first.
//!
//! The public futures are boxed, so that they are compiled in this crate and not in each caller.

pub(super) mod access;
pub(super) mod add_partitions;
pub(super) mod brokers;
mod creation_window;
pub(super) mod group_settings;
pub(super) mod reassignments;
pub(super) mod replication_factor;
pub(super) mod settings;
pub(super) mod topic_configs;
pub(super) mod topics;
