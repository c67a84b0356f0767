//! `min.insync.replicas` above a majority: a client that waits for all replicas waits until that
//! many have synced its batch.
//!
//! Promise: while fewer replicas keep up than the topic wants, such a client's batch is refused
//! before it is written. If replicas fall behind later, the answer says that the batch is written,
//! but by too few. The topic's setting is read each time, so a change applies at once, even to
//! clients that already wait.
//! As in Kafka, the setting is capped at the assigned replication factor. Replicas that are down still count towards the cap.
//! A majority is behind every answer anyway: if the topic wants no more than that, nothing is
//! checked here.
//! Not here: the majority itself, which commits (`raft`).

use super::append::not_leader;
use super::{AppendError, Partition};
use crate::raft::Members;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A follower keeps up if it is at most this many entries behind. Leaders claim by the same limit
/// (`cluster::leaders::claims`).
const LAG_MAX: u64 = 1_000;

/// A follower usually has the batch moments after the majority, or not for a while: the pause
/// between looks grows.
const FIRST_LOOK: Duration = Duration::from_millis(1);
const LAST_LOOK: Duration = Duration::from_millis(50);

impl Partition {
    /// Sets the assigned replication factor, which caps `min.insync.replicas`. Returns whether it changed.
    pub fn set_replication_factor(&self, replicas: usize) -> bool {
        self.replication_factor.swap(replicas, Ordering::AcqRel) != replicas
    }

    /// The effective `min.insync.replicas`, if that is more than the majority that commits every batch.
    fn wanted_in_sync(&self) -> Option<i64> {
        let configured = usize::try_from(self.config.read().min_insync_replicas()).ok();
        let configured = configured.filter(|replicas| *replicas > 1)?;
        let voters = self.group.voter_count();
        // During a reassignment, or while this broker's metadata lags, there can be more voters than assigned replicas.
        let cap = self.replication_factor.load(Ordering::Acquire).max(voters);
        let wanted = configured.min(cap);
        (wanted > voters / 2 + 1).then_some(wanted as i64)
    }

    fn keep_up(&self, members: &Members) -> usize {
        let is_here = |voter| voter == self.replica || (self.heard_by)(voter);
        let keeps_up = |voter: &&u64| is_here(**voter) && members.lag(**voter) <= LAG_MAX;
        members.voters.iter().filter(keeps_up).count()
    }

    /// Whether as many replicas keep up as the topic wants, for a leader that is about to take a
    /// batch.
    pub(super) fn check_in_sync(&self) -> Result<(), AppendError> {
        let Some(wanted) = self.wanted_in_sync() else {
            return Ok(());
        };
        let there = self.keep_up(&self.group.members());
        match there as i64 >= wanted {
            true => Ok(()),
            false => Err(AppendError::TooFewReplicas { wanted, there }),
        }
    }

    /// Waits until as many replicas as the topic wants have synced a committed batch.
    ///
    /// # Errors
    /// If fewer replicas than that keep up, or this one does not lead any more.
    pub async fn synced(&self, base_offset: i64) -> Result<(), AppendError> {
        match self.wanted_in_sync() {
            // Boxed, to keep the future of every batch in flight small.
            Some(_) => Box::pin(self.wait_for_replicas(base_offset)).await,
            None => Ok(()),
        }
    }

    async fn wait_for_replicas(&self, base_offset: i64) -> Result<(), AppendError> {
        let mut pause = FIRST_LOOK;
        loop {
            let Some(wanted) = self.wanted_in_sync() else {
                return Ok(());
            };
            // A batch that is not in the log any more was deleted: no replica needs it.
            let Some(row) = self.log.row_at_offset(base_offset) else {
                return Ok(());
            };
            let members = self.group.members();
            let has_it = |voter: &&u64| members.matched.get(*voter) >= Some(&row.index);
            if members.voters.iter().filter(has_it).count() as i64 >= wanted {
                return Ok(());
            }
            let leadership = self.leadership();
            if !leadership.serving {
                return Err(not_leader(leadership));
            }
            let there = self.keep_up(&members);
            if (there as i64) < wanted {
                return Err(AppendError::WrittenByTooFew { wanted, there });
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LAST_LOOK);
        }
    }
}
