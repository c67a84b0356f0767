//! The S3 endpoint of the logd broker.

pub mod store;
