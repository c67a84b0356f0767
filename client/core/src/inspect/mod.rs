//! What `logctl` and the broker's web console share. Not a stable interface.
//!
//! Unlike [`Admin`](crate::Admin), the queries here ask all brokers at once, do not retry, end at a deadline and return
//! partial results, so one hung broker does not hide what the others know.

pub mod records;
pub mod survey;
