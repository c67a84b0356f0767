//! `logctl cluster health`.
//!
//! Exits with 0 only if the last response was "healthy", with 6 if it was not, and with 5 if there
//! was no response. `--wait` has a timeout, while `--watch` alone runs until it is interrupted.

use std::time::Duration;

use clap::{Args, ValueEnum};
use logctl_common::args::PartitionName;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count, joined};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::backup::health::RemoteHealth;
use crate::catch_up::{self, BlockedCopy, CopyStatus};
use crate::disk_alarms::{self, DiskAlarms};
use crate::failover::{self, FailoverReplica};
use crate::mirror::health::MirrorHealth;
use crate::operator::OperatorClient;
use crate::placement::{self, PlacementWarning};
use crate::watch::{PollStatus, poll_until_done, print_changes};

/// The maximum number of partitions named per problem. A cluster that has lost half its brokers has
/// thousands.
const NAMES_MAX: usize = 5;

/// The default timeout of `--wait`. A restarted broker may have much data to catch up on.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct Options {
    /// Print the health on every change, until interrupted or until the --wait state is reached
    #[arg(long)]
    watch: bool,
    /// Wait for this state, such as between the steps of a rolling restart, up to --timeout [default: 2m]
    #[arg(long, value_name = "STATE", value_enum)]
    wait: Option<WaitState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum WaitState {
    Healthy,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct PartitionRef {
    topic: String,
    partition: i32,
}

/// A replica that has stopped permanently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct FailedReplica {
    topic: String,
    partition: i32,
    node: i32,
    why: String,
}

/// A live broker that is starting, or did not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct UnreportedBroker {
    node: i32,
    reason: String,
}

/// A port that refuses every client, because its broker cannot enforce a security setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct ClosedPort {
    node: i32,
    port: String,
    reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct ClusterHealth {
    healthy: bool,
    metadata_leaderless: bool,
    metadata_voters_missing: u32,
    dead_brokers: Vec<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unreported_brokers: Vec<UnreportedBroker>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    closed_ports: Vec<ClosedPort>,
    /// Includes the brokers whose disks are full.
    slow_disks: Vec<i32>,
    #[serde(flatten)]
    disk_alarms: DiskAlarms,
    leaderless: Vec<PartitionRef>,
    under_replicated: Vec<PartitionRef>,
    failed: Vec<FailedReplica>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    blocked_copies: Vec<BlockedCopy>,
    /// Partitions that have writes waiting and commit none.
    stalled: Vec<PartitionRef>,
    /// Partitions that run on a single copy, or cannot fail over.
    failovers: Vec<FailoverReplica>,
    moving: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    placement: Vec<PlacementWarning>,
    #[serde(skip_serializing_if = "Option::is_none")]
    remote: Option<RemoteHealth>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirrors: Option<MirrorHealth>,
}

impl From<api::HealthResponse> for ClusterHealth {
    fn from(response: api::HealthResponse) -> ClusterHealth {
        let named = |names: Vec<api::PartitionName>| {
            let named = names.into_iter().map(|name| PartitionRef {
                topic: name.topic,
                partition: name.partition,
            });
            named.collect()
        };
        let (stalled, failed): (Vec<_>, Vec<_>) = response
            .failed
            .into_iter()
            .partition(api::FailedReplica::stalled);
        let stalled = stalled.into_iter().map(|leader| PartitionRef {
            topic: leader.topic,
            partition: leader.partition,
        });
        let failed = failed.into_iter().map(|failed| FailedReplica {
            topic: failed.topic,
            partition: failed.partition,
            node: failed.node_id,
            why: failed.why,
        });
        let unreported = response
            .unreported_brokers
            .into_iter()
            .map(|broker| UnreportedBroker {
                node: broker.node_id,
                reason: broker.reason,
            });
        let closed_ports = response.closed_ports.into_iter().map(|closed| ClosedPort {
            node: closed.node_id,
            port: closed.port,
            reason: closed.reason,
        });
        ClusterHealth {
            healthy: response.healthy,
            closed_ports: closed_ports.collect(),
            metadata_leaderless: response.metadata_leaderless,
            metadata_voters_missing: response.metadata_voters_missing,
            dead_brokers: response.dead_brokers,
            unreported_brokers: unreported.collect(),
            slow_disks: response.slow_disks,
            disk_alarms: DiskAlarms::default(),
            leaderless: named(response.leaderless),
            under_replicated: named(response.under_replicated),
            failed: failed.collect(),
            blocked_copies: Vec::new(),
            stalled: stalled.collect(),
            failovers: Vec::new(),
            moving: response.moving,
            placement: Vec::new(),
            remote: None,
            mirrors: None,
        }
    }
}

impl ClusterHealth {
    /// A short summary for a progress line.
    fn summary(&self) -> String {
        let kinds = [
            (&self.leaderless, "without a leader"),
            (&self.stalled, "stalled"),
            (&self.under_replicated, "under-replicated"),
        ];
        let mut words = Vec::new();
        if !self.dead_brokers.is_empty() {
            words.push(format!("dead brokers {}", joined(&self.dead_brokers)));
        }
        words.extend(self.unreported());
        words.extend(self.disk_problems());
        if !self.closed_ports.is_empty() {
            words.push(format!(
                "{} closed",
                count(self.closed_ports.len() as u64, "port")
            ));
        }
        for (names, what) in kinds {
            if !names.is_empty() {
                let names = count(names.len() as u64, "partition");
                words.push(format!("{names} {what}"));
            }
        }
        if !self.failed.is_empty() {
            let replicas = count(self.failed.len() as u64, "replica");
            words.push(format!("{replicas} failed"));
        }
        if self.metadata_leaderless {
            words.push("no controller".to_owned());
        }
        if let missing @ 1.. = self.metadata_voters_missing {
            let voters = count(missing.into(), "voter");
            words.push(format!("metadata short of {voters}"));
        }
        match self.healthy {
            true => "healthy".to_owned(),
            false => format!("unhealthy: {}", words.join(", ")),
        }
    }

    fn unreported(&self) -> impl Iterator<Item = String> {
        self.unreported_brokers
            .iter()
            .map(|broker| format!("broker {}: {}", broker.node, broker.reason))
    }

    fn disk_problems(&self) -> impl Iterator<Item = String> {
        self.slow_disks
            .iter()
            .map(|node| self.disk_alarms.describe(*node))
    }

    /// The least destructive remedy for the worst problem.
    fn advice(&self) -> Option<String> {
        if !self.dead_brokers.is_empty() {
            let lost = match self.leaderless.is_empty() || self.metadata_leaderless {
                true => "",
                false => "; use `logctl partition recover` only if their data is lost",
            };
            return Some(format!(
                "start the dead brokers ({}){lost}",
                joined(&self.dead_brokers)
            ));
        }
        if !self.disk_alarms.full.is_empty() {
            return Some("a broker refuses writes below storage.reserve_bytes: free disk space or shorten retention".into());
        }
        if let (Some(remote), Some(PartitionRef { topic, .. })) =
            (&self.remote, self.leaderless.first())
            && remote.restoring_topics.contains(topic)
        {
            return Some(format!(
                "topic {topic:?} is being restored; `logctl backup status` shows the progress"
            ));
        }
        let name = abridged_names(
            self.leaderless
                .get(..1)
                .filter(|_| !self.metadata_leaderless)?,
        );
        Some(format!(
            "`logctl partition recover {name} --dry-run` shows the state of each replica of {name}"
        ))
    }

    fn exit(&self) -> Exit {
        match self.healthy {
            true => Exit::Done,
            false => Exit::CheckFailed,
        }
    }
}

fn abridged_names(names: &[PartitionRef]) -> String {
    let shown = names.iter().take(NAMES_MAX).map(|name| {
        let (topic, partition) = (name.topic.clone(), name.partition);
        PartitionName { topic, partition }.to_string()
    });
    let shown: Vec<String> = shown.collect();
    match names.len().checked_sub(NAMES_MAX) {
        Some(more @ 1..) => format!("{} and {more} more", shown.join(", ")),
        _ => shown.join(", "),
    }
}

impl Printable for ClusterHealth {
    fn highlighted_word(&self) -> Option<&'static str> {
        Some("bad")
    }

    fn table(&self) -> String {
        let mut table = Table::new(&["CHECK", "STATE", "DETAIL"]);
        let mut row = |check: &str, is_bad: bool, detail: String| {
            let state = if is_bad { "bad" } else { "ok" };
            table.row([check.to_owned(), state.to_owned(), detail]);
        };
        let dead = &self.dead_brokers;
        let dead = (!dead.is_empty()).then(|| format!("dead: {}", joined(dead)));
        let problems: Vec<_> = dead.into_iter().chain(self.unreported()).collect();
        row("brokers", !problems.is_empty(), problems.join("; "));
        for ClosedPort { node, port, reason } in &self.closed_ports {
            row(
                "ports",
                true,
                format!("broker {node} has closed its port {port}: {reason}"),
            );
        }
        if self.slow_disks.is_empty() {
            row("disks", false, String::new());
        }
        for problem in self.disk_problems() {
            row("disks", true, problem);
        }
        let missing = self.metadata_voters_missing;
        let detail = match (self.metadata_leaderless, missing) {
            (true, _) => "no controller; metadata cannot be changed".to_owned(),
            (false, 1..) => format!("{} missing", count(missing.into(), "voter")),
            (false, 0) => String::new(),
        };
        let is_bad = self.metadata_leaderless || missing > 0;
        row("metadata", is_bad, detail);
        let leaderless = &self.leaderless;
        row(
            "leaders",
            !leaderless.is_empty(),
            abridged_names(leaderless),
        );
        if !self.stalled.is_empty() {
            let detail = format!(
                "waiting, and none is committed: {}",
                abridged_names(&self.stalled)
            );
            row("writes", true, detail);
        }
        let under = &self.under_replicated;
        // Only a leader tracks the ISR, so offline partitions are not listed as under-replicated.
        let offline = count(leaderless.len() as u64, "offline partition");
        let detail = match (under.is_empty(), leaderless.is_empty()) {
            (_, true) => abridged_names(under),
            (true, false) => format!("no ISR for {offline}"),
            (false, false) => format!("{}; no ISR for {offline}", abridged_names(under)),
        };
        row("replicas", !detail.is_empty(), detail);
        let (failed, first) = (&self.failed, self.failed.first());
        let detail = first.map_or(String::new(), |first| {
            let (topic, partition) = (first.topic.clone(), first.partition);
            let name = PartitionName { topic, partition };
            let more = match failed.len() - 1 {
                0 => String::new(),
                more => format!(" ({more} more: -o json)"),
            };
            format!("{name} on node {}{more}: {}", first.node, first.why)
        });
        row("files", !failed.is_empty(), detail);
        let moves = match self.moving {
            0 => String::new(),
            moving => format!("{} under way", count(moving.into(), "move")),
        };
        row("moves", false, moves);
        for copy in &self.blocked_copies {
            row("catch-up", true, copy.summary());
        }
        for (check, offline) in [("copies", false), ("failover", true)] {
            let all = self.failovers.iter();
            let mut replicas = all.filter(|r| r.offline_reason.is_some() == offline);
            if let Some(first) = replicas.next() {
                let more = match replicas.count() {
                    0 => String::new(),
                    more => format!(" ({more} more: -o json)"),
                };
                row(check, true, format!("{}{more}", first.summary()));
            }
        }
        for (check, detail) in placement::summarize(&self.placement) {
            table.row([check, "warn".to_owned(), detail]);
        }
        if let Some(remote) = &self.remote {
            table.row(remote.cells());
        }
        if let Some(mirrors) = &self.mirrors {
            table.row(mirrors.cells());
        }
        table.render()
    }
}

async fn fetch_health(
    context: &Context,
    operator: &mut OperatorClient,
) -> Result<ClusterHealth, Failure> {
    let mut health = ClusterHealth::from(operator.health().await?);
    if !health.under_replicated.is_empty()
        && let Some(status) = CopyStatus::fetch(operator).await
    {
        health.blocked_copies = status.blocked();
        // Dead brokers have a row of their own.
        health
            .blocked_copies
            .retain(|copy| !health.dead_brokers.contains(&copy.node));
    }
    if !health.healthy {
        health.failovers = failover::list(operator, None).await.replicas;
    }
    health.disk_alarms = disk_alarms::fetch(context, operator, &health.slow_disks).await;
    health.placement = placement::fetch(operator).await;
    health.remote = RemoteHealth::fetch(operator).await;
    health.mirrors = MirrorHealth::fetch(operator).await;
    Ok(health)
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    match (options.wait, options.watch) {
        (Some(WaitState::Healthy), watch) => wait(context, operator, watch).await,
        (None, true) => watch(context, operator).await,
        (None, false) => {
            let health = fetch_health(context, operator).await?;
            context.out.show(&health)?;
            if let Some(advice) = health.advice() {
                context.out.note(&advice);
            }
            Ok(health.exit())
        }
    }
}

/// With `watch`, prints every change to stdout. Otherwise prints only the final state.
pub(super) async fn wait(
    context: &Context,
    operator: &mut OperatorClient,
    watch: bool,
) -> Result<Exit, Failure> {
    operator.use_poll_timeout();
    let mut last = None;
    let limit = context.timeout_or(WAIT_TIMEOUT);
    let result = poll_until_done(context.out, "health", limit, async || {
        let health = fetch_health(context, operator).await?;
        if watch && last.as_ref() != Some(&health) {
            context.out.show(&health)?;
        }
        let mut summary = health.summary();
        if !health.under_replicated.is_empty() {
            summary = catch_up::with_progress(operator, summary, |node| {
                !health.dead_brokers.contains(&node)
            })
            .await;
        }
        let healthy = health.healthy;
        last = Some(health);
        match healthy {
            true => Ok(PollStatus::Done(())),
            false => Ok(PollStatus::Pending(summary)),
        }
    });
    let result = result.await;
    let Some(last) = last else {
        return result.map(|()| Exit::Done);
    };
    if !watch {
        context.out.show(&last)?;
    }
    match result {
        Ok(()) => Ok(Exit::Done),
        Err(failure) if failure.exit() == Exit::Unreachable => {
            context.out.fail(&failure);
            Ok(Exit::CheckFailed)
        }
        Err(failure) => Err(failure),
    }
}

async fn watch(context: &Context, operator: &mut OperatorClient) -> Result<Exit, Failure> {
    operator.use_poll_timeout();
    let show = |health: &ClusterHealth| context.out.show(health);
    print_changes(
        context.out,
        async || fetch_health(context, operator).await,
        show,
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy_cluster() -> ClusterHealth {
        ClusterHealth {
            blocked_copies: Vec::new(),
            healthy: true,
            metadata_leaderless: false,
            metadata_voters_missing: 0,
            dead_brokers: vec![],
            unreported_brokers: vec![],
            closed_ports: vec![],
            slow_disks: vec![],
            disk_alarms: DiskAlarms::default(),
            leaderless: vec![],
            under_replicated: vec![],
            failed: vec![],
            stalled: vec![],
            failovers: vec![],
            moving: 1,
            placement: vec![],
            remote: None,
            mirrors: None,
        }
    }

    #[test]
    fn a_stalled_partition_is_no_failed_replica() {
        let health = ClusterHealth::from(api::HealthResponse {
            failed: vec![api::FailedReplica {
                topic: "orders".into(),
                partition: 3,
                node_id: 1,
                why: "stalled".into(),
                stalled: Some(true),
            }],
            ..api::HealthResponse::default()
        });
        assert_eq!(health.summary(), "unhealthy: 1 partition stalled");
        let row = "writes    bad    waiting, and none is committed: orders/3";
        assert!(health.table().contains(row), "{}", health.table());
    }

    #[test]
    fn passing_checks_are_shown_too() {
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
        assert_eq!(healthy_cluster().table(), table);
        assert_eq!(healthy_cluster().exit(), Exit::Done);
        assert_eq!(healthy_cluster().summary(), "healthy");
    }

    #[test]
    fn placement_warnings_are_limited_and_leave_the_cluster_healthy() {
        let warning = PlacementWarning {
            kind: "racks".into(),
            detail: "exposed".into(),
            ..PlacementWarning::default()
        };
        let health = ClusterHealth {
            placement: vec![warning; 7],
            ..healthy_cluster()
        };
        let table = health.table();
        assert_eq!(table.matches("racks     warn   exposed\n").count(), 5);
        assert!(table.contains("racks     warn   2 more"), "{table}");
        assert_eq!(health.exit(), Exit::Done);
    }

    #[test]
    fn replicas_of_offline_partitions_are_not_ok() {
        let leaderless = vec![PartitionRef {
            topic: "t".to_owned(),
            partition: 0,
        }];
        let table = ClusterHealth {
            leaderless,
            ..healthy_cluster()
        }
        .table();
        assert!(
            table.contains("replicas  bad    no ISR for 1 offline partition\n"),
            "{table}"
        );
    }

    #[test]
    fn problems_are_named_up_to_a_limit() {
        let named = |partition| PartitionRef {
            topic: "t".to_owned(),
            partition,
        };
        let failed = |partition| FailedReplica {
            topic: "t".to_owned(),
            partition,
            node: 2,
            why: "its file is damaged".to_owned(),
        };
        let is_bad = ClusterHealth {
            healthy: false,
            dead_brokers: vec![2],
            slow_disks: vec![3],
            under_replicated: (0..7).map(named).collect(),
            failed: (0..2).map(failed).collect(),
            metadata_voters_missing: 1,
            ..healthy_cluster()
        };
        let table = is_bad.table();
        assert!(table.contains("brokers   bad    dead: 2\n"), "{table}");
        assert!(
            table.contains("disks     bad    disk slow or full on broker 3\n"),
            "{table}"
        );
        assert!(
            table.contains("bad    t/0, t/1, t/2, t/3, t/4 and 2 more\n"),
            "{table}"
        );
        assert!(
            table.contains("metadata  bad    1 voter missing\n"),
            "{table}"
        );
        let file = "files     bad    t/0 on node 2 (1 more: -o json): its file is damaged\n";
        assert!(table.contains(file), "{table}");
        assert_eq!(is_bad.exit(), Exit::CheckFailed);
        let expected = "unhealthy: dead brokers 2, disk slow or full on broker 3, \
                        7 partitions under-replicated, 2 replicas failed, metadata short of 1 voter";
        assert_eq!(is_bad.summary(), expected);
    }
}
