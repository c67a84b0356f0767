//! The `preStop` hook of a broker's pod. It returns once the cluster can do without that broker,
//! and Kubernetes then sends SIGTERM.
//!
//! Kubernetes stops a pod whose hook fails, so every failure here is a reason to wait. The deadline is the pod's grace period.
//! docs/internals/rollouts.md has the design.

mod admin_port;
mod stop_order;

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use logctl_common::failure::{Exit, Failure};
use logd_client_core::Tls;
use logd_proto::rpc::admin as api;
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep};

use super::REQUEST_TIMEOUT;
use super::majority::RaftGroups;
use super::release::RPC_PORT;
use crate::operator::{OperatorClient, RpcError};
use stop_order::{Peer, StopIntent};

/// The minimum time between two checks. Up to as much again is added as jitter, so that two pods do
/// not yield to each other forever.
const POLL_INTERVAL_MS: u64 = 500;

/// The hooks of pods that were deleted together start within this time. If one starts later, the
/// pods stop one at a time.
const JOINT_DELETION_WINDOW: Duration = Duration::from_secs(3);

/// The liveness probe gives up on an unresponsive broker after the same time.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Longer than cluster DNS caches a name, so that a cache cannot hide an outage of DNS itself.
const UNRESOLVED_SERVICE_TIMEOUT: Duration = Duration::from_secs(35);

#[derive(Debug, Args)]
pub struct Options {
    /// The name of this pod
    #[arg(long, env = "POD_NAME")]
    pod: String,
    /// The headless Service of the brokers
    #[arg(long)]
    service: String,
}

pub async fn run(options: &Options, tls: Option<Tls>) {
    let address = format!("{}.{}:{RPC_PORT}", options.pod, options.service);
    let mut stop = PreStopHook {
        operator: OperatorClient::with_addresses(vec![address], REQUEST_TIMEOUT, tls),
        service: options.service.clone(),
        started: Instant::now(),
        intent: StopIntent::Asked,
        node_id: 0,
        brokers: Vec::new(),
    };
    let reason = tokio::select! {
        reason = stop.wait() => reason,
        () = service_is_gone(&options.service) => "the brokers' Service was deleted",
    };
    let intent = match stop.intent {
        StopIntent::Together => StopIntent::Together,
        _ => StopIntent::Leaving,
    };
    // This is only for the log.
    drop(admin_port::publish(intent, &format!("it stops now, because {reason}")).await);
}

/// Ends the wait of this pod's hook.
pub async fn force() -> Result<(), Failure> {
    let forced = admin_port::publish(StopIntent::Forced, "an operator has forced its stop").await;
    forced.map(drop).map_err(|why| {
        Failure::new(Exit::Failed, format!("cannot force the stop: {why}"))
            .hint("run this in the container of a pod that is terminating")
    })
}

struct PreStopHook {
    operator: OperatorClient,
    service: String,
    started: Instant,
    /// What this pod publishes while it waits.
    intent: StopIntent,
    node_id: i32,
    brokers: Vec<api::Broker>,
}

impl PreStopHook {
    /// Returns why the broker may stop.
    async fn wait(&mut self) -> &'static str {
        let (mut last_response, mut obstacle) = (Instant::now(), String::new());
        loop {
            match admin_port::is_serving().await {
                Some(true) => last_response = Instant::now(),
                Some(false) => return "it serves no clients",
                None if last_response.elapsed() > UNRESPONSIVE_TIMEOUT => {
                    return "it does not answer";
                }
                None => {}
            }
            match admin_port::publish(self.intent, &obstacle).await {
                Ok(StopIntent::Forced) => return "an operator has forced that",
                Ok(_) => match self.attempt().await {
                    Ok(reason) => return reason,
                    Err(why) if why.is_empty() => {}
                    Err(why) => obstacle = format!("it keeps running: {why}"),
                },
                Err(_) => {}
            }
            // An attempt that failed may have published `Leaving`.
            drop(admin_port::publish(self.intent, &obstacle).await);
            let jitter = RandomState::new().hash_one(()) % POLL_INTERVAL_MS;
            sleep(Duration::from_millis(POLL_INTERVAL_MS + jitter)).await;
        }
    }

    /// Returns why the broker may stop, or as the error why it may not. The error is empty during a
    /// brief wait for other hooks.
    async fn attempt(&mut self) -> Result<&'static str, String> {
        if self.intent == StopIntent::Together {
            let have_seen = stop_order::all_have_seen(&self.peers().await);
            return have_seen
                .then_some("all pods were deleted")
                .ok_or_else(String::new);
        }
        self.read_brokers().await.map_err(message)?;
        let peers = self.peers().await;
        self.intent = stop_order::next_intent(self.intent, &peers);
        if self.intent == StopIntent::Together || self.started.elapsed() < JOINT_DELETION_WINDOW {
            return Err(String::new());
        }
        self.check(&peers).await?;
        admin_port::publish(StopIntent::Leaving, "").await?;
        self.read_brokers().await.map_err(message)?;
        let peers = self.peers().await;
        self.check(&peers).await?;
        Ok("every partition keeps its majority")
    }

    async fn read_brokers(&mut self) -> Result<(), RpcError> {
        let own = self
            .operator
            .call_admin("this broker", |mut client| async move {
                client.describe_broker(api::DescribeBrokerRequest {}).await
            });
        self.node_id = own.await?.node_id;
        self.brokers = self.operator.cluster().await?.brokers;
        Ok(())
    }

    async fn peers(&self) -> Vec<Peer> {
        let others = self
            .brokers
            .iter()
            .filter(|broker| broker.node_id != self.node_id);
        join_all(others.map(|broker| admin_port::fetch_peer(broker, &self.service))).await
    }

    async fn check(&mut self, peers: &[Peer]) -> Result<(), String> {
        let staying = stop_order::staying(peers);
        let mut groups = RaftGroups {
            brokers: self.brokers.clone(),
            partitions: Vec::new(),
        };
        // The list of all partitions is costly, and most waits do not need it.
        let mut obstacle = groups.obstacle(self.node_id, &staying);
        if obstacle.is_none() {
            groups.partitions = self
                .operator
                .partitions(None)
                .await
                .map_err(message)?
                .partitions;
            obstacle = groups.obstacle(self.node_id, &staying);
        }
        match (
            obstacle,
            peers
                .iter()
                .find(|peer| peer.is_alive && peer.intent.is_none()),
        ) {
            (None, _) => Ok(()),
            (Some(why), None) => Err(why),
            (Some(why), Some(peer)) => Err(format!(
                "{why}; the admin port of broker {} does not answer",
                peer.node_id
            )),
        }
    }
}

fn message(refused: RpcError) -> String {
    match Failure::from(refused) {
        Failure::Reported { message, .. } => message,
        other => format!("{other:?}"),
    }
}

/// Resolves when cluster DNS works but does not know the Service, as after `helm uninstall`. No peer will return then.
async fn service_is_gone(service: &str) {
    let resolves = async |host: &str| lookup_host((host, RPC_PORT)).await.is_ok();
    let mut unresolved_since = Instant::now();
    while unresolved_since.elapsed() < UNRESOLVED_SERVICE_TIMEOUT {
        sleep(Duration::from_secs(1)).await;
        if resolves(service).await || !resolves("kubernetes.default.svc").await {
            unresolved_since = Instant::now();
        }
    }
}
