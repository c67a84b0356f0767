//! The object store behind the S3 endpoint. `docs/internals/objects.md` describes its design.
//!
//! The index is a coordinator service around [`crate::index`]. The bytes are chunks in the
//! partitions of a second topic. Every broker built with the store serves the partitions that it
//! leads, whether or not it has an S3 listener, and is idle until the topics exist.

mod chunk_client;
mod chunk_format;
mod chunk_server;
mod collector;
mod index_client;
mod index_shard;
mod limits;
mod reader;
mod store;
mod topics;
mod writer;

pub use store::ClusterObjectStore;
pub use topics::{DATA_TOPIC, INDEX_TOPIC};
