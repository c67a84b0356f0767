//! Moves a member towards its target assignment. A partition is assigned only while no member holds it.

use super::state::{ConsumerGroup, Context, Member};
use crate::catalog::Catalog;
use crate::event::Name;
use logd_proto::consumer_group_records::{
    CurrentAssignment, PartitionEpochs, PartitionId, Partitions,
};
use logd_proto::message;
use std::sync::Arc;

impl ConsumerGroup {
    /// `owned` is what the member reports. Without a report it is taken to own all that it was assigned.
    pub(super) fn reconcile(
        &mut self,
        id: &Name,
        owned: Option<&Partitions>,
        cx: &mut Context<'_>,
    ) {
        let Some(member) = self
            .members
            .get(id)
            .filter(|m| !m.is_reconciled_to(self.epoch))
        else {
            return;
        };
        let target = match member.subscription_epoch > self.assignment_epoch {
            true => subscribed_target(member, cx.catalog),
            false => member.state.target.clone(),
        };
        if let Some(next) = self.next_assignment(&member.state.current, &target, owned) {
            self.set_current(id, next, cx);
        }
    }

    fn next_assignment(
        &self,
        current: &CurrentAssignment,
        target: &Partitions,
        owned: Option<&Partitions>,
    ) -> Option<CurrentAssignment> {
        let owns_any = |partitions: &PartitionEpochs| {
            partitions
                .keys()
                .any(|p| owned.is_none_or(|owned| owned.contains(p)))
        };
        if owns_any(&current.revoking) {
            return None;
        }
        let (mut assigned, revoking): (PartitionEpochs, PartitionEpochs) = current
            .assigned
            .iter()
            .partition(|(p, _)| target.contains(p));
        if owns_any(&revoking) {
            return Some(message!(CurrentAssignment {
                epoch: current.epoch,
                previous_epoch: current.epoch,
                assigned,
                revoking
            }));
        }
        let epoch = self.assignment_epoch;
        let free = target
            .iter()
            .filter(|p| !self.held.contains(p) || current.revoking.contains_key(p));
        assigned.extend(free.map(|partition| (*partition, epoch)));
        let previous_epoch = match epoch == current.epoch {
            true => current.previous_epoch,
            false => current.epoch,
        };
        let awaits_release = assigned.len() < target.len();
        Some(message!(CurrentAssignment {
            epoch,
            previous_epoch,
            assigned,
            awaits_release
        }))
    }
}

/// An outdated target may have topics that the member has unsubscribed from.
fn subscribed_target(member: &Member, catalog: &Catalog) -> Arc<Partitions> {
    let state = &member.state;
    let matches_pattern = |name: &str, partition: &PartitionId| match &member.compiled_regex {
        Some(regex) => regex.is_match(name.as_bytes()),
        // Without the compiled pattern, as after a failover, the member keeps what it has and gets nothing new.
        None => state.metadata.regex.is_some() && state.current.assigned.contains_key(partition),
    };
    let kept = state.target.iter().filter(|partition| {
        catalog.name_of(&partition.0).is_none_or(|name| {
            state.metadata.topics.contains::<str>(name) || matches_pattern(name, partition)
        })
    });
    Arc::new(kept.copied().collect())
}
