//! What a starting broker is waiting for, for its log and its service manager.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// How often a starting broker logs what it is waiting for.
pub(super) const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct StartStatus(Arc<Mutex<Option<Wait>>>);

#[derive(Debug)]
struct Wait {
    reason: String,
    logged_at: Instant,
}

impl StartStatus {
    pub fn waiting_for(&self) -> Option<String> {
        Some(self.0.lock().as_ref()?.reason.clone())
    }

    pub(crate) fn set_waiting(&self, reason: String) {
        let mut wait = self.0.lock();
        let recently = wait.as_ref().map(|wait| wait.logged_at);
        let recently = recently.filter(|at| at.elapsed() < WAIT_LOG_INTERVAL);
        if recently.is_none() {
            // Operators' log filters name this target.
            info!(target: "logd_cluster::membership::discovery", "waiting for {reason}");
        }
        let logged_at = recently.unwrap_or_else(Instant::now);
        *wait = Some(Wait { reason, logged_at });
    }

    pub(crate) fn clear(&self) {
        self.0.lock().take();
    }
}
