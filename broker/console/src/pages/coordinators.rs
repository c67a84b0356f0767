//! Says when a list of groups or transactions is incomplete because a coordinator is missing.

use logd_client_core::TopicInfo;
use logd_client_core::error::AdminError;

use crate::render::Notices;

/// Returns whether the list is complete. `state_topic` is where the coordinators keep `what`.
pub(super) fn check(
    notices: &Notices,
    what: &str,
    failures: &[(i32, AdminError)],
    topics: &[TopicInfo],
    state_topic: &str,
) -> bool {
    for (broker, error) in failures {
        notices.warn(format!(
            "The {what} that broker {broker} coordinates are missing: {error}."
        ));
    }
    // To a viewer who may not describe the state topic, other offline partitions are the only sign.
    let state = topics.iter().find(|topic| topic.name == state_topic);
    let relevant = state.map_or(topics, std::slice::from_ref);
    let mut partitions = relevant.iter().flat_map(|topic| &topic.partitions);
    let is_offline = partitions.any(|partition| partition.leader.is_none());
    if is_offline {
        notices.warn(format!(
            "Some {what} may be missing, because partitions are offline."
        ));
    }
    failures.is_empty() && !is_offline
}
