//! Why the cluster is unhealthy and what to run: the checks of `logctl cluster health`, the most severe first.

use logd_proto::rpc::admin::{FailoverReplica, HealthResponse, PartitionName};
use serde::Serialize;

use crate::Viewer;
use crate::format::{Command, bytes, count};
use crate::render::Notices;

/// A cluster that has lost half its brokers has thousands of affected partitions.
const NAMES_MAX: usize = 5;

#[derive(Debug, Serialize)]
pub(super) struct Health {
    pub healthy: bool,
    /// Some requests fail now.
    unavailable: bool,
    disk_full: bool,
    /// What `/status` answers while this is current.
    status: String,
    findings: Vec<Finding>,
    moving: u32,
}

#[derive(Debug, Serialize)]
struct Finding {
    title: String,
    detail: String,
    command: Command,
}

/// `None` unless the answer is current, since an old "healthy" would mislead.
pub(super) async fn load(viewer: &Viewer, notices: &Notices) -> Option<Health> {
    let health = notices.check("the cluster's health", viewer.health().await);
    let health = health.filter(|health| health.stale.is_none())?;
    let failovers = match health.healthy {
        true => None,
        false => notices.fetch("the failovers", viewer.failovers()).await,
    };
    let failovers = failovers.as_ref().map_or(&[][..], |list| &list.replicas);
    let full_disks = full_disks(viewer, &health).await;
    Some(Health {
        disk_full: !full_disks.is_empty(),
        healthy: health.healthy,
        unavailable: health.metadata_leaderless || !health.leaderless.is_empty(),
        status: dead_brokers(&health.dead_brokers),
        findings: findings(&health, failovers, &full_disks),
        moving: health.moving,
    })
}

/// Brokers and their free bytes. The health check does not tell full disks from slow ones, but the load reports do.
async fn full_disks(viewer: &Viewer, health: &HealthResponse) -> Vec<(i32, u64)> {
    let load = viewer.load().await;
    let brokers = load.iter().flat_map(|load| &load.brokers);
    let suspects = brokers.filter(|broker| health.slow_disks.contains(&broker.node_id));
    let full = suspects.filter_map(|broker| {
        let load = broker.load.as_ref().filter(|load| !load.stale)?;
        let is_full = load.alarms.iter().any(|alarm| alarm == "disk_full");
        is_full.then_some((broker.node_id, load.disk_free_bytes))
    });
    full.collect()
}

/// Empty if there are none.
pub(super) fn dead_brokers(ids: &[i32]) -> String {
    match ids {
        [] => String::new(),
        [id] => format!("Broker {id} is down"),
        _ => format!("Brokers {} are down", first_few(ids, i32::to_string)),
    }
}

fn first_few<T>(all: &[T], name: impl Fn(&T) -> String) -> String {
    let names: Vec<String> = all.iter().take(NAMES_MAX).map(name).collect();
    match all.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

fn name(partition: &PartitionName) -> String {
    format!("{}/{}", partition.topic, partition.partition)
}

fn findings(
    health: &HealthResponse,
    failovers: &[FailoverReplica],
    full_disks: &[(i32, u64)],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |title: String, detail: String, command: Command| {
        findings.push(Finding {
            title,
            detail,
            command,
        });
    };
    if let Some(first) = health.dead_brokers.first() {
        add(
            dead_brokers(&health.dead_brokers),
            "Check the process and the network. Do not stop another broker meanwhile.".into(),
            Command::new("node describe").arg(first),
        );
    }
    if let Some(first) = health.unreported_brokers.first() {
        add(
            format!(
                "No report from {}",
                count(health.unreported_brokers.len(), "broker")
            ),
            format!(
                "Failed replicas may be missing here: {}.",
                first_few(&health.unreported_brokers, ToString::to_string)
            ),
            Command::new("node describe").arg(first.node_id),
        );
    }
    if !health.closed_ports.is_empty() {
        add(
            format!(
                "Security settings have closed {}",
                count(health.closed_ports.len(), "port")
            ),
            format!(
                "Clients are refused there: {}.",
                first_few(&health.closed_ports, ToString::to_string)
            ),
            Command::new("security check"),
        );
    }
    if health.metadata_leaderless {
        add(
            "There is no controller".into(),
            "Metadata cannot be changed until a majority of its voters is reachable. If only this broker is cut off, \
             the console of another one shows more."
                .into(),
            Command::new("cluster quorum"),
        );
    }
    if let Some(first) = health.leaderless.first() {
        let names = first_few(&health.leaderless, name);
        let advice = match health.dead_brokers.is_empty() {
            true => "",
            false => {
                " Start the brokers that are down. Only if their data is lost, use logctl partition recover."
            }
        };
        add(
            format!("{} offline", count(health.leaderless.len(), "partition")),
            format!(
                "No reads or writes until a majority of the replicas elects a leader: {names}.{advice}"
            ),
            match health.metadata_leaderless || !health.dead_brokers.is_empty() {
                true => Command::new("partition list").flag("--offline"),
                false => Command::new("partition recover")
                    .arg(name(first))
                    .flag("--dry-run"),
            },
        );
    }
    if !full_disks.is_empty() {
        let brokers = first_few(full_disks, |(id, free)| {
            format!("broker {id} ({} free)", bytes(*free))
        });
        add(
            format!("Disk full on {brokers}"),
            "A broker rejects records while its free space is below storage.reserve_bytes. Delete or trim topics, \
             lower their retention, or enlarge the disk."
                .into(),
            Command::new("topic list").flag("--sizes"),
        );
    }
    let (blocked, alone): (Vec<_>, Vec<_>) =
        failovers.iter().partition(|r| r.offline_reason.is_some());
    for (replicas, state) in [
        (blocked, "unable to fail over"),
        (alone, "on a single copy"),
    ] {
        let Some(first) = replicas.first() else {
            continue;
        };
        let partition = format!("{}/{}", first.topic, first.partition);
        let reason = first.offline_reason.as_deref();
        let reason = reason.unwrap_or("this is the only current copy");
        add(
            format!("{} {state}", count(replicas.len(), "replica")),
            format!("{partition} on broker {}: {reason}.", first.node_id),
            Command::new("topic describe").arg(&first.topic),
        );
    }
    let (stalled, failed): (Vec<_>, Vec<_>) = health.failed.iter().partition(|r| r.stalled());
    for (replicas, noun, state) in [
        (failed, "replica", "failed"),
        (stalled, "partition", "stalled"),
    ] {
        if let Some(first) = replicas.first() {
            let partition = format!("{}/{}", first.topic, first.partition);
            add(
                format!("{} {state}", count(replicas.len(), noun)),
                format!("{partition} on broker {}: {}", first.node_id, first.why),
                Command::new("partition describe").arg(partition),
            );
        }
    }
    let mut slow_disks = health.slow_disks.clone();
    slow_disks.retain(|id| full_disks.iter().all(|(full, _)| full != id));
    if let Some(first) = slow_disks.first() {
        let ids = first_few(&slow_disks, |id| format!("broker {id}"));
        add(
            format!("Slow or full disk on {ids}"),
            "Other brokers lead its partitions where they can. Free some space, or check the device.".into(),
            Command::new("node describe").arg(first),
        );
    }
    if !health.under_replicated.is_empty() {
        let partitions = &health.under_replicated;
        let names = first_few(partitions, name);
        add(
            format!("{} under-replicated", count(partitions.len(), "partition")),
            format!("A replica is down, slow or catching up: {names}."),
            Command::new("partition list").flag("--under-replicated"),
        );
    }
    if let missing @ 1.. = health.metadata_voters_missing {
        add(
            format!(
                "The metadata quorum lacks {}",
                count(missing as usize, "voter")
            ),
            "It tolerates fewer failures until more brokers have joined and caught up.".into(),
            Command::new("cluster quorum"),
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use logd_proto::rpc::admin::FailedReplica;

    use super::*;

    fn partitions(count: i32) -> Vec<PartitionName> {
        let name = |partition| PartitionName {
            topic: "t".into(),
            partition,
        };
        (0..count).map(name).collect()
    }

    #[test]
    fn every_failed_check_has_a_finding() {
        assert!(findings(&HealthResponse::default(), &[], &[]).is_empty());
        let health = HealthResponse {
            unreported_brokers: Vec::new(),
            closed_ports: Vec::new(),
            healthy: false,
            under_replicated: partitions(7),
            leaderless: partitions(1),
            dead_brokers: vec![2, 3],
            moving: 1,
            metadata_leaderless: true,
            slow_disks: vec![1, 4],
            failed: vec![FailedReplica::default()],
            metadata_voters_missing: 2,
        };
        let failovers = [None, Some("it is behind".into())].map(|offline_reason| FailoverReplica {
            offline_reason,
            ..FailoverReplica::default()
        });
        let found = findings(&health, &failovers, &[(4, 5)]);
        let titles: Vec<&str> = found.iter().map(|f| f.title.as_str()).collect();
        let expected = [
            "Brokers 2, 3 are down",
            "There is no controller",
            "1 partition offline",
            "Disk full on broker 4 (5 B free)",
            "1 replica unable to fail over",
            "1 replica on a single copy",
            "1 replica failed",
            "Slow or full disk on broker 1",
            "7 partitions under-replicated",
            "The metadata quorum lacks 2 voters",
        ];
        assert_eq!(titles, expected);
        assert!(found[8].detail.ends_with("t/3, t/4 and 2 more."));
    }

    #[test]
    fn recovery_is_suggested_only_with_a_controller_and_no_broker_to_start() {
        let command = |metadata_leaderless, dead_brokers| {
            let health = HealthResponse {
                leaderless: partitions(1),
                metadata_leaderless,
                dead_brokers,
                ..HealthResponse::default()
            };
            findings(&health, &[], &[])
                .last()
                .unwrap()
                .command
                .to_string()
        };
        assert_eq!(
            command(false, vec![]),
            "logctl partition recover t/0 --dry-run"
        );
        assert_eq!(command(false, vec![2]), "logctl partition list --offline");
        assert_eq!(command(true, vec![]), "logctl partition list --offline");
    }
}
