//! The findings about brokers, the metadata quorum and partitions, derived from the lists of a [`HealthResponse`].

use super::FindingKind::{
    BrokerDown, BrokerUnreported, CopyBlocked, FailoverBlocked, NoController, PartitionOffline,
    PartitionStalled, PortClosed, ReplicaFailed, SingleCopy, UnderReplicated, VotersMissing,
};
use super::{dead_brokers_title, first_few};
use crate::rpc::admin::{FailoverReplica, Finding, HealthResponse, PartitionName};

/// All findings that the response's lists show, apart from those about disks, placement and optional services.
pub fn replication_findings(health: &HealthResponse) -> Vec<Finding> {
    let findings = [
        dead_brokers(&health.dead_brokers),
        unreported_brokers(health),
        closed_ports(health),
        metadata_quorum(health),
        offline_partitions(health),
        under_replicated(&health.under_replicated),
        failed_replicas(health, true),
        failed_replicas(health, false),
        failovers(&health.failovers, true),
        failovers(&health.failovers, false),
        blocked_copies(health),
    ];
    findings.into_iter().flatten().collect()
}

fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn texts<T: ToString>(all: &[T]) -> Vec<String> {
    all.iter().map(T::to_string).collect()
}

/// A topic's name may begin with a hyphen, and has no character that a shell would interpret.
fn with_argument(command: &str, argument: &str) -> String {
    let separator = if argument.starts_with('-') { " --" } else { "" };
    format!("{command}{separator} {argument}")
}

/// For a finding whose one detail lists several subjects.
fn counting(count: usize, mut finding: Finding) -> Finding {
    finding.count = count as u32;
    finding
}

fn dead_brokers(ids: &[i32]) -> Option<Finding> {
    const REMEDY: &str = "start the brokers that are down, or check their network. Do not stop another broker meanwhile";
    let first = ids.first()?;
    let detail = format!("dead: {}", texts(ids).join(","));
    let finding = BrokerDown.finding(dead_brokers_title(ids), vec![detail], REMEDY)?;
    Some(counting(ids.len(), finding).with_command(format!("node describe {first}")))
}

fn unreported_brokers(health: &HealthResponse) -> Option<Finding> {
    const REMEDY: &str = "wait for a broker that is starting, or else check its load and its inter-broker port. Until it \
         reports, its failed replicas are missing here";
    let brokers = &health.unreported_brokers;
    let command = format!("node describe {}", brokers.first()?.node_id);
    let title = format!("No report from {}", plural(brokers.len(), "broker"));
    let finding = BrokerUnreported.finding(title, texts(brokers), REMEDY)?;
    Some(finding.with_command(command))
}

fn closed_ports(health: &HealthResponse) -> Option<Finding> {
    const REMEDY: &str = "give the broker what the security setting needs, or revert the setting";
    let ports = &health.closed_ports;
    let title = format!(
        "Security settings have closed {}",
        plural(ports.len(), "port")
    );
    let finding = PortClosed.finding(title, texts(ports), REMEDY)?;
    Some(finding.with_command("security check"))
}

fn metadata_quorum(health: &HealthResponse) -> Option<Finding> {
    const NO_CONTROLLER: &str = "start a majority of the metadata voters. If only this broker is cut off, another one reports \
         more. If the voters are permanently lost, follow docs/disaster-recovery.md";
    const TOO_FEW: &str =
        "the quorum tolerates fewer failures until more brokers have joined and caught up";
    let finding = match health.metadata_voters_missing as usize {
        _ if health.metadata_leaderless => {
            let detail = "no controller; metadata cannot be changed".to_owned();
            NoController.finding("There is no controller", vec![detail], NO_CONTROLLER)?
        }
        0 => return None,
        missing => {
            let voters = plural(missing, "voter");
            let title = format!("The metadata quorum lacks {voters}");
            let details = vec![format!("{voters} missing")];
            counting(missing, VotersMissing.finding(title, details, TOO_FEW)?)
        }
    };
    Some(finding.with_command("cluster quorum"))
}

/// `orders/0 is offline`, or `orders/0, orders/1 are offline`.
fn partition_list(partitions: &[PartitionName], state: &str) -> (String, Vec<String>) {
    let title = format!("{} {state}", plural(partitions.len(), "partition"));
    let verb = if partitions.len() == 1 { "is" } else { "are" };
    let names = first_few(partitions, PartitionName::to_string);
    (title, vec![format!("{names} {verb} {state}")])
}

/// The remedy is the least destructive one that can help.
fn offline_partitions(health: &HealthResponse) -> Option<Finding> {
    const LIST: &str = "partition list --offline";
    let (partitions, first) = (&health.leaderless, health.leaderless.first()?);
    let (remedy, command) = if !health.dead_brokers.is_empty() {
        let remedy = "start the brokers that are down, and use `logctl partition recover` only if their data is lost";
        (remedy, LIST.to_owned())
    } else if health.restoring_topics.contains(&first.topic) {
        let remedy = "a topic stays offline until its restore has ended";
        (remedy, "backup status".to_owned())
    } else if health.metadata_leaderless {
        let remedy = "restore the metadata quorum first";
        (remedy, LIST.to_owned())
    } else {
        let remedy = "a partition needs a majority of its replicas to elect a leader";
        let command = with_argument("partition recover --dry-run", &first.to_string());
        (remedy, command)
    };
    let (title, details) = partition_list(partitions, "offline");
    let finding = PartitionOffline.finding(title, details, remedy)?;
    Some(counting(partitions.len(), finding).with_command(command))
}

fn under_replicated(partitions: &[PartitionName]) -> Option<Finding> {
    const REMEDY: &str = "a replica is down, slow or catching up, and returns to the ISR by itself once its broker works";
    partitions.first()?;
    let (title, details) = partition_list(partitions, "under-replicated");
    let finding = UnderReplicated.finding(title, details, REMEDY)?;
    Some(counting(partitions.len(), finding).with_command("partition list --under-replicated"))
}

fn failed_replicas(health: &HealthResponse, is_stalled: bool) -> Option<Finding> {
    const STALLED: &str = "check the disks and the network of the partition's followers";
    const FAILED: &str =
        "the broker's log has the cause, and `logctl debug verify` checks its data directory";
    let all = health.failed.iter();
    let replicas = Vec::from_iter(all.filter(|replica| replica.stalled() == is_stalled));
    let first = replicas.first()?;
    let partition = format!("{}/{}", first.topic, first.partition);
    let details = replicas.iter().map(|replica| {
        let (topic, partition) = (&replica.topic, replica.partition);
        let (node, why) = (replica.node_id, &replica.why);
        format!("{topic}/{partition} on broker {node}: {why}")
    });
    let (kind, noun, state, remedy) = match is_stalled {
        true => (PartitionStalled, "partition", "stalled", STALLED),
        false => (ReplicaFailed, "replica", "failed", FAILED),
    };
    let title = format!("{} {state}", plural(replicas.len(), noun));
    let finding = kind.finding(title, details.collect(), remedy)?;
    Some(finding.with_command(with_argument("partition describe", &partition)))
}

fn failovers(all: &[FailoverReplica], is_offline: bool) -> Option<Finding> {
    const BLOCKED: &str = "start the other replica's broker";
    const ALONE: &str = "start or replace the other replica's broker, because new records are lost with this one's disk";
    let all = all.iter();
    let replicas = Vec::from_iter(all.filter(|r| r.offline_reason.is_some() == is_offline));
    let command = with_argument("topic describe", &replicas.first()?.topic);
    let (kind, state, remedy) = match is_offline {
        true => (FailoverBlocked, "unable to fail over", BLOCKED),
        false => (SingleCopy, "on a single copy", ALONE),
    };
    let title = format!("{} {state}", plural(replicas.len(), "replica"));
    let finding = kind.finding(title, texts(&replicas), remedy)?;
    Some(finding.with_command(command))
}

fn blocked_copies(health: &HealthResponse) -> Option<Finding> {
    const REMEDY: &str = "its partitions stay under-replicated until the cause is removed";
    let copies = &health.blocked_copies;
    let details = copies.iter().map(|copy| {
        let cause = copy.explanation().unwrap_or_default();
        format!("broker {} cannot catch up: {cause}", copy.node_id)
    });
    let title = format!("{} unable to catch up", plural(copies.len(), "broker"));
    let finding = CopyBlocked.finding(title, details.collect(), REMEDY)?;
    Some(finding.with_command("cluster rebalance status"))
}
