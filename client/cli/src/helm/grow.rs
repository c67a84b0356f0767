//! Waits for the brokers that an upgrade has added, and starts the reassignments that give them their share.

use logctl_common::context::Context;
use logctl_common::failure::Failure;
use logctl_common::output::count;
use logd_proto::rpc::admin as api;

use super::release::Release;
use crate::operator::{OperatorClient, retry_unavailable};
use crate::watch::{PollStatus, poll_until_done};

/// `previous` is the number of pods before the upgrade. If it is unknown, this may be an
/// installation or a repair, so a failure is only a warning.
pub async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    release: &Release,
    previous: Option<usize>,
) -> Result<(), Failure> {
    let what = format!("growing to {}", count(release.replicas as u64, "broker"));
    let growing = poll_until_done(context.out, &what, context.timeout(), async || {
        step(operator, release, previous).await
    });
    match growing.await {
        Ok(0) => context.out.note("no partition needs to move"),
        Ok(moves) => context.out.note(&format!(
            "started {}; follow them with `logctl cluster rebalance status`",
            count(moves as u64, "reassignment")
        )),
        Err(failure) if previous.is_some() => {
            return Err(failure.hint("the pods were added, and their logs say what they wait for. The same command resumes"));
        }
        Err(Failure::Reported { message, .. }) => context.out.warn(&format!(
            "{message}. If this upgrade has added brokers, run `logctl cluster rebalance run` once they have joined"
        )),
        Err(failure) => return Err(failure),
    }
    Ok(())
}

async fn step(
    operator: &mut OperatorClient,
    release: &Release,
    previous: Option<usize>,
) -> Result<PollStatus<usize>, Failure> {
    let brokers = operator.cluster().await.map_err(retry_unavailable)?.brokers;
    let absent = release.absent(previous.unwrap_or(0)..release.replicas, &brokers);
    let is_empty = |broker: &api::Broker| broker.duty == "active" && broker.replicas == 0;
    if previous.is_none() && brokers.len() >= release.replicas && !brokers.iter().any(is_empty) {
        return Ok(PollStatus::Done(0));
    }
    if !absent.is_empty() {
        return Ok(PollStatus::Pending(format!(
            "waiting for a broker in {}",
            absent.join(", ")
        )));
    }
    let started = operator.call_admin("rebalance", |mut client| async move {
        client.run_rebalance(api::RebalanceRequest {}).await
    });
    let moves = started.await.map_err(retry_unavailable)?.moves;
    Ok(
        match moves.iter().find(|planned| !planned.refused.is_empty()) {
            Some(planned) => PollStatus::Pending(format!(
                "{}/{} cannot move: {}",
                planned.topic, planned.partition, planned.refused
            )),
            None => PollStatus::Done(moves.len()),
        },
    )
}
