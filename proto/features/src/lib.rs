//! This crate has no code. Its manifest selects features of third-party crates.
//!
//! Cargo compiles a library, and everything that depends on it, once for each set of features. Both programs depend on
//! this crate, so their builds share one set, with or without the optional services. The client library does not.
