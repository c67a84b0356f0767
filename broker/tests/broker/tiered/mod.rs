//! Tiered storage, backup and restore, with a directory as the bucket.

pub mod fixture;
mod reads;
mod recovery;
mod restore;
mod restored_security;
mod retention;
