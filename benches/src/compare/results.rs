//! The contents of `results.json`.

use super::machine::Machine;
use super::usage::Usage;
use super::workload::Workload;
use anyhow::{Context, Result};
use logd_proto::record_batch::BatchHeader;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

#[derive(Serialize, Deserialize)]
pub struct Results {
    /// Start time and command line; several after results were merged.
    pub invocations: Vec<String>,
    pub machine: Machine,
    pub systems: Vec<SystemInfo>,
    pub workloads: Vec<Workload>,
    /// Only trials that passed verification.
    pub trials: Vec<Trial>,
    pub failures: Vec<String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct SystemInfo {
    pub name: String,
    pub version: String,
    pub settings: BTreeMap<String, String>,
}

/// One round of one workload on one system.
#[derive(Serialize, Deserialize)]
pub struct Trial {
    pub system: String,
    pub workload: String,
    /// One per rate for a sweep, otherwise one; with a bulk load, a second one without it.
    pub measurements: Vec<Measurement>,
    /// Includes the warm-up.
    pub verified_records: u64,
    /// What may have distorted the figures, in a few words each.
    #[serde(default)]
    pub caveats: Vec<String>,
    /// Set if the machine was short of CPU during the measurement.
    pub cpu_shortage: Option<CpuShortage>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Measurement {
    #[serde(flatten)]
    pub load: LoadStats,
    #[serde(flatten)]
    pub usage: Usage,
    /// Partitions whose leader or leader epoch changed since the previous measurement, or since the topic was ready.
    pub leader_changes: usize,
    /// How many partitions each broker led at the end.
    pub leader_counts: Vec<usize>,
    /// Synced appends to the same disk, after the trial.
    pub disk_bytes_per_second: Option<f64>,
}

/// What the clients observed. A workload of operations counts those in place of records.
#[derive(Default, Serialize, Deserialize)]
pub struct LoadStats {
    pub offered_rate: Option<u32>,
    pub records_per_second: f64,
    /// Per consumer group.
    pub consumed_per_second: Option<f64>,
    pub acknowledged: u64,
    pub failed: u64,
    pub first_error: Option<String>,
    /// Records that were due but never sent, because the producers had fallen behind.
    pub unsent: u64,
    pub ack_latency: Option<Latency>,
    pub end_to_end_latency: Option<Latency>,
    pub backlog_drain_seconds: Option<f64>,
    pub bulk_bytes_per_second: Option<f64>,
    pub anonymous_kb_per_replica: Option<f64>,
    /// In a Metadata response, including those of internal topics.
    pub partitions_listed: Option<usize>,
    /// The records that retention has deleted since the topics were created.
    pub deleted_records: Option<i64>,
    /// When a stream's first second began, to find its pauses in the brokers' logs.
    pub started_at: Option<String>,
    /// How many seconds with due records are marked, because the machine paused. `None` if its counters are hidden.
    pub marked_seconds: Option<usize>,
    /// `end_to_end_latency` without the records that were due in a marked second.
    pub unmarked_latency: Option<Latency>,
    /// The batches in which the measured records are stored.
    pub batches: Option<Batches>,
    /// What the consumers observed in each second.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seconds: Vec<Second>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Second {
    /// The records that arrived, summed over the readers.
    pub records: u64,
    /// The highest latency of the records that were due, so that a stall shows in each of its seconds.
    pub latency_max_ms: f64,
    /// Whether the kernel's counters show that the machine paused in this second, or just beside it.
    #[serde(default)]
    pub marked: bool,
    #[serde(default)]
    pub free_page_reports: u64,
    /// The largest share of the cores' time that a hypervisor took away between two samples.
    #[serde(default)]
    pub peak_steal_share: f64,
}

impl Second {
    /// Whether a record was due in this second.
    pub fn has_latency(&self) -> bool {
        self.latency_max_ms > 0.0
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Batches {
    pub count: u64,
    pub records: u64,
    /// As stored: compressed, and with the headers.
    pub bytes: u64,
}

impl Batches {
    pub fn add(&mut self, header: &BatchHeader) {
        self.count += 1;
        self.records += header.record_count as u64;
        self.bytes += header.size() as u64;
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Latency {
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
}

impl LoadStats {
    /// Latency up to the consumer, or up to the acknowledgement in a workload without consumers.
    pub fn latency(&self) -> Option<Latency> {
        self.end_to_end_latency.or(self.ack_latency)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CpuShortage {
    /// At a fixed rate. Requests queue up and merge, which raises latency and lowers the CPU time per record.
    Paced,
    /// At the highest rate. The clients and the brokers compete for the cores.
    ClosedLoop,
}

impl CpuShortage {
    pub fn consequence(self) -> &'static str {
        match self {
            Self::Paced => "not comparable",
            Self::ClosedLoop => "clients compete",
        }
    }
}

impl Results {
    pub fn load(path: &Path) -> Result<Self> {
        let name = path.display();
        let text = logd_text::read_text(path).with_context(|| format!("cannot read {name}"))?;
        serde_json::from_str(&text)
            .with_context(|| format!("{name} is not a results.json of `logd-bench compare`"))
    }

    /// Replaces `results.json` atomically, so that a full disk does not destroy earlier trials.
    pub fn save(&self, directory: &Path) -> Result<()> {
        let path = directory.join("results.json");
        let temporary = path.with_extension("tmp");
        std::fs::write(&temporary, serde_json::to_vec_pretty(self)?)
            .and_then(|()| std::fs::rename(&temporary, &path))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub fn trials_of(&self, workload: &Workload, system: &SystemInfo) -> Vec<&Trial> {
        self.trials
            .iter()
            .filter(|trial| trial.workload == workload.name && trial.system == system.name)
            .collect()
    }

    /// The system's name with the caveats of its trials, if there are any.
    pub fn caveats(&self, workloads: &[&Workload], system: &SystemInfo) -> Option<String> {
        let trials = workloads
            .iter()
            .flat_map(|workload| self.trials_of(workload, system));
        let caveats: BTreeSet<_> = trials.flat_map(|trial| trial.caveats.clone()).collect();
        let text = Vec::from_iter(caveats).join(", ");
        (!text.is_empty()).then(|| format!("{}: {text}", system.name))
    }

    /// Says in how many rounds the system was short of CPU, if in any.
    pub fn cpu_shortage(&self, workload: &Workload, system: &SystemInfo) -> Option<String> {
        let trials = self.trials_of(workload, system);
        let short: Vec<_> = trials.iter().filter_map(|t| t.cpu_shortage).collect();
        Some(format!(
            "{}: short of CPU in {}/{} rounds, {}",
            system.name,
            short.len(),
            trials.len(),
            short.first()?.consequence()
        ))
    }

    /// Whether `other` ran different workloads on the same setup. Merging then keeps every ratio within one run.
    pub fn can_merge(&self, other: &Results) -> bool {
        let is_new =
            |workload: &Workload| self.workloads.iter().all(|own| own.name != workload.name);
        self.machine == other.machine
            && self.systems == other.systems
            && other.workloads.iter().all(is_new)
    }

    pub fn merge(&mut self, other: Results) {
        self.invocations.extend(other.invocations);
        self.workloads.extend(other.workloads);
        self.trials.extend(other.trials);
        self.failures.extend(other.failures);
    }
}
