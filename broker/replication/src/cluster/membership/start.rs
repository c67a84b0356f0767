//! From a disk to a member of a cluster: found one, join one, or come back to one's own.
//!
//! Promise: an empty broker with seeds founds only what [`formation`] allows; a broker with a card
//! goes back to that cluster and to no other; an older copy of a disk never takes part.
//! Not here: what a member does from then on.

use super::announce::announce_address;
use super::card::Card;
use super::cluster_id;
use super::formation::{Answers, Own, Party, Search, Verdict, decide, known, older, party};
use super::introductions::{
    ASK_EVERY, SAY_EVERY, SEED_PATIENCE, StartError, Unjoined, Way, ask_all, join, open_log, say,
};
use super::keep::raise;
use super::lineage::Lineage;
use super::peer_requests::PeerRequests;
use super::rejoin::back;
use super::surroundings::{BrokerSpec, Surroundings};
use crate::cluster::handle::{ANSWER_DEADLINE, Cluster};
use crate::cluster::metadata::command::{Answer, BrokerInfo, Command, Refusal, UNASSIGNED};
use crate::cluster::metadata::level::FeatureLevel;
use crate::cluster::metadata::machine::{Metadata, View};
use crate::cluster::replicas::acknowledged::tell_acknowledged;
use crate::peers::{Address, Client, Connector, Standing};
use crate::raft::{DiskId, Group, GroupSpec, Links, ProposeError, Throttle, Timers, unstamped};
use logd_proto::rpc::admin::admin_client::AdminClient;
use logd_proto::rpc::admin::{self as admin, DescribeSearchRequest};
use logd_proto::rpc::v1::IdentifyRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::Code;
use tracing::{debug, info, warn};

/// How long a member that comes back waits to meet another before it registers.
const INTRODUCTION: Duration = Duration::from_secs(2);

/// How long a founder waits for brokers of older builds to join. They ask every [`ASK_EVERY`].
const OLDER_PATIENCE: Duration = Duration::from_secs(10);

/// Returns as soon as this broker is a registered member whose state is up to date. `search`: says
/// how the search for a cluster goes. Brokers that cannot ask for it think that this one has an
/// older build.
///
/// # Errors
/// If this broker can never become one. Causes that may pass are logged and waited for.
pub async fn start(
    spec: BrokerSpec,
    around: Surroundings,
    requests: &PeerRequests,
    search: &watch::Sender<admin::Search>,
) -> Result<Arc<Cluster>, StartError> {
    let card = Card::read(&around.data_dir)?;
    let me = around.identity.disk();
    around.peers.address_book().advertise(&spec.rpc_addr);
    let way = match card {
        Some(card) => back(&spec, &around, card).await?,
        None => first(&spec, &around, search).await?,
    };
    let older = match &way {
        Way::Found { older } => Some(older.clone()),
        Way::Joined { .. } | Way::Back(_) | Way::FoundedBefore => None,
    };
    if let Way::Joined { card, .. } | Way::Back(card) = &way {
        // First the lineage, then the cluster: others must not think that this broker is still of
        // the old lineage.
        around.identity.descends_from(card.lineage);
        around
            .identity
            .belongs_to(&card.cluster_id, Some(card.node_id));
        around.peers.set(&addresses(card));
    }
    let (log, lineage) = (open_log(&around)?, around.identity.lineage());
    if !lineage.is_first() {
        let Lineage {
            generation,
            survivor,
            ..
        } = lineage;
        info!(
            generation,
            survivor, "opening metadata that was recovered by force"
        );
    }
    around.vetting.among(&around.peers);
    let (metadata, view) = Metadata::new(around.identity.build());
    let group = GroupSpec {
        name: "metadata".into(),
        replica: me,
        founders: older.is_some().then(|| BTreeSet::from([me])),
        stamp: Arc::new(unstamped),
        timers: Timers::Own,
        floor: 0,
        generation: lineage.generation,
        begins: lineage.term,
        client_data: false,
        // Has no limit: a new voter on metadata does not wait for partitions that are being filled.
        links: Links {
            throttle: Throttle::new(0),
            ..around.links.clone()
        },
        on_role: Arc::new(|_| {}),
    };
    let group = Group::open(group, log, metadata).await?;
    let id = match &way {
        Way::Joined { card, .. } | Way::Back(card) => card.cluster_id.clone(),
        Way::Found { .. } | Way::FoundedBefore => {
            let held_at = around.settings.now().config.node.feature_level_max;
            let is_held = (1..FeatureLevel::CLIENT_RELAY.number()).contains(&held_at);
            let is_current = !is_held && older.as_ref().is_some_and(BTreeSet::is_empty);
            founded(&group, &view, cluster_id::generate(is_current)).await?
        }
    };
    around.identity.belongs_to(&id, None);
    let cluster = Arc::new(Cluster::new(id, group, view, &around));
    requests.open(&cluster);
    let node_id = tokio::select! {
        biased;
        // A level that is too high also ends the metadata group, but this error says better why.
        outgrown = cluster.outgrown() => return Err(outgrown.into()),
        registered = register(&cluster, &spec, &around, way) => registered?,
        start = around.identity.overtaken() => return Err(old_disk(&around, start)),
        surpassed = around.identity.surpassed() => return Err(surpassed.into()),
        never = announce_address(&around.peers, &spec.seeds) => match never {},
        // After a restart of all brokers, none votes before the others have told it what it had
        // acknowledged.
        () = tell_acknowledged(cluster.clone(), around.registry.clone()) => {
            return Err(ProposeError::Stopped("the links to peers are gone".into()).into());
        }
    };
    cluster.settle(node_id);
    // A founder serves nobody before the features of its build can be used.
    if let Some(older) = older {
        taken_in(&cluster, &older).await;
        begin_at_own_level(&cluster).await;
    } else if cluster.group.role().serving {
        raise(&cluster).await;
    }
    around
        .identity
        .belongs_to(cluster.cluster_id(), Some(node_id));
    let state = cluster.view();
    info!(
        cluster_id = cluster.cluster_id(),
        node_id,
        witness = spec.witness,
        brokers = state.brokers.len(),
        topics = state.topics.len(),
        partitions = state.partitions(),
        "metadata loaded"
    );
    Ok(cluster)
}

/// Waits until these disks are members: they must understand what the cluster uses from then on.
async fn taken_in(cluster: &Cluster, older: &BTreeSet<DiskId>) {
    let mut view = cluster.watch();
    let all = view.wait_for(|state| older.iter().all(|d| state.node_of(*d).is_some()));
    if tokio::time::timeout(OLDER_PATIENCE, all).await.is_err() {
        warn!(
            "a seed with an older version took part in bootstrapping the cluster, but has not joined it"
        );
    }
}

/// Raises a new cluster to its founder's level. No downgrade was ever possible, so there is nothing
/// to announce.
async fn begin_at_own_level(cluster: &Cluster) {
    let told = cluster
        .view()
        .next_level(cluster.may_rise_to(), &BTreeMap::new());
    let Some(command) = told else { return };
    if let Err(error) = crate::cluster::handle::ask(&cluster.group, &command).await {
        debug!(%error, "raising the feature level postponed");
    }
}

/// A broker without a card: it has never been a member, or founded its cluster and was stopped in its first moments.
async fn first(
    spec: &BrokerSpec,
    around: &Surroundings,
    search: &watch::Sender<admin::Search>,
) -> Result<Way, StartError> {
    let log = open_log(around)?;
    let empty = log.bounds().last.is_none() && log.vote().is_none();
    match (empty, spec.seeds.is_empty()) {
        (false, _) => Ok(Way::FoundedBefore),
        (true, true) if spec.witness => Err(StartError::WitnessWithoutSeeds),
        (true, true) => Ok(Way::Found {
            older: BTreeSet::new(),
        }),
        (true, false) => form(spec, around, search).await,
    }
}

fn addresses(card: &Card) -> BTreeMap<DiskId, Address> {
    let address = |(disk, (node, rpc)): (&DiskId, &(i32, String))| {
        let (node_id, rpc) = (*node, rpc.clone());
        (*disk, Address { node_id, rpc })
    };
    card.peers.iter().map(address).collect()
}

fn old_disk(around: &Surroundings, known: u64) -> StartError {
    let start = around.disk.identity().start;
    StartError::Refused(Refusal::OldDisk { start, known })
}

/// The cluster's id; it becomes `id` unless there is one.
async fn founded(group: &Group<Metadata>, view: &View, id: String) -> Result<String, StartError> {
    group.serving(ANSWER_DEADLINE).await?;
    let state = view.borrow().clone();
    if let Some(id) = &state.cluster {
        return Ok(id.clone());
    }
    let cluster = id.clone();
    match crate::cluster::handle::ask(group, &Command::Found { cluster })
        .await?
        .0
    {
        Answer::Refused(Refusal::Founded(born)) => Ok(born),
        Answer::Refused(other) => Err(StartError::Refused(other)),
        _ => {
            info!(cluster_id = id, "cluster bootstrapped");
            Ok(id)
        }
    }
}

/// Asks the seeds until it is clear what to do.
async fn form(
    spec: &BrokerSpec,
    around: &Surroundings,
    search: &watch::Sender<admin::Search>,
) -> Result<Way, StartError> {
    let told = around.identity.said().seeds;
    let own = Own {
        disk: around.identity.disk(),
        address: &spec.rpc_addr,
        seeds: &told,
        witness: spec.witness,
    };
    let mut said = None;
    loop {
        let answers = ask_all(spec.seeds.clone(), around).await;
        // Say what we found before we ask the others: of two that ask at once, at least one sees
        // what the other found.
        search.send_replace(said_of(party(&own, &answers)));
        let verdict = match known(&answers) {
            Some(verdict) => verdict,
            None => decide(
                &own,
                &answers,
                &ask_searches(own.disk, around.peers.connector(), &answers).await,
            ),
        };
        if matches!(verdict, Verdict::Found | Verdict::Join(_)) {
            search.send_replace(admin::Search::default());
        }
        let why = match verdict {
            Verdict::Found => {
                let older = older(around.identity.build(), &answers);
                return Ok(Way::Found { older });
            }
            Verdict::Split(clusters) => return Err(StartError::Split(clusters)),
            Verdict::Join(address) => match join(spec, around, &address).await {
                Ok((card, index)) => {
                    card.write(&around.data_dir)?;
                    return Ok(Way::Joined { card, index });
                }
                Err(Unjoined::Refused(why)) => return Err(StartError::NotTakenIn(why)),
                Err(Unjoined::NotNow(why)) => why,
            },
            Verdict::Wait(why) => why,
        };
        say(&mut said, &why);
        sleep(ASK_EVERY).await;
    }
}

fn said_of(party: Party) -> admin::Search {
    admin::Search {
        under_way: true,
        disks: party.disks.into_iter().collect(),
        rpc_address: party.address,
    }
}

/// Asks all others that answered how their searches go.
async fn ask_searches(
    me: DiskId,
    by: &Connector,
    answers: &Answers,
) -> BTreeMap<String, Result<Search, String>> {
    let others = answers.iter().filter(|(_, answer)| {
        let disk = answer.as_ref().map(|h| h.disk);
        disk.is_ok_and(|disk| disk != me)
    });
    let asked = others.map(|(address, _)| async move {
        let answer = tokio::time::timeout(SEED_PATIENCE, search_of(address, by)).await;
        let answer = answer.unwrap_or_else(|_| Err("it did not report its seeds".to_owned()));
        (address.clone(), answer)
    });
    let all = futures_util::future::join_all(asked).await;
    all.into_iter().collect()
}

async fn search_of(address: &str, by: &Connector) -> Result<Search, String> {
    let channel = by.open(address).await.map_err(|e| e.to_string())?;
    let mut client = AdminClient::new(channel);
    let answer = client.describe_search(DescribeSearchRequest {}).await;
    match answer.map(tonic::Response::into_inner) {
        Ok(answer) if answer.under_way => Ok(Search::UnderWay(Party {
            disks: answer.disks.into_iter().collect(),
            address: answer.rpc_address,
        })),
        Ok(_) => Ok(Search::Over),
        Err(status) if status.code() == Code::Unimplemented => {
            let client = Client::connect(address, by)
                .await
                .map_err(|e| e.to_string())?;
            let answer = client.identify(IdentifyRequest { caller: None }, SEED_PATIENCE);
            let broker = answer.await.map_err(|e| e.to_string())?.broker;
            let start = broker.ok_or("its response has no broker identity")?.start;
            Ok(Search::Unsaid { start })
        }
        Err(status) => Err(status.message().to_owned()),
    }
}

/// Tells the cluster where this broker is now, and waits until that is applied here.
async fn register(
    cluster: &Arc<Cluster>,
    spec: &BrokerSpec,
    around: &Surroundings,
    way: Way,
) -> Result<i32, StartError> {
    let info = BrokerInfo {
        id: UNASSIGNED,
        replica: around.identity.disk(),
        start: spec.start,
        rack: spec.rack.clone(),
        listeners: spec.listeners.clone(),
        rpc: spec.rpc_addr.clone(),
        features: around.identity.build(),
    };
    let mut said = None;
    let index = if let Way::Joined { index, .. } = way {
        index
    } else {
        introduced(around).await;
        around.identity.registering();
        loop {
            match cluster
                .propose_indexed(&Command::registration(info.clone(), spec.witness))
                .await
            {
                Ok((Answer::Registered { .. }, index)) => break index,
                // Not final: the refusal may come from local metadata that is still being replayed.
                Ok((Answer::Refused(Refusal::AboveLevel(why)), _)) => say(
                    &mut said,
                    &format!(
                        "the feature level of witnesses, or a start without --witness ({why})"
                    ),
                ),
                Ok((Answer::Refused(why), _)) => return Err(StartError::Refused(why)),
                Ok((other, _)) => return Err(StartError::Answer(other)),
                Err(ProposeError::Stopped(why)) => return Err(ProposeError::Stopped(why).into()),
                Err(error) => say(
                    &mut said,
                    &format!("a majority of the metadata quorum ({error})"),
                ),
            }
            follow(cluster, around);
            sleep(ASK_EVERY).await;
        }
    };
    let mut view = cluster.watch();
    loop {
        follow(cluster, around);
        let state = view.borrow_and_update().clone();
        let ours = state.brokers.values().find(|b| b.replica == info.replica);
        if let Some(ours) = ours.filter(|b| state.applied >= index && b.start >= info.start) {
            return Ok(ours.id);
        }
        let changed = tokio::time::timeout(SAY_EVERY, view.changed()).await;
        if let Ok(Err(_)) = changed {
            return Err(ProposeError::Stopped("the metadata Raft group has stopped".into()).into());
        }
        if changed.is_err() {
            info!(
                applied = state.applied,
                index, "waiting for the metadata to be up to date"
            );
        }
    }
}

/// Waits until a peer is connected: if it knows this start of our disk, or a later one, it says so
/// then. If no peer is there, nobody can vote either.
async fn introduced(around: &Surroundings) {
    let mut standings = around.peers.standings();
    let met = standings.wait_for(|all| all.is_empty() || all.values().any(Standing::is_alive));
    // If the disk is an older copy, the registration itself is refused too.
    let _ = tokio::time::timeout(INTRODUCTION, met).await;
}

/// Keeps links to the brokers that the state names. Until it names any, the links from the card
/// stay.
pub(super) fn follow(cluster: &Cluster, around: &Surroundings) {
    let wanted = cluster.peer_addresses();
    if !wanted.is_empty() {
        around.peers.set(&wanted);
    }
}
