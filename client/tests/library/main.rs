//! The library against stub brokers and an embedded one.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers fail by panicking"
)]

mod answers;
mod coordination;
mod groups;
mod guide;
mod secure;
mod send;
