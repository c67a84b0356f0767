//! How long requests wait for the first leaders of new partitions.

use crate::metadata::state::{ClusterState, Topic};
use logd_proto::Uuid;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Counts from the first request for the partitions, so one that elects nobody delays no later request.
const FIRST_ELECTION_WAIT_MAX: Duration = Duration::from_secs(2);

/// For each topic that was requested before it had all its leaders: its number of partitions then, and the end of the wait.
#[derive(Debug, Default)]
pub(crate) struct FirstElectionDeadlines(BTreeMap<Uuid, (usize, Instant)>);

impl FirstElectionDeadlines {
    pub fn of(&mut self, view: &ClusterState, topic: &Topic, now: Instant) -> Instant {
        if self.0.len() > 2 * view.topics.len() {
            self.0.retain(|id, _| view.topic_by_id(id).is_some());
        }
        let new = (topic.partitions.len(), now + FIRST_ELECTION_WAIT_MAX);
        let known = self.0.entry(topic.id).or_insert(new);
        if known.0 < new.0 {
            *known = new;
        }
        known.1
    }
}

/// The preferred leader bootstraps a new group, and needs a majority.
pub fn can_bootstrap(replicas: &[i32], is_alive: impl Fn(i32) -> bool) -> bool {
    let live = replicas.iter().filter(|node| is_alive(**node)).count();
    replicas.first().is_some_and(|node| is_alive(*node)) && 2 * live > replicas.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_partition_that_can_elect_its_preferred_leader_is_waited_for() {
        let can = |dead: &[i32]| can_bootstrap(&[1, 2, 3], |node| !dead.contains(&node));
        assert_eq!([can(&[]), can(&[3])], [true; 2]);
        assert_eq!([can(&[1]), can(&[2, 3])], [false; 2]);
    }
}
