//! The console on the admin port: when it is served, who may use it, and how it reaches the cluster.

mod browser;
mod exposure;
mod forms;
mod live_tail;
mod logins;
#[cfg(feature = "mirror")]
mod mirrors;
mod relay;
#[cfg(feature = "tiered")]
mod remote_storage;
mod share_groups;
