//! How a broker without a cluster gets into one: it founds one, joins one, or waits. Pure.
//!
//! Promise: of brokers that know of each other one founds a cluster, never two. What counts is
//! which disks answer at the seeds, not how the seeds are written. A broker includes itself. So the
//! lists may differ as long as they lead to the same brokers. A cluster is founded only when every
//! seed has answered, none belongs to a cluster, and each says that it found the same brokers. Then
//! the broker with the lowest address founds it, but never a witness. If a seed belongs to a
//! cluster, that one is joined.
//! Invariant: a broker that has decided to found or to join says so before it does, so that no
//! other counts on it any more.
//!
//! Older builds do not say whom they found; they compare how the seeds are written. If one of them
//! takes part, all do so.
//! Not here: who is asked, and how often.

use super::lineage::Lineage;
use crate::cluster::metadata::level::FeatureLevel;
use crate::raft::DiskId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

#[cfg(test)]
mod tests;

/// What a seed said of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heard {
    pub disk: u64,
    /// Empty while it belongs to none.
    pub cluster_id: String,
    pub seeds: Vec<String>,
    /// What its build understands.
    pub build: FeatureLevel,
    /// The level that its cluster uses.
    pub features: FeatureLevel,
    /// The lineage of its metadata.
    pub lineage: Lineage,
    /// It hears the leader of the metadata group, and a majority of its voters.
    pub metadata_led: bool,
}

/// What each seed said, or why it did not answer.
pub(super) type Answers = Vec<(String, Result<Heard, String>)>;

/// What a broker says about its search for a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Search {
    UnderWay(Party),
    /// It has decided, or was a member before. It will soon say to which cluster it belongs.
    Over,
    /// Its build does not say. `start` counts the starts of its disk: at the first one it is
    /// certainly empty.
    Unsaid {
        start: u64,
    },
}

/// The brokers that a broker found, and its own address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Party {
    /// Its own disk and those that answer at its seeds; none while one of them is silent.
    pub disks: BTreeSet<DiskId>,
    /// Empty for a witness, which is no candidate for founding.
    pub address: String,
}

/// This broker.
#[derive(Debug, Clone, Copy)]
pub(super) struct Own<'a> {
    pub disk: DiskId,
    /// Where others reach it.
    pub address: &'a str,
    /// Its seeds as others are told of them, in the order of the answers.
    pub seeds: &'a [String],
    pub witness: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Found,
    /// Ask this address to be taken in.
    Join(String),
    /// Nothing yet; why.
    Wait(String),
    /// The seeds belong to different clusters. Only the operator can correct such a list.
    Split(String),
}

fn heard(answers: &Answers) -> impl Iterator<Item = (&String, &Heard)> + Clone {
    answers
        .iter()
        .filter_map(|(a, h)| Some((a, h.as_ref().ok()?)))
}

/// Whom this broker found: none while a seed is silent.
pub(super) fn party(own: &Own<'_>, answers: &Answers) -> Party {
    let whole = answers.iter().all(|(_, answer)| answer.is_ok());
    let disks = heard(answers).map(|(_, h)| h.disk).chain([own.disk]);
    Party {
        disks: disks.filter(|_| whole).collect(),
        address: if own.witness { "" } else { own.address }.to_owned(),
    }
}

/// The disks whose builds understand less than ours. A founder takes them in before it uses more.
pub(super) fn older(build: FeatureLevel, answers: &Answers) -> BTreeSet<DiskId> {
    let older = heard(answers).filter(|(_, h)| h.build < build);
    older.map(|(_, h)| h.disk).collect()
}

/// The verdict that needs no question about the others' searches: to join, to wait for a silent
/// seed, or that the list is wrong.
pub(super) fn known(answers: &Answers) -> Option<Verdict> {
    let members = heard(answers).filter(|(_, h)| !h.cluster_id.is_empty());
    let clusters: BTreeSet<&str> = members
        .clone()
        .map(|(_, h)| h.cluster_id.as_str())
        .collect();
    if clusters.len() > 1 {
        let list: Vec<_> = members
            .map(|(address, h)| format!("{address} to {}", h.cluster_id))
            .collect();
        return Some(Verdict::Split(list.join(", ")));
    }
    // A broker from before a forced recovery cannot take anybody in, so the latest generation comes
    // first.
    if let Some((address, _)) = members.min_by_key(|(_, h)| Reverse(h.lineage.generation)) {
        return Some(Verdict::Join(address.clone()));
    }
    let silent = answers.iter().filter_map(|(address, answer)| {
        let why = answer.as_ref().err()?;
        Some(format!("{address} ({why})"))
    });
    let silent: Vec<String> = silent.collect();
    (!silent.is_empty()).then(|| Verdict::Wait(silent.join(", ")))
}

/// `searches`: what the brokers at the seeds say about their searches, by address. They are asked
/// after our own [`party`] was published.
pub(super) fn decide(
    own: &Own<'_>,
    answers: &Answers,
    searches: &BTreeMap<String, Result<Search, String>>,
) -> Verdict {
    if let Some(verdict) = known(answers) {
        return verdict;
    }
    let ours = party(own, answers);
    let others = heard(answers).filter(|(_, h)| h.disk != own.disk);
    let others = others.map(|(address, h)| (address, h, searches.get(address)));
    let by_texts = others
        .clone()
        .any(|(_, _, s)| matches!(s, Some(Ok(Search::Unsaid { .. }))));
    let told: BTreeSet<&String> = own.seeds.iter().collect();
    let objection = |h: &Heard, search: Option<&Result<Search, String>>| {
        match search {
        _ if own.witness && h.build < FeatureLevel::TWO_REPLICAS => {
            Some("it runs an older version without witnesses; upgrade it".to_owned())
        }
        None => Some("not contacted yet".to_owned()),
        Some(Err(why)) => Some(why.clone()),
        Some(Ok(Search::Over)) => Some("it has not reported its cluster id yet".to_owned()),
        Some(Ok(Search::Unsaid { start: 2.. })) => Some(
            "it runs an older version and has been started before, so it may be a returning member; upgrade it, \
             or restart it with an empty data directory"
                .to_owned(),
        ),
        Some(Ok(_)) if by_texts => (h.seeds.iter().collect::<BTreeSet<_>>() != told).then(|| {
            let seeds = h.seeds.join(",");
            format!("its seeds are {seeds}: all must have the same list while one runs an older build")
        }),
        Some(Ok(Search::UnderWay(theirs))) if theirs.disks.is_empty() => {
            Some("it is waiting for its own seeds".to_owned())
        }
        Some(Ok(Search::UnderWay(theirs))) => (theirs.disks != ours.disks).then(|| {
            let seeds = h.seeds.join(",");
            format!("its seeds, {seeds}, resolve to different brokers: node.seeds must identify the same brokers everywhere")
        }),
        Some(Ok(Search::Unsaid { .. })) => None,
    }
    };
    let objections = others.clone().filter_map(|(address, h, search)| {
        let why = objection(h, search)?;
        Some(format!("{address} ({why})"))
    });
    let objections: Vec<String> = objections.collect();
    if !objections.is_empty() {
        return Verdict::Wait(objections.join(", "));
    }
    let first = if by_texts {
        let all = own.seeds.iter().zip(heard(answers));
        all.map(|(text, (_, h))| (text.as_str(), h.disk)).min()
    } else {
        let others = others.filter_map(|(_, h, search)| match search {
            Some(Ok(Search::UnderWay(theirs))) if !theirs.address.is_empty() => {
                Some((theirs.address.as_str(), h.disk))
            }
            _ => None,
        });
        let own = (!own.witness).then_some((own.address, own.disk));
        others.chain(own).min()
    };
    match first {
        Some((_, disk)) if disk == own.disk => Verdict::Found,
        Some((address, _)) => Verdict::Wait(format!("{address} to bootstrap the cluster")),
        None => Verdict::Wait("a seed that is not a witness".into()),
    }
}
