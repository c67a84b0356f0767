//! The S3 endpoint of the logd broker.

pub mod index;
pub mod store;
