//! Decides which records a follower accepts, and how its leader sends them. `catch_up` does the pacing.
//!
//! A disk without space still accepts entries other than records, because they may be what frees space. A leader accepts no
//! records while a majority would reject them, because they would block those entries.

mod admission;
mod follower_flow;
mod follower_state;
mod full_disks;
mod reject_reason;
mod retry_pacer;

pub(super) use admission::{Admission, DiskState, accepted_prefix, needs_space};
pub use admission::{DiskSpace, SpaceProbe};
pub(super) use follower_flow::{FollowerFlow, FollowerPacing};
pub(super) use full_disks::FullDisks;
pub(super) use reject_reason::RejectReason;
pub(super) use retry_pacer::RetryPacer;
