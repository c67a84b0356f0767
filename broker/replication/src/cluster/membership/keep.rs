//! What a member keeps doing: links to the others, its card, and, where it leads, the metadata group's members and
//! the cluster's feature level.

use super::card::Card;
use super::certificates::bind;
use crate::cluster::handle::{Cluster, ask};
use crate::cluster::metadata::command::{Answer, BrokerInfo, Duty};
use crate::cluster::metadata::features::Told;
use crate::cluster::metadata::level::FeatureLevel;
use crate::cluster::metadata::state::ClusterState;
use crate::cluster::moving::voters::{
    Step, leave_joint, metadata_voters, missing_metadata_voters, next_step, spread_over_racks,
};
use crate::peers::Standing;
use crate::raft::DiskId;
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, info, warn};

/// How many leaderships are handed over at once: few enough that each takes a short time, and
/// enough that they share syncs.
const HANDED_OVER_AT_ONCE: usize = 40;

/// How often the metadata group's members are looked at, besides at every change of the brokers.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Keeps links to every registered broker, and the card that the next start begins with.
pub async fn follow_brokers(cluster: Arc<Cluster>, data_dir: PathBuf) {
    let mut view = cluster.watch();
    let mut written: Option<Card> = None;
    loop {
        view.borrow_and_update();
        let wanted = cluster.peer_addresses();
        cluster.peers.set(&wanted);
        let now = tokio::time::Instant::now();
        cluster.leaders().retain_topics(&cluster.view().topics, now);
        let peers = wanted
            .into_iter()
            .map(|(disk, a)| (disk, (a.node_id, a.rpc)));
        let card = Card {
            cluster_id: cluster.cluster_id().to_owned(),
            node_id: cluster.node_id(),
            peers: peers.collect::<BTreeMap<_, _>>(),
            lineage: cluster.lineage(),
            unfinished: None,
        };
        if written.as_ref() != Some(&card) {
            let (to, new) = (data_dir.clone(), card.clone());
            match tokio::task::spawn_blocking(move || new.write(&to)).await {
                Ok(Ok(())) => written = Some(card),
                Ok(Err(error)) => {
                    warn!(%error, "cannot update cluster.json; keeping the previous version")
                }
                Err(_) => return,
            }
        }
        if view.changed().await.is_err() {
            return;
        }
    }
}

/// Hands everything that this broker leads to others that are there, the metadata last. What cannot be
/// handed over in time is taken over when this broker is gone.
pub async fn hand_over_all(cluster: &Cluster, patience: Duration) {
    let hearing = cluster.peers.hearing().clone();
    // At a stop a slow leader is better than none. The target requests votes over its own
    // connection, so both directions must work.
    let there = |disk: DiskId| hearing.is_heard_by(disk) && hearing.hears(disk);
    let led: Vec<_> = cluster
        .registry
        .all()
        .into_iter()
        .filter(|p| p.leadership().serving && p.members().voters.len() > 1)
        .collect();
    let all = async {
        let handed = futures_util::stream::iter(&led)
            .map(|partition| async move {
                match cluster.transfer_to_any(partition, there).await {
                    Ok(()) => true,
                    Err(error) => {
                        debug!(topic = partition.topic(), partition = partition.index(), %error, "leadership transfer failed");
                        false
                    }
                }
            })
            .buffer_unordered(HANDED_OVER_AT_ONCE)
            .filter(|done| std::future::ready(*done))
            .count()
            .await;
        if cluster.group.role().serving
            && let Some(heir) = cluster.group.heir(there).await
        {
            // The others elect one of themselves if this fails.
            let _ = cluster.group.hand_over(heir).await;
        }
        handed
    };
    match tokio::time::timeout(patience, all).await {
        Ok(handed) if led.is_empty() => debug!(handed, "no leadership to transfer"),
        Ok(handed) => info!(handed, of = led.len(), "leadership transferred"),
        Err(_) => warn!(
            of = led.len(),
            "leadership transfer timed out; the remaining partitions will elect new leaders"
        ),
    }
}

impl Cluster {
    /// How many brokers should vote on metadata and do not yet, as far as this one knows.
    pub fn missing_metadata_voters(&self) -> usize {
        let view = self.view();
        let brokers = view.brokers.values();
        let staying = brokers.filter(|b| view.duty(b.id) != Duty::Leaving);
        let disks = staying.map(|b| b.replica).collect();
        missing_metadata_voters(&self.group.members(), &disks)
    }
}

/// Takes joined brokers into the metadata group, and raises the feature level, while this broker leads it. Binds brokers to
/// their certificates.
pub async fn keep_metadata_members(cluster: Arc<Cluster>) {
    let mut view = cluster.watch();
    loop {
        view.borrow_and_update();
        if cluster.group.role().serving {
            step(&cluster).await;
            raise(&cluster).await;
        }
        bind(&cluster).await;
        if let Ok(Err(_)) = tokio::time::timeout(LOOK_EVERY, view.changed()).await {
            return;
        }
    }
}

async fn step(cluster: &Cluster) {
    let view = cluster.view();
    let brokers: BTreeSet<DiskId> = view.brokers.values().map(|b| b.replica).collect();
    let me = cluster.disk();
    if !brokers.contains(&me) {
        // Our own registration is not applied yet: nobody is removed because of a state that lacks
        // ourselves.
        return;
    }
    if !cluster.group.begins_with(cluster.lineage().term) {
        // The log is cut behind the forced recovery first. Otherwise a former voter that receives
        // the older entries would think that it still votes, perhaps alone.
        if let Err(error) = cluster.compact().await {
            debug!(%error, "the metadata log is not yet purged up to its forced recovery");
        }
        return;
    }
    let standings = cluster.peers.standings().borrow().clone();
    let alive = |r: DiskId| r == me || standings.get(&r).is_some_and(Standing::is_alive);
    let now = cluster.group.members();
    let leaving = |b: &&BrokerInfo| view.duty(b.id) == Duty::Leaving;
    let leaving: BTreeSet<DiskId> = view
        .brokers
        .values()
        .filter(leaving)
        .map(|b| b.replica)
        .collect();
    let staying: BTreeSet<DiskId> = brokers.difference(&leaving).copied().collect();
    let heir = now
        .voters
        .iter()
        .filter(|v| staying.contains(v) && alive(**v));
    let heir = heir.min_by_key(|v| now.lag(**v)).copied();
    let witnesses = view.brokers.values().filter(|b| view.is_witness(b.id));
    let witnesses = witnesses.map(|b| b.replica).collect();
    let voters = metadata_voters(&now, &staying, &witnesses, me, alive);
    let learners = brokers.difference(&voters).copied().collect();
    let racks = view
        .brokers
        .values()
        .filter(|b| staying.contains(&b.replica));
    let racks = racks.filter_map(|b| Some((b.replica, b.rack.as_deref()?)));
    let step = match heir {
        _ if !now.joint.is_empty() => leave_joint(&now, me),
        Some(heir) if leaving.contains(&me) => Some(Step::HandOver(heir)),
        _ => next_step(&now, &voters, &learners)
            .or_else(|| spread_over_racks(&now, &racks.collect(), &witnesses, me, alive)),
    };
    let Some(step) = step else {
        return;
    };
    let done = match step.clone() {
        Step::AddLearner(disk) => cluster.group.add_learner(disk).await,
        Step::SetVoters(voters) => cluster.group.set_voters(voters).await,
        Step::RemoveLearner(disk) => cluster.group.remove_learner(disk).await,
        Step::HandOver(heir) => cluster.group.hand_over(heir).await,
    };
    match done {
        Ok(()) => info!(?step, "metadata quorum changed"),
        Err(error) => debug!(?step, %error, "metadata quorum change postponed"),
    }
}

/// Raises the cluster's feature level as soon as every broker understands the next one.
pub(super) async fn raise(cluster: &Cluster) {
    let view = cluster.view();
    let Some(command) = view.next_level(cluster.may_rise_to(), &told(cluster, &view)) else {
        return;
    };
    // `admits` need not be asked: the command was decided from the same state, and from who is
    // connected.
    match ask(&cluster.group, &command).await {
        Ok((Answer::Done, _)) => {
            let level = cluster.view().features;
            info!(%level, "the cluster's feature level is raised; a downgrade to a release without this level is no longer possible");
        }
        Ok((answer, _)) => debug!(?answer, "raising the feature level postponed"),
        Err(error) => debug!(%error, "raising the feature level postponed"),
    }
}

fn told(cluster: &Cluster, view: &ClusterState) -> Told {
    let standings = cluster.peers.standings().borrow().clone();
    let alive = standings.into_iter().filter_map(|(disk, s)| match s {
        Standing::Alive {
            start, features, ..
        } => Some((disk, (start, FeatureLevel::new(features)))),
        Standing::Unknown | Standing::Dead { .. } => None,
    });
    let us = view
        .brokers
        .values()
        .filter(|b| b.replica == cluster.disk());
    let us = us.map(|b| (b.replica, (b.start, cluster.build)));
    alive.chain(us).collect()
}
