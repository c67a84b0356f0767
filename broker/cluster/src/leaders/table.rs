//! Every partition's leader as this broker knows it, and the publication of its own claims.
//!
//! Of two claims, the later generation wins, and within a generation the higher term. Each peer is sent changes
//! as they occur, and all claims when it reconnects.

use crate::metadata::diff::differences;
use crate::metadata::state::ClusterState;
use crate::metadata::topic::TopicMap;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use logd_base::watch;
use logd_proto::Uuid;
use logd_proto::collect::CollectBTree;
use logd_proto::rpc::peer as rpc;
use logd_proto::rpc::peer::envelope::Body;
use logd_replication::peers::{PeerStates, Peers};
use logd_replication::raft::DiskId;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The most claims in one message, which then has some hundred kilobytes.
const CLAIMS_PER_REQUEST_MAX: usize = 4_096;

/// How long a peer may take to accept claims. After that, it is sent all claims again.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);

/// A message that a peer did not accept is sent again after this.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// How long the claims of a topic wait for its metadata.
const UNKNOWN_TOPIC_RETENTION: Duration = Duration::from_secs(3_600);

type Key = (Uuid, i32);

/// A leader's announcement that it leads a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// How often the partition was recovered by force.
    pub generation: u32,
    pub term: u64,
    pub node: i32,
    /// The disks that vote in the group, and those of them that are in sync.
    pub voters: Vec<DiskId>,
    pub in_sync: Vec<DiskId>,
    /// Learners: disks that receive the log and do not vote.
    pub learners: Vec<DiskId>,
    /// One more than the index of the committed membership entry, or 0 during a membership change.
    pub membership_version: u64,
}

impl Claim {
    /// Orders claims. The remains of a group that was recovered by force come first, however high their terms are, and so lose.
    fn epoch(&self) -> (u32, u64) {
        (self.generation, self.term)
    }

    /// Whether a majority of the voters are alive. Otherwise the group has no leader, whatever the last claim
    /// says. An unregistered disk does not count.
    pub fn has_live_majority(&self, view: &ClusterState, live: impl Fn(i32) -> bool) -> bool {
        let voting = |disk: &&DiskId| view.node_of(**disk).is_some_and(&live);
        self.voters.iter().filter(voting).count() * 2 > self.voters.len()
    }

    /// Whether a two-replica failover has ended this leadership.
    pub fn is_superseded(&self, view: &ClusterState, topic: &Uuid, index: i32) -> bool {
        view.failovers.supersedes(topic, index, self.epoch())
    }

    /// Whether this leadership has not ended, and its leader and a majority of the voters are alive.
    pub fn is_live(
        &self,
        view: &ClusterState,
        topic: &Uuid,
        index: i32,
        is_alive: impl Fn(i32) -> bool,
    ) -> bool {
        !self.is_superseded(view, topic, index)
            && is_alive(self.node)
            && self.has_live_majority(view, is_alive)
    }

    /// Whether the replicas on all of these brokers are in sync.
    pub fn is_in_sync_on(&self, view: &ClusterState, nodes: &[i32]) -> bool {
        nodes.iter().all(|node| {
            let disk = view.brokers.get(node).map(|b| b.replica);
            disk.is_some_and(|d| self.in_sync.contains(&d))
        })
    }
}

/// The change number before the first change. It is not 0, which means that a peer has been sent nothing yet.
const NO_CHANGE: u64 = 1;

#[derive(Debug)]
struct ClaimMap {
    /// By topic and partition.
    claims: HashMap<Uuid, BTreeMap<i32, Arc<Claim>>>,
    /// The topics of the last metadata.
    topics: TopicMap,
    /// The other topics that have claims, and when a change of the metadata first found them.
    unknown_since: HashMap<Uuid, Option<Instant>>,
    /// Own claims that have changed, with the number of the change.
    changes: BTreeMap<u64, Key>,
    last_change: u64,
}

impl Default for ClaimMap {
    fn default() -> Self {
        Self {
            claims: HashMap::new(),
            topics: TopicMap::new(),
            unknown_since: HashMap::new(),
            changes: BTreeMap::new(),
            last_change: NO_CHANGE,
        }
    }
}

impl ClaimMap {
    fn get(&self, (topic, index): &Key) -> Option<&Arc<Claim>> {
        self.claims.get(topic)?.get(index)
    }

    fn insert(&mut self, (topic, index): Key, claim: Claim) {
        if !self.topics.contains_key(&topic) {
            self.unknown_since.entry(topic).or_default();
        }
        self.claims
            .entry(topic)
            .or_default()
            .insert(index, Arc::new(claim));
    }

    fn iter(&self) -> impl Iterator<Item = (Key, &Arc<Claim>)> {
        let topics = self.claims.iter();
        topics.flat_map(|(topic, claims)| {
            claims
                .iter()
                .map(|(index, claim)| ((*topic, *index), claim))
        })
    }
}

/// The table. Each claim has one writer: the leader itself, or the messages that it sends.
#[derive(Debug)]
pub struct LeaderTable {
    table: RwLock<ClaimMap>,
    changed: watch::Sender<u64>,
    /// Wakes the tasks that wait for any broker's claim.
    updated: watch::Sender<()>,
}

impl Default for LeaderTable {
    fn default() -> Self {
        Self {
            table: RwLock::default(),
            changed: watch::channel(0).0,
            updated: watch::channel(()).0,
        }
    }
}

impl LeaderTable {
    pub fn get(&self, topic: &Uuid, index: i32) -> Option<Claim> {
        self.get_shared(topic, index).map(Arc::unwrap_or_clone)
    }

    /// As [`Self::get`], without copying the claim.
    pub fn get_shared(&self, topic: &Uuid, index: i32) -> Option<Arc<Claim>> {
        self.table.read().get(&(*topic, index)).cloned()
    }

    /// The claims of a topic's first `count` partitions, by index.
    pub fn of_topic(&self, topic: &Uuid, count: usize) -> Vec<Option<Arc<Claim>>> {
        let (table, mut claims) = (self.table.read(), vec![None; count]);
        for (index, claim) in table.claims.get(topic).into_iter().flatten() {
            if let Some(slot) = usize::try_from(*index)
                .ok()
                .and_then(|at| claims.get_mut(at))
            {
                *slot = Some(claim.clone());
            }
        }
        claims
    }

    /// Whether each of a topic's first `count` partitions has had a leader.
    pub fn has_all_claims(&self, topic: &Uuid, count: usize) -> bool {
        let table = self.table.read();
        table.claims.get(topic).map_or(0, BTreeMap::len) >= count
    }

    /// Disks that are learners or out of sync in some partition. Only claims that are `is_live` count.
    pub fn catching_up(&self, is_live: impl Fn(&Uuid, i32) -> bool) -> BTreeSet<DiskId> {
        let table = self.table.read();
        let current = table
            .iter()
            .filter(|((topic, _), _)| table.topics.contains_key(topic));
        let replicas = current.flat_map(|(key, claim)| {
            let members = claim.voters.iter().chain(&claim.learners);
            members
                .filter(|disk| !claim.in_sync.contains(disk))
                .map(move |disk| (key, *disk))
        });
        let replicas: Vec<_> = replicas.collect();
        drop(table);
        let live = replicas
            .into_iter()
            .filter(|((topic, index), _)| is_live(topic, *index));
        live.map(|(_, disk)| disk).collect_btree()
    }

    /// Signals whenever a claim is recorded.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.updated.subscribe()
    }

    /// Records this broker's own claim.
    pub fn claim(&self, topic: Uuid, index: i32, claim: Claim) {
        let number = {
            let mut table = self.table.write();
            let known = table.get(&(topic, index));
            if known.is_some_and(|k| k.epoch() > claim.epoch() || **k == claim) {
                return;
            }
            table.insert((topic, index), claim);
            table.last_change += 1;
            let number = table.last_change;
            table.changes.insert(number, (topic, index));
            number
        };
        self.changed.send_replace(number);
        self.updated.send_replace(());
    }

    /// Records the claims that another broker announces.
    pub fn record(&self, leaders: rpc::Leaders) {
        self.merge(leaders, |known, claim| known.epoch() <= claim.epoch());
    }

    /// Records claims that a third broker passes on. Within one term they may be older than the known ones.
    pub fn record_relayed(&self, leaders: rpc::Leaders) {
        self.merge(leaders, |known, claim| known.epoch() < claim.epoch());
    }

    /// All known claims of a broker.
    pub fn claims_of(&self, node: i32) -> rpc::Leaders {
        let (leaders, _) = self.claims_since(node, 0);
        rpc::Leaders { leaders }
    }

    fn merge(&self, leaders: rpc::Leaders, replaces: impl Fn(&Claim, &Claim) -> bool) {
        {
            let mut table = self.table.write();
            for leader in leaders.leaders {
                let Ok(id) = <[u8; 16]>::try_from(&leader.topic_id[..]) else {
                    continue;
                };
                let key = (Uuid::from_bytes(id), leader.partition as i32);
                let claim = Claim {
                    generation: leader.generation,
                    term: leader.term,
                    node: leader.node_id,
                    voters: leader.voters,
                    in_sync: leader.in_sync,
                    learners: leader.learners,
                    membership_version: leader.settled_at,
                };
                let known = table.get(&key);
                if known.is_none_or(|known| replaces(known, &claim)) {
                    table.insert(key, claim);
                }
            }
        }
        self.updated.send_replace(());
    }

    /// Forgets the claims of deleted topics. `topics` are those of this broker's metadata.
    ///
    /// A claim can arrive before the metadata of its topic, and is not sent again. So the claims of
    /// a topic that the metadata has never had are kept for a while.
    pub fn retain_topics(&self, topics: &TopicMap, now: Instant) {
        let table = &mut *self.table.write();
        let previous = std::mem::replace(&mut table.topics, topics.clone());
        for (id, _, topic) in differences(&previous, topics) {
            table.unknown_since.remove(&id);
            if topic.is_none() {
                table.claims.remove(&id);
            }
        }
        table.unknown_since.retain(|id, since| {
            let is_recent = now.duration_since(*since.get_or_insert(now)) < UNKNOWN_TOPIC_RETENTION;
            if !is_recent {
                table.claims.remove(id);
            }
            is_recent
        });
    }

    /// The claims of broker `me` that changed after `since`, and the number of the last change.
    fn claims_since(&self, me: i32, since: u64) -> (Vec<rpc::Leader>, u64) {
        let table = self.table.read();
        let keys: BTreeSet<Key> = if since == 0 {
            table.iter().map(|(key, _)| key).collect()
        } else {
            table
                .changes
                .range(since + 1..)
                .map(|(_, key)| *key)
                .collect()
        };
        let ours = keys.into_iter().filter_map(|key| {
            let claim = table.get(&key).filter(|c| c.node == me)?;
            Some(rpc::Leader {
                topic_id: Bytes::copy_from_slice(key.0.as_bytes()),
                partition: key.1 as u32,
                generation: claim.generation,
                term: claim.term,
                node_id: claim.node,
                voters: claim.voters.clone(),
                in_sync: claim.in_sync.clone(),
                learners: claim.learners.clone(),
                settled_at: claim.membership_version,
            })
        });
        (ours.collect(), table.last_change)
    }

    fn last_change(&self) -> u64 {
        self.table.read().last_change
    }

    /// Drops the record of changes that every peer has.
    fn forget_changes(&self, upto: u64) {
        let mut table = self.table.write();
        let upto = upto.min(table.last_change);
        table.changes = table.changes.split_off(&(upto + 1));
    }
}

/// How far a peer has received this broker's claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// It has everything up to this change, or is being sent it.
    Upto(u64),
    /// It did not accept a message, and is sent all claims at `retry_at`.
    Failed { retry_at: Instant },
}

/// What this broker has sent to each peer, and over which connection. Each peer is sent one message at
/// a time, and no peer waits for another.
#[derive(Debug, Default)]
struct ClaimDeliveries {
    sent: BTreeMap<DiskId, (u64, Delivery)>,
    busy: BTreeSet<DiskId>,
}

impl ClaimDeliveries {
    /// The peers that are due a message, with their connections and the last change that each has. A peer that has
    /// reconnected starts from nothing.
    fn due(
        &mut self,
        peer_states: &PeerStates,
        last: u64,
        now: Instant,
    ) -> Vec<(DiskId, u64, u64)> {
        let alive = peer_states
            .iter()
            .filter_map(|(disk, s)| Some((*disk, s.connection()?)));
        let alive: BTreeMap<DiskId, u64> = alive.collect_btree();
        self.sent
            .retain(|disk, (connection, _)| alive.get(disk) == Some(connection));
        let free = alive.into_iter().filter(|(d, _)| !self.busy.contains(d));
        let due = free.filter_map(|(disk, connection)| {
            let since = match self.sent.get(&disk).map(|(_, sent)| *sent) {
                Some(Delivery::Upto(change)) => Some(change).filter(|c| *c < last),
                Some(Delivery::Failed { retry_at }) => (retry_at <= now).then_some(0),
                None => Some(0),
            };
            Some((disk, connection, since?))
        });
        due.collect()
    }

    fn begin(&mut self, disk: DiskId, connection: u64, change: u64) {
        self.busy.insert(disk);
        self.sent.insert(disk, (connection, Delivery::Upto(change)));
    }

    fn end(&mut self, disk: DiskId, accepted: bool, now: Instant) {
        self.busy.remove(&disk);
        if let Some((_, sent)) = self.sent.get_mut(&disk).filter(|_| !accepted) {
            *sent = Delivery::Failed {
                retry_at: now + RETRY_BACKOFF,
            };
        }
    }

    /// The last change that has been sent to all peers that receive incremental changes.
    fn oldest_sent(&self) -> Option<u64> {
        let changes = self.sent.values().filter_map(|(_, sent)| match sent {
            Delivery::Upto(change) => Some(*change),
            Delivery::Failed { .. } => None,
        });
        changes.min()
    }

    /// The time of the next retry for a peer that did not accept a message.
    fn retry_at(&self) -> Option<Instant> {
        let retries = self.sent.values().filter_map(|(_, sent)| match sent {
            Delivery::Failed { retry_at } => Some(*retry_at),
            Delivery::Upto(_) => None,
        });
        retries.min()
    }
}

/// Publishes this broker's claims to every peer, until the peers are closed.
pub async fn publish_claims(leaders: Arc<LeaderTable>, me: i32, peers: Peers) {
    let send = |disk, body| {
        let peers = peers.clone();
        async move { peers.request(disk, body, PUBLISH_TIMEOUT).await.is_ok() }
    };
    publish_with(&leaders, me, peers.detector().subscribe(), send).await;
}

/// `send` sends a message to a peer, and returns whether it was accepted.
async fn publish_with<F: Future<Output = bool>>(
    leaders: &LeaderTable,
    me: i32,
    mut peer_states: watch::Receiver<PeerStates>,
    send: impl Fn(DiskId, Body) -> F,
) {
    let mut changed = leaders.changed.subscribe();
    let (mut deliveries, mut sending) = (ClaimDeliveries::default(), FuturesUnordered::new());
    loop {
        let live = peer_states.borrow_and_update().clone();
        changed.borrow_and_update();
        let last = leaders.last_change();
        for (disk, connection, since) in deliveries.due(&live, last, Instant::now()) {
            let (claims, change) = leaders.claims_since(me, since);
            deliveries.begin(disk, connection, change);
            let send = &send;
            sending.push(async move {
                for part in claims.chunks(CLAIMS_PER_REQUEST_MAX) {
                    let leaders = part.to_vec();
                    if !send(disk, Body::Leaders(rpc::Leaders { leaders })).await {
                        return (disk, false);
                    }
                }
                (disk, true)
            });
        }
        // A disconnected peer is sent all claims when it reconnects.
        leaders.forget_changes(deliveries.oldest_sent().unwrap_or(u64::MAX - 1));
        let retry_at = deliveries.retry_at();
        tokio::select! {
            biased;
            Some((disk, accepted)) = sending.next() => deliveries.end(disk, accepted, Instant::now()),
            gone = peer_states.changed() => if gone.is_err() { return },
            gone = changed.changed() => if gone.is_err() { return },
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::{Command, TopicRecord};
    use logd_replication::peers::PeerState;

    fn claim(term: u64, node: i32) -> Claim {
        Claim {
            generation: 0,
            term,
            node,
            voters: vec![1, 2, 3],
            in_sync: vec![1, 2, 3],
            learners: vec![],
            membership_version: 1,
        }
    }

    fn topic() -> Uuid {
        Uuid::from_bytes([7; 16])
    }

    fn announcement(term: u64, node: i32) -> rpc::Leaders {
        rpc::Leaders {
            leaders: vec![rpc::Leader {
                topic_id: Bytes::copy_from_slice(topic().as_bytes()),
                partition: 0,
                term,
                node_id: node,
                ..rpc::Leader::default()
            }],
        }
    }

    #[test]
    fn the_higher_term_wins_in_any_order() {
        let leaders = LeaderTable::default();
        leaders.record(announcement(5, 2));
        leaders.record(announcement(4, 3));
        leaders.claim(topic(), 0, claim(3, 1));
        assert_eq!(
            leaders.get(&topic(), 0).map(|c| (c.term, c.node)),
            Some((5, 2))
        );
        leaders.claim(topic(), 0, claim(6, 1));
        assert_eq!(leaders.get(&topic(), 0).map(|c| c.node), Some(1));
    }

    #[test]
    fn what_is_left_of_a_group_that_was_recovered_by_force_leads_nothing() {
        let leaders = LeaderTable::default();
        let recovered = Claim {
            generation: 1,
            ..claim(7, 1)
        };
        leaders.claim(topic(), 0, recovered);
        leaders.record(announcement(9_000, 2));
        assert_eq!(leaders.get(&topic(), 0).map(|c| c.node), Some(1));
    }

    #[test]
    fn a_peer_is_sent_all_claims_once_and_then_the_changes() {
        let leaders = LeaderTable::default();
        leaders.claim(topic(), 0, claim(1, 1));
        leaders.claim(topic(), 1, claim(1, 1));
        leaders.record(rpc::Leaders::default());
        let (claims, at) = leaders.claims_since(1, 0);
        assert_eq!(claims.len(), 2);
        leaders.claim(topic(), 1, claim(2, 1));
        let (claims, _) = leaders.claims_since(1, at);
        assert_eq!(
            claims
                .iter()
                .map(|l| (l.partition, l.term))
                .collect::<Vec<_>>(),
            [(1, 2)]
        );
    }

    /// One peer hangs, one refuses at first.
    #[tokio::test(start_paused = true)]
    async fn a_slow_peer_delays_no_other() {
        const SLOW: DiskId = 2;
        const REFUSING: DiskId = 3;
        const QUICK: DiskId = 4;
        let alive = PeerState::Alive {
            connection: 1,
            start: 1,
            features: 1,
            encrypted: false,
        };
        let all = [SLOW, REFUSING, QUICK].map(|disk| (disk, alive.clone()));
        let (_sender, peer_states) = watch::channel(PeerStates::from(all));
        let (updated, mut received) = tokio::sync::mpsc::unbounded_channel();
        let refused = std::sync::atomic::AtomicBool::new(false);
        let (updated, refused) = (&updated, &refused);
        let send = |disk: DiskId, body: Body| async move {
            let Body::Leaders(sent) = body else {
                return false;
            };
            if disk == SLOW {
                std::future::pending::<()>().await;
            }
            if disk == REFUSING && !refused.swap(true, std::sync::atomic::Ordering::Relaxed) {
                return false;
            }
            updated.send((disk, sent.leaders.len())).is_ok()
        };
        let leaders = LeaderTable::default();
        leaders.claim(topic(), 0, claim(1, 1));
        let sent = async {
            assert_eq!(received.recv().await, Some((QUICK, 1)));
            leaders.claim(topic(), 1, claim(1, 1));
            assert_eq!(received.recv().await, Some((QUICK, 1)), "only what is new");
            assert_eq!(received.recv().await, Some((REFUSING, 2)), "everything");
            leaders.claim(topic(), 2, claim(1, 1));
            let last = BTreeSet::from([received.recv().await, received.recv().await]);
            assert_eq!(
                last,
                BTreeSet::from([Some((REFUSING, 1)), Some((QUICK, 1))])
            );
        };
        tokio::select! {
            biased;
            () = publish_with(&leaders, 1, peer_states, send) => panic!("it ends with the peers"),
            () = sent => {}
        }
    }

    #[test]
    fn a_claim_waits_for_its_topics_metadata_and_goes_with_the_topic() {
        let (leaders, start) = (LeaderTable::default(), Instant::now());
        let mut state = ClusterState::default();
        let record = TopicRecord::new(topic(), "t".into(), vec![vec![1]]);
        state.apply(Command::CreateTopic(record));
        let (without, with) = (TopicMap::new(), state.topics);
        let is_kept = |topics, now| {
            leaders.retain_topics(topics, now);
            leaders.get(&topic(), 0).is_some()
        };
        leaders.record(announcement(5, 2));
        assert!(is_kept(&without, start) && is_kept(&without, start) && is_kept(&with, start));
        assert!(!is_kept(&without, start), "the topic is deleted");

        leaders.record(announcement(6, 2));
        assert!(
            is_kept(&without, start),
            "a late claim looks like an early one"
        );
        assert!(!is_kept(&without, start + UNKNOWN_TOPIC_RETENTION));
    }

    #[test]
    fn only_own_claims_are_published() {
        let leaders = LeaderTable::default();
        leaders.record(announcement(5, 2));
        assert!(leaders.claims_since(1, 0).0.is_empty());
    }
}
