//! What balancing keeps in a broker's memory.

use super::policy::BalancerStatus;
use crate::cluster::metadata::headroom::Baseline;
use parking_lot::Mutex;
use std::sync::Arc;

#[derive(Debug, Default)]
pub struct BalanceState {
    pub(super) baseline: Mutex<Baseline>,
    /// `None` unless this broker is the controller.
    pub(super) status: Mutex<Option<BalancerStatus>>,
    /// Held while a plan is computed, so that requests cannot occupy more than one core.
    pub(in crate::cluster) planning: Arc<tokio::sync::Mutex<()>>,
}
