//! Refuses to add or remove inter-broker TLS in one step, which would cut each restarted broker off from the others.

use std::time::Duration;

use futures_util::future::join_all;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};

use super::release::{Release, RpcTls, RunningConfig};
use crate::doctor::probe::speaks_tls;
use crate::operator::connect_and_verify;
use crate::watch::{PollStatus, poll_until_done};

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

const ADDING: &str = "the running brokers have no TLS, so each one that restarts with it would be cut off from the others";
const ADDING_STEPS: &str = "nothing was changed. Upgrade with tls.migrating=true first, which accepts TLS and plaintext. Move the \
     clients to TLS and logins, and then upgrade with tls.migrating=false. See \"Securing a running release\" in docs/helm.md";

const REMOVING: &str = "the running brokers require TLS, so each one that restarts without it would be cut off from the others";
const REMOVING_STEPS: &str = "nothing was changed. Check that the values name tls.secretName. To remove TLS, upgrade with \
     tls.migrating=true first, which accepts TLS and plaintext";

/// What a broker's inter-broker port accepts. Both are false if it does not respond.
#[derive(Clone, Copy, Debug)]
struct AcceptedProtocols {
    plaintext: bool,
    tls: bool,
}

pub fn is_abrupt(running: &RunningConfig, target: RpcTls) -> bool {
    running.pods > 0 && target != RpcTls::Optional && target != running.rpc_tls
}

pub async fn check(
    release: &Release,
    running: &RunningConfig,
    target: RpcTls,
) -> Result<(), Failure> {
    // A single broker has no peers to lose.
    if !is_abrupt(running, target) || running.pods.max(release.replicas) == 1 {
        return Ok(());
    }
    match (
        would_isolate(&probe(release, running.pods).await, target),
        target,
    ) {
        (false, _) => Ok(()),
        (true, RpcTls::On) => Err(Failure::new(Exit::Failed, ADDING).hint(ADDING_STEPS)),
        (true, _) => Err(Failure::new(Exit::Failed, REMOVING).hint(REMOVING_STEPS)),
    }
}

/// An upgrade returns before its rolling restart has ended, so the first one with TLS still has brokers without it.
pub async fn wait_for_tls(context: &Context, release: &Release) -> Result<(), Failure> {
    let waiting = poll_until_done(context.out, "TLS", context.timeout(), async || {
        let brokers = probe(release, release.replicas).await;
        let plaintext_only = brokers
            .iter()
            .rposition(|broker| broker.plaintext && !broker.tls);
        Ok(match plaintext_only {
            Some(ordinal) => PollStatus::Pending(format!(
                "{} has not restarted with TLS yet",
                release.pod(ordinal)
            )),
            None => PollStatus::Done(()),
        })
    });
    let hint = "nothing was applied. Repeat the upgrade when the pods have restarted";
    waiting.await.map_err(|failure| failure.hint(hint))
}

async fn probe(release: &Release, pods: usize) -> Vec<AcceptedProtocols> {
    let addresses = release.rpc_addresses(pods).into_iter();
    let probes = addresses.map(|address| async move {
        let (plaintext, tls) = tokio::join!(
            connect_and_verify(address.clone(), None, PROBE_TIMEOUT, None),
            speaks_tls(&address, PROBE_TIMEOUT)
        );
        AcceptedProtocols {
            plaintext: plaintext.is_ok(),
            tls,
        }
    });
    join_all(probes).await
}

/// Whether the change would isolate restarted brokers. The majority decides, so that a change that
/// was forced on some brokers can be reverted.
fn would_isolate(brokers: &[AcceptedProtocols], target: RpcTls) -> bool {
    let responding = brokers
        .iter()
        .filter(|broker| broker.plaintext || broker.tls);
    let (compatible, other): (Vec<&AcceptedProtocols>, Vec<_>) =
        responding.partition(|broker| match target {
            RpcTls::On => broker.tls,
            RpcTls::Off | RpcTls::Optional => broker.plaintext,
        });
    other.len() > compatible.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_refused_unless_it_is_gradual_or_a_repair() {
        let accepts = |plaintext, tls| AcceptedProtocols { plaintext, tls };
        let (plaintext_only, secured) = (accepts(true, false), accepts(false, true));
        let (both, down) = (accepts(true, true), accepts(false, false));
        for (brokers, refuses_on, refuses_off) in [
            ([plaintext_only; 3], true, false),
            ([secured; 3], false, true),
            ([both; 3], false, false),
            ([down; 3], false, false),
            ([plaintext_only, plaintext_only, secured], true, false),
            ([plaintext_only, down, down], true, false),
        ] {
            let refuses = [RpcTls::On, RpcTls::Off].map(|target| would_isolate(&brokers, target));
            assert_eq!(refuses, [refuses_on, refuses_off], "{brokers:?}");
        }
    }
}
