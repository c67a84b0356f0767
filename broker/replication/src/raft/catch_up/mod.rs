//! Flow control for replicas that are catching up. `docs/internals/moving.md` explains it.
//!
//! A leader sends such a replica only the bytes that the replica's broker has granted. All grants share the disk's window,
//! and those of one leader its link's. Credits only delay messages: no durability rule depends on them.

mod receiver;
mod sender;
mod window;

pub(super) use receiver::{CatchUpReceiver, CreditUse};
pub use receiver::{DiskLoad, ReceiverLimits};
pub(super) use sender::{CatchUpSender, CreditOutcome, PacingError, ReplicaLink, UNLIMITED_CREDIT};
