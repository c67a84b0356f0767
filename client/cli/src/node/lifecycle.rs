//! `logctl node drain`, `resume` and `decommission`.
//!
//! `--watch` ends when the broker leads no partition (drain) or is no longer a member
//! (decommission), or at the timeout. The operation continues in the cluster after a timeout.

use std::time::Duration;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::show::find;
use crate::catch_up;
use crate::operator::OperatorClient;
use crate::placement;
use crate::watch::{PollStatus, poll_until_done};

/// The default timeout of `--watch`. A broker may hold much data.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Args)]
pub struct Options {
    /// Broker id
    #[arg(value_name = "ID")]
    id: i32,
    /// Report progress until finished, up to --timeout [default: 1h]
    #[arg(long)]
    watch: bool,
}

#[derive(Debug, Args)]
pub struct ResumeOptions {
    /// Broker id
    #[arg(value_name = "ID")]
    id: i32,
}

#[derive(Debug, Serialize)]
struct LifecycleChange {
    node_id: i32,
    /// `draining`, `drained`, `active`, `decommissioning` or `decommissioned`.
    status: &'static str,
}

impl Printable for LifecycleChange {
    fn table(&self) -> String {
        let mut table = Table::new(&[">NODE", "STATUS"]);
        table.row([self.node_id.to_string(), self.status.to_owned()]);
        table.render()
    }
}

fn show(context: &Context, node_id: i32, status: &'static str) -> Result<Exit, Failure> {
    context.out.show(&LifecycleChange { node_id, status })?;
    Ok(Exit::Done)
}

pub(super) async fn drain(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    let node_id = options.id;
    let what = format!("drain of node {node_id}");
    let call = operator.call_admin(&what, |mut client| async move {
        client.drain(api::NodeRequest { node_id }).await
    });
    call.await?;
    if !options.watch {
        // The drain has started; failing to look up the warning does not change that.
        let pinned = sole_replicas(operator, node_id).await.unwrap_or_default();
        if let Some(problem) = drain_obstacle(node_id, &pinned) {
            context.out.warn(&problem);
        }
        return show(context, node_id, "draining");
    }
    watch(context, operator, &what, async |operator| {
        let broker = find(operator.cluster().await?, node_id)?;
        let mut left = broker.leaders;
        // A dead broker is drained only when others have taken over its partitions.
        if !broker.alive {
            let partitions = operator.partitions(None).await?.partitions;
            left = partitions.iter().filter(|p| p.leader == Some(node_id)).count() as u32;
        }
        if left > 0 {
            let pinned = sole_replicas(operator, node_id).await?;
            if let Some(problem) = drain_obstacle(node_id, &pinned).filter(|_| left as usize <= pinned.len()) {
                return Err(Failure::new(Exit::Failed, problem).hint(format!(
                    "reassign such partitions to another broker with `logctl partition move`, or accept that they are \
                     offline while this one is stopped; `logctl node resume {node_id}` cancels the drain"
                )));
            }
        }
        Ok(match left {
            0 => PollStatus::Done(()),
            _ => PollStatus::Pending(format!(
                "node {node_id} still leads {}",
                count(left.into(), "partition")
            )),
        })
    })
    .await?;
    show(context, node_id, "drained")
}

/// The partitions whose leadership cannot move because `node_id` holds their only assigned replica.
async fn sole_replicas(
    operator: &mut OperatorClient,
    node_id: i32,
) -> Result<Vec<api::Partition>, Failure> {
    let mut partitions = operator.partitions(None).await?.partitions;
    partitions
        .retain(|partition| partition.leader == Some(node_id) && partition.target == [node_id]);
    Ok(partitions)
}

fn drain_obstacle(node_id: i32, pinned: &[api::Partition]) -> Option<String> {
    let first = pinned.first()?;
    Some(format!(
        "broker {node_id} cannot be fully drained: it holds the only replica of {}, such as {}/{}",
        count(pinned.len() as u64, "partition"),
        first.topic,
        first.partition
    ))
}

pub(super) async fn resume(
    context: &Context,
    operator: &mut OperatorClient,
    options: ResumeOptions,
) -> Result<Exit, Failure> {
    let node_id = options.id;
    let what = format!("resume of node {node_id}");
    let call = operator.call_admin(&what, |mut client| async move {
        client.resume(api::NodeRequest { node_id }).await
    });
    call.await?;
    show(context, node_id, "active")
}

pub(super) async fn decommission(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    let node_id = options.id;
    let what = format!("decommission of node {node_id}");
    if options.watch {
        // The connected broker may be the one that is removed, so learn the other addresses first.
        let brokers = operator.cluster().await?.brokers;
        operator.add_addresses(&brokers);
    }
    let call = operator.call_admin(&what, |mut client| async move {
        client.decommission(api::NodeRequest { node_id }).await
    });
    call.await?;
    if !options.watch {
        for obstacle in placement::decommission_obstacles(operator, |node| node == node_id).await {
            context.out.warn(&obstacle);
        }
        return show(context, node_id, "decommissioning");
    }
    watch(context, operator, &what, async |operator| {
        let cluster = operator.cluster().await?;
        let moving = cluster.moving;
        let Ok(left) = find(cluster, node_id) else {
            return Ok(PollStatus::Done(()));
        };
        let mut progress = vec![format!(
            "node {node_id} is still assigned {}; {} in progress",
            count(left.replicas.into(), "replica"),
            count(moving.into(), "move")
        )];
        progress.extend(placement::decommission_obstacles(operator, |node| node == node_id).await);
        let line = catch_up::with_progress(operator, progress.join("; "), |_| true).await;
        Ok(PollStatus::Pending(line))
    })
    .await?;
    show(context, node_id, "decommissioned")
}

async fn watch(
    context: &Context,
    operator: &mut OperatorClient,
    what: &str,
    mut poll: impl AsyncFnMut(&mut OperatorClient) -> Result<PollStatus<()>, Failure>,
) -> Result<(), Failure> {
    operator.use_poll_timeout();
    let limit = context.timeout_or(WATCH_TIMEOUT);
    poll_until_done(context.out, what, limit, async || poll(operator).await).await
}
