//! The cluster's health report, which a broker writes and `logctl`, the console and a gauge render. Pure.
//!
//! A [`Finding`] is one kind of problem with everything that it affects. Programs render findings without knowing their kinds.

mod kinds;
mod replication;
mod upgrade;

pub use kinds::{FindingKind, KindInfo};
pub use replication::replication_findings;
pub use upgrade::add_findings_for_0_1_5;

use crate::rpc::admin::{Finding, HealthResponse, Severity};

/// How many details, or names in one detail, a program shows. A cluster that has lost half its brokers has thousands.
pub const SHOWN_MAX: usize = 5;

const DETAILS_MAX: usize = 1_000;

impl Severity {
    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Error => "error",
            Self::Critical => "critical",
        }
    }
}

impl FindingKind {
    /// A finding with one detail for each affected broker, topic or task, or `None` if there is none.
    pub fn finding(
        self,
        title: impl Into<String>,
        mut details: Vec<String>,
        remedy: &str,
    ) -> Option<Finding> {
        let (info, count) = (self.info(), details.len());
        details.truncate(DETAILS_MAX);
        (count > 0).then(|| Finding {
            kind: info.name.to_owned(),
            severity: info.severity.into(),
            check: info.check.to_owned(),
            title: title.into(),
            count: count as u32,
            details,
            remedy: remedy.to_owned(),
            command: String::new(),
        })
    }
}

impl Finding {
    /// Names the `logctl` command that shows more, such as `cluster quorum`.
    #[must_use]
    pub fn with_command(mut self, arguments: impl std::fmt::Display) -> Self {
        self.command = format!("logctl {arguments}");
        self
    }

    /// Warnings leave the cluster healthy, so that they cannot stop a rolling restart.
    pub fn is_unhealthy(&self) -> bool {
        self.severity() != Severity::Warning
    }

    /// The first details, and a last line that says where the others are.
    pub fn abridged_details(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.details.iter().take(SHOWN_MAX).cloned());
        if self.details.len() > SHOWN_MAX {
            let more = (self.count as usize).saturating_sub(SHOWN_MAX);
            lines.push(format!("{more} more: `logctl cluster health -o json`"));
        }
        lines
    }

    /// The remedy with its command.
    pub fn advice(&self) -> String {
        match self.command.as_str() {
            "" => self.remedy.clone(),
            command => format!("{}; see `{command}`", self.remedy),
        }
    }
}

impl HealthResponse {
    /// Adds findings in the order of their kinds, and decides whether the cluster is healthy.
    pub fn add_findings(&mut self, findings: impl IntoIterator<Item = Finding>) {
        self.findings.extend(findings);
        let position = |finding: &Finding| {
            let mut kinds = FindingKind::ALL.iter();
            kinds.position(|kind| kind.info().name == finding.kind)
        };
        self.findings.sort_by_key(position);
        self.healthy = !self.findings.iter().any(Finding::is_unhealthy);
    }
}

/// `a, b, c, d, e and 3 more`.
pub fn first_few<T>(all: &[T], name: impl Fn(&T) -> String) -> String {
    let names = Vec::from_iter(all.iter().take(SHOWN_MAX).map(name)).join(", ");
    match all.len().saturating_sub(SHOWN_MAX) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

/// `Broker 2 is down`, or `Brokers 2, 3 are down`.
pub fn dead_brokers_title(ids: &[i32]) -> String {
    match ids {
        [id] => format!("Broker {id} is down"),
        _ => format!("Brokers {} are down", first_few(ids, i32::to_string)),
    }
}

#[cfg(test)]
mod tests;
