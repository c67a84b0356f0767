//! A replica's part in the failover of a partition with two replicas (`cluster::failover`).

use super::{Pairing, Partition};
use crate::raft::{Fence, ProposeError};
use std::sync::atomic::Ordering;

impl Partition {
    pub fn pairing(&self) -> Pairing {
        *self.pairing.lock()
    }

    pub fn set_pairing(&self, pairing: Pairing) {
        *self.pairing.lock() = pairing;
    }

    /// While set, a leader that is the only voter refuses every write.
    pub fn forbid_single_copy(&self, forbidden: bool) {
        let flag = &self.single_copy_forbidden;
        flag.store(forbidden, Ordering::Release);
    }

    /// Whether the log is as long as this replica is known to have acknowledged.
    pub fn has_reached_floor(&self) -> bool {
        let durable = self.log.bounds().durable.map_or(0, |id| id.index);
        durable >= self.floor.load(Ordering::Acquire)
    }

    /// See [`crate::raft::Group::fence`].
    ///
    /// # Errors
    /// If the group has stopped.
    pub async fn fence(&self) -> Result<Fence, ProposeError> {
        self.group.fence().await
    }

    pub fn unfence(&self) {
        self.group.unfence();
    }

    /// See [`crate::raft::Group::continue_alone`].
    ///
    /// # Errors
    /// If the group has stopped.
    pub async fn continue_alone(&self, fence: &Fence) -> Result<(), ProposeError> {
        self.group.continue_alone(fence).await
    }

    /// See [`crate::raft::Group::promised_term`].
    pub fn promised_term(&self) -> u64 {
        self.group.promised_term()
    }

    /// See [`crate::raft::Group::require_term`].
    pub fn require_term(&self, term: u64) {
        self.group.require_term(term);
    }

    /// See [`crate::raft::Group::holds`].
    pub fn holds(&self, entry: (u64, u64)) -> bool {
        self.group.holds(entry)
    }
}
