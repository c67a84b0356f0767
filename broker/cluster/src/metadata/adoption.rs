//! Turns a user's topic into the internal topic of a service.

use super::command::{Alteration, Answer, Refusal};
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
pub(super) fn adopt_topic(state: &mut ClusterState, id: Uuid, settings: &Alteration) -> Answer {
    let Some(topic) = state.topics.get(&id) else {
        return Answer::Refused(Refusal::UnknownTopic);
    };
    if topic.internal {
        return Answer::Done;
    }
    if let Some(why) = topic.adoption_obstacle() {
        return Answer::Refused(Refusal::Config(why.to_owned()));
    }
    let answer = alter_config(state, id, settings);
    if let (Answer::Done, Some(topic)) = (&answer, state.topics.get_mut(&id)) {
        Arc::make_mut(topic).internal = true;
    }
    answer
}
