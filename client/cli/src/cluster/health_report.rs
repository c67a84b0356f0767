//! Renders the broker's health report as the table and the JSON of `logctl cluster health`.

use indicatif::HumanBytes;
use logctl_common::output::{Printable, Table, count, json_fields};
use logd_proto::rpc::admin::{self as api, Finding};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::backup::partition::lag;

/// These checks have a row even if they pass. The rows of other checks follow them.
const ALWAYS_SHOWN: [&str; 7] = [
    "brokers", "disks", "metadata", "leaders", "replicas", "files", "moves",
];

#[derive(Debug)]
pub(super) struct HealthReport(pub api::HealthResponse);

/// `--watch` does not print again merely because the bucket grows.
impl PartialEq for HealthReport {
    fn eq(&self, other: &Self) -> bool {
        let (one, other) = (&self.0, &other.0);
        one.findings == other.findings
            && one.moving == other.moving
            && one.leaderless == other.leaderless
            && one.under_replicated == other.under_replicated
    }
}

impl HealthReport {
    fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.0.findings.iter().filter(|f| f.is_unhealthy())
    }

    /// For a progress line.
    pub fn summary(&self) -> String {
        match self.0.healthy {
            true => "healthy".to_owned(),
            false => {
                let titles = Vec::from_iter(self.problems().map(|f| f.title.to_lowercase()));
                format!("unhealthy: {}", titles.join(", "))
            }
        }
    }

    /// The remedy for the first problem, which often causes the others.
    pub fn advice(&self) -> Option<String> {
        self.problems().next().map(Finding::advice)
    }

    /// The state and the detail of a check that has no finding.
    fn without_finding(&self, check: &str) -> (&'static str, String) {
        let health = &self.0;
        match (check, &health.remote) {
            // Only a leader tracks the ISR, so offline partitions are not listed as under-replicated.
            ("replicas", _) if !health.leaderless.is_empty() => {
                let offline = count(health.leaderless.len() as u64, "offline partition");
                ("bad", format!("no ISR for {offline}"))
            }
            ("moves", _) if health.moving > 0 => {
                let moves = count(health.moving.into(), "move");
                ("ok", format!("{moves} under way"))
            }
            ("remote", Some(sizes)) => {
                let (local, remote) = (
                    HumanBytes(sizes.local_bytes),
                    HumanBytes(sizes.remote_bytes),
                );
                let lag = lag(sizes.lag_bytes, sizes.lag_ms);
                (
                    "ok",
                    format!("{local} local, {remote} remote; upload lag {lag}"),
                )
            }
            _ => ("ok", String::new()),
        }
    }
}

impl Printable for HealthReport {
    fn highlighted_word(&self) -> Option<&'static str> {
        Some("bad")
    }

    fn table(&self) -> String {
        let health = &self.0;
        let mut checks = ALWAYS_SHOWN.to_vec();
        let others = health.findings.iter().map(|finding| finding.check.as_str());
        let others = others.chain(health.remote.as_ref().map(|_| "remote"));
        for check in others.chain(health.mirrors.as_ref().map(|_| "mirrors")) {
            if !checks.contains(&check) {
                checks.push(check);
            }
        }
        let mut table = Table::new(&["CHECK", "STATE", "DETAIL"]);
        for check in checks {
            let mut rows = Vec::new();
            for finding in health.findings.iter().filter(|f| f.check == check) {
                let state = if finding.is_unhealthy() {
                    "bad"
                } else {
                    "warn"
                };
                let details = finding.abridged_details().into_iter();
                rows.extend(details.map(|detail| (state, detail)));
            }
            if rows.is_empty() {
                rows.push(self.without_finding(check));
            }
            for (state, detail) in rows {
                table.row([check.to_owned(), state.to_owned(), detail]);
            }
        }
        table.render()
    }
}

fn array<'a, T: 'a>(all: impl IntoIterator<Item = &'a T>, json: impl Fn(&T) -> Value) -> Value {
    all.into_iter().map(json).collect()
}

impl Serialize for HealthReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let health = &self.0;
        let name = |name: &api::PartitionName| json_fields!(name; topic, partition);
        let failed = |is_stalled| {
            health
                .failed
                .iter()
                .filter(move |r| r.stalled() == is_stalled)
        };
        let full_disks = health.disk_alarms.iter().filter(|alarm| alarm.is_full);
        let mut json = json_fields!(health; healthy, metadata_leaderless, metadata_voters_missing, dead_brokers, slow_disks, moving);
        json["full_disks"] = array(
            full_disks,
            |disk| json_fields!(disk; node_id, free_bytes, reserve_bytes),
        );
        json["leaderless"] = array(&health.leaderless, name);
        json["under_replicated"] = array(&health.under_replicated, name);
        json["stalled"] = array(
            failed(true),
            |leader| json_fields!(leader; topic, partition),
        );
        json["failed"] = array(
            failed(false),
            |r| json!({"topic": r.topic, "partition": r.partition, "node": r.node_id, "why": r.why}),
        );
        json["failovers"] = array(
            &health.failovers,
            |r| json!({"topic": r.topic, "partition": r.partition, "node": r.node_id, "offline_reason": r.offline_reason}),
        );
        json["findings"] = array(&health.findings, |finding| {
            let mut json =
                json_fields!(finding; kind, check, title, count, details, remedy, command);
            json["severity"] = finding.severity().name().into();
            json
        });
        let unreported = array(
            &health.unreported_brokers,
            |b| json!({"node": b.node_id, "reason": b.reason}),
        );
        let closed_ports = array(
            &health.closed_ports,
            |p| json!({"node": p.node_id, "port": p.port, "reason": p.reason}),
        );
        let blocked_copies = array(
            &health.blocked_copies,
            |copy| json!({"node": copy.node_id, "cause": copy.blocked_by}),
        );
        let placement = array(&health.placement, |problem| {
            let mut json = json_fields!(problem; kind, topic, partitions, manual, detail);
            json["node"] = problem.node_id.into();
            json
        });
        for (key, list) in [
            ("unreported_brokers", unreported),
            ("closed_ports", closed_ports),
            ("blocked_copies", blocked_copies),
            ("placement", placement),
        ] {
            if list != json!([]) {
                json[key] = list;
            }
        }
        if !health.has_findings {
            // A broker of 0.1.5 does not send them, and an empty list would say that there are none.
            (json["full_disks"], json["failovers"]) = (Value::Null, Value::Null);
        }
        if let Some(remote) = &health.remote {
            json["remote"] =
                json_fields!(remote; local_bytes, remote_bytes, lag_bytes, lag_ms, warnings);
            json["remote"]["restoring_topics"] = health.restoring_topics.clone().into();
        }
        if let Some(mirrors) = &health.mirrors {
            json["mirrors"] = json_fields!(mirrors; warnings);
        }
        json.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::health::FindingKind;

    #[test]
    fn passing_checks_are_shown_too() {
        let report = HealthReport(api::HealthResponse {
            healthy: true,
            moving: 1,
            ..api::HealthResponse::default()
        });
        let table = "\
CHECK     STATE  DETAIL
brokers   ok     -
disks     ok     -
metadata  ok     -
leaders   ok     -
replicas  ok     -
files     ok     -
moves     ok     1 move under way
";
        assert_eq!(report.table(), table);
        assert_eq!(
            (report.summary(), report.advice()),
            ("healthy".into(), None)
        );
    }

    #[test]
    fn replicas_of_offline_partitions_are_not_ok() {
        let report = HealthReport(api::HealthResponse {
            leaderless: vec![api::PartitionName::default()],
            ..api::HealthResponse::default()
        });
        let table = report.table();
        let row = "replicas  bad    no ISR for 1 offline partition\n";
        assert!(table.contains(row), "{table}");
    }

    #[test]
    fn every_kind_of_finding_is_shown() {
        for kind in FindingKind::ALL {
            let mut health = api::HealthResponse::default();
            health.add_findings(kind.finding("Title", vec!["the detail".into()], "the remedy"));
            let (state, summary) = match health.healthy {
                true => ("warn", "healthy"),
                false => ("bad", "unhealthy: title"),
            };
            let report = HealthReport(health);
            let table = Vec::from_iter(report.table().split_whitespace().map(str::to_owned));
            let row = format!("{} {state} the detail", kind.info().check);
            assert!(table.join(" ").contains(&row), "{table:?}");
            assert_eq!(report.summary(), summary);
            assert_eq!(json!(report)["findings"][0]["kind"], kind.info().name);
        }
    }
}
