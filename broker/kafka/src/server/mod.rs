//! Sockets: frames in, requests to a [`crate::api::Handler`], responses out in the order of the requests.
//!
//! Promise: a length from a peer costs nothing before its bytes arrive; one connection's requests
//! are handed over in order and answered in order; a peer that neither sends nor reads is let go,
//! and sooner if its unread answers take room that others need.
//! Not here: topics, and what a request means.

mod arrival;
mod connection;
mod internal;
mod listener;
mod outbox;
mod pipeline;
mod proxy;
#[cfg(test)]
mod tests;

pub use internal::InternalListener;
pub use listener::{KafkaListener, serve};
