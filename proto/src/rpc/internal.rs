//! The operator's services, with the fields that were added to released messages. The encoding is the same.
//!
//! Brokers and `logctl` use these modules. They are not a stable interface: their messages gain fields.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic
)]
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing
)]

pub mod admin {
    pub use crate::rpc::admin::*;
    include!("generated/internal/logd.admin.v1.rs");
}

pub mod backup {
    pub use crate::rpc::backup::*;
    include!("generated/internal/logd.backup.v1.rs");
}

pub mod mirror {
    pub use crate::rpc::mirror::*;
    include!("generated/internal/logd.mirror.v1.rs");
}

/// A released message as its internal counterpart, or the reverse.
pub(super) fn convert<T: prost::Message + Default>(message: &impl prost::Message) -> T {
    T::decode(message.encode_to_vec().as_slice()).unwrap_or_default()
}

impl std::fmt::Display for admin::UnreportedBroker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "broker {}: {}", self.node_id, self.reason)
    }
}

impl std::fmt::Display for admin::ClosedPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (node, port, reason) = (self.node_id, &self.port, &self.reason);
        write!(f, "broker {node} has closed its port {port}: {reason}")
    }
}
