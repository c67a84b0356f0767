//! How a broker becomes and stays a member of its cluster. `cluster::start` runs the steps:
//!
//! 1. Without a membership [`mod@file`], [`discovery`] polls the seeds until [`bootstrap`] says to create or join.
//! 2. With one, [`rejoin`] checks that the cluster and its metadata are still the same.
//! 3. [`registration`] opens the metadata group and registers, while [`announce`] spreads our address.
//! 4. [`lifecycle`] then keeps the connections and the file current, until the broker is decommissioned.
//!
//! In the first three steps, [`stale_copy`] keeps an older copy of a data directory out.

pub(super) mod announce;
pub(super) mod bootstrap;
pub(super) mod cluster_id;
pub(super) mod context;
pub(super) mod discovery;
pub(super) mod file;
pub(super) mod lifecycle;
pub(super) mod registration;
pub(super) mod rejoin;
pub(super) mod seed_monitor;
pub(super) mod stale_copy;
pub(super) mod start_status;
