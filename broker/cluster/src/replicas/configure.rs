//! Gives open partitions their topic's configuration, this broker's defaults and their assigned replication factor.

use crate::metadata::command::TopicId;
use crate::metadata::state::ClusterState;
use logd_base::config::topic::TopicDefaults;
use logd_proto::Uuid;
use logd_replication::partition::Partition;
use std::collections::BTreeSet;
use tracing::{debug, warn};

/// Applies one version of the metadata to partitions.
pub(super) struct Configurer<'a> {
    state: &'a ClusterState,
    defaults: &'a TopicDefaults,
    /// A topic gets one warning, however many partitions it has.
    warned: BTreeSet<Uuid>,
}

impl<'a> Configurer<'a> {
    pub fn new(state: &'a ClusterState, defaults: &'a TopicDefaults) -> Self {
        Self {
            state,
            defaults,
            warned: BTreeSet::new(),
        }
    }

    pub fn apply(&mut self, partition: &Partition) {
        let index = partition.index();
        let Some(topic) = self.state.topics.get(&partition.topic_id()) else {
            return;
        };
        let phase = topic.mirror.as_ref().map(|mirror| mirror.state.phase());
        partition.mirror().set_phase(phase);
        let reconfigured = partition.reconfigure(&topic.config, self.defaults);
        if reconfigured {
            debug!(
                topic = topic.name,
                partition = index,
                "configuration changed"
            );
        }
        let Some(target) = topic.target(index) else {
            return;
        };
        let is_alone = target.len() > 1 && self.state.failovers.is_open(&topic.id, index);
        let is_restoring = target.len() > 1
            && topic.moves.contains_key(&index)
            && self.state.remote.restores.contains_key(&TopicId(topic.id));
        partition.writer().forbid_single_copy(
            is_restoring || (is_alone && !self.state.accepts_single_copy(topic)),
        );
        let original = topic.moves.get(&index).map(Vec::len);
        let recovered = topic.recoveries.contains_key(&index);
        let replication_factor = replication_factor(target.len(), original, recovered);
        let reassigned = partition
            .writer()
            .set_replication_factor(replication_factor);
        let min_insync_replicas = partition.config().min_insync_replicas();
        let capped = !topic.internal && min_insync_replicas > replication_factor as i64;
        if capped && (reconfigured || reassigned) && self.warned.insert(topic.id) {
            warn!(
                topic = topic.name,
                min_insync_replicas,
                replication_factor,
                "min.insync.replicas exceeds the replication factor and is capped at it; add replicas or lower the setting"
            );
        }
    }
}

/// The replication factor that caps `min.insync.replicas`.
///
/// During a reassignment it is the smaller of the `original` and the `target` one, so that producers are not refused while
/// new replicas catch up; the partition raises the cap to its number of voters. Forced recovery is recorded as a
/// reassignment from the sole survivor, but lost replicas must not lower the cap.
fn replication_factor(target: usize, original: Option<usize>, recovered: bool) -> usize {
    match original {
        Some(1) if recovered => target,
        Some(original) => original.min(target),
        None => target,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reassignment_uses_the_smaller_replication_factor_and_forced_recovery_the_target() {
        assert_eq!(replication_factor(3, None, false), 3);
        assert_eq!(replication_factor(3, Some(3), false), 3);
        assert_eq!(replication_factor(3, Some(1), false), 1);
        assert_eq!(replication_factor(2, Some(3), false), 2);
        assert_eq!(replication_factor(3, Some(1), true), 3);
    }
}
