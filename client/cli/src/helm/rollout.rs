//! Refuses an upgrade or a rollback whose rolling restart could not finish, because a pod would have to wait for a broker.

use std::collections::BTreeSet;

use logctl_common::context::Context;
use logctl_common::failure::Failure;
use logd_client_core::Tls;

use super::REQUEST_TIMEOUT;
use super::majority::RaftGroups;
use super::release::Release;
use crate::operator::{OperatorClient, RpcError, retry_unavailable};
use crate::watch::{PollStatus, poll_until_done};

const HINT: &str = "no pod was restarted. Bring the brokers back, and repeat the command. If this change is their repair, \
     upgrade with hooks.forceRollout=true, or roll back with --no-hooks. See \"Rolling restarts\" in docs/helm.md";

/// `pods` is the number of pods that will restart.
pub async fn check(
    context: &Context,
    release: &Release,
    pods: usize,
    tls: Option<Tls>,
) -> Result<(), Failure> {
    let what = "waiting until the brokers can restart";
    let waiting = poll_until_done(context.out, what, context.timeout(), async || {
        // A new connection each time, because the broker that answered may be cut off.
        let mut operator = OperatorClient::with_addresses(
            release.rpc_addresses(pods),
            REQUEST_TIMEOUT,
            tls.clone(),
        );
        let groups = read_groups(&mut operator)
            .await
            .map_err(retry_unavailable)?;
        Ok(obstacle(release, pods, &groups).map_or(PollStatus::Done(()), PollStatus::Pending))
    });
    waiting.await.map_err(|failure| failure.hint(HINT))
}

async fn read_groups(operator: &mut OperatorClient) -> Result<RaftGroups, RpcError> {
    Ok(RaftGroups {
        brokers: operator.cluster().await?.brokers,
        partitions: operator.partitions(None).await?.partitions,
    })
}

/// Kubernetes replaces the pods from the last to the first, and waits for each. A change that broke
/// only the last pod can therefore be rolled back.
fn obstacle(release: &Release, pods: usize, groups: &RaftGroups) -> Option<String> {
    let live = groups.brokers.iter().filter(|broker| broker.alive);
    let mut staying: BTreeSet<_> = live.map(|broker| broker.node_id).collect();
    let mut simulated = groups.clone();
    for ordinal in (0..pods).rev() {
        let mut brokers = groups.brokers.iter();
        let Some(broker) = brokers.find(|broker| release.ordinal_of(broker) == Some(ordinal))
        else {
            continue;
        };
        if broker.alive
            && let Some(why) = simulated.obstacle(broker.node_id, &staying)
        {
            return Some(format!("without {}, {why}", release.pod(ordinal)));
        }
        staying.insert(broker.node_id);
        simulated = simulated.with_caught_up(broker.node_id);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::majority::tests::{groups, partition};
    use super::*;

    #[test]
    fn only_the_pod_that_is_replaced_first_may_be_down() {
        let release = Release {
            name: "logd".into(),
            domains: vec!["logd-brokers".into()],
            replicas: 3,
        };
        for (down, in_sync, is_refused) in [
            (None, &[1, 2, 3][..], false),
            (Some(0), &[2, 3], true),
            (Some(1), &[1, 3], true),
            (Some(2), &[1, 2], false),
            (None, &[2, 3], true),
            (None, &[1, 2], false),
        ] {
            let mut groups = groups(3, &[partition(&[1, 2, 3], &[1, 2, 3], in_sync)]);
            for (ordinal, broker) in groups.brokers.iter_mut().enumerate() {
                broker.alive = down != Some(ordinal);
            }
            let why = obstacle(&release, 3, &groups);
            assert_eq!(why.is_some(), is_refused, "{down:?} {in_sync:?}: {why:?}");
        }
    }
}
