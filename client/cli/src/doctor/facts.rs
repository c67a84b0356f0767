//! Collects the information that the checks of `logctl doctor` evaluate.
//!
//! The probes run concurrently, so the command waits only for the slowest one.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use logctl_common::access::ClientSecurity;
use logctl_common::context::Context;
use logctl_common::failure::Failure;
use logd_client_core::ErrorCode;
use logd_proto::rpc::admin as api;
use tokio::task::JoinSet;

use super::probe;
use crate::operator::OperatorClient;

/// What listens at an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Kafka(KafkaMetadata),
    /// The connection failed, for this reason.
    Unreachable(String),
    /// The connection succeeded, but no known protocol responded.
    Unrecognized(String),
    Http,
    /// A broker's inter-broker port, which serves the admin API.
    AdminApi,
    Tls,
}

/// The metadata that a Kafka listener returns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaMetadata {
    pub cluster: String,
    /// The advertised address of each broker.
    pub brokers: BTreeMap<i32, String>,
    /// A broker that advertises this address, although another one responds here.
    pub misdirected: Option<i32>,
}

/// The responses of the admin API.
#[derive(Clone, Debug, Default)]
pub struct ClusterFacts {
    pub brokers: Vec<api::Broker>,
    pub health: api::HealthResponse,
    /// How far the clock of the broker that answers is ahead of this machine's.
    pub clock_ahead_ms: Option<i64>,
}

#[derive(Clone, Debug)]
pub struct Facts {
    /// The bootstrap addresses that the user gave, and what listens there.
    pub bootstrap: Vec<(String, Endpoint)>,
    /// Each broker's ID and advertised address, and what listens there.
    pub advertised: Vec<(i32, String, Endpoint)>,
    /// The admin API's responses, or the reason why it could not be used.
    pub cluster: Result<ClusterFacts, String>,
    /// `cluster` is an error because this user may not use the admin API, which is not a fault of the cluster.
    pub access_denied: bool,
}

impl Facts {
    /// The metadata from the first bootstrap broker that responded.
    pub fn kafka(&self) -> Option<&KafkaMetadata> {
        self.bootstrap.iter().find_map(|(_, peer)| match peer {
            Endpoint::Kafka(kafka) => Some(kafka),
            _ => None,
        })
    }
}

pub async fn gather(context: &Context, operator: OperatorClient, timeout: Duration) -> Facts {
    let (mut facts, cluster) =
        tokio::join!(probe_kafka_listeners(context, timeout), cluster(operator));
    if let Err(
        failure @ Failure::Reported {
            hint: Some(hint), ..
        },
    ) = &cluster
        && failure.has_code(ErrorCode::ClusterAuthorizationFailed)
    {
        facts.access_denied = true;
        context.out.warn(&format!(
            "skipped the checks that need the admin API: {hint}"
        ));
    }
    facts.cluster = cluster.map_err(|failure| match failure {
        Failure::Reported { message, .. } => message,
        Failure::ClosedPipe => String::new(),
    });
    facts
}

async fn probe_kafka_listeners(context: &Context, timeout: Duration) -> Facts {
    let (bootstrap, access) = (&context.brokers, &context.access);
    let found = probe_all(bootstrap.clone(), access, timeout).await;
    let of = |address: &String| found.get(address).cloned();
    let mut facts = Facts {
        bootstrap: bootstrap
            .iter()
            .filter_map(|a| Some((a.clone(), of(a)?)))
            .collect(),
        advertised: Vec::new(),
        cluster: Err(String::new()),
        access_denied: false,
    };
    let advertised_addresses = facts.kafka().cloned().unwrap_or_default().brokers;
    let others = advertised_addresses
        .values()
        .filter(|address| !found.contains_key(*address));
    let others = probe_all(others.cloned().collect(), access, timeout).await;
    let advertised = advertised_addresses
        .into_iter()
        .filter_map(|(broker, address)| {
            let peer = found.get(&address).or_else(|| others.get(&address))?;
            Some((broker, address, peer.clone()))
        });
    facts.advertised = advertised.collect();
    facts
}

async fn probe_all(
    addresses: Vec<String>,
    access: &ClientSecurity,
    timeout: Duration,
) -> BTreeMap<String, Endpoint> {
    let mut probes = JoinSet::new();
    for address in addresses {
        let access = access.clone();
        probes.spawn(async move {
            let peer = probe::detect_endpoint(&address, &access, timeout).await;
            (address, peer)
        });
    }
    probes.join_all().await.into_iter().collect()
}

async fn cluster(mut operator: OperatorClient) -> Result<ClusterFacts, Failure> {
    // The clock is not read in the first request, because the time to connect would be mistaken for
    // clock skew.
    let brokers = operator.cluster().await?.brokers;
    let health = operator.health().await?;
    let before = now_ms();
    let response = operator.call_admin("a broker", |mut client| async move {
        client.describe_broker(api::DescribeBrokerRequest {}).await
    });
    let vitals = response.await?.vitals;
    let midpoint_ms = before + (now_ms() - before) / 2;
    Ok(ClusterFacts {
        brokers,
        health,
        clock_ahead_ms: vitals.map(|vitals| vitals.clock_ms - midpoint_ms),
    })
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    })
}
