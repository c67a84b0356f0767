//! Decides who may commit offsets to a classic group, and which topics the group uses.

use super::state::{ClassicGroup, Phase};
use crate::event::{Commit, Refusal};
use crate::offsets::InUse;

impl ClassicGroup {
    /// Old producers do not name the member that they commit for. A commit that names a member is
    /// refused if that member was replaced (KIP-447).
    pub fn check_stage(&self, commit: &Commit) -> Result<(), Refusal> {
        let is_anonymous = commit.member_id.is_empty() && commit.instance_id.is_none();
        if commit.generation < 0 && (is_anonymous || matches!(self.phase, Phase::Empty)) {
            return Ok(());
        }
        let instance = commit.instance_id.as_ref();
        self.metadata
            .check_member(&commit.member_id, instance, commit.generation)
    }

    pub fn check_commit(&self, commit: &Commit) -> Result<(), Refusal> {
        let empty = matches!(self.phase, Phase::Empty);
        let anonymous = commit.member_id.is_empty() && commit.instance_id.is_none();
        if commit.generation < 0 && empty {
            // A client that assigns its partitions itself, or an administrator.
            Ok(())
        } else if commit.generation < 0 && anonymous {
            Err(Refusal::UnknownMember)
        } else {
            let instance = commit.instance_id.as_ref();
            self.metadata
                .check_member(&commit.member_id, instance, commit.generation)?;
            match self.phase {
                Phase::Completing => Err(Refusal::RebalanceInProgress),
                Phase::Empty | Phase::Preparing { .. } | Phase::Stable => Ok(()),
            }
        }
    }

    /// No offset expires during a rebalance.
    pub fn topics_in_use(&self) -> InUse {
        match self.phase {
            Phase::Empty | Phase::Stable => self.subscribed_topics().unwrap_or(InUse::Unknown),
            Phase::Preparing { .. } | Phase::Completing => InUse::Unknown,
        }
    }

    /// `None` if the members are not consumers.
    pub fn subscribed_topics(&self) -> Option<InUse> {
        match self.metadata.protocol_type.as_deref() {
            _ if self.is_empty() => Some(InUse::Nothing),
            Some("consumer") => Some(self.metadata.subscriptions()),
            _ => None,
        }
    }
}
