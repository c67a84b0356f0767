//! Who leads which partition: what this broker knows, what it tells others, and what it does if
//! nobody leads or the wrong broker does.
//!
//! Not here: elections themselves (`raft`).

pub(super) mod away;
pub(super) mod claims;
pub(super) mod election;
pub(super) mod flapping;
pub(super) mod relay;
pub(super) mod slow_disk;
pub(super) mod stalled_disk;
pub(super) mod stalled_writes;
pub(super) mod table;
pub(super) mod takeover;
pub(super) mod transfer;
