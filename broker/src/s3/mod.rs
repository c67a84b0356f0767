//! Connects the S3 protocol (the crate `logd-s3`) to this broker: its HTTP listener, access keys, ACLs, quotas, audit log and
//! metrics.
//!
//! Not here: the operators' calls for keys and buckets (`operator`), and where objects are kept (`objects`).

mod hashing;
mod security;
mod site;

pub use security::{QuotaCharger, SecurityParts};
pub use site::S3Site;
