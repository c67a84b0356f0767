//! `logctl cluster rebalance`: plans and starts the reassignments that balance the cluster.
//!
//! `plan` changes nothing. A rejected reassignment is shown with the reason, and the command fails.

use clap::{Args, Subcommand, ValueEnum};
use indicatif::HumanBytes;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::{Printable, Table, joined};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::balance::{BalancerStatus, Forecast};
use crate::catch_up::CopyStatus;
use crate::operator::OperatorClient;

#[derive(Clone, Copy, Debug, Subcommand)]
pub enum Action {
    /// Show the proposed partition reassignments
    Plan(Options),
    /// Compute a new plan and start its reassignments
    Run(Options),
    /// Cancel all reassignments in progress
    Cancel,
    /// Show the reassignments in progress, and the state of continuous balancing (balance.enable)
    Status,
}

#[derive(Clone, Copy, Debug, Args)]
pub struct Options {
    /// What to even out: the count of replicas and leaders, or the load (disk use and traffic)
    #[arg(long, value_enum, value_name = "MEASURE", default_value_t = Measure::Count)]
    by: Measure,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Measure {
    Count,
    Load,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Plan,
    Run,
    Cancel,
}

#[derive(Debug, Serialize)]
struct Reassignment {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    /// `planned`, `moving`, `going_back` or `refused`.
    status: &'static str,
    error: Option<String>,
}

#[derive(Debug, Serialize)]
struct Reassignments {
    moves: Vec<Reassignment>,
    /// Present only for a rebalance by load.
    #[serde(flatten)]
    forecast: Option<Forecast>,
}

impl Reassignments {
    fn new(
        operation: Operation,
        moves: Vec<api::PlannedMove>,
        forecast: Option<Forecast>,
    ) -> Reassignments {
        let accepted_status = match operation {
            Operation::Plan => "planned",
            Operation::Run => "moving",
            Operation::Cancel => "going_back",
        };
        let moves = moves.into_iter().map(|planned| Reassignment {
            topic: planned.topic,
            partition: planned.partition,
            from: planned.from,
            to: planned.to,
            status: match planned.refused.is_empty() {
                true => accepted_status,
                false => "refused",
            },
            error: Some(planned.refused).filter(|why| !why.is_empty()),
        });
        Reassignments {
            moves: moves.collect(),
            forecast,
        }
    }

    fn exit(&self) -> Exit {
        let mut tally = ExitSummary::default();
        for planned in &self.moves {
            match planned.error {
                None => tally.record_success(),
                Some(_) => tally.record_failure(Exit::Failed),
            }
        }
        tally.exit()
    }
}

impl Printable for Reassignments {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", ">PARTITION", "FROM", "TO", "STATUS"]);
        for planned in &self.moves {
            let status = match &planned.error {
                Some(why) => format!("refused: {why}"),
                None => planned.status.replace('_', " "),
            };
            table.row([
                planned.topic.clone(),
                planned.partition.to_string(),
                joined(&planned.from),
                joined(&planned.to),
                status,
            ]);
        }
        match &self.forecast {
            Some(forecast) if table.is_empty() => forecast.table(),
            Some(forecast) => format!("{}\n{}", table.render(), forecast.table()),
            None => table.render(),
        }
    }
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    action: Action,
) -> Result<Exit, Failure> {
    let (operation, by) = match action {
        Action::Plan(options) => (Operation::Plan, options.by),
        Action::Run(options) => (Operation::Run, options.by),
        Action::Cancel => (Operation::Cancel, Measure::Count),
        Action::Status => return status(context, operator).await,
    };
    let moves = match by {
        Measure::Count => by_count(operator, operation).await?,
        Measure::Load => by_load(operator, operation).await?,
    };
    context.out.show(&moves)?;
    let forecast = moves.forecast.as_ref();
    if let Some(forecast) = forecast.filter(|_| !moves.moves.is_empty()) {
        let size = HumanBytes(forecast.bytes_to_copy);
        context.out.note(&format!("{size} to copy"));
    }
    let uneven = forecast.is_some_and(|forecast| !forecast.within_tolerance);
    if uneven {
        context.out.warn(
            "some brokers stay beyond balance.tolerance_percent: partitions are too large, or bound by racks or disk space",
        );
    }
    context.out.note(match (operation, moves.moves.is_empty()) {
        (Operation::Cancel, true) => "nothing is moving",
        (_, true) if uneven => "no move improves the balance",
        (_, true) => "the cluster is balanced already",
        (Operation::Plan, false) if forecast.is_some() => {
            "start these reassignments with `logctl cluster rebalance run --by load`"
        }
        (Operation::Plan, false) => "start these reassignments with `logctl cluster rebalance run`",
        (_, false) => "follow the progress with `logctl cluster rebalance status`",
    });
    Ok(moves.exit())
}

async fn by_count(
    operator: &mut OperatorClient,
    operation: Operation,
) -> Result<Reassignments, Failure> {
    let call = operator.call_admin("rebalance", |mut client| async move {
        let request = api::RebalanceRequest {};
        match operation {
            Operation::Plan => client.plan_rebalance(request).await,
            Operation::Run => client.run_rebalance(request).await,
            Operation::Cancel => client.cancel_rebalance(request).await,
        }
    });
    Ok(Reassignments::new(operation, call.await?.moves, None))
}

async fn by_load(
    operator: &mut OperatorClient,
    operation: Operation,
) -> Result<Reassignments, Failure> {
    let call = operator.call_admin("rebalance", |mut client| async move {
        let request = api::LoadRebalanceRequest {};
        match operation == Operation::Run {
            true => client.run_load_rebalance(request).await,
            false => client.plan_load_rebalance(request).await,
        }
    });
    let response = call.await?;
    let forecast = Forecast::new(&response);
    Ok(Reassignments::new(
        operation,
        response.moves,
        Some(forecast),
    ))
}

#[derive(Debug, Serialize)]
struct RebalanceStatus {
    #[serde(flatten)]
    balancer: BalancerStatus,
    #[serde(flatten)]
    running: Reassignments,
    /// `None` if the broker does not report it.
    catch_up: Option<CopyStatus>,
}

impl RebalanceStatus {
    fn new(balancer: BalancerStatus, partitions: Vec<api::Partition>) -> RebalanceStatus {
        let moving = partitions.into_iter().filter(|p| !p.before.is_empty());
        let moves = moving.map(|p| api::PlannedMove {
            topic: p.topic,
            partition: p.partition,
            from: p.before,
            to: p.target,
            refused: String::new(),
        });
        let running = Reassignments::new(Operation::Run, moves.collect(), None);
        RebalanceStatus {
            balancer,
            running,
            catch_up: None,
        }
    }
}

impl Printable for RebalanceStatus {
    fn table(&self) -> String {
        let running = match self.running.moves.is_empty() {
            true => "no reassignments are in progress\n".to_owned(),
            false => self.running.table(),
        };
        let copies = self
            .catch_up
            .as_ref()
            .map_or(String::new(), CopyStatus::table);
        format!("{running}\n{}{copies}", self.balancer.table())
    }

    fn highlighted_word(&self) -> Option<&'static str> {
        Some("paused")
    }
}

async fn status(context: &Context, operator: &mut OperatorClient) -> Result<Exit, Failure> {
    let call = operator.call_admin("the balancer", |mut client| async move {
        let request = api::DescribeBalancerRequest::default();
        client.describe_balancer(request).await
    });
    let balancer = call.await?.into();
    let partitions = operator.partitions(None).await?.partitions;
    let mut status = RebalanceStatus::new(balancer, partitions);
    status.catch_up = CopyStatus::fetch(operator).await;
    context.out.show(&status)?;
    let unknown = || Some("the broker did not report the remaining bytes".to_owned());
    if let Some(caveat) = status
        .catch_up
        .as_ref()
        .map_or_else(unknown, CopyStatus::caveat)
    {
        context.out.warn(&caveat);
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_move_says_why_and_fails() {
        let planned = |partition, refused: &str| api::PlannedMove {
            topic: "t".into(),
            partition,
            from: vec![1],
            to: vec![2, 3],
            refused: refused.to_owned(),
        };
        let moves = vec![planned(0, ""), planned(1, "busy")];
        let moves = Reassignments::new(Operation::Cancel, moves, None);
        let table = "\
TOPIC  PARTITION  FROM  TO   STATUS
t              0  1     2,3  going back
t              1  1     2,3  refused: busy
";
        assert_eq!(moves.table(), table);
        assert_eq!(moves.exit(), Exit::Failed);
    }

    #[test]
    fn status_lists_the_reassignments_in_progress() {
        let moving = api::Partition {
            topic: "t".into(),
            before: vec![1],
            target: vec![2],
            ..api::Partition::default()
        };
        let balancer = api::DescribeBalancerResponse::default().into();
        let table = RebalanceStatus::new(balancer, vec![api::Partition::default(), moving]).table();
        let expected = "STATUS\nt              0  1     2   moving\n\nAUTO-BALANCE";
        assert!(table.contains(expected), "{table}");
    }
}
