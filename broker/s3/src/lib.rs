//! The S3 service: S3's protocol on top of an [`store::ObjectStore`], which [`objects`] implements. Internal to `logd`.
//!
//! The crate `s3s` parses requests, verifies Signature V4 and writes responses. [`Endpoint`] adds the limits and checks that
//! it lacks. Sockets, users and ACLs are in `server`, behind the traits in [`access`].

pub mod access;
pub mod index;
pub mod objects;
pub mod store;

mod admin;
mod body;
mod checksum;
mod chunked;
mod conditions;
mod context;
mod cors;
mod endpoint;
mod errors;
mod handlers;
mod head;
mod host_usage;
mod hosts;
mod integrity;
mod keep_alive;
mod metadata;
mod operations;
mod server;
mod service;
mod signature;
mod transfer;

pub use endpoint::{Answer, Endpoint, EndpointSettings};
pub use hosts::HostNames;
pub use s3s::path::check_bucket_name as is_bucket_name;
pub use service::S3Service;
