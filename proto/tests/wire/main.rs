//! The wire formats against recorded traffic, a second implementation and malformed input.
//!
//! `bombs.rs` is a test binary of its own, because it measures the memory of its process.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers fail by panicking"
)]

mod support;

mod golden;
mod hostile_input;
mod second_opinion;
mod second_opinion_batches;
mod streams;
