//! The leader's lease. Only a majority's answers to the broker's heartbeats renew it, so it does not depend on writes.

use super::Partition;
use std::time::Duration;

/// How long a read waits for a majority to confirm the leader.
const CONFIRM_WAIT: Duration = Duration::from_secs(1);

/// How long a confirmation may take. One that comes too late for its read serves the next.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

impl Partition {
    /// Whether a majority of the voters has answered a recent heartbeat.
    pub fn reaches_majority(&self) -> bool {
        let heard = |voter| voter == self.replica || (self.heard_by)(voter);
        self.group.has_majority(heard)
    }

    /// True if we lead as far as we know, and a majority has heard us a moment ago.
    pub fn is_heard(&self) -> bool {
        self.group.is_serving() && self.reaches_majority()
    }

    /// Whether clients should stay at this replica: it leads or is about to, and its majority is at most late.
    pub fn can_lead(&self) -> bool {
        let role = self.group.role();
        let lately = |voter| voter == self.replica || (self.heard_lately_by)(voter);
        [role.leader, role.expected].contains(&Some(self.replica))
            && self.group.has_majority(lately)
    }

    /// True if we lead and nobody else can have been elected: a majority was asked in this term, and has
    /// heard us without a break since.
    pub async fn is_current(&self) -> bool {
        self.is_confirmed_within(CONFIRM_WAIT).await
    }

    /// Whether this replica leads in `epoch` and no other leader can have been elected. It waits for a late heartbeat
    /// and a slow majority: a coordinator's clients lose more by leaving than by waiting.
    pub async fn holds_lease(&self, epoch: i32) -> bool {
        let in_epoch = || self.leadership().epoch == epoch;
        in_epoch()
            && self.lead().await.is_ok()
            && self.is_confirmed_within(CONFIRM_TIMEOUT).await
            && in_epoch()
    }

    async fn is_confirmed_within(&self, wait: Duration) -> bool {
        if self.is_alone() {
            return self.group.is_serving();
        }
        // Read before a majority is asked: a lapse during the question makes the next caller ask again.
        let now = (self.epoch_of(self.group.role().term), (self.lapses)());
        if !self.is_heard() || self.is_transferring() {
            return false;
        }
        if *self.confirmed.lock() == Some(now) {
            return true;
        }
        let asked = self.group.confirm_leadership(CONFIRM_TIMEOUT);
        let confirmed = self.confirmed.clone();
        let confirming =
            tokio::spawn(async move { asked.await.map(|()| *confirmed.lock() = Some(now)) });
        let outcome = tokio::time::timeout(wait, confirming).await;
        matches!(outcome, Ok(Ok(Ok(()))))
            && self.is_heard()
            && self.leadership().epoch == now.0
            && !self.is_transferring()
    }

    /// Whether this leader has begun a leadership transfer. That ends its lease: the target is
    /// elected without waiting for the lease to expire.
    pub fn is_transferring(&self) -> bool {
        let role = self.group.role();
        role.serving && role.expected.is_some_and(|next| next != self.replica)
    }
}
