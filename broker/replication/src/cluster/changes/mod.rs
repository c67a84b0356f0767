//! Changes that clients and operators ask for. Each is checked, written into the metadata, and
//! answered once it is applied here.
//!
//! Each kind of change has a file. Beside the request stands the pure function that applies the
//! change to the state.

pub(super) mod access;
pub(super) mod add_partitions;
pub(super) mod group_settings;
pub(super) mod operate;
pub(super) mod replication_factor;
pub(super) mod settings;
pub(super) mod topic_configs;
pub(super) mod topics;
