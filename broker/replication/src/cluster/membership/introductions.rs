//! How brokers come to know each other before they share a cluster: who answers at an address, and whether it takes us in.
//!
//! Not here: what to make of the answers (`formation`, `rejoin`).

use super::card::{Card, CardError};
use super::formation::{Answers, Heard};
use super::lineage::{Lineage, Surpassed};
use super::surroundings::{BrokerSpec, Surroundings};
use crate::cluster::metadata::command::{Answer, Refusal, UNASSIGNED};
use crate::cluster::metadata::level::FeatureLevel;
use crate::cluster::metadata::machine::{METADATA_TOPIC, Outgrown};
use crate::peers::{Client, Connector, disk_id};
use crate::raft::{DiskId, OpenError, ProposeError};
use logd_proto::rpc::v1::{self as rpc, IdentifyRequest, JoinRequest};
use logd_storage::{Log, LogKey, LogOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// Seeds are asked this often.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(300);

/// How often a start says what it waits for.
pub(super) const SAY_EVERY: Duration = Duration::from_secs(5);

/// How long a seed may take to answer.
pub(super) const SEED_PATIENCE: Duration = Duration::from_secs(2);

/// How long a join may take, including a proposal on the other side.
const JOIN_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Group(#[from] OpenError),
    #[error(transparent)]
    Card(#[from] CardError),
    #[error("the metadata log cannot be opened: {0}")]
    Log(String),
    #[error("the metadata quorum does not respond: {0}")]
    Metadata(#[from] ProposeError),
    #[error("the controller rejected the request: {0}")]
    Refused(Refusal),
    #[error("the cluster refuses this broker: {0}")]
    NotTakenIn(String),
    #[error(
        "the seeds belong to different clusters ({0}): node.seeds must name brokers of one cluster"
    )]
    Split(String),
    #[error(
        "this data directory belongs to cluster {ours}, but seed {seed} to cluster {theirs}: give it the right \
         seeds, or an empty data directory"
    )]
    OtherCluster {
        ours: String,
        seed: String,
        theirs: String,
    },
    #[error(transparent)]
    Outgrown(#[from] Outgrown),
    #[error(transparent)]
    Surpassed(#[from] Surpassed),
    #[error(
        "a forced metadata recovery of this data directory is not finished: run `logd \
         recover-metadata --accept-data-loss` again, with the same settings"
    )]
    Unfinished,
    #[error(
        "a witness cannot bootstrap a cluster: set node.seeds (--seed) to the inter-broker addresses of the \
         cluster's brokers"
    )]
    WitnessWithoutSeeds,
    #[error("unexpected response from the controller: {0:?}")]
    Answer(Answer),
}

/// How this broker comes to its cluster.
pub(super) enum Way {
    /// It is the cluster's first member. `older`: disks with older builds, which are about to join.
    Found { older: BTreeSet<DiskId> },
    /// It was taken in just now. `index`: the entry that registered it.
    Joined { card: Card, index: u64 },
    /// It has been a member before.
    Back(Card),
    /// It has founded its cluster, or was about to, and was stopped before it had a card.
    FoundedBefore,
}

pub(super) fn open_log(around: &Surroundings) -> Result<Log, StartError> {
    let key = LogKey {
        topic: METADATA_TOPIC,
        partition: 0,
    };
    let log = around.disk.open_log(key, LogOptions::default());
    log.map_err(|e| StartError::Log(e.to_string()))
}

pub(super) fn say(said: &mut Option<Instant>, why: &str) {
    if said.is_none_or(|at| at.elapsed() >= SAY_EVERY) {
        info!("waiting for {why}");
        *said = Some(Instant::now());
    }
}

pub(super) async fn ask_all(addresses: Vec<String>, around: &Surroundings) -> Answers {
    let caller = around.identity.said();
    let asked = addresses.into_iter().map(|address| {
        let caller = Some(caller.clone());
        async move {
            let answer = introduce(&address, around.peers.connector(), caller).await;
            (address, answer)
        }
    });
    futures_util::future::join_all(asked).await
}

/// Asks who is at an address.
pub(in crate::cluster) async fn introduce(
    address: &str,
    by: &Connector,
    caller: Option<rpc::Identity>,
) -> Result<Heard, String> {
    let client = Client::connect(address, by)
        .await
        .map_err(|e| e.to_string())?;
    let answer = client
        .identify(IdentifyRequest { caller }, SEED_PATIENCE)
        .await;
    let broker = answer.map_err(|e| e.to_string())?.broker;
    let broker = broker.ok_or("its response has no broker identity")?;
    let disk = <[u8; 16]>::try_from(&broker.disk_incarnation[..])
        .map_err(|_| "its response has no disk id")?;
    Ok(Heard {
        disk: disk_id(u128::from_be_bytes(disk)),
        cluster_id: broker.cluster_id,
        seeds: broker.seeds,
        build: FeatureLevel::new(broker.feature_version),
        features: FeatureLevel::new(broker.feature_level),
        lineage: Lineage::of(broker.lineage),
        metadata_led: broker.metadata_led,
    })
}

pub(super) enum Unjoined {
    Refused(String),
    NotNow(String),
}

pub(super) async fn join(
    spec: &BrokerSpec,
    around: &Surroundings,
    address: &str,
) -> Result<(Card, u64), Unjoined> {
    let not_now = |e: crate::peers::RpcError| Unjoined::NotNow(e.to_string());
    let by = around.peers.connector();
    if spec.witness {
        // An older build would ignore the role in the request, and assign partitions to this broker.
        let heard = introduce(address, by, Some(around.identity.said())).await;
        let (level, needed) = (
            heard.map_err(Unjoined::NotNow)?.features,
            FeatureLevel::TWO_REPLICAS,
        );
        if level < needed {
            return Err(Unjoined::NotNow(format!(
                "feature level {needed}, which a witness needs; {address} is at level {level}. The level rises \
                 when all brokers are upgraded, unless node.feature_level_max holds it"
            )));
        }
    }
    let client = Client::connect(address, by).await.map_err(not_now)?;
    let listeners = spec
        .listeners
        .iter()
        .map(|(name, (host, port))| rpc::Listener {
            name: name.clone(),
            host: host.clone(),
            port: u32::from(*port),
        });
    around.identity.registering();
    let request = JoinRequest {
        caller: Some(around.identity.said()),
        rpc_address: spec.rpc_addr.clone(),
        rack: spec.rack.clone().unwrap_or_default(),
        listeners: listeners.collect(),
    };
    let answer = client
        .join(request, spec.witness, JOIN_PATIENCE)
        .await
        .map_err(not_now)?;
    if !answer.refused.is_empty() {
        return Err(Unjoined::Refused(answer.refused));
    }
    // The card needs only the broker that took us in; the others come with the metadata.
    let caller = Some(around.identity.said());
    let heard = introduce(address, by, caller).await;
    let heard = heard.map_err(Unjoined::NotNow)?;
    let card = Card {
        cluster_id: answer.cluster_id,
        node_id: answer.node_id,
        peers: BTreeMap::from([(heard.disk, (UNASSIGNED, address.to_owned()))]),
        lineage: heard.lineage,
        unfinished: None,
    };
    info!(
        cluster_id = card.cluster_id,
        node_id = card.node_id,
        by = address,
        "joined a cluster"
    );
    Ok((card, answer.index))
}
