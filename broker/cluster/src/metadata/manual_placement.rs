//! Records which placements an operator chose, and keeps automatic repairs away from them. Pure, part of the state.

use super::command::{CommandResult, Move, MoveRefusal, PlacementRepair};
use super::state::ClusterState;
use std::sync::Arc;

pub(super) fn set_manual_targets(state: &mut ClusterState, moves: Vec<Move>) -> CommandResult {
    let refused = moves.into_iter().map(|change| {
        let (id, index) = (change.topic.0, change.partition);
        let refusal = state.set_target(change).err();
        if let (None, Some(topic)) = (&refusal, state.topics.get_mut(&id)) {
            Arc::make_mut(topic).manually_placed.insert(index);
        }
        refusal
    });
    CommandResult::Moves {
        refused: refused.collect(),
    }
}

pub(super) fn repair_targets(
    state: &mut ClusterState,
    repairs: Vec<PlacementRepair>,
) -> CommandResult {
    let refused = repairs.into_iter().map(|one| repair(state, one).err());
    CommandResult::Moves {
        refused: refused.collect(),
    }
}

fn repair(state: &mut ClusterState, repair: PlacementRepair) -> Result<(), MoveRefusal> {
    let (id, index) = (repair.change.topic.0, repair.change.partition);
    let topic = state.topics.get(&id).ok_or(MoveRefusal::UnknownPartition)?;
    if topic.manually_placed.contains(&index)
        || topic.target(index) != Some(&repair.replicas)
        || topic.replication != repair.replication
    {
        return Err(MoveRefusal::Invalid(
            "the assignment has changed since the repair was planned".into(),
        ));
    }
    state.set_target(repair.change)?;
    // Added replicas must not count as an operator's choice of the factor.
    if let Some(topic) = state.topics.get_mut(&id) {
        Arc::make_mut(topic).replication = repair.replication;
    }
    Ok(())
}

/// Lower feature levels did not record who placed a partition, so replicas that share a rack may do so on purpose.
pub(super) fn protect_earlier_placements(state: &mut ClusterState) {
    let rack_of = |node: &i32| state.brokers.get(node)?.rack.as_deref();
    let shares_rack = |replicas: &[i32]| {
        let racks = || replicas.iter().filter_map(rack_of);
        racks().any(|rack| racks().filter(|other| *other == rack).count() > 1)
    };
    for (_, topic) in &mut state.topics {
        for index in 0..topic.partitions.len() {
            let replicas = &topic.partitions[index];
            // Racks may be configured later.
            let may_share_rack =
                replicas.len() > 1 && replicas.iter().any(|node| rack_of(node).is_none());
            if shares_rack(replicas) || may_share_rack && !topic.internal {
                Arc::make_mut(topic).manually_placed.insert(index as i32);
            }
        }
    }
}
