//! Makes this broker's claims: for each partition that it leads, the term, the members and the in-sync replicas.

use super::manager::LeadershipManager;
use super::table::Claim;
use logd_replication::partition::Partition;
use logd_replication::raft::{DiskId, Members};

impl LeadershipManager {
    /// Only a serving leader makes a claim. Returns the members that it has claimed.
    pub(crate) fn claim(&self, partition: &Partition) -> Option<Members> {
        let leadership = partition.leadership();
        if leadership.leader != Some(self.metadata.node_id()) {
            return None;
        }
        // As in Kafka, the ISR survives a leader change, and a new partition begins with all its replicas.
        let progress = &partition.raft().progress;
        let previous = self.leaders.get(&partition.topic_id(), partition.index());
        match &previous {
            Some(previous) if previous.generation != partition.generation() => {
                progress.inherit_isr(leadership.term, &[])
            }
            Some(previous) if previous.term != leadership.term => {
                progress.inherit_isr(leadership.term, &previous.in_sync)
            }
            None if partition.offsets().log_end > 0 => progress.inherit_isr(leadership.term, &[]),
            _ => {}
        }
        // A leader may need a lagging replica before it can serve, and that copy must be paced too.
        if !leadership.serving {
            return None;
        }
        let me = self.metadata.disk();
        let members = partition.raft().members();
        // Until its promotion is committed, a replica does not make up for the loss of another.
        let may_join = |r: &DiskId| {
            !members.changing
                || previous
                    .as_ref()
                    .is_none_or(|claim| claim.in_sync.contains(r))
        };
        let is_in_sync = |r: &DiskId| {
            *r == me || members.is_in_sync(*r) && may_join(r) && !self.detector.disk_is_stalled(*r)
        };
        let claim = Claim {
            generation: partition.generation(),
            term: leadership.term,
            node: self.metadata.node_id(),
            voters: members.voters.iter().copied().collect(),
            in_sync: members.voters.iter().copied().filter(is_in_sync).collect(),
            learners: members.learners.iter().copied().collect(),
            membership_version: members.stable_membership_version(),
        };
        self.leaders
            .claim(partition.topic_id(), partition.index(), claim);
        Some(members)
    }
}
