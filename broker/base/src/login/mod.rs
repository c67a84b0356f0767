//! Who is on the other end of a connection: by certificate, by password, or nobody in particular.
//!
//! Promise: before a client is let in, nothing of its requests is read but what a login takes. Whether a user exists
//! cannot be told from how a login fails.
//! Invariant: pure. Time and random numbers come from the caller.
//! Not here: TLS, sockets, and what somebody may do.

mod admission;
mod door;
#[cfg(test)]
mod door_tests;
mod failures;

pub use admission::Admission;
pub use door::{Door, Ended, Judgement, Outcome, Reply};
pub use failures::Failures;
