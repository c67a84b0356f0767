//! A topic's settings for tiered storage and backup, with Kafka's rules for combining them.

use super::table::{BACKUP, TIERED};
use logd_storage::retention::RetentionPolicy;

/// The value of `local.retention.*` that stands for `retention.*`.
const AS_TOTAL: i64 = -2;

/// A retention limit for both tiers together, and for the local one. `None` is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RetentionLimit {
    total: Option<i64>,
    local: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemotePolicy {
    pub is_tiered: bool,
    pub is_backed_up: bool,
    pub is_copy_disabled: bool,
    pub deletes_on_disable: bool,
    bytes: RetentionLimit,
    ms: RetentionLimit,
}

impl RemotePolicy {
    pub(super) fn new(flag: impl Fn(&str) -> bool, number: impl Fn(&str) -> i64) -> Self {
        let limit = |total, local| {
            let (total, local) = (number(total), number(local));
            let local = if local == AS_TOTAL { total } else { local };
            let [total, local] = [total, local].map(|n| (n >= 0).then_some(n));
            RetentionLimit { total, local }
        };
        Self {
            is_tiered: flag(TIERED),
            is_backed_up: flag(BACKUP),
            is_copy_disabled: flag("remote.log.copy.disable"),
            deletes_on_disable: flag("remote.log.delete.on.disable"),
            bytes: limit("retention.bytes", "local.retention.bytes"),
            ms: limit("retention.ms", "local.retention.ms"),
        }
    }

    /// When uploaded segments leave the brokers.
    pub fn local_retention(&self) -> RetentionPolicy {
        RetentionPolicy {
            max_bytes: self.bytes.local.map(i64::unsigned_abs),
            max_age_ms: self.ms.local,
        }
    }

    /// Whether the operator has given up the records that are only in the bucket.
    pub fn discards_remote_tier(&self) -> bool {
        !self.is_tiered && !self.is_backed_up && self.deletes_on_disable
    }

    pub(super) fn check(&self, before: &Self, is_compacted: bool) -> Result<(), String> {
        if before.is_tiered && !self.is_tiered && !self.deletes_on_disable {
            return Err(format!(
                "disabling {TIERED} deletes the records that are only in the bucket: confirm it with \
                 remote.log.delete.on.disable=true, or only stop uploads with remote.log.copy.disable=true"
            ));
        }
        if before.is_tiered && !self.is_tiered && self.is_backed_up {
            return Err(format!(
                "disabling {TIERED} deletes the records that are only in the bucket, but the topic is backed up: confirm it \
                 with {BACKUP}=false, or keep them, and all new records on the brokers, with local.retention.ms and .bytes at -2"
            ));
        }
        if !self.is_tiered {
            return Ok(());
        }
        if is_compacted {
            return Err(format!(
                "{TIERED} does not work with cleanup.policy=compact; {BACKUP} does"
            ));
        }
        for (unit, RetentionLimit { total, local }) in [("bytes", self.bytes), ("ms", self.ms)] {
            if let Some(total) = total.filter(|total| local.is_none_or(|local| local > *total)) {
                return Err(format!(
                    "local.retention.{unit} must not exceed retention.{unit}={total}"
                ));
            }
            if self.is_copy_disabled && local != total {
                return Err(format!(
                    "with remote.log.copy.disable=true new records stay on the brokers: set local.retention.{unit}=-2"
                ));
            }
        }
        Ok(())
    }
}
