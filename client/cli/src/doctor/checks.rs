//! The checks of `logctl doctor`, each with its advice. Pure.
//!
//! Each check yields one finding. They are in the order in which a user should read them, because
//! an earlier finding often explains a later one.

use std::collections::BTreeMap;
use std::time::Duration;

use logctl_common::output::{count, joined};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::facts::{ClusterFacts, Endpoint, Facts};

/// The maximum number of problems named in one finding.
const NAMED_MAX: usize = 3;

/// Larger than the measurement error with slow brokers, and large enough to put records into the
/// wrong hour of a log.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

/// Every partition and every client needs file descriptors. With a lower limit, a broker soon
/// refuses clients.
const OPEN_FILES_MIN: u64 = 4096;

/// The fraction of a broker's open file limit at which the alert LogdOpenFilesLow fires.
const OPEN_FILES_SHARE_MAX: f64 = 0.9;

/// The fraction of free disk space at which the alert LogdDiskLow fires.
const DISK_SHARE_MIN: f64 = 0.1;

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
    pub check: &'static str,
    pub state: CheckState,
    pub detail: String,
    /// What to do; absent if there is nothing to do.
    pub advice: Option<String>,
}

impl Finding {
    fn ok(check: &'static str, detail: impl Into<String>) -> Finding {
        Finding {
            check,
            state: CheckState::Ok,
            detail: detail.into(),
            advice: None,
        }
    }

    pub fn unknown(check: &'static str, why: impl Into<String>) -> Finding {
        Finding {
            state: CheckState::Unknown,
            ..Finding::ok(check, why)
        }
    }

    /// Returns a bad finding if `problems` is not empty, and otherwise an ok one with `ok_detail`.
    pub fn from_problems(
        check: &'static str,
        problems: Vec<String>,
        advice: &str,
        ok_detail: String,
    ) -> Finding {
        if problems.is_empty() {
            return Finding::ok(check, ok_detail);
        }
        Finding {
            check,
            state: CheckState::Bad,
            detail: abridged(&problems),
            advice: Some(advice.to_owned()),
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

/// A check of the admin API's responses. The first argument is the check's name.
type Check = fn(&'static str, &ClusterFacts) -> Finding;

pub fn run_all(facts: &Facts) -> Vec<Finding> {
    let mut all = vec![brokers(facts), ports(facts), tls(facts), addresses(facts)];
    let admin_api_checks: [(&'static str, Check); 7] = [
        ("clocks", clocks),
        ("open files", open_files),
        ("disks", disks),
        ("versions", versions),
        ("partitions", partitions),
        ("metadata", metadata),
        ("storage", storage),
    ];
    all.extend(admin_api_checks.map(|(name, check)| match &facts.cluster {
        Ok(cluster) => check(name, cluster),
        Err(_) if facts.access_denied => {
            Finding::unknown(name, "access to the admin API was denied")
        }
        Err(_) => Finding::unknown(name, "the admin API is unreachable"),
    }));
    all.extend(facts.cluster.as_ref().ok().and_then(stale_seeds));
    all
}

/// Only a new cluster needs all its seeds, so this is a warning, and absent otherwise.
fn stale_seeds(cluster: &ClusterFacts) -> Option<Finding> {
    const ADVICE: &str = "remove it from node.seeds (--seed) in each broker's configuration, or no cluster could form after \
         a total loss. The warning ends when those brokers restart";
    let mut brokers: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (broker, vitals) in vitals(cluster) {
        for seed in &vitals.stale_seeds {
            brokers.entry(seed).or_default().push(broker);
        }
    }
    let found = brokers.iter().map(|(seed, brokers)| {
        format!(
            "{seed} is not a member, but a seed of brokers {}",
            joined(brokers)
        )
    });
    (!brokers.is_empty()).then(|| Finding {
        state: CheckState::Warn,
        ..Finding::from_problems("seeds", found.collect(), ADVICE, String::new())
    })
}

/// Reports bootstrap addresses without a broker, and dead brokers.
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
    let mut found: Vec<String> = unreachable.collect();
    let health = facts.cluster.as_ref().map(|cluster| &cluster.health);
    if let Ok(health) = health
        && !health.dead_brokers.is_empty()
    {
        found.push(format!("dead: {}", joined(&health.dead_brokers)));
    }
    let unreported = health.iter().flat_map(|health| &health.unreported_brokers);
    found.extend(unreported.map(ToString::to_string));
    let closed = health.iter().flat_map(|health| &health.closed_ports);
    found.extend(closed.map(ToString::to_string));
    match (facts.kafka(), found.is_empty()) {
        (None, true) => Finding::unknown("brokers", "not a Kafka listener"),
        _ => {
            let brokers = facts.kafka().map_or(0, |kafka| kafka.brokers.len());
            Finding::from_problems("brokers", found, ADVICE, count(brokers as u64, "broker"))
        }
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

fn vitals(cluster: &ClusterFacts) -> impl Iterator<Item = (i32, &api::Vitals)> {
    let brokers = cluster.brokers.iter();
    brokers.filter_map(|broker| Some((broker.node_id, broker.vitals.as_ref()?)))
}

const UNREPORTED: &str = "no broker reported this";

fn clocks(check: &'static str, cluster: &ClusterFacts) -> Finding {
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

fn open_files(check: &'static str, cluster: &ClusterFacts) -> Finding {
    const ADVICE: &str = "raise the limit of the broker's process and restart it: LimitNOFILE= in its systemd unit, \
                          ulimit -n in a shell, --ulimit nofile= for containers; 100000 is plenty";
    if vitals(cluster).next().is_none() {
        return Finding::unknown(check, UNREPORTED);
    }
    let few = vitals(cluster).filter_map(|(broker, vitals)| {
        let (open, max) = (vitals.open_files.unwrap_or(0), vitals.open_files_max?);
        let is_low = max < OPEN_FILES_MIN || open as f64 > max as f64 * OPEN_FILES_SHARE_MAX;
        is_low.then(|| format!("broker {broker} has {open} open files, with a limit of {max}"))
    });
    Finding::from_problems(check, few.collect(), ADVICE, String::new())
}

fn disks(check: &'static str, cluster: &ClusterFacts) -> Finding {
    const ADVICE: &str = "shorten the retention of large topics, delete topics or enlarge the disk. A broker with a \
         nearly full disk rejects produce requests, and recovers automatically when space is freed";
    const SLOW_ADVICE: &str = "check the device for errors and for other programs' I/O; `logctl top` shows the flush time";
    let mut low: BTreeMap<i32, String> = BTreeMap::new();
    for (broker, vitals) in vitals(cluster) {
        let (free, total) = (
            vitals.disk_free_bytes as f64,
            vitals.disk_total_bytes as f64,
        );
        if free < total * DISK_SHARE_MIN {
            let percent = free / total * 100.0;
            low.insert(broker, format!("broker {broker} has {percent:.0} % left"));
        }
    }
    let (alarms, alarmed) = (&cluster.disk_alarms, &cluster.health.slow_disks);
    let only_slow = low.is_empty() && alarmed.iter().all(|broker| alarms.slow.contains(broker));
    let advice = if only_slow { SLOW_ADVICE } else { ADVICE };
    low.retain(|broker, _| alarms.full.iter().all(|disk| disk.node_id != *broker));
    let described = alarmed.iter().map(|broker| alarms.describe(*broker));
    let found: Vec<String> = described.chain(low.into_values()).collect();
    if found.is_empty() && vitals(cluster).next().is_none() {
        return Finding::unknown(check, UNREPORTED);
    }
    Finding::from_problems(check, found, advice, String::new())
}

fn versions(check: &'static str, cluster: &ClusterFacts) -> Finding {
    const ADVICE: &str = "finish the rolling upgrade: new features become available when every broker supports them \
         (docs/upgrading.md)";
    let mut versions: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for broker in cluster.brokers.iter().filter(|b| !b.version.is_empty()) {
        let same = versions.entry(&broker.version).or_default();
        same.push(broker.node_id);
    }
    if versions.len() < 2 {
        let version = versions.into_keys().next().unwrap_or_default();
        return Finding::ok(check, version);
    }
    let versions = versions.iter();
    let each = versions.map(|(version, brokers)| format!("{version} on {}", joined(brokers)));
    Finding::from_problems(check, each.collect(), ADVICE, String::new())
}

fn partitions(check: &'static str, cluster: &ClusterFacts) -> Finding {
    const ADVICE: &str = "restart dead brokers first. `logctl cluster health` lists the offline and under-replicated \
         partitions; use `logctl partition recover` if a majority of a partition's replicas is \
         permanently lost";
    let health = &cluster.health;
    let example = |names: &[api::PartitionName]| {
        let first = names.first();
        first.map_or(String::new(), |n| format!("{}/{}", n.topic, n.partition))
    };
    let mut found = Vec::new();
    for (names, what) in [
        (&health.leaderless, "without a leader"),
        (&health.under_replicated, "under-replicated"),
    ] {
        if !names.is_empty() {
            let many = count(names.len() as u64, "partition");
            found.push(format!("{many} {what}, such as {}", example(names)));
        }
    }
    if let Some(failed) = health.failed.first() {
        let name = format!("{}/{}", failed.topic, failed.partition);
        let (node, why) = (failed.node_id, &failed.why);
        found.push(match failed.stalled() {
            true => format!("{name} on broker {node} is {why}"),
            false => format!("{name} failed on broker {node}: {why}"),
        });
    }
    Finding::from_problems(check, found, ADVICE, String::new())
}

fn metadata(check: &'static str, cluster: &ClusterFacts) -> Finding {
    const ADVICE: &str = "start the brokers that `logctl cluster quorum` shows as voters: without a majority there is \
         no controller, so topics and configs cannot be changed. If they are permanently lost, see \
         docs/disaster-recovery.md";
    let mut found = Vec::new();
    if cluster.health.metadata_leaderless {
        found.push("no majority of the voters is up".to_owned());
    } else if let missing @ 1.. = cluster.health.metadata_voters_missing {
        found.push(format!("{} missing", count(missing.into(), "voter")));
    }
    Finding::from_problems(check, found, ADVICE, String::new())
}

fn storage(check: &'static str, cluster: &ClusterFacts) -> Finding {
    const ADVICE: &str = "disks keep filling while these tasks are blocked; docs/full-disk.md#blocked-tasks has a \
         remedy for each cause";
    let Some(blocked) = &cluster.blocked else {
        return Finding::unknown(check, "the broker did not respond");
    };
    if blocked.tasks.is_empty() && !blocked.unreported_brokers.is_empty() {
        let brokers = joined(&blocked.unreported_brokers);
        return Finding::unknown(check, format!("no response: broker {brokers}"));
    }
    // Only the first few are shown, so whole disks come first.
    let mut tasks: Vec<_> = blocked.tasks.iter().collect();
    tasks.sort_by_key(|blocked| blocked.partition.is_some());
    let found = tasks.into_iter().map(|blocked| {
        let subject = match &blocked.partition {
            Some(name) => format!("{} of {}/{}", blocked.task, name.topic, name.partition),
            None => blocked.task.clone(),
        };
        let (node, cause, detail) = (blocked.node_id, &blocked.cause, &blocked.detail);
        format!("{subject} blocked on broker {node} ({cause}): {detail}")
    });
    Finding::from_problems(check, found.collect(), ADVICE, String::new())
}

#[cfg(test)]
mod tests;
