//! Decommissions the brokers whose pods an upgrade removes. It succeeds only when the cluster lists none of them.

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::count;
use logd_proto::rpc::admin as api;

use super::release::Release;
use crate::operator::{OperatorClient, retry_unavailable};
use crate::watch::{PollStatus, poll_until_done};
use crate::{catch_up, placement};

const UNCHANGED: &str = "no pod was removed. The same command resumes";

pub async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    release: &Release,
) -> Result<(), Failure> {
    let what = format!("shrinking to {}", count(release.replicas as u64, "broker"));
    let shrinking = poll_until_done(context.out, &what, context.timeout(), async || {
        step(operator, release).await
    });
    shrinking.await.map_err(|failure| match failure.exit() {
        Exit::Unreachable => failure.hint(format!(
            "{UNCHANGED}, and hooks.timeoutSeconds gives it more time. `logctl node resume ID` keeps a broker that is still being emptied"
        )),
        _ => failure.hint(UNCHANGED),
    })
}

async fn step(operator: &mut OperatorClient, release: &Release) -> Result<PollStatus<()>, Failure> {
    let cluster = operator.cluster().await.map_err(retry_unavailable)?;
    // A broker that is cut off from the controller may not know all others.
    if cluster.controller.is_none() {
        return Ok(PollStatus::Pending(
            "the cluster has no controller".to_owned(),
        ));
    }
    let is_surplus = |broker: &api::Broker| {
        release
            .ordinal_of(broker)
            .is_some_and(|ordinal| ordinal >= release.replicas)
    };
    let (surplus, staying): (Vec<_>, Vec<_>) = cluster.brokers.into_iter().partition(is_surplus);
    if !staying
        .iter()
        .any(|broker| release.ordinal_of(broker).is_some())
    {
        return Err(Failure::new(
            Exit::Failed,
            "no broker of the cluster would remain in a pod of this release",
        ));
    }
    if surplus.is_empty() {
        return Ok(PollStatus::Done(()));
    }
    let serving = surplus
        .iter()
        .filter(|broker| !broker.duty.ends_with("decommissioning"));
    let serving: Vec<_> = serving.collect();
    if !serving.is_empty() {
        let partitions = operator.partitions(None).await.map_err(retry_unavailable)?;
        check_enough_brokers(&partitions.partitions, &staying)?;
        decommission_all(operator, &serving).await?;
    }
    let left = surplus.iter().map(|broker| {
        let pod = release.pod(release.ordinal_of(broker).unwrap_or_default());
        let replicas = count(broker.replicas.into(), "replica");
        format!("broker {} in {pod} is assigned {replicas}", broker.node_id)
    });
    let mut progress: Vec<_> = left.collect();
    progress.push(format!(
        "{} in progress",
        count(cluster.moving.into(), "move")
    ));
    let is_surplus = |node| surplus.iter().any(|broker| broker.node_id == node);
    progress.extend(placement::decommission_obstacles(operator, is_surplus).await);
    let progress = catch_up::with_progress(operator, progress.join("; "), |_| true);
    Ok(PollStatus::Pending(progress.await))
}

/// Checks that enough brokers remain for the largest replication factor. The controller checks one
/// broker at a time, and would empty some before it refuses the last.
fn check_enough_brokers(
    partitions: &[api::Partition],
    staying: &[api::Broker],
) -> Result<(), Failure> {
    let active = staying
        .iter()
        .filter(|broker| broker.duty == "active")
        .count();
    match partitions
        .iter()
        .max_by_key(|partition| partition.target.len())
    {
        Some(widest) if widest.target.len() > active => Err(Failure::new(
            Exit::Failed,
            format!(
                "topic {:?} has {}, and only {} could accept them: keep more brokers, resume drained ones, or lower its replication factor",
                widest.topic,
                count(widest.target.len() as u64, "replica"),
                count(active as u64, "remaining broker"),
            ),
        )),
        _ => Ok(()),
    }
}

/// Decommissions all brokers together, so that no replica moves twice. If one is refused, those
/// that were active before return to service.
async fn decommission_all(
    operator: &mut OperatorClient,
    brokers: &[&api::Broker],
) -> Result<(), Failure> {
    for (done, broker) in brokers.iter().enumerate() {
        let node_id = broker.node_id;
        let what = format!("decommission of broker {node_id}");
        let call = operator.call_admin(&what, |mut client| async move {
            client.decommission(api::NodeRequest { node_id }).await
        });
        let Err(failure) = call.await.map_err(retry_unavailable) else {
            continue;
        };
        if failure.exit() != Exit::Unreachable {
            for earlier in brokers[..done]
                .iter()
                .filter(|earlier| earlier.duty == "active")
            {
                let node_id = earlier.node_id;
                let resumed = operator.call_admin("resume", |mut client| async move {
                    client.resume(api::NodeRequest { node_id }).await
                });
                // The refusal is the error to report, and a broker that continues to decommission
                // loses no data.
                drop(resumed.await);
            }
        }
        return Err(failure);
    }
    Ok(())
}
