//! Lets `logctl` show the health of a cluster during its rolling upgrade from 0.1.5.

use super::FindingKind::{DiskSlow, ReportIncomplete};
use super::replication_findings;
use crate::rpc::admin::HealthResponse;

/// A broker of 0.1.5 sends its lists without findings, and knows of no warnings.
pub fn add_findings_for_0_1_5(health: &mut HealthResponse) {
    let mut findings = replication_findings(health);
    let disks = health.slow_disks.iter();
    let disks = disks.map(|node| format!("disk slow or full on broker {node}"));
    let remedy = "check the device and its free space";
    findings.extend(DiskSlow.finding("Slow or full disk", disks.collect(), remedy));
    let detail = "the broker that answered runs 0.1.5, whose report has no warnings, and omits causes such as a single copy";
    let (title, remedy) = (
        "The report is incomplete",
        "ask an upgraded broker with --rpc",
    );
    findings.extend(ReportIncomplete.finding(title, vec![detail.to_owned()], remedy));
    health.add_findings(findings);
}
