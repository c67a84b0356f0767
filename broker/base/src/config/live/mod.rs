//! The settings that this broker uses now: its own, overridden by those set while it ran.
//!
//! Promise: what was set for this broker beats what was set for all, which beats the flags, the
//! environment and the file it was started with; a value that is not possible here is left out and
//! logged, and all others apply.
//! Invariant: one [`Keeper`] makes each [`Now`]; code that needs a setting reads [`Live::now`] each
//! time, or watches for changes.
//! Not here: who may set what, and how that reaches all brokers (`cluster`).

mod check;
mod describe;
mod now;
mod said;
mod throttled;

pub use super::start::ReplicaSelector;
pub use super::table::{Applies, FIXED, Row, TABLE};
pub use super::unused::unused_of;
pub use check::{SettingError, check, list_here, name_of};
pub use now::{Keeper, Live, Now};
pub use said::Said;
