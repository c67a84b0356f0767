//! Decides who may commit offsets to a classic group, and which topics the group uses.

use super::state::{ClassicGroup, Phase};
use crate::event::{CommitRequest, GroupError};
use crate::offsets::TopicsInUse;

impl ClassicGroup {
    /// Old producers do not name the member that they commit for. A commit that names a member is
    /// refused if that member was replaced (KIP-447).
    pub fn check_transactional_commit(&self, commit: &CommitRequest) -> Result<(), GroupError> {
        let is_anonymous = commit.member_id.is_empty() && commit.instance_id.is_none();
        if commit.generation < 0 && (is_anonymous || matches!(self.phase, Phase::Empty)) {
            return Ok(());
        }
        let instance = commit.instance_id.as_ref();
        self.metadata
            .check_member(&commit.member_id, instance, commit.generation)
    }

    pub fn check_commit(&self, commit: &CommitRequest) -> Result<(), GroupError> {
        let empty = matches!(self.phase, Phase::Empty);
        let anonymous = commit.member_id.is_empty() && commit.instance_id.is_none();
        if commit.generation < 0 && empty {
            // A client that assigns its partitions itself, or an administrator.
            Ok(())
        } else if commit.generation < 0 && anonymous {
            Err(GroupError::UnknownMember)
        } else {
            let instance = commit.instance_id.as_ref();
            self.metadata
                .check_member(&commit.member_id, instance, commit.generation)?;
            match self.phase {
                Phase::Completing => Err(GroupError::RebalanceInProgress),
                Phase::Empty | Phase::Preparing { .. } | Phase::Stable => Ok(()),
            }
        }
    }

    /// No offset expires during a rebalance.
    pub fn topics_in_use(&self) -> TopicsInUse {
        match self.phase {
            Phase::Empty | Phase::Stable => {
                self.subscribed_topics().unwrap_or(TopicsInUse::Unknown)
            }
            Phase::Preparing { .. } | Phase::Completing => TopicsInUse::Unknown,
        }
    }

    /// `None` if the members are not consumers.
    pub fn subscribed_topics(&self) -> Option<TopicsInUse> {
        match self.metadata.protocol_type.as_deref() {
            _ if self.is_empty() => Some(TopicsInUse::Nothing),
            Some("consumer") => Some(self.metadata.subscriptions()),
            _ => None,
        }
    }
}
