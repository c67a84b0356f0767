//! Kafka's, ZooKeeper's and logd's wire formats: bytes to values and back.
//!
//! [`rpc`] has the gRPC messages and stubs, and [`completeness`] and [`health`] the rules that read some of them. All other items
//! are those of `logd-codec`, a separate crate so that `logd-client` needs no gRPC stack.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

pub mod completeness;
pub mod health;
pub mod rpc;

pub use logd_codec::*;
