//! Connects the S3 protocol to this broker: its HTTP listener, access keys, ACLs, quotas, audit log and
//! metrics.
//!
//! Not here: the operators' calls for keys and buckets (`admin`), and where objects are kept (`objects`).

mod hashing;
mod security;
mod site;

pub use security::{LISTENER, SecurityParts};
pub use site::S3Site;
