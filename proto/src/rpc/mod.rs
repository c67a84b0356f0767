//! What brokers say to each other, over gRPC: types and stubs generated from `proto/*.proto` by `logd-proto-codegen`.
//!
//! Invariant: fields are only added; [`PROTOCOL_VERSION`] rises when an old broker would misread.
//!
//! Not here: connections, deadlines, and what the calls do.

pub mod backup_completeness;
pub mod exchange;
#[doc(hidden)]
pub mod internal;
mod legacy_findings;
#[doc(hidden)]
pub mod mirror_completeness;

/// The version of the broker-to-broker protocol this build speaks. 2 knows that the metadata group may have been
/// recovered by force.
pub const PROTOCOL_VERSION: u32 = 2;

/// The version that is needed after such a recovery.
pub const PROTOCOL_OF_LINEAGES: u32 = 2;

/// The oldest version it still understands.
pub const PROTOCOL_VERSION_MIN: u32 = 1;

/// Version 1 of the protocol.
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic
)]
#[allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing
)]
pub mod v1 {
    include!("generated/logd.rpc.v1.rs");
}

/// The envelope and service of [`v1`] with the messages added since 7423c59. The encoding is the same.
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic
)]
#[allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing
)]
pub mod peer {
    include!("generated/peer/logd.rpc.v1.rs");
}

/// What an operator asks of a cluster, version 1.
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic
)]
#[allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing
)]
pub mod admin {
    include!("generated/logd.admin.v1.rs");

    impl FailedReplica {
        /// The reason given for a leader that has writes waiting and commits none.
        pub const STALLED: &str = "stalled: writes are waiting and none is committed";

        /// Whether this is a stalled leader, which may recover, and not a replica that stopped.
        pub fn is_stalled(&self) -> bool {
            self.why.starts_with("stalled:")
        }
    }
}

/// Streams between brokers that each carry one client's connection.
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic
)]
#[allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing
)]
pub mod tunnel {
    include!("generated/logd.tunnel.v1.rs");
}

/// Administration of the object store: access keys and buckets.
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic
)]
#[allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing
)]
pub mod s3 {
    include!("generated/logd.s3.v1.rs");
}

/// Tiered storage, backup and restore.
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic
)]
#[allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing
)]
pub mod backup {
    include!("generated/logd.backup.v1.rs");
}

/// Mirroring from other clusters.
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic
)]
#[allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing
)]
pub mod mirror {
    include!("generated/logd.mirror.v1.rs");
}

#[cfg(test)]
mod tests {
    use super::v1::{IdentifyRequest, Identity};
    use prost::Message;

    #[test]
    fn an_empty_broker_has_no_number_rather_than_number_zero() {
        let caller = Some(Identity {
            seeds: vec!["a:9645".into()],
            ..Identity::default()
        });
        let bytes = IdentifyRequest { caller }.encode_to_vec();
        let read = IdentifyRequest::decode(bytes.as_slice())
            .unwrap()
            .caller
            .unwrap();
        assert_eq!((read.node_id, read.seeds.len()), (None, 1));
        let zero = Identity {
            node_id: Some(0),
            ..Identity::default()
        };
        assert_eq!(
            Identity::decode(zero.encode_to_vec().as_slice())
                .unwrap()
                .node_id,
            Some(0)
        );
    }
}
