//! `logctl partition recover`: recovers a partition from one replica after it has permanently lost
//! its majority.
//!
//! The command shows the state of every replica that responds, and which one survives. Nothing
//! changes unless the operator has accepted the data loss. The cluster decides whether the recovery
//! is allowed.

use clap::Args;
use logctl_common::args::{self, PartitionName};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, joined, or_dash};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::failover;
use crate::operator::OperatorClient;

#[derive(Debug, Args)]
pub struct RecoverOptions {
    /// Partition, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = args::partition)]
    partition: PartitionName,
    /// The broker whose replica survives [default: the one with the longest log]
    #[arg(long, value_name = "ID")]
    from: Option<i32>,
    /// Accept the loss of records that only the lost replicas had
    #[arg(long)]
    accept_data_loss: bool,
    /// Only show each replica's state and which one would survive
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Serialize)]
struct ReplicaState {
    node_id: i32,
    /// The number of forced recoveries of the partition when this replica was last open.
    generation: u32,
    last_term: u64,
    last_index: u64,
    /// The offset after its last record, committed or not.
    end_offset: i64,
    /// The offset up to which it knows records to be committed.
    high_watermark: Option<i64>,
    damage: Option<String>,
    survives: bool,
}

#[derive(Debug, Serialize)]
struct RecoveryReport {
    topic: String,
    partition: i32,
    /// `planned`, `begun` or `recovered`.
    status: &'static str,
    survivor: i32,
    /// The replicas assigned after the recovery.
    target: Vec<i32>,
    /// The number of forced recoveries, including this one.
    generation: Option<u32>,
    /// The brokers that did not respond.
    away: Vec<i32>,
    replicas: Vec<ReplicaState>,
}

impl RecoveryReport {
    fn new(name: &PartitionName, response: api::RecoverPartitionResponse) -> RecoveryReport {
        let survivor = response.survivor;
        let replica = |r: api::Replica| ReplicaState {
            node_id: r.node_id,
            generation: r.generation,
            last_term: r.last_term,
            last_index: r.last_index,
            end_offset: r.end_offset,
            high_watermark: r.high_watermark,
            damage: Some(r.damage).filter(|why| !why.is_empty()),
            survives: r.node_id == survivor,
        };
        RecoveryReport {
            topic: name.topic.clone(),
            partition: name.partition,
            status: match (response.generation, response.led) {
                (0, _) => "planned",
                (_, false) => "begun",
                (_, true) => "recovered",
            },
            survivor,
            target: response.target,
            generation: (response.generation > 0).then_some(response.generation),
            away: response.away,
            replicas: response.replicas.into_iter().map(replica).collect(),
        }
    }
}

impl Printable for RecoveryReport {
    fn table(&self) -> String {
        let mut summary = Table::new(&["TOPIC", ">PARTITION", "STATUS", ">FROM", "REPLICAS"]);
        summary.row([
            self.topic.clone(),
            self.partition.to_string(),
            self.status.to_owned(),
            self.survivor.to_string(),
            joined(&self.target),
        ]);
        let mut replicas = Table::new(&[
            ">NODE",
            ">RECOVERIES",
            ">LAST-TERM",
            ">LAST-INDEX",
            ">END",
            ">COMMITTED",
            "STATE",
        ]);
        for r in &self.replicas {
            let state = match (&r.damage, r.survives) {
                (Some(why), _) => format!("damaged: {why}"),
                (None, true) => "goes on".to_owned(),
                (None, false) => "is replaced".to_owned(),
            };
            replicas.row([
                r.node_id.to_string(),
                r.generation.to_string(),
                r.last_term.to_string(),
                r.last_index.to_string(),
                r.end_offset.to_string(),
                or_dash(r.high_watermark),
                state,
            ]);
        }
        format!("{}\n{}", summary.render(), replicas.render())
    }
}

fn explain_consequences(context: &Context, report: &RecoveryReport) {
    let survivor = report.survivor;
    let own = report.replicas.iter().find(|r| r.survives);
    if let Some(own) = own {
        let committed = or_dash(own.high_watermark);
        context.out.note(&format!(
            "everything that broker {survivor} has is kept, up to offset {}; it knows that it is \
             committed up to {committed}. Acknowledged records beyond that, which only other \
             replicas had, are lost, unless the topic is tiered and has uploaded them",
            own.end_offset
        ));
    }
    let longest = report.replicas.iter().map(|r| r.end_offset).max();
    if let (Some(longest), Some(own)) = (longest, own)
        && longest > own.end_offset
    {
        context.out.note(&format!(
            "another replica ends at offset {longest}: its records beyond {} are discarded",
            own.end_offset
        ));
    }
    if !report.away.is_empty() {
        let away = joined(&report.away);
        context.out.note(&format!(
            "did not answer: {away}. Make sure that they are stopped: if they run somewhere out of \
             reach, they keep acknowledging records that will be thrown away. When they come back, \
             their replicas are replaced"
        ));
    }
    context.out.note(
        "if it has too few replicas now, `logctl cluster rebalance run` adds some when there are \
         brokers for them",
    );
    if report.status == "begun" {
        context.out.note(&format!(
            "the recovery is decided, but broker {survivor} does not lead yet; it will as soon as \
             it can"
        ));
    }
}

pub(super) async fn recover(
    context: &Context,
    operator: &mut OperatorClient,
    options: RecoverOptions,
) -> Result<Exit, Failure> {
    let name = options.partition;
    if !options.accept_data_loss && !options.dry_run {
        let message = format!("recovering {name} loses what only the lost replicas had");
        return Err(Failure::usage(message)
            .hint("inspect the replicas with --dry-run, then confirm with --accept-data-loss"));
    }
    let request = api::RecoverPartitionRequest {
        topic: name.topic.clone(),
        partition: name.partition,
        accept_data_loss: options.accept_data_loss,
        from: options.from,
        dry_run: options.dry_run,
    };
    let failovers = failover::list(operator, Some(&name.topic))
        .await
        .warn_if_partial(context.out);
    let what = format!("recovery of {name}");
    let call = operator.call_admin(&what, |mut client| async move {
        client.recover_partition(request).await
    });
    let report = RecoveryReport::new(&name, call.await?);
    context.out.show(&report)?;
    for replica in failovers.iter().filter(|r| r.partition == name.partition) {
        context.out.note(&replica.summary());
    }
    explain_consequences(context, &report);
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replicas_and_the_survivor_are_shown() {
        let replica = |node_id, last_index, high_watermark| api::Replica {
            node_id,
            last_term: 7,
            last_index,
            end_offset: last_index as i64 - 2,
            high_watermark,
            ..api::Replica::default()
        };
        let response = api::RecoverPartitionResponse {
            replicas: vec![replica(1, 90, Some(85)), replica(4, 60, None)],
            away: vec![2, 3],
            survivor: 1,
            target: vec![1, 4, 5],
            ..api::RecoverPartitionResponse::default()
        };
        let name = args::partition("t/0").unwrap();
        let table = "\
TOPIC  PARTITION  STATUS   FROM  REPLICAS
t              0  planned     1  1,4,5

NODE  RECOVERIES  LAST-TERM  LAST-INDEX  END  COMMITTED  STATE
   1           0          7          90   88         85  goes on
   4           0          7          60   58          -  is replaced
";
        assert_eq!(RecoveryReport::new(&name, response).table(), table);
    }
}
