//! `logctl partition transfer-leader`, `move` and `cancel-move`.
//!
//! Requesting a change that has already been made is a success. None of these commands loses data.

use std::time::Duration;

use clap::Args;
use logctl_common::args::{self, PartitionName};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, joined};
use logd_proto::rpc::admin as api;
use serde::Serialize;
use tonic::Code;

use super::show::find;
use crate::catch_up;
use crate::operator::OperatorClient;
use crate::watch::{PollStatus, poll_until_done};

/// The default timeout of `--watch`. A partition may hold much data.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Args)]
pub struct TransferOptions {
    /// Partition, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = args::partition)]
    partition: PartitionName,
    /// Broker id of the new leader [default: the preferred leader, which is the first replica]
    #[arg(long, value_name = "ID")]
    to: Option<i32>,
}

#[derive(Debug, Args)]
pub struct MoveOptions {
    /// Partition, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = args::partition)]
    partition: PartitionName,
    /// Broker ids of the new replicas, preferred leader first
    #[arg(long, value_name = "ID,..", value_delimiter = ',', required = true)]
    to: Vec<i32>,
    /// Report progress until finished, up to --timeout [default: 1h]
    #[arg(long)]
    watch: bool,
}

#[derive(Debug, Args)]
pub struct CancelOptions {
    /// Partition, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = args::partition)]
    partition: PartitionName,
}

#[derive(Debug, Serialize)]
struct PartitionChange {
    topic: String,
    partition: i32,
    /// `transferred`, `unchanged`, `moving`, `moved` or `going_back`.
    status: &'static str,
}

impl Printable for PartitionChange {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", ">PARTITION", "STATUS"]);
        table.row([
            self.topic.clone(),
            self.partition.to_string(),
            self.status.replace('_', " "),
        ]);
        table.render()
    }
}

fn show(context: &Context, name: &PartitionName, status: &'static str) -> Result<Exit, Failure> {
    context.out.show(&PartitionChange {
        topic: name.topic.clone(),
        partition: name.partition,
        status,
    })?;
    Ok(Exit::Done)
}

pub(super) async fn transfer(
    context: &Context,
    operator: &mut OperatorClient,
    options: TransferOptions,
) -> Result<Exit, Failure> {
    let name = options.partition;
    let request = api::TransferLeaderRequest {
        topic: name.topic.clone(),
        partition: name.partition,
        to: options.to,
    };
    let what = format!("leadership of {name}");
    let call = operator.call_admin(&what, |mut client| async move {
        client.transfer_leader(request).await
    });
    match call.await {
        Ok(api::Done {}) => show(context, &name, "transferred"),
        Err(refused) if refused.code == Some(Code::AlreadyExists) => {
            show(context, &name, "unchanged")
        }
        Err(refused) => Err(refused.into()),
    }
}

async fn request_move(
    operator: &mut OperatorClient,
    name: &PartitionName,
    replicas: Vec<i32>,
) -> Result<(), Failure> {
    let request = api::MovePartitionRequest {
        topic: name.topic.clone(),
        partition: name.partition,
        replicas,
    };
    let what = format!("move of {name}");
    let call = operator.call_admin(&what, |mut client| async move {
        client.move_partition(request).await
    });
    call.await?;
    Ok(())
}

pub(super) async fn begin_move(
    context: &Context,
    operator: &mut OperatorClient,
    options: MoveOptions,
) -> Result<Exit, Failure> {
    let name = options.partition;
    let replicas = options.to.len();
    request_move(operator, &name, options.to).await?;
    if replicas == 2 {
        context.out.note(crate::topic::TWO_REPLICAS);
    }
    if !options.watch {
        return show(context, &name, "moving");
    }
    operator.use_poll_timeout();
    let limit = context.timeout_or(WATCH_TIMEOUT);
    let what = format!("move of {name}");
    let polling = poll_until_done(context.out, &what, limit, async || {
        let response = operator.partitions(Some(&name.topic)).await?;
        let partition = find(response, &name)?;
        let PollStatus::Pending(line) = progress(&name, &partition) else {
            return Ok(PollStatus::Done(()));
        };
        let is_target = |node| partition.target.contains(&node);
        Ok(PollStatus::Pending(
            catch_up::with_progress(operator, line, is_target).await,
        ))
    });
    polling.await?;
    show(context, &name, "moved")
}

/// The metadata clears `before` once the Raft group has only the new replicas.
fn progress(name: &PartitionName, partition: &api::Partition) -> PollStatus<()> {
    if partition.before.is_empty() {
        return PollStatus::Done(());
    }
    let behind = partition
        .lags
        .iter()
        .filter(|lag| partition.target.contains(&lag.node_id));
    let behind = behind.map(|lag| lag.entries).max().unwrap_or(0);
    let catching_up = match &partition.learners[..] {
        [] => String::new(),
        learners => format!(
            ", catching up on {} (lag in entries: {behind})",
            joined(learners)
        ),
    };
    PollStatus::Pending(format!(
        "{name} goes to {}: voters {}{catching_up}",
        joined(&partition.target),
        joined(&partition.voters),
    ))
}

pub(super) async fn cancel_move(
    context: &Context,
    operator: &mut OperatorClient,
    options: CancelOptions,
) -> Result<Exit, Failure> {
    // An empty list restores the previous replicas.
    request_move(operator, &options.partition, Vec::new()).await?;
    show(context, &options.partition, "going_back")
}
