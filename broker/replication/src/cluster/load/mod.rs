//! The load of every broker, as far as this broker knows it.
//!
//! Load is advice. It is read before a command is proposed, never while one is applied, and it
//! decides no election and no lease.

pub(super) mod report;
pub(super) mod table;
