//! Decides whether a broker without a cluster bootstraps one, joins one, or waits. Pure.
//!
//! If a seed belongs to a cluster, the broker joins it. A cluster is bootstrapped only when every seed has
//! responded, none belongs to a cluster, and all have discovered the same disks, their own included. Then the
//! broker with the lowest address does it, but never a witness. Brokers that know of each other thus create one
//! cluster, however their seed lists are written.
//!
//! A broker publishes that it has decided before it acts, so that no other counts on it any longer.

use crate::lineage::Lineage;
use crate::metadata::level::FeatureLevel;
use logd_proto::collect::CollectBTree;
use logd_replication::peers::Incompatibility;
use logd_replication::raft::DiskId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

#[cfg(test)]
mod tests;

/// A seed's response to Identify.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeedIdentity {
    pub disk: u64,
    /// Empty while it belongs to none.
    pub cluster_id: String,
    pub seeds: Vec<String>,
    /// The highest feature level that its build supports.
    pub build: FeatureLevel,
    /// The level that its cluster uses.
    pub features: FeatureLevel,
    /// The lineage of its metadata.
    pub lineage: Lineage,
    /// The seed reaches the controller, and a majority of the metadata quorum.
    pub metadata_led: bool,
    /// The last start of the caller's disk that the seed knows of.
    pub known_start: u64,
    /// The seed's broker ID and start, once it has registered.
    pub registered: Option<(i32, u64)>,
}

/// Each seed's address, with its response or the reason for none.
pub(super) type SeedResponses = Vec<(String, Result<SeedIdentity, String>)>;

/// How far a seed is in its own discovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DiscoveryStatus {
    InProgress(DiscoveredBrokers),
    /// The seed has decided, or is a former member. It will soon report its cluster ID.
    Finished,
}

/// The brokers that a broker found, and its own address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DiscoveredBrokers {
    /// Its own disk and those that answer at its seeds; none while one of them is silent.
    pub disks: BTreeSet<DiskId>,
    /// Empty for a witness, which never bootstraps.
    pub address: String,
}

/// This broker.
#[derive(Debug, Clone, Copy)]
pub(super) struct LocalBroker<'a> {
    pub disk: DiskId,
    /// Where others reach it.
    pub address: &'a str,
    pub witness: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BootstrapDecision {
    Bootstrap,
    /// Send a join request to this address.
    Join(String),
    /// What the broker is waiting for.
    Wait(String),
    /// The seeds belong to different clusters. Only the operator can correct such a list.
    Split(String),
}

pub(super) fn responding(
    responses: &SeedResponses,
) -> impl Iterator<Item = (&String, &SeedIdentity)> + Clone {
    responses
        .iter()
        .filter_map(|(a, seed)| Some((a, seed.as_ref().ok()?)))
}

/// The disks that this broker has discovered; none while a seed is silent.
pub(super) fn discovered_brokers(
    own: &LocalBroker<'_>,
    responses: &SeedResponses,
) -> DiscoveredBrokers {
    let is_complete = responses.iter().all(|(_, response)| response.is_ok());
    let disks = responding(responses)
        .map(|(_, seed)| seed.disk)
        .chain([own.disk]);
    DiscoveredBrokers {
        disks: disks.filter(|_| is_complete).collect(),
        address: if own.witness { "" } else { own.address }.to_owned(),
    }
}

/// The seeds with older builds. They must register before a new cluster's feature level rises.
pub(super) fn older_builds(build: FeatureLevel, responses: &SeedResponses) -> BTreeSet<DiskId> {
    let older = responding(responses).filter(|(_, seed)| seed.build < build);
    older.map(|(_, seed)| seed.disk).collect_btree()
}

/// The seeds that belong to no cluster yet, and so are about to join this broker's.
pub(super) fn joining_seeds(responses: &SeedResponses) -> BTreeSet<DiskId> {
    let empty = responding(responses).filter(|(_, seed)| seed.cluster_id.is_empty());
    empty.map(|(_, seed)| seed.disk).collect_btree()
}

/// The decisions that need no discovery statuses: join, wait for a silent or outdated seed, or reject the seed list.
pub(super) fn decide_from_identities(responses: &SeedResponses) -> Option<BootstrapDecision> {
    let members = responding(responses).filter(|(_, seed)| !seed.cluster_id.is_empty());
    let clusters: BTreeSet<&str> = members
        .clone()
        .map(|(_, seed)| seed.cluster_id.as_str())
        .collect_btree();
    if clusters.len() > 1 {
        let list: Vec<_> = members
            .map(|(address, seed)| format!("{address} to {}", seed.cluster_id))
            .collect();
        return Some(BootstrapDecision::Split(list.join(", ")));
    }
    // An outdated seed would register this broker, which could then not connect to it.
    let outdated = responding(responses).find(|(_, seed)| seed.build < FeatureLevel::BASELINE);
    if let Some((address, seed)) = outdated {
        let why = Incompatibility::BelowBaseline {
            theirs: seed.build.number(),
        };
        return Some(BootstrapDecision::Wait(format!("{address} ({why})")));
    }
    // A broker from before a forced recovery cannot register others, so the latest generation comes first.
    // Nor can a seed that has no controller: in a new cluster it gets one only after all seeds have joined.
    let rank = |seed: &SeedIdentity| Reverse((seed.lineage.generation, seed.metadata_led));
    if let Some((address, _)) = members.min_by_key(|(_, seed)| rank(seed)) {
        return Some(BootstrapDecision::Join(address.clone()));
    }
    let silent = responses.iter().filter_map(|(address, response)| {
        let why = response.as_ref().err()?;
        Some(format!("{address} ({why})"))
    });
    let silent: Vec<String> = silent.collect();
    (!silent.is_empty()).then(|| BootstrapDecision::Wait(silent.join(", ")))
}

/// `statuses` has the seeds' discovery statuses by address, requested after our own was published.
pub(super) fn decide_bootstrap(
    own: &LocalBroker<'_>,
    responses: &SeedResponses,
    statuses: &BTreeMap<String, Result<DiscoveryStatus, String>>,
) -> BootstrapDecision {
    if let Some(decision) = decide_from_identities(responses) {
        return decision;
    }
    let ours = discovered_brokers(own, responses);
    let others = responding(responses).filter(|(_, seed)| seed.disk != own.disk);
    let others = others.map(|(address, seed)| (address, seed, statuses.get(address)));
    let objection = |seed: &SeedIdentity, discovery: Option<&Result<DiscoveryStatus, String>>| {
        match discovery {
        None => Some("not contacted yet".to_owned()),
        Some(Err(why)) => Some(why.clone()),
        Some(Ok(DiscoveryStatus::Finished)) => Some("it has not reported its cluster id yet".to_owned()),
        Some(Ok(DiscoveryStatus::InProgress(theirs))) if theirs.disks.is_empty() => {
            Some("it is waiting for its own seeds".to_owned())
        }
        Some(Ok(DiscoveryStatus::InProgress(theirs))) => (theirs.disks != ours.disks).then(|| {
            let seeds = seed.seeds.join(",");
            format!("its seeds, {seeds}, resolve to different brokers: node.seeds must identify the same brokers everywhere")
        }),
    }
    };
    let objections = others.clone().filter_map(|(address, seed, discovery)| {
        let why = objection(seed, discovery)?;
        Some(format!("{address} ({why})"))
    });
    let objections: Vec<String> = objections.collect();
    if !objections.is_empty() {
        return BootstrapDecision::Wait(objections.join(", "));
    }
    let others = others.filter_map(|(_, seed, discovery)| match discovery {
        Some(Ok(DiscoveryStatus::InProgress(theirs))) if !theirs.address.is_empty() => {
            Some((theirs.address.as_str(), seed.disk))
        }
        _ => None,
    });
    let candidate = (!own.witness).then_some((own.address, own.disk));
    match others.chain(candidate).min() {
        Some((_, disk)) if disk == own.disk => BootstrapDecision::Bootstrap,
        Some((address, _)) => {
            BootstrapDecision::Wait(format!("{address} to bootstrap the cluster"))
        }
        None => BootstrapDecision::Wait("a seed that is not a witness".into()),
    }
}
