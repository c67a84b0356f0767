//! The checks of `logctl doctor`, each with its advice. Pure.
//!
//! Each check yields one finding. They are in the order in which a user should read them, because
//! an earlier finding often explains a later one.

use std::time::Duration;

use logctl_common::output::count;
use logd_proto::health::FindingKind;
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::facts::{ClusterFacts, Endpoint, Facts};

/// The maximum number of problems named in one finding.
const NAMED_MAX: usize = 3;

/// Larger than the measurement error with slow brokers, and large enough to put records into the
/// wrong hour of a log.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckState {
    Ok,
    /// Does not change the exit code.
    Warn,
    Bad,
    /// The brokers did not report the information.
    Unknown,
}

impl CheckState {
    pub fn name(self) -> &'static str {
        match self {
            CheckState::Ok => "ok",
            CheckState::Warn => "warn",
            CheckState::Bad => "bad",
            CheckState::Unknown => "unknown",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub check: String,
    pub state: CheckState,
    pub detail: String,
    /// What to do; absent if there is nothing to do.
    pub advice: Option<String>,
}

impl Finding {
    fn ok(check: &str, detail: impl Into<String>) -> Finding {
        Finding {
            check: check.to_owned(),
            state: CheckState::Ok,
            detail: detail.into(),
            advice: None,
        }
    }

    pub fn unknown(check: &str, why: impl Into<String>) -> Finding {
        Finding {
            state: CheckState::Unknown,
            ..Finding::ok(check, why)
        }
    }

    /// Returns a bad finding if `problems` is not empty, and otherwise an ok one with `ok_detail`.
    pub fn from_problems(
        check: &str,
        problems: Vec<String>,
        advice: &str,
        ok_detail: String,
    ) -> Finding {
        match problems.is_empty() {
            true => Finding::ok(check, ok_detail),
            false => Finding::bad(check, abridged(&problems), advice),
        }
    }

    fn bad(check: &str, detail: String, advice: &str) -> Finding {
        Finding {
            state: CheckState::Bad,
            advice: Some(advice.to_owned()),
            ..Finding::ok(check, detail)
        }
    }
}

fn abridged(found: &[String]) -> String {
    let shown = found[..found.len().min(NAMED_MAX)].join("; ");
    match found.len().checked_sub(NAMED_MAX) {
        Some(more @ 1..) => format!("{shown}; and {more} more"),
        _ => shown,
    }
}

/// The checks that show findings of the health report, and always have a row. Even a warning makes them fail.
const REPORTED_CHECKS: [&str; 6] = [
    "open files",
    "disks",
    "versions",
    "partitions",
    "metadata",
    "storage",
];

pub fn run_all(facts: &Facts) -> Vec<Finding> {
    let mut all = vec![brokers(facts), ports(facts), tls(facts), addresses(facts)];
    let Ok(cluster) = &facts.cluster else {
        let why = match facts.access_denied {
            true => "access to the admin API was denied",
            false => "the admin API is unreachable",
        };
        let checks = ["clocks"].into_iter().chain(REPORTED_CHECKS);
        all.extend(checks.map(|check| Finding::unknown(check, why)));
        return all;
    };
    all.push(clocks("clocks", cluster));
    all.extend(REPORTED_CHECKS.map(|check| reported_check(check, cluster)));
    for finding in &cluster.health.findings {
        let check = check_of(finding);
        if check != "brokers" && !REPORTED_CHECKS.contains(&check) {
            let state = match finding.is_unhealthy() {
                true => CheckState::Bad,
                false => CheckState::Warn,
            };
            let (details, advice) = (finding.details.clone(), finding.advice());
            let row = Finding::from_problems(check, details, &advice, String::new());
            all.push(Finding { state, ..row });
        }
    }
    all
}

/// Several checks of `logctl cluster health` share one here.
fn check_of(finding: &api::Finding) -> &str {
    match finding.check.as_str() {
        "ports" => "brokers",
        "leaders" | "replicas" | "writes" | "files" | "copies" | "failover" | "catch-up" => {
            "partitions"
        }
        "racks" | "internal" | "decommission" => "placement",
        other => other,
    }
}

fn findings_of<'a>(cluster: &'a ClusterFacts, check: &str) -> Vec<&'a api::Finding> {
    let findings = cluster.health.findings.iter();
    findings.filter(|f| check_of(f) == check).collect()
}

/// Each finding is abridged by itself, so that a long one hides no other. The advice is that of the first.
fn reported_check(check: &str, cluster: &ClusterFacts) -> Finding {
    let findings = findings_of(cluster, check);
    let Some(first) = findings.first() else {
        let mut versions = cluster.brokers.iter().map(|broker| broker.version.as_str());
        return match check {
            "open files" | "disks" | "versions" | "storage" if !cluster.health.has_findings => {
                Finding::unknown(check, UNREPORTED)
            }
            "versions" => Finding::ok(check, versions.find(|v| !v.is_empty()).unwrap_or("")),
            _ => Finding::ok(check, ""),
        };
    };
    let details = Vec::from_iter(findings.iter().map(|finding| abridged(&finding.details)));
    match first.kind == FindingKind::TasksUnreported.info().name {
        true => Finding::unknown(check, details.join("; ")),
        false => Finding::bad(check, details.join("; "), &first.advice()),
    }
}

/// Reports bootstrap addresses without a broker, and the report's findings about brokers and their ports.
fn brokers(facts: &Facts) -> Finding {
    const ADVICE: &str = "start the stopped brokers, or list running ones in --brokers or LOGCTL_BROKERS. If a broker \
         is running, check the firewall and that its listener (kafka.addr) is not bound to loopback";
    let unreachable = facts
        .bootstrap
        .iter()
        .filter_map(|(address, peer)| match peer {
            Endpoint::Unreachable(why) => Some(format!("cannot connect to {address} ({why})")),
            Endpoint::Unrecognized(why) => Some(format!("no broker at {address} ({why})")),
            _ => None,
        });
    let unreachable: Vec<String> = unreachable.collect();
    let reported = facts.cluster.iter();
    let reported = Vec::from_iter(reported.flat_map(|cluster| findings_of(cluster, "brokers")));
    let mut details = Vec::from_iter((!unreachable.is_empty()).then(|| abridged(&unreachable)));
    details.extend(reported.iter().map(|finding| abridged(&finding.details)));
    match (reported.first(), facts.kafka()) {
        (Some(first), _) => Finding::bad("brokers", details.join("; "), &first.advice()),
        _ if !details.is_empty() => Finding::bad("brokers", details.join("; "), ADVICE),
        (None, Some(kafka)) => Finding::ok("brokers", count(kafka.brokers.len() as u64, "broker")),
        (None, None) => Finding::unknown("brokers", "not a Kafka listener"),
    }
}

/// Reports bootstrap addresses that are a broker's HTTP or inter-broker port.
fn ports(facts: &Facts) -> Finding {
    const ADVICE: &str = "--brokers and LOGCTL_BROKERS take the Kafka listener, by default port 9092. 9644 is the \
         HTTP port, and 9645 is the inter-broker port with the admin API (--rpc)";
    let wrong = facts
        .bootstrap
        .iter()
        .filter_map(|(address, peer)| match peer {
            Endpoint::Http => Some(format!("{address} is a web server")),
            Endpoint::AdminApi => Some(format!("{address} is the inter-broker port")),
            _ => None,
        });
    let wrong: Vec<String> = wrong.collect();
    match (facts.kafka(), wrong.is_empty()) {
        (None, true) => Finding::unknown("ports", "no broker has answered"),
        _ => Finding::from_problems("ports", wrong, ADVICE, String::new()),
    }
}

/// Reports connections on which only one side uses TLS.
fn tls(facts: &Facts) -> Finding {
    const SERVER: &str = "set --tls or LOGCTL_TLS to a CA certificate file, or to a directory with certificates for mTLS";
    const CLIENT: &str = "that listener is plaintext: set security.protocol=PLAINTEXT in the client, or give the \
         broker a certificate (tls.cert_file)";
    let servers = facts
        .bootstrap
        .iter()
        .filter(|(_, peer)| *peer == Endpoint::Tls);
    let servers: Vec<String> = servers
        .map(|(address, _)| format!("{address} expects TLS"))
        .collect();
    if !servers.is_empty() {
        return Finding::from_problems("tls", servers, SERVER, String::new());
    }
    let Ok(cluster) = &facts.cluster else {
        return Finding::unknown("tls", "no broker reports TLS attempts");
    };
    let clients = cluster.brokers.iter().filter_map(|broker| {
        let client = &broker.vitals.as_ref()?.tls_client;
        let problem = format!(
            "a client at {client} speaks TLS to broker {}",
            broker.node_id
        );
        (!client.is_empty()).then_some(problem)
    });
    Finding::from_problems("tls", clients.collect(), CLIENT, String::new())
}

/// Reports advertised addresses that are unreachable from this machine or lead to another broker. A
/// client then bootstraps successfully, and all its later requests fail.
fn addresses(facts: &Facts) -> Finding {
    const ADVICE: &str = "clients connect to the addresses that brokers advertise (Kafka's advertised.listeners). \
         Give each broker an address of its own that clients can resolve and reach: --advertise HOST:PORT \
         (kafka.advertise), and for the admin API --rpc-advertise HOST:PORT (rpc.advertise)";
    let Some(kafka) = facts.kafka() else {
        return Finding::unknown("addresses", "no broker has answered");
    };
    let health = facts.cluster.as_ref().map(|cluster| &cluster.health);
    let is_dead = |broker: &i32| health.is_ok_and(|health| health.dead_brokers.contains(broker));
    let is_shared = |broker: &i32, address: &String| {
        let mut all = facts.advertised.iter();
        all.any(|(other, same, _)| other != broker && same == address && !is_dead(other))
    };
    let wrong = facts
        .advertised
        .iter()
        .filter_map(|(broker, address, peer)| {
            let why = match peer {
                _ if is_dead(broker) => return None,
                _ if is_shared(broker, address) => "another broker advertises it too",
                Endpoint::Kafka(there) if there.cluster != kafka.cluster => {
                    "another cluster answers there"
                }
                Endpoint::Kafka(there) if there.misdirected == Some(*broker) => {
                    "another broker answers there"
                }
                Endpoint::Kafka(_) => return None,
                Endpoint::Unreachable(why) | Endpoint::Unrecognized(why) => why,
                Endpoint::Http | Endpoint::AdminApi | Endpoint::Tls => "not a Kafka listener",
            };
            Some(format!("broker {broker} sends clients to {address}: {why}"))
        });
    let mut wrong: Vec<String> = wrong.collect();
    if !facts.access_denied {
        wrong.extend(facts.cluster.as_ref().err().cloned());
    }
    Finding::from_problems("addresses", wrong, ADVICE, String::new())
}

const UNREPORTED: &str = "no broker reported this";

fn clocks(check: &str, cluster: &ClusterFacts) -> Finding {
    const ADVICE: &str = "synchronize all clocks with an NTP service such as chrony or systemd-timesyncd. Retention \
         and offset lookups by time depend on record timestamps";
    let Some(here) = cluster.clock_ahead_ms else {
        return Finding::unknown(check, UNREPORTED);
    };
    let clocks = cluster.brokers.iter().filter_map(|broker| {
        let ahead = here + broker.clock_ahead_ms?;
        let skew = Duration::from_millis(ahead.unsigned_abs());
        let way = if ahead > 0 { "ahead of" } else { "behind" };
        let seconds = skew.as_secs();
        let problem = format!(
            "broker {} is {seconds} s {way} this machine",
            broker.node_id
        );
        (skew > CLOCK_SKEW_MAX).then_some(problem)
    });
    Finding::from_problems(check, clocks.collect(), ADVICE, String::new())
}

#[cfg(test)]
mod tests;
