//! Which partitions should move so that each has all its replicas, and brokers have equal shares.
//! Pure.
//!
//! Promise: no partition gets fewer replicas on live brokers than before, or in fewer racks. After
//! a plan is carried out, the next one is empty.
//! A plan adds replicas where a topic has too few, moves those apart that share a rack needlessly,
//! and spreads replicas, leaders and successors evenly (`placement`).
//! Not here: carrying it out (`moves`), one after the other.

use crate::metadata::command::Move;
use crate::metadata::headroom::Headroom;
use crate::metadata::placement::{Constraints, Layout, MoveCost, USUAL_REPLICATION};
use crate::metadata::state::{ClusterState, Topic};

type Alive<'a> = &'a dyn Fn(i32) -> bool;

/// The moves to make. `default_replication` is for topics for which nobody asked for a number; 0
/// for the usual one.
pub fn plan(state: &ClusterState, alive: Alive, default_replication: i16) -> Vec<Move> {
    let by_count = Headroom::default();
    let mut layout = Layout::new(state, alive, &by_count);
    for topic in state.topics.values() {
        let wanted = wanted(topic, default_replication, layout.usable().len());
        for index in 0..topic.partitions.len() as i32 {
            let list = layout.open(Some(topic), index, Constraints::default());
            layout.grow(list, wanted);
            spread_over_racks(&mut layout, list);
        }
    }
    layout.spread(MoveCost::CopiesData);
    layout.into_moves()
}

/// Replicas that share a rack go to one that has fewer of them, if there is one.
fn spread_over_racks(layout: &mut Layout, list: usize) {
    // The last of the list first: the preferred leader stays if it can.
    for position in (0..layout.replicas(list).len()).rev() {
        let replicas = layout.replicas(list);
        let from = replicas[position];
        let in_rack = |node| layout.count_in_rack(node, replicas, Some(from));
        if in_rack(from) > 0
            && layout.usable().contains(&from)
            && let Some(to) = layout.choose(list, position)
            && in_rack(to) < in_rack(from)
        {
            layout.put(list, position, to);
        }
    }
}

/// The moves that empty a broker. Partitions that fit nowhere else stay. No other broker loses a replica or a
/// preferred leadership.
pub fn evacuate(state: &ClusterState, node: i32, alive: Alive, headroom: Headroom) -> Vec<Move> {
    let mut layout = Layout::new(state, &|n| n != node && alive(n), &headroom);
    for topic in state.topics.values() {
        for (replicas, index) in topic.partitions.iter().zip(0..) {
            let Some(position) = replicas.iter().position(|n| *n == node) else {
                continue;
            };
            if layout.usable().iter().all(|n| replicas.contains(n)) {
                continue;
            }
            let constraints = Constraints {
                pinned: replicas.clone(),
                destinations: None,
                keeps_leader: position > 0,
            };
            let list = layout.open(Some(topic), index, constraints);
            if let Some(to) = layout.choose(list, position) {
                layout.put(list, position, to);
            }
            if position == 0 {
                layout.choose_leader_by_load(list);
            }
        }
    }
    layout.spread(MoveCost::Free);
    layout.into_moves()
}

/// Reorders the followers in another planner's moves, so that each broker's successors are spread. The moves of one
/// topic must be adjacent.
pub fn spread_successors(state: &ClusterState, moves: Vec<Move>) -> Vec<Move> {
    let by_count = Headroom::default();
    let mut layout = Layout::new(state, &|_| true, &by_count);
    for planned in moves {
        if let (Some(topic), Some(target)) = (state.topics.get(&planned.topic.0), planned.target) {
            let constraints = Constraints {
                pinned: target.clone(),
                destinations: None,
                keeps_leader: true,
            };
            let list = layout.open(Some(topic), planned.partition, constraints);
            layout.set(list, target);
        }
    }
    layout.spread(MoveCost::Free);
    layout.into_moves()
}

/// The brokers that should have a partition that was recovered from one replica: the survivor, the
/// partition's other brokers that are alive, and as many others as are wanted. Unlike in a plan,
/// two replicas are better than one here: the partition has just lost data.
pub fn refill(
    state: &ClusterState,
    topic: &Topic,
    index: i32,
    survivor: i32,
    alive: Alive,
    default_replication: i16,
) -> Vec<i32> {
    let by_count = Headroom::default();
    let mut layout = Layout::new(state, alive, &by_count);
    let list = layout.open(Some(topic), index, Constraints::default());
    let before = layout.replicas(list).iter().copied();
    let stay = before.filter(|n| *n != survivor && layout.usable().contains(n));
    layout.set(list, std::iter::once(survivor).chain(stay).collect());
    layout.grow(list, wish(topic, default_replication));
    layout.replicas(list).to_vec()
}

/// How many replicas are wanted, whether or not there are enough brokers.
fn wish(topic: &Topic, default: i16) -> usize {
    let usual = match usize::try_from(default) {
        Ok(configured) if configured > 0 => configured,
        _ => USUAL_REPLICATION,
    };
    let wish = topic.replication.and_then(|r| usize::try_from(r).ok());
    wish.unwrap_or(usual)
}

/// How many replicas a topic's partitions should have; 0 if there are too few brokers for that.
fn wanted(topic: &Topic, default: i16, brokers: usize) -> usize {
    let wish = wish(topic, default);
    // Two replicas where three are wanted are no better than one: either's loss stops both.
    if wish <= brokers { wish } else { 0 }
}

#[cfg(test)]
#[path = "rebalance_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "spread_tests.rs"]
mod spread_tests;
