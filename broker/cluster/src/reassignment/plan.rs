//! What every plan for existing replicas starts from, and what it yields. Pure.

use crate::metadata::command::Move;
use crate::metadata::placement::{ClusterSpace, Layout, PlacementObstacle};
use crate::metadata::state::{ClusterState, Topic};
use logd_proto::Uuid;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// The cluster at one moment.
#[derive(Debug, Clone, Default)]
pub struct PlanInput {
    pub state: Arc<ClusterState>,
    pub dead_brokers: BTreeSet<i32>,
    pub slow_disks: BTreeSet<i32>,
    pub leaderless: BTreeSet<(Uuid, i32)>,
    /// Without it, plans only count replicas.
    pub space: Option<ClusterSpace>,
}

impl PlanInput {
    pub fn is_alive(&self, node: i32) -> bool {
        !self.dead_brokers.contains(&node)
    }

    pub fn is_healthy(&self, node: i32) -> bool {
        self.is_alive(node) && !self.slow_disks.contains(&node)
    }

    /// A layout that adds replicas to healthy brokers, as far as they have space.
    pub fn layout(&self) -> Layout<'_> {
        Layout::within(
            &self.state,
            &|node| self.is_healthy(node),
            self.space.as_ref(),
        )
    }
}

/// The partitions that one kind of obstacle holds up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedPartitions {
    /// The first of them, as `topic/index`.
    pub first: String,
    pub count: usize,
    pub obstacle: PlacementObstacle,
}

impl BlockedPartitions {
    pub fn lacks_space(&self) -> bool {
        matches!(self.obstacle, PlacementObstacle::NoSpace { .. })
    }
}

impl fmt::Display for BlockedPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {}", self.first)?;
        if self.count > 1 {
            write!(f, " and {} more", self.count - 1)?;
        }
        write!(f, ": {}", self.obstacle)
    }
}

/// Any subset of the moves fits on the disks, in any order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReassignmentPlan {
    pub moves: Vec<Move>,
    pub blocked: Vec<BlockedPartitions>,
}

impl ReassignmentPlan {
    pub fn block(&mut self, topic: &Topic, index: i32, obstacle: PlacementObstacle) {
        for known in &mut self.blocked {
            if known.obstacle.merge(&obstacle) {
                known.count += 1;
                return;
            }
        }
        let first = format!("{}/{index}", topic.name);
        self.blocked.push(BlockedPartitions {
            first,
            count: 1,
            obstacle,
        });
    }
}
