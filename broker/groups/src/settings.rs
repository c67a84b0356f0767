//! What the group coordinator gets from the broker.

use crate::catalog::{Catalog, StaticCatalog};
use crate::limits::GroupLimits;
use logd_coordinator::Millis;
use std::sync::Arc;

const EXPIRY_CHECK_MS_MIN: Millis = 50;

/// The coordinator's sources of configuration, metadata, time and randomness.
#[derive(Clone)]
pub struct GroupCoordinatorSettings {
    /// The limits of the group with this id, asked for at each event.
    pub limits: Arc<dyn Fn(&str) -> GroupLimits + Send + Sync>,
    /// The current metadata.
    pub catalog: Arc<dyn Fn() -> Catalog + Send + Sync>,
    /// `offsets.retention.check.interval.ms`
    pub expiry_interval_ms: Millis,
    /// The monotonic clock, for timeouts. Its readings are never stored.
    pub clock: Arc<dyn Fn() -> Millis + Send + Sync>,
    /// The system clock, for stored times and the retention that counts from them.
    pub wall_clock: Arc<dyn Fn() -> Millis + Send + Sync>,
    /// The random part of a member id.
    pub random_id: Arc<dyn Fn() -> String + Send + Sync>,
}

impl GroupCoordinatorSettings {
    /// The time until the next check for expired offsets: at most a tenth of their retention.
    pub(crate) fn expiry_check_delay(&self) -> Millis {
        // No group overrides the retention, so any id will do.
        let retention = (self.limits)("").offsets_retention_ms;
        self.expiry_interval_ms
            .min((retention / 10).max(EXPIRY_CHECK_MS_MIN))
    }
}

impl std::fmt::Debug for GroupCoordinatorSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("expiry_interval_ms", &self.expiry_interval_ms)
            .finish_non_exhaustive()
    }
}

impl Default for GroupCoordinatorSettings {
    /// Kafka's defaults, this machine's clock and randomness.
    fn default() -> GroupCoordinatorSettings {
        GroupCoordinatorSettings {
            limits: Arc::new(|_| GroupLimits::default()),
            catalog: Arc::new(|| Arc::new(StaticCatalog::default())),
            expiry_interval_ms: 10 * 60 * 1000,
            clock: steady_clock(),
            wall_clock: Arc::new(system_time),
            random_id: Arc::new(|| uuid::Uuid::new_v4().to_string()),
        }
    }
}

fn system_time() -> Millis {
    let since_epoch = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Millis::try_from(since_epoch.as_millis()).unwrap_or(Millis::MAX)
}

/// The wall clock at the start and a monotonic one from there: sessions must not end because
/// the system clock was changed.
fn steady_clock() -> Arc<dyn Fn() -> Millis + Send + Sync> {
    let since_epoch = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    let started = tokio::time::Instant::now();
    Arc::new(move || {
        let now = since_epoch.saturating_add(started.elapsed());
        Millis::try_from(now.as_millis()).unwrap_or(Millis::MAX)
    })
}
