//! Turns a user's topic into the internal topic of a service.

use super::command::{Alteration, CommandResult, Refusal};
use super::configs::alter_config;
use super::mirror_state::MirrorState;
use super::state::{ClusterState, Topic};
use logd_proto::Uuid;
use std::sync::Arc;

impl Topic {
    /// Why a service cannot take the topic over now.
    pub fn adoption_obstacle(&self) -> Option<&'static str> {
        let mirror = self.mirror.as_ref();
        if mirror.is_some_and(|mirror| mirror.state != MirrorState::Promoted) {
            Some("it is still a mirror; promote it, or fail it over")
        } else if self.partitions.len() != 1 {
            Some("it has more than one partition")
        } else if self.config.remote().is_tiered {
            Some("it is tiered, so it cannot be compacted")
        } else {
            None
        }
    }
}

/// The settings and the flag change together. A repeated command changes nothing.
pub(super) fn adopt_topic(
    state: &mut ClusterState,
    id: Uuid,
    settings: &Alteration,
) -> CommandResult {
    let Some(topic) = state.topics.get(&id) else {
        return CommandResult::Refused(Refusal::UnknownTopic);
    };
    if topic.internal {
        return CommandResult::Done;
    }
    if let Some(why) = topic.adoption_obstacle() {
        return CommandResult::Refused(Refusal::Config(why.to_owned()));
    }
    let result = alter_config(state, id, settings);
    if let (CommandResult::Done, Some(topic)) = (&result, state.topics.get_mut(&id)) {
        Arc::make_mut(topic).internal = true;
    }
    result
}
