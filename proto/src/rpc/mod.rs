//! logd's gRPC messages, clients and servers, which `logd-proto-codegen` generates from `proto/*.proto`.
//!
//! A field's number is never reused, and [`PROTOCOL_VERSION`] rises if an older broker would misread a message. The broker's crates
//! own the connections and implement the calls.

mod display;
pub mod exchange;

/// The version of the broker-to-broker protocol this build speaks. 2 knows that the metadata group may have been
/// recovered by force, and 3 fetches claims.
pub const PROTOCOL_VERSION: u32 = 3;

/// The version that is needed after such a recovery.
pub const PROTOCOL_OF_LINEAGES: u32 = 2;

/// The oldest version it still understands.
pub const PROTOCOL_VERSION_MIN: u32 = 1;

macro_rules! generated {
    ($($(#[$doc:meta])* $module:ident = $file:literal;)+) => {$(
        $(#[$doc])*
        #[allow(missing_docs, missing_debug_implementations, clippy::all, clippy::pedantic)]
        #[allow(clippy::unwrap_used, clippy::arithmetic_side_effects, clippy::indexing_slicing)]
        pub mod $module {
            include!($file);
        }
    )+};
}

generated! {
    /// The inter-broker protocol.
    peer = "generated/logd.rpc.v1.rs";
    /// Streams between brokers that each carry one client's connection.
    tunnel = "generated/logd.tunnel.v1.rs";
    /// The admin API, which `logctl` and the console call.
    admin = "generated/logd.admin.v1.rs";
    /// Administration of the object store: access keys and buckets.
    s3 = "generated/logd.s3.v1.rs";
    /// Tiered storage, backup and restore.
    backup = "generated/logd.backup.v1.rs";
    /// Mirroring from other clusters.
    mirror = "generated/logd.mirror.v1.rs";
}

#[cfg(test)]
mod tests {
    use super::peer::{IdentifyRequest, Identity};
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
