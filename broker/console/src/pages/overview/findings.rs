//! The broker's health report, as the overview shows it.

use logd_proto::health::{FindingKind, SHOWN_MAX, dead_brokers_title};
use logd_proto::rpc::admin::{Finding, HealthResponse, Severity};
use serde::Serialize;

use crate::Viewer;
use crate::render::Notices;

/// The findings about partitions whose state the list of topics shows.
const LISTED_WITH_TOPICS: [FindingKind; 4] = [
    FindingKind::PartitionOffline,
    FindingKind::FailoverBlocked,
    FindingKind::SingleCopy,
    FindingKind::UnderReplicated,
];

#[derive(Debug, Serialize)]
pub(super) struct Health {
    pub healthy: bool,
    /// Some requests fail now.
    unavailable: bool,
    has_offline_partitions: bool,
    /// What `/status` answers while this is current.
    status: String,
    findings: Vec<FindingRow>,
    moving: u32,
}

#[derive(Debug, Serialize)]
struct FindingRow {
    kind: String,
    title: String,
    details: Vec<String>,
    /// The details omit partitions, so the row links to the list of topics.
    links_to_topics: bool,
    remedy: String,
    command: String,
}

/// `None` unless the answer is current, since an old "healthy" would mislead.
pub(super) async fn load(viewer: &Viewer, notices: &Notices) -> Option<Health> {
    let health = notices.check("the cluster's health", viewer.health().await);
    let health = health.filter(|health| health.stale.is_none())?;
    Some(Health::new(&health))
}

/// Empty if there are none.
pub(super) fn dead_brokers(ids: &[i32]) -> String {
    match ids {
        [] => String::new(),
        _ => dead_brokers_title(ids),
    }
}

impl Health {
    fn new(report: &HealthResponse) -> Self {
        let mut severities = report.findings.iter().map(Finding::severity);
        Self {
            healthy: report.healthy,
            unavailable: severities.any(|severity| severity == Severity::Critical),
            has_offline_partitions: !report.leaderless.is_empty(),
            status: dead_brokers(&report.dead_brokers),
            findings: report.findings.iter().map(FindingRow::new).collect(),
            moving: report.moving,
        }
    }
}

impl FindingRow {
    fn new(finding: &Finding) -> Self {
        let mut kinds = LISTED_WITH_TOPICS.iter();
        let is_listed = kinds.any(|kind| kind.info().name == finding.kind);
        let mut letters = finding.remedy.chars();
        let initial = letters.next().map(|letter| letter.to_ascii_uppercase());
        Self {
            kind: finding.kind.clone(),
            title: finding.title.clone(),
            details: finding.abridged_details(),
            links_to_topics: is_listed && finding.count as usize > SHOWN_MAX,
            remedy: initial.into_iter().chain(letters).chain(['.']).collect(),
            command: finding.command.clone(),
        }
    }
}
