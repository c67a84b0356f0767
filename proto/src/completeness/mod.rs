//! Decides from a status message whether a backup or a mirror is complete.
//!
//! The broker, the console and `logctl` share these rules, so that they give the same answer.

pub mod backup;
pub mod mirror;
