//! The continuous balancer.

use super::set;
use super::table::BALANCER_STATE;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BalancerState {
    Disabled,
    /// The cluster is unhealthy, or its load cannot be measured.
    Paused,
    Reassigning,
    /// For the next round.
    Waiting,
    /// The last round found all brokers within the tolerance.
    Balanced,
}

impl BalancerState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Paused => "paused",
            Self::Reassigning => "reassigning",
            Self::Waiting => "waiting",
            Self::Balanced => "balanced",
        }
    }
}

/// `None` on a broker that is not the controller.
pub fn set_balancer_state(current: Option<BalancerState>) {
    use BalancerState::{Balanced, Disabled, Paused, Reassigning, Waiting};
    for state in [Disabled, Paused, Reassigning, Waiting, Balanced] {
        let value = u8::from(current == Some(state));
        set(&BALANCER_STATE, &[state.name()], f64::from(value));
    }
}
