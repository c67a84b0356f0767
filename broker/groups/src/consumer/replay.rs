//! Rebuilds a consumer group from the log.
//!
//! Compaction can leave a member's records before its group's, so the latest value of each key is
//! collected first and the group is built at the end.

use super::messages::MemberState;
use super::state::ConsumerGroup;
use crate::event::{Millis, Name};
use crate::limits::GroupLimits;
use logd_proto::consumer_group_records::{
    ConsumerRecord, CurrentAssignment, MemberMetadata, Partitions,
};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Replay {
    epoch: Option<i32>,
    target_epoch: Option<(i32, Millis)>,
    members: BTreeMap<Name, Arc<MemberMetadata>>,
    targets: BTreeMap<Name, Arc<Partitions>>,
    current: BTreeMap<Name, Arc<CurrentAssignment>>,
}

fn set<T>(map: &mut BTreeMap<Name, T>, id: Name, value: Option<T>) {
    match value {
        Some(value) => map.insert(id, value),
        None => map.remove(&id),
    };
}

impl Replay {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn apply(&mut self, record: ConsumerRecord) {
        match record {
            ConsumerRecord::GroupEpoch(value) => self.epoch = value,
            ConsumerRecord::TargetEpoch(value) => self.target_epoch = value,
            ConsumerRecord::Member(id, value) => set(&mut self.members, id, value),
            ConsumerRecord::Target(id, value) => set(&mut self.targets, id, value),
            ConsumerRecord::Current(id, value) => set(&mut self.current, id, value),
            _ => {}
        }
    }

    pub fn finish(
        mut self,
        now: Millis,
        timestamp: Millis,
        limits: &GroupLimits,
    ) -> Option<ConsumerGroup> {
        let (assignment_epoch, assignment_time) = self.target_epoch.unwrap_or((1, timestamp));
        let mut group = ConsumerGroup::new(
            self.epoch?.max(assignment_epoch),
            assignment_epoch,
            assignment_time,
        );
        for (id, metadata) in self.members {
            let state = MemberState {
                metadata,
                current: self.current.remove(&id).unwrap_or_default(),
                target: self.targets.remove(&id).unwrap_or_default(),
            };
            group.insert(&id, state, now, limits);
        }
        Some(group)
    }
}
