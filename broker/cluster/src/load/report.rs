//! What a broker reports about its load, and which reports can be believed. Pure.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often a broker samples and publishes its load.
pub const LOAD_SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// An older report counts as unknown.
pub const LOAD_STALE_AFTER: Duration = Duration::from_secs(15);

/// 4 PiB: sums over a thousand brokers still fit an `i64`.
const DISK_BYTES_MAX: u64 = 1 << 52;
/// 1 TiB/s.
const RATE_MAX: u64 = 1 << 40;
const CORES_MAX: u32 = 8_192;
/// One hour.
const FSYNC_MICROS_MAX: u64 = 3_600_000_000;
const TEXT_BYTES_MAX: usize = 64;
const ALARMS_MAX: usize = 16;

/// One sample of a broker's load. Its JSON form is sent between brokers: only add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerLoad {
    /// The size of the file system that holds the data directory.
    pub disk_total_bytes: u64,
    pub disk_free_bytes: u64,
    /// The size of this broker's partition replicas. Other files may share the file system.
    pub disk_used_bytes: u64,
    /// Record bytes that clients produce and fetch, without replication.
    pub bytes_in_per_second: u64,
    pub bytes_out_per_second: u64,
    /// CPU time of the process; 1,000 is one busy core.
    pub cpu_millicores: u32,
    /// The cores that the process may use; 0 if unknown.
    pub cpu_cores: u32,
    /// The mean duration of recent WAL flushes; `None` if there were none.
    pub fsync_micros: Option<u64>,
    pub version: String,
    /// Names such as [`BrokerLoad::DISK_FULL`]. Newer builds may send others.
    pub alarms: BTreeSet<String>,
}

/// The field of a [`BrokerLoad`] that no working broker would report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("implausible {0}")]
pub struct ImplausibleLoad(&'static str);

impl BrokerLoad {
    /// The disk accepts no new client data.
    pub const DISK_FULL: &str = "disk_full";
    /// Most recent flushes were slow.
    pub const DISK_SLOW: &str = "disk_slow";
    /// A replica has stopped because of an error.
    pub const REPLICA_FAILED: &str = "replica_failed";

    /// # Errors
    /// The first field that is out of range.
    pub fn validate(&self) -> Result<(), ImplausibleLoad> {
        let is_text = |text: &String| {
            let printable = text.bytes().all(|b| b == b' ' || b.is_ascii_graphic());
            printable && text.len() <= TEXT_BYTES_MAX
        };
        let rate = self.bytes_in_per_second.max(self.bytes_out_per_second);
        let cores = self.cpu_cores.max(self.cpu_millicores / 1_000);
        let alarms_fit = self.alarms.len() <= ALARMS_MAX && self.alarms.iter().all(is_text);
        let total = self.disk_total_bytes;
        let checks = [
            ("disk size", (1..=DISK_BYTES_MAX).contains(&total)),
            ("free space", self.disk_free_bytes <= total),
            // A compressing file system can hold more than its size.
            ("used space", self.disk_used_bytes <= DISK_BYTES_MAX),
            ("traffic", rate <= RATE_MAX),
            ("CPU use", cores <= CORES_MAX),
            ("fsync time", self.fsync_micros <= Some(FSYNC_MICROS_MAX)),
            ("version", is_text(&self.version)),
            ("alarms", alarms_fit),
        ];
        let failed = checks.into_iter().find(|(_, holds)| !holds);
        failed.map_or(Ok(()), |(field, _)| Err(ImplausibleLoad(field)))
    }
}

/// A broker's last known load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadReport {
    pub load: BrokerLoad,
    /// The time since `load` reached this broker.
    pub age: Duration,
}

impl LoadReport {
    pub fn is_stale(&self) -> bool {
        self.age >= LOAD_STALE_AFTER
    }
}

/// The plausible reports of brokers, by node id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadView(BTreeMap<i32, LoadReport>);

impl LoadView {
    /// The load to base decisions on; `None` if it is missing, stale or implausible.
    pub fn current(&self, node: i32) -> Option<&BrokerLoad> {
        let report = self.report(node).filter(|report| !report.is_stale());
        report.map(|report| &report.load)
    }

    /// The last report, however old, for display.
    pub fn report(&self, node: i32) -> Option<&LoadReport> {
        self.0.get(&node)
    }
}

impl FromIterator<(i32, LoadReport)> for LoadView {
    /// Leaves out implausible reports.
    fn from_iter<I: IntoIterator<Item = (i32, LoadReport)>>(reports: I) -> Self {
        let reports = reports.into_iter();
        Self(reports.filter(|(_, r)| r.load.validate().is_ok()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plausible() -> BrokerLoad {
        BrokerLoad {
            disk_total_bytes: 1_000,
            disk_free_bytes: 400,
            ..BrokerLoad::default()
        }
    }

    fn view_of(load: BrokerLoad, age: Duration) -> LoadView {
        LoadView::from_iter([(1, LoadReport { load, age })])
    }

    #[test]
    fn a_stale_report_is_shown_but_not_used() {
        let fresh = view_of(plausible(), LOAD_STALE_AFTER / 2);
        assert_eq!(fresh.current(1), Some(&plausible()));
        assert_eq!(fresh.current(2), None);
        let stale = view_of(plausible(), LOAD_STALE_AFTER);
        assert_eq!(stale.current(1), None);
        assert!(stale.report(1).is_some_and(LoadReport::is_stale));
    }

    #[test]
    fn an_implausible_report_is_unknown() {
        let changes: [fn(&mut BrokerLoad); 11] = [
            |load| *load = BrokerLoad::default(),
            |load| load.disk_total_bytes = u64::MAX,
            |load| load.disk_free_bytes = 1_001,
            |load| load.disk_used_bytes = u64::MAX,
            |load| load.bytes_in_per_second = u64::MAX,
            |load| load.bytes_out_per_second = u64::MAX,
            |load| load.cpu_millicores = u32::MAX,
            |load| load.fsync_micros = Some(u64::MAX),
            |load| load.version = "\x1b[2J".into(),
            |load| load.alarms = ["a".repeat(65)].into(),
            |load| load.alarms = (0..17).map(|n| n.to_string()).collect(),
        ];
        for change in changes {
            let mut load = plausible();
            change(&mut load);
            assert!(load.validate().is_err(), "{load:?}");
            assert_eq!(view_of(load, Duration::ZERO).report(1), None);
        }
    }
}
