//! `logctl cluster rebalance`: plans and starts the reassignments that balance the cluster.
//!
//! `plan` changes nothing. A rejected reassignment is shown with the reason, and the command fails.

use clap::{Args, Subcommand, ValueEnum};
use indicatif::HumanBytes;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure, Tally};
use logctl_common::output::{Shown, Table, joined};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::balance::{BalancerStatus, Forecast};
use crate::copies::CopyStatus;
use crate::operator::Operator;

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
struct Move {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    /// `planned`, `moving`, `going_back` or `refused`.
    status: &'static str,
    error: Option<String>,
}

#[derive(Debug, Serialize)]
struct Moves {
    moves: Vec<Move>,
    /// Present only for a rebalance by load.
    #[serde(flatten)]
    forecast: Option<Forecast>,
}

impl Moves {
    fn new(
        operation: Operation,
        moves: Vec<api::PlannedMove>,
        forecast: Option<Forecast>,
    ) -> Moves {
        let begun = match operation {
            Operation::Plan => "planned",
            Operation::Run => "moving",
            Operation::Cancel => "going_back",
        };
        let moves = moves.into_iter().map(|planned| Move {
            topic: planned.topic,
            partition: planned.partition,
            from: planned.from,
            to: planned.to,
            status: match planned.refused.is_empty() {
                true => begun,
                false => "refused",
            },
            error: Some(planned.refused).filter(|why| !why.is_empty()),
        });
        Moves {
            moves: moves.collect(),
            forecast,
        }
    }

    fn exit(&self) -> Exit {
        let mut tally = Tally::default();
        for planned in &self.moves {
            match planned.error {
                None => tally.done(),
                Some(_) => tally.failed(Exit::Failed),
            }
        }
        tally.exit()
    }
}

impl Shown for Moves {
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
    operator: &mut Operator,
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

async fn by_count(operator: &mut Operator, operation: Operation) -> Result<Moves, Failure> {
    let asked = operator.ask("rebalance", |mut client| async move {
        let request = api::RebalanceRequest {};
        match operation {
            Operation::Plan => client.plan_rebalance(request).await,
            Operation::Run => client.run_rebalance(request).await,
            Operation::Cancel => client.cancel_rebalance(request).await,
        }
    });
    Ok(Moves::new(operation, asked.await?.moves, None))
}

async fn by_load(operator: &mut Operator, operation: Operation) -> Result<Moves, Failure> {
    let asked = operator.ask("rebalance", |mut client| async move {
        let request = api::LoadRebalanceRequest {};
        match operation == Operation::Run {
            true => client.run_load_rebalance(request).await,
            false => client.plan_load_rebalance(request).await,
        }
    });
    let response = asked.await?;
    let forecast = Forecast::new(&response);
    Ok(Moves::new(operation, response.moves, Some(forecast)))
}

#[derive(Debug, Serialize)]
struct Status {
    #[serde(flatten)]
    balancer: BalancerStatus,
    #[serde(flatten)]
    running: Moves,
    /// `None` if the broker does not report it.
    catch_up: Option<CopyStatus>,
}

impl Status {
    fn new(balancer: BalancerStatus, partitions: Vec<api::Partition>) -> Status {
        let moving = partitions.into_iter().filter(|p| !p.before.is_empty());
        let moves = moving.map(|p| api::PlannedMove {
            topic: p.topic,
            partition: p.partition,
            from: p.before,
            to: p.target,
            refused: String::new(),
        });
        let running = Moves::new(Operation::Run, moves.collect(), None);
        Status {
            balancer,
            running,
            catch_up: None,
        }
    }
}

impl Shown for Status {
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

    fn alarm(&self) -> Option<&'static str> {
        Some("paused")
    }
}

async fn status(context: &Context, operator: &mut Operator) -> Result<Exit, Failure> {
    let asked = operator.ask("the balancer", |mut client| async move {
        let request = api::DescribeBalancerRequest::default();
        client.describe_balancer(request).await
    });
    let balancer = asked.await?.into();
    let partitions = operator.partitions(None).await?.partitions;
    let mut status = Status::new(balancer, partitions);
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
        let moves = Moves::new(Operation::Cancel, moves, None);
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
        let table = Status::new(balancer, vec![api::Partition::default(), moving]).table();
        let expected = "STATUS\nt              0  1     2   moving\n\nAUTO-BALANCE";
        assert!(table.contains(expected), "{table}");
    }
}
