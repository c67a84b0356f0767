//! What health checks show about replica placement.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlacementProblemKind {
    RackExposure,
    InternalTopic,
    Decommission,
}

impl PlacementProblemKind {
    /// The name in the admin API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::RackExposure => "racks",
            Self::InternalTopic => "internal",
            Self::Decommission => "decommission",
        }
    }
}

/// A warning. It does not make the cluster unhealthy, because it must not stop a rolling restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementProblem {
    pub kind: PlacementProblemKind,
    pub topic: Option<String>,
    /// The broker whose decommissioning waits.
    pub node: Option<i32>,
    /// How many partitions are affected; 0 if that is unknown.
    pub partitions: usize,
    /// The controller leaves the problem to an operator.
    pub is_manual: bool,
    pub detail: String,
}
