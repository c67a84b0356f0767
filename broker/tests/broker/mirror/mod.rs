//! Mirroring from one logd cluster to another, through the gRPC service.

mod completeness;
mod copying;
mod deposed;
mod failures;
pub mod fixture;
#[cfg(feature = "tiered")]
mod gaps;
mod lifecycle;
mod proxy;
mod schemas;
mod security;
