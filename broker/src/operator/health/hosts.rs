//! The findings about the brokers' hosts and processes: disks, open files, versions and seeds. Pure.

use logd_base::text::{bytes, plural};
use logd_proto::health::FindingKind::{
    DiskFull, DiskLow, DiskSlow, MixedVersions, OpenFilesLow, StaleSeed,
};
use logd_proto::health::first_few;
use logd_proto::rpc::admin::{DescribeBrokerResponse, Finding, HealthResponse, Vitals};
use std::collections::BTreeMap;

/// Every partition and every client needs file descriptors. With a lower limit, a broker soon refuses clients.
const OPEN_FILES_MIN: u64 = 4096;

/// The share of a broker's limit on open files at which the alert LogdOpenFilesLow fires.
const OPEN_FILES_SHARE_MAX: f64 = 0.9;

/// The share of free disk space at which the alert LogdDiskLow fires.
const DISK_SHARE_MIN: f64 = 0.1;

pub(super) fn findings(
    health: &HealthResponse,
    brokers: &[DescribeBrokerResponse],
) -> impl Iterator<Item = Finding> + use<> {
    let findings = [
        full_disks(health),
        slow_disks(health),
        low_disks(health, brokers),
        open_files(brokers),
        versions(brokers),
        stale_seeds(brokers),
    ];
    findings.into_iter().flatten()
}

fn vitals(brokers: &[DescribeBrokerResponse]) -> impl Iterator<Item = (i32, &Vitals)> {
    let brokers = brokers.iter();
    brokers.filter_map(|broker| Some((broker.node_id, broker.vitals.as_ref()?)))
}

fn broker_names(nodes: &[i32]) -> String {
    first_few(nodes, |node| format!("broker {node}"))
}

fn is_full(health: &HealthResponse, node: i32) -> bool {
    let mut alarms = health.disk_alarms.iter();
    alarms.any(|alarm| alarm.node_id == node && alarm.is_full)
}

fn full_disks(health: &HealthResponse) -> Option<Finding> {
    const REMEDY: &str = "delete or trim topics, shorten their retention, or enlarge the disk. A broker rejects records while \
         its free space is below storage.reserve_bytes";
    let full = health.disk_alarms.iter().filter(|alarm| alarm.is_full);
    let details = full.clone().map(|alarm| {
        let (node, free) = (alarm.node_id, bytes(alarm.free_bytes));
        let reserve = alarm.reserve_bytes.map(bytes);
        let reserve = reserve.map_or(String::new(), |reserve| format!(", reserve {reserve}"));
        format!("disk full on broker {node}: {free} free{reserve}")
    });
    let nodes = Vec::from_iter(full.map(|alarm| alarm.node_id));
    let title = format!("Disk full on {}", broker_names(&nodes));
    let finding = DiskFull.finding(title, details.collect(), REMEDY)?;
    Some(finding.with_command("topic list --sizes"))
}

fn slow_disks(health: &HealthResponse) -> Option<Finding> {
    const REMEDY: &str = "check the device for errors and for other programs' I/O. Other brokers lead its partitions where they can";
    let mut nodes = health.slow_disks.clone();
    nodes.retain(|node| !is_full(health, *node));
    let details = nodes.iter().map(|node| {
        // The cause is unknown until the broker's load has arrived.
        match health.disk_alarms.iter().any(|a| a.node_id == *node) {
            true => format!("disk slow on broker {node}"),
            false => format!("disk slow or full on broker {node}"),
        }
    });
    let title = format!("Slow or full disk on {}", broker_names(&nodes));
    let finding = DiskSlow.finding(title, details.collect(), REMEDY)?;
    Some(finding.with_command("top"))
}

fn low_disks(health: &HealthResponse, brokers: &[DescribeBrokerResponse]) -> Option<Finding> {
    const REMEDY: &str = "shorten the retention of large topics, delete topics or enlarge the disk, before the broker rejects records";
    let details = Vec::from_iter(vitals(brokers).filter_map(|(node, vitals)| {
        let share = vitals.disk_free_bytes as f64 / vitals.disk_total_bytes as f64;
        (share < DISK_SHARE_MIN && !is_full(health, node))
            .then(|| format!("broker {node} has {:.0} % left", share * 100.0))
    }));
    let title = format!("{} nearly full", plural(details.len(), "disk"));
    let finding = DiskLow.finding(title, details, REMEDY)?;
    Some(finding.with_command("topic list --sizes"))
}

fn open_files(brokers: &[DescribeBrokerResponse]) -> Option<Finding> {
    const REMEDY: &str = "raise the limit of the broker's process and restart it: LimitNOFILE= in its systemd unit, \
         ulimit -n in a shell, --ulimit nofile= for containers; 100000 is plenty";
    let details = Vec::from_iter(vitals(brokers).filter_map(|(node, vitals)| {
        let (open, limit) = (vitals.open_files.unwrap_or(0), vitals.open_files_max?);
        if open as f64 > limit as f64 * OPEN_FILES_SHARE_MAX {
            return Some(format!(
                "broker {node} has nearly reached its limit of {limit} open files"
            ));
        }
        (limit < OPEN_FILES_MIN).then(|| format!("broker {node} may open only {limit} files"))
    }));
    let title = format!("{} short of open files", plural(details.len(), "broker"));
    OpenFilesLow.finding(title, details, REMEDY)
}

/// The brokers that have each value.
fn by_value<'a>(values: impl Iterator<Item = (i32, &'a String)>) -> Vec<(&'a String, String)> {
    let mut brokers: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (node, value) in values {
        brokers.entry(value).or_default().push(node.to_string());
    }
    let all = brokers.into_iter();
    all.map(|(value, nodes)| (value, nodes.join(","))).collect()
}

fn versions(brokers: &[DescribeBrokerResponse]) -> Option<Finding> {
    const REMEDY: &str = "finish the rolling upgrade, because new features become available only when every broker supports them";
    let versions = by_value(brokers.iter().map(|b| (b.node_id, &b.version)));
    let details = versions.iter().filter(|_| versions.len() > 1);
    let details = details.map(|(version, nodes)| format!("{version} on {nodes}"));
    let finding =
        MixedVersions.finding("Brokers run different releases", details.collect(), REMEDY)?;
    Some(finding.with_command("node list"))
}

/// Only a new cluster needs all its seeds.
fn stale_seeds(brokers: &[DescribeBrokerResponse]) -> Option<Finding> {
    const REMEDY: &str = "remove it from node.seeds (--seed) in each broker's configuration, or no cluster could form after \
         a total loss. The warning ends when those brokers restart";
    let seeds = vitals(brokers)
        .flat_map(|(node, vitals)| vitals.stale_seeds.iter().map(move |seed| (node, seed)));
    let seeds = by_value(seeds);
    let details = seeds
        .iter()
        .map(|(seed, nodes)| format!("{seed} is not a member, but a seed of brokers {nodes}"));
    let title = format!("{} outside the cluster", plural(seeds.len(), "seed"));
    StaleSeed.finding(title, details.collect(), REMEDY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::rpc::admin::DiskAlarm;

    const GIB: u64 = 1 << 30;

    /// The kind and the details of each finding about two sound brokers, after a change to the second one.
    fn found(
        health: &HealthResponse,
        change: impl FnOnce(&mut String, &mut Vitals),
    ) -> Vec<String> {
        let mut brokers = [1, 2].map(|node_id| DescribeBrokerResponse {
            node_id,
            version: "0.1.6".into(),
            vitals: Some(Vitals {
                disk_free_bytes: 50 * GIB,
                disk_total_bytes: 100 * GIB,
                open_files: Some(100),
                open_files_max: Some(100_000),
                ..Vitals::default()
            }),
            ..DescribeBrokerResponse::default()
        });
        let second = &mut brokers[1];
        change(&mut second.version, second.vitals.as_mut().unwrap());
        let findings = findings(health, &brokers);
        Vec::from_iter(findings.map(|f| format!("{}: {}", f.kind, f.details.join("; "))))
    }

    #[test]
    fn each_problem_of_a_host_is_named() {
        let health = &HealthResponse::default();
        assert!(found(health, |_, vitals| vitals.open_files_max = None).is_empty());
        assert_eq!(
            found(health, |_, vitals| vitals.open_files_max = Some(1024)),
            ["open_files_low: broker 2 may open only 1024 files"]
        );
        assert_eq!(
            found(health, |_, vitals| vitals.open_files = Some(95_000)),
            ["open_files_low: broker 2 has nearly reached its limit of 100000 open files"]
        );
        assert_eq!(
            found(health, |_, vitals| vitals.disk_free_bytes = 5 * GIB),
            ["disk_low: broker 2 has 5 % left"]
        );
        assert_eq!(
            found(health, |version, _| *version = "0.2.0".into()),
            ["mixed_versions: 0.1.6 on 1; 0.2.0 on 2"]
        );
        assert_eq!(
            found(health, |_, vitals| vitals.stale_seeds = vec!["c:1".into()]),
            ["stale_seed: c:1 is not a member, but a seed of brokers 2"]
        );
    }

    #[test]
    fn a_full_disk_is_neither_slow_nor_low() {
        let alarm = |node_id, is_full| DiskAlarm {
            node_id,
            is_full,
            free_bytes: 5,
            reserve_bytes: Some(GIB),
        };
        let health = HealthResponse {
            slow_disks: vec![1, 2, 3],
            disk_alarms: vec![alarm(1, false), alarm(2, true)],
            ..HealthResponse::default()
        };
        assert_eq!(
            found(&health, |_, vitals| vitals.disk_free_bytes = 5),
            [
                "disk_full: disk full on broker 2: 5 B free, reserve 1.00 GiB",
                "disk_slow: disk slow on broker 1; disk slow or full on broker 3",
            ]
        );
    }
}
