//! Counts how often brokers lead, succeed and follow in replica lists. Pure.

use std::collections::BTreeMap;

/// What a broker is to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Replica,
    Leader,
    SuccessorOf(i32),
    FollowerOf(i32),
}

/// The number of partitions, by role and broker.
pub(super) type RoleCounts = BTreeMap<(Role, i32), i64>;

pub(super) fn for_each_role(replicas: &[i32], mut visit: impl FnMut(Role, i32)) {
    for (position, node) in replicas.iter().copied().enumerate() {
        visit(Role::Replica, node);
        match position {
            0 => visit(Role::Leader, node),
            _ => visit(Role::FollowerOf(replicas[0]), node),
        }
        if position == 1 {
            visit(Role::SuccessorOf(replicas[0]), node);
        }
    }
}

pub(super) fn count_roles<'a>(lists: impl Iterator<Item = &'a Vec<i32>>) -> RoleCounts {
    // Most partitions have the same list as many others.
    let mut distinct: BTreeMap<&[i32], i64> = BTreeMap::new();
    for replicas in lists {
        *distinct.entry(replicas).or_default() += 1;
    }
    let mut counts = RoleCounts::new();
    for (replicas, partitions) in distinct {
        for_each_role(replicas, |role, node| {
            *counts.entry((role, node)).or_default() += partitions;
        });
    }
    counts
}
