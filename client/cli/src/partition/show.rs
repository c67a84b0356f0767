//! `logctl partition list` and `logctl partition describe`.

use std::collections::BTreeSet;

use clap::Args;
use logctl_common::args::{self, PartitionName};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count, joined, or_dash};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::OperatorClient;

#[derive(Debug, Args)]
pub struct ListOptions {
    /// Only partitions of this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only partitions with an assigned replica outside the ISR (in-sync replicas), including offline partitions
    #[arg(long, alias = "under-replicated-partitions")]
    under_replicated: bool,
    /// Only offline partitions, which have no leader
    #[arg(
        long,
        alias = "unavailable-partitions",
        conflicts_with = "under_replicated"
    )]
    offline: bool,
}

#[derive(Debug, Args)]
pub struct DescribeOptions {
    /// Partition, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = args::partition)]
    partition: PartitionName,
}

#[derive(Debug, Serialize)]
struct ReplicaLag {
    node_id: i32,
    /// Entries behind the leader.
    entries: u64,
}

#[derive(Debug, Serialize)]
struct PartitionDetails {
    topic: String,
    partition: i32,
    leader: Option<i32>,
    epoch: Option<i64>,
    /// The assigned replicas, with the preferred leader first.
    target: Vec<i32>,
    /// The replicas before the reassignment in progress. Empty if there is none.
    moving_from: Vec<i32>,
    /// The voters of the Raft group. A disk that no longer belongs to any broker is -1.
    voters: Vec<i32>,
    learners: Vec<i32>,
    in_sync: Vec<i32>,
    /// The lag of each replica. Empty if the leader did not respond.
    lags: Vec<ReplicaLag>,
    high_watermark: Option<i64>,
    /// The number of forced recoveries, each of which accepted data loss.
    forced_recoveries: u32,
}

impl From<api::Partition> for PartitionDetails {
    fn from(reported: api::Partition) -> PartitionDetails {
        let lags = reported.lags.into_iter().map(|lag| ReplicaLag {
            node_id: lag.node_id,
            entries: lag.entries,
        });
        PartitionDetails {
            topic: reported.topic,
            partition: reported.partition,
            leader: reported.leader,
            epoch: (reported.epoch >= 0).then_some(reported.epoch),
            target: reported.target,
            moving_from: reported.before,
            voters: reported.voters,
            learners: reported.learners,
            in_sync: reported.in_sync,
            lags: lags.collect(),
            high_watermark: reported.high_watermark,
            forced_recoveries: reported.forced_recoveries,
        }
    }
}

const HEADERS: [&str; 11] = [
    "TOPIC",
    ">PARTITION",
    ">LEADER",
    ">EPOCH",
    "REPLICAS",
    "MOVING-FROM",
    "VOTERS",
    "LEARNERS",
    "IN-SYNC",
    ">LAG",
    ">END",
];

impl PartitionDetails {
    fn cells(&self) -> [String; HEADERS.len()] {
        [
            self.topic.clone(),
            self.partition.to_string(),
            or_dash(self.leader),
            or_dash(self.epoch),
            joined(&self.target),
            joined(&self.moving_from),
            joined(&self.voters),
            joined(&self.learners),
            joined(&self.in_sync),
            or_dash(self.lags.iter().map(|lag| lag.entries).max()),
            or_dash(self.high_watermark),
        ]
    }

    fn role(&self, node: i32) -> &'static str {
        if self.leader == Some(node) {
            "leader"
        } else if self.voters.contains(&node) {
            "voter"
        } else if self.learners.contains(&node) {
            "learner"
        } else {
            "none"
        }
    }

    /// All brokers that have a replica or are assigned one.
    fn replicas(&self) -> BTreeSet<i32> {
        let all = [&self.target, &self.voters, &self.learners];
        all.into_iter().flatten().copied().collect()
    }
}

#[derive(Debug, Serialize)]
struct PartitionList {
    partitions: Vec<PartitionDetails>,
    /// The brokers that did not respond. The partitions that they lead have no lags.
    silent: Vec<i32>,
}

impl Printable for PartitionList {
    fn table(&self) -> String {
        let mut table = Table::new(&HEADERS).wide_only(&["VOTERS", "LEARNERS"]);
        for partition in &self.partitions {
            table.row(partition.cells());
        }
        table.render()
    }
}

impl Printable for PartitionDetails {
    fn table(&self) -> String {
        let mut summary = Table::new(&HEADERS).wide_only(&["VOTERS", "LEARNERS"]);
        summary.row(self.cells());
        let mut replicas = Table::new(&[">NODE", "ROLE", "TARGET", "IN-SYNC", ">LAG"]);
        let yes = |value| if value { "yes" } else { "no" }.to_owned();
        for node in self.replicas() {
            let lag = self.lags.iter().find(|lag| lag.node_id == node);
            replicas.row([
                node.to_string(),
                self.role(node).to_owned(),
                yes(self.target.contains(&node)),
                yes(self.in_sync.contains(&node)),
                or_dash(lag.map(|lag| lag.entries)),
            ]);
        }
        format!("{}\n{}", summary.render(), replicas.render())
    }
}

fn note_unresponsive(context: &Context, silent: &[i32]) {
    if !silent.is_empty() {
        let silent = joined(silent);
        context.out.note(&format!(
            "did not answer: {silent}; the state of partitions led by these brokers may be stale"
        ));
    }
}

pub(super) async fn list(
    context: &Context,
    operator: &mut OperatorClient,
    options: ListOptions,
) -> Result<Exit, Failure> {
    let mut response = operator.partitions(options.topic.as_deref()).await?;
    if options.under_replicated || options.offline {
        // The broker decides, so that the list agrees with `cluster health`.
        let health = operator.health().await?;
        let mut names = health.leaderless;
        if options.under_replicated {
            names.extend(health.under_replicated);
        }
        let names: BTreeSet<_> = names
            .into_iter()
            .map(|name| (name.topic, name.partition))
            .collect();
        response
            .partitions
            .retain(|at| names.contains(&(at.topic.clone(), at.partition)));
    }
    let partitions = response.partitions.into_iter().map(PartitionDetails::from);
    let list = PartitionList {
        partitions: partitions.collect(),
        silent: response.silent,
    };
    context.out.show(&list)?;
    note_unresponsive(context, &list.silent);
    Ok(Exit::Done)
}

pub(super) async fn describe(
    context: &Context,
    operator: &mut OperatorClient,
    options: DescribeOptions,
) -> Result<Exit, Failure> {
    let name = options.partition;
    let response = operator.partitions(Some(&name.topic)).await?;
    let silent = response.silent.clone();
    let partition = PartitionDetails::from(find(response, &name)?);
    context.out.show(&partition)?;
    let forced = u64::from(partition.forced_recoveries);
    if forced > 0 {
        context.out.note(&format!(
            "recovered by force {}, accepting a loss of data",
            count(forced, "time")
        ));
    }
    note_unresponsive(context, &silent);
    Ok(Exit::Done)
}

/// Finds a partition in the response, or fails with "not found".
pub(super) fn find(
    response: api::ListPartitionsResponse,
    name: &PartitionName,
) -> Result<api::Partition, Failure> {
    let mut all = response.partitions.into_iter();
    let found = all.find(|partition| partition.partition == name.partition);
    found.ok_or_else(|| {
        Failure::not_found(format!("there is no partition {name}")).hint(format!(
            "list partitions with `logctl partition list --topic {}`",
            name.topic
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reassignment_shows_current_and_assigned_replicas() {
        let lag = |node_id, entries| api::ReplicaLag { node_id, entries };
        let partition = PartitionDetails::from(api::Partition {
            topic: "t".into(),
            partition: 0,
            leader: Some(1),
            epoch: 2,
            target: vec![1, 3],
            before: vec![1, 2],
            voters: vec![1, 2],
            learners: vec![3],
            in_sync: vec![1, 2],
            lags: vec![lag(1, 0), lag(2, 0), lag(3, 40)],
            high_watermark: Some(7),
            forced_recoveries: 0,
        });
        let table = "\
TOPIC  PARTITION  LEADER  EPOCH  REPLICAS  MOVING-FROM  IN-SYNC  LAG  END
t              0       1      2  1,3       1,2          1,2       40    7

NODE  ROLE     TARGET  IN-SYNC  LAG
   1  leader   yes     yes        0
   2  voter    no      yes        0
   3  learner  yes     no        40
";
        assert_eq!(partition.table(), table);
    }

    #[test]
    fn a_partition_that_nobody_leads_has_dashes() {
        let response = api::Partition {
            topic: "t".into(),
            epoch: -1,
            target: vec![1],
            ..api::Partition::default()
        };
        let (partitions, silent) = (vec![response], vec![1]);
        let name = args::partition("t/1").unwrap();
        let response = api::ListPartitionsResponse { partitions, silent };
        assert_eq!(
            find(response.clone(), &name).unwrap_err().exit(),
            Exit::NotFound
        );
        let name = args::partition("t/0").unwrap();
        let table = PartitionDetails::from(find(response, &name).unwrap()).table();
        assert!(
            table.ends_with("   1  none  yes     no         -\n"),
            "{table}"
        );
    }
}
