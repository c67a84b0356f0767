//! `logctl topic alter --replication-factor`. The broker plans the reassignments.
//!
//! The command can be repeated: partitions that are already assigned enough replicas are left alone.

use std::time::Duration;

use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::{Printable, Table, count, joined};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::OperatorClient;
use crate::watch::{PollStatus, poll_until_done};

/// The default timeout of `--watch`. New replicas may have much data to copy.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60 * 60);

pub(super) struct FactorChangeRequest {
    pub topics: Vec<String>,
    pub factor: u16,
    pub dry_run: bool,
    pub watch: bool,
}

#[derive(Debug, Serialize)]
struct Reassignment {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    /// `planned`, `moving`, `moved` or `refused`.
    status: &'static str,
    error: Option<String>,
}

#[derive(Debug, Serialize)]
struct Reassignments {
    moves: Vec<Reassignment>,
}

impl Printable for Reassignments {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", ">PARTITION", "FROM", "TO", "STATUS"]);
        for reassignment in &self.moves {
            table.row([
                reassignment.topic.clone(),
                reassignment.partition.to_string(),
                joined(&reassignment.from),
                joined(&reassignment.to),
                match &reassignment.error {
                    Some(why) => format!("refused: {why}"),
                    None => reassignment.status.to_owned(),
                },
            ]);
        }
        table.render()
    }
}

pub(super) async fn run(
    context: &Context,
    mut operator: OperatorClient,
    request: FactorChangeRequest,
) -> Result<Exit, Failure> {
    let (mut tally, mut accepted, mut planned) = (ExitSummary::default(), Vec::new(), Vec::new());
    for topic in &request.topics {
        let rpc_request = api::AlterReplicationFactorRequest {
            topic: topic.clone(),
            replication_factor: request.factor.into(),
            dry_run: request.dry_run,
        };
        let what = format!("replication factor of topic {topic:?}");
        let call = operator.call_admin(&what, |mut client| async move {
            client.alter_replication_factor(rpc_request).await
        });
        match call.await {
            Ok(response) => {
                match response.moves.iter().all(|m| m.refused.is_empty()) {
                    true => tally.record_success(),
                    false => tally.record_failure(Exit::Failed),
                }
                planned.extend(response.moves);
                accepted.push(topic.as_str());
            }
            Err(refused) => tally.record_failure(context.out.fail(&refused.into())),
        }
    }
    let Some(first) = accepted.first() else {
        return Ok(tally.exit());
    };
    if request.factor == 2 {
        context.out.note(super::TWO_REPLICAS);
    }
    let status = if request.dry_run {
        "planned"
    } else if request.watch {
        watch(context, &mut operator, &accepted).await?;
        "moved"
    } else {
        "moving"
    };
    let moves = planned.into_iter().map(|m| Reassignment {
        topic: m.topic,
        partition: m.partition,
        from: m.from,
        to: m.to,
        status: match m.refused.is_empty() {
            true => status,
            false => "refused",
        },
        error: Some(m.refused).filter(|why| !why.is_empty()),
    });
    let moves: Vec<Reassignment> = moves.collect();
    let unchanged = moves.is_empty();
    context.out.show(&Reassignments { moves })?;
    let factor = request.factor;
    if unchanged {
        let note = format!("all partitions are already assigned replication factor {factor}");
        context.out.note(&note);
    } else if status == "moving" {
        let note = format!("follow it with `logctl topic alter {first} -r {factor} --watch`");
        context.out.note(&note);
    }
    Ok(tally.exit())
}

async fn watch(
    context: &Context,
    operator: &mut OperatorClient,
    topics: &[&str],
) -> Result<(), Failure> {
    operator.use_poll_timeout();
    let limit = context.timeout_or(WATCH_TIMEOUT);
    poll_until_done(
        context.out,
        "replication factor change",
        limit,
        async || {
            let mut moving = 0;
            for topic in topics {
                let partitions = operator.partitions(Some(topic)).await?.partitions;
                moving += partitions.iter().filter(|p| !p.before.is_empty()).count();
            }
            Ok(match moving {
                0 => PollStatus::Done(()),
                _ => PollStatus::Pending(format!("{} to go", count(moving as u64, "partition"))),
            })
        },
    )
    .await
}
