//! The handle on the cluster: read its state, ask for changes, wait until they are applied here.
//!
//! Every change is a command in the metadata group's log. An answer to a client is given when the
//! command is applied, and for a new topic when its partitions serve.

use super::balance::shared::BalanceState;
use super::leaders::flapping::FlapHistory;
use super::leaders::table::Leaders;
use super::load::report::LoadView;
use super::load::table::LoadTable;
use super::load::transport::GossipInbox;
use super::membership::identity::Identity;
use super::membership::lineage::{Lineage, Surpassed};
use super::membership::seen::Seen;
use super::membership::surroundings::Surroundings;
use super::metadata::command::{Answer, Command, PRODUCER_ID_BLOCK, Refusal, UNASSIGNED};
use super::metadata::level::FeatureLevel;
use super::metadata::machine::{Metadata, Outgrown, View, encode};
use super::metadata::state::ClusterState;
use super::replicas::vetting::Vetting;
use crate::config::live::Live;
use crate::partition::Registry;
use crate::peers::{Address, Client, Connector, Hearing, Peers, RpcError};
use crate::raft::{DiskId, Group, Proposal, ProposeError};
use bytes::Bytes;
use logd_proto::Uuid;
use logd_proto::rpc::v1::{ProposeRequest, ProposeResponse};
use logd_storage::Disk;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tracing::warn;

/// How long a start waits for the metadata group, and a proposal for its answer.
pub(super) const ANSWER_DEADLINE: Duration = Duration::from_secs(30);

/// A proposal that found no leader is made again after this.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// How long a command waits for the feature level that it needs, once all brokers understand it.
const RISE_PATIENCE: Duration = Duration::from_secs(5);

/// How long a producer id may take: less than any client waits for it.
const ID_PATIENCE: Duration = Duration::from_secs(5);

/// How often the metadata group's log is cut behind its snapshot.
const COMPACT_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot allocate a producer id: {0}")]
pub struct ProducerIdError(String);

pub struct Cluster {
    node_id: AtomicI32,
    cluster_id: String,
    me: DiskId,
    /// What this build understands.
    pub(super) build: FeatureLevel,
    pub(super) group: Group<Metadata>,
    view: View,
    pub(super) peers: Peers,
    leaders: Arc<Leaders>,
    load: Arc<LoadTable>,
    pub(super) gossip_inbox: Arc<GossipInbox>,
    pub(super) vetting: Arc<Vetting>,
    identity: Arc<Identity>,
    pub(super) registry: Arc<Registry>,
    pub(super) storage: Disk,
    pub(super) data_dir: PathBuf,
    pub(super) settings: Live,
    /// Next id and end of the block this broker was given.
    producer_ids: Mutex<std::ops::Range<i64>>,
    /// Serialises those who find the block empty: one of them asks for the next.
    refill: Arc<tokio::sync::Mutex<()>>,
    /// A peer has said that this broker was decommissioned.
    pub(super) dismissed: watch::Sender<bool>,
    /// Wakes the scan for leaderless partitions.
    pub(super) leaderless_reported: Notify,
    pub(super) balance: BalanceState,
    pub(super) flapping: Mutex<FlapHistory>,
    /// Certificates of other brokers.
    pub(super) seen: Seen,
    /// Counts the reconciler's rounds.
    pub(super) reconciled: watch::Receiver<u64>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster")
            .field("id", &self.cluster_id)
            .field("node", &self.node_id())
            .finish()
    }
}

impl Cluster {
    /// What operators allow; 0 if they set nothing.
    pub fn feature_level_max(&self) -> u32 {
        self.settings.now().config.node.feature_level_max
    }

    /// How far the feature level may rise: as far as this build understands it, and its operators allow.
    pub(super) fn may_rise_to(&self) -> FeatureLevel {
        match self.feature_level_max() {
            0 => self.build,
            held => self.build.min(FeatureLevel::new(held)),
        }
    }

    pub(super) fn new(
        cluster_id: String,
        group: Group<Metadata>,
        view: View,
        around: &Surroundings,
    ) -> Self {
        Self {
            node_id: AtomicI32::new(UNASSIGNED),
            cluster_id,
            me: around.identity.disk(),
            build: around.identity.build(),
            group,
            view,
            peers: around.peers.clone(),
            leaders: around.leaders.clone(),
            load: Arc::default(),
            gossip_inbox: Arc::default(),
            vetting: around.vetting.clone(),
            identity: around.identity.clone(),
            registry: around.registry.clone(),
            storage: around.disk.clone(),
            data_dir: around.data_dir.clone(),
            settings: around.settings.clone(),
            producer_ids: Mutex::new(0..0),
            refill: Arc::default(),
            dismissed: watch::channel(false).0,
            leaderless_reported: Notify::new(),
            balance: BalanceState::default(),
            flapping: Mutex::default(),
            seen: Seen::default(),
            reconciled: around.reconciled.clone(),
        }
    }

    /// How other brokers are reached.
    pub fn connector(&self) -> &Connector {
        self.peers.connector()
    }

    /// Where this broker's metadata comes from.
    pub fn lineage(&self) -> Lineage {
        self.identity.lineage()
    }

    /// Resolves when another broker has metadata of a later generation: this broker's is out of
    /// date.
    pub async fn surpassed(&self) -> Surpassed {
        self.identity.surpassed().await
    }

    /// How many partitions and replicas a topic gets if its creator does not say.
    pub(super) fn defaults(&self) -> (i32, i16) {
        let now = self.settings.now();
        let topics = &now.config.topics;
        (topics.default_partitions, topics.default_replication_factor)
    }

    /// Notes the number that this broker was registered with.
    pub(super) fn settle(&self, node_id: i32) {
        self.node_id.store(node_id, Ordering::Release);
    }

    pub fn node_id(&self) -> i32 {
        self.node_id.load(Ordering::Acquire)
    }

    /// The disk that votes for this broker.
    pub fn disk(&self) -> DiskId {
        self.me
    }

    pub fn leaders(&self) -> &Arc<Leaders> {
        &self.leaders
    }

    /// The last known load of every registered broker. It needs no metadata quorum.
    pub fn loads(&self) -> LoadView {
        self.load.view(&self.view())
    }

    /// Where load is recorded.
    pub fn load_table(&self) -> &Arc<LoadTable> {
        &self.load
    }

    /// Which brokers were heard a moment ago, and which of them have heard this one.
    pub fn hearing(&self) -> &Hearing {
        self.peers.hearing()
    }

    /// The addresses of the other brokers, from the state.
    pub(super) fn peer_addresses(&self) -> BTreeMap<DiskId, Address> {
        let view = self.view();
        let others = view.brokers.values().filter(|b| b.replica != self.me);
        others
            .filter(|b| !b.rpc.is_empty())
            .map(|b| {
                let (node_id, rpc) = (b.id, b.rpc.clone());
                (b.replica, Address { node_id, rpc })
            })
            .collect()
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The current state.
    pub fn view(&self) -> Arc<ClusterState> {
        self.view.borrow().clone()
    }

    /// The state, to wait for changes.
    pub fn watch(&self) -> View {
        self.view.clone()
    }

    /// Puts a command in the metadata log, whoever leads it, and waits until it is applied here.
    ///
    /// # Errors
    /// If no leader takes it in time, or its fate is unknown.
    pub async fn propose(&self, command: Command) -> Result<Answer, ProposeError> {
        let (answer, index) = self.propose_indexed(&command).await?;
        let mut view = self.view.clone();
        let here = view.wait_for(|state| state.applied >= index);
        match tokio::time::timeout(ANSWER_DEADLINE, here).await {
            Ok(_) => Ok(answer),
            // It is committed, but not applied here yet: this broker still shows the older state.
            Err(_) => Err(ProposeError::Unknown),
        }
    }

    /// As [`Cluster::propose`], with the entry's index and without waiting for it here.
    pub(super) async fn propose_indexed(
        &self,
        command: &Command,
    ) -> Result<(Answer, u64), ProposeError> {
        let mut roles = self.group.role_changes();
        let tries = async {
            loop {
                roles.mark_unchanged();
                match self.propose_once(command).await {
                    Err(ProposeError::NotLeader { .. } | ProposeError::LeaseExpired) => {}
                    answer => return answer,
                }
                // There may be an election under way.
                let _ = tokio::time::timeout(TRY_AGAIN, roles.changed()).await;
            }
        };
        tokio::time::timeout(ANSWER_DEADLINE, tries)
            .await
            .unwrap_or(Err(ProposeError::NotLeader { leader: None }))
    }

    async fn propose_once(&self, command: &Command) -> Result<(Answer, u64), ProposeError> {
        let role = self.group.role();
        let leader = role.leader.filter(|l| *l != self.me);
        let stopped = |e: serde_json::Error| ProposeError::Stopped(e.to_string());
        let Some(leader) = leader else {
            return self
                .ask_here(command, encode(command).map_err(stopped)?)
                .await;
        };
        let state = self.view();
        if let Some(why) = state.unreadable_at(leader, command) {
            return Ok((Answer::Refused(Refusal::AboveLevel(why)), state.applied));
        }
        let not_leader = ProposeError::NotLeader {
            leader: Some(leader),
        };
        let registered = self.peer_addresses().remove(&leader);
        let address = self.peers.resolve(leader, registered);
        let address = address.ok_or(not_leader.clone())?;
        let Ok(client) = Client::connect(&address, self.peers.connector()).await else {
            return Err(not_leader);
        };
        let command = encode(command).map_err(stopped)?;
        let lineage = self.lineage().said();
        let request = ProposeRequest { command, lineage };
        match client.propose(request, ANSWER_DEADLINE).await {
            Ok(response) if response.failed.is_empty() => {
                let answer = serde_json::from_slice(&response.answer).map_err(stopped)?;
                Ok((answer, response.index))
            }
            Ok(response) if response.retriable => Err(not_leader),
            Err(
                RpcError::Unreachable { .. } | RpcError::NobodyThere { .. } | RpcError::Address(_),
            ) => Err(not_leader),
            Ok(_)
            | Err(
                RpcError::TimedOut { .. } | RpcError::Refused { .. } | RpcError::OfNoCluster { .. },
            ) => Err(ProposeError::Unknown),
        }
    }

    /// Proposes a command to our own replica if every broker understands it. Otherwise it is
    /// refused and not written.
    async fn ask_here(
        &self,
        command: &Command,
        payload: Bytes,
    ) -> Result<(Answer, u64), ProposeError> {
        self.level_rises_for(command).await;
        // Read the role first: once it says that we lead, the state is as new as the log.
        let role = self.group.role();
        let state = self.view();
        match state.admits(command) {
            Ok(()) => put(&self.group, payload).await,
            Err(why) if role.serving => {
                Ok((Answer::Refused(Refusal::AboveLevel(why)), state.applied))
            }
            Err(_) => Err(ProposeError::NotLeader {
                leader: role.leader,
            }),
        }
    }

    /// Waits while the level is about to rise to what a command needs, for example when the last
    /// broker was just upgraded. The client need not be refused for that.
    async fn level_rises_for(&self, command: &Command) {
        let rises = |state: &Arc<ClusterState>| {
            let above = state.admits(command).err();
            above.is_some_and(|why| why.older.is_empty())
        };
        let mut view = self.view.clone();
        // If the level does not rise, the command is refused with the reason.
        drop(tokio::time::timeout(RISE_PATIENCE, view.wait_for(|state| !rises(state))).await);
    }

    /// A proposal that another broker passes on: only the leader takes it. `by`: the names in its certificate, if it has
    /// to speak for itself.
    pub(super) async fn propose_for_peer(
        &self,
        payload: Bytes,
        by: Option<&[String]>,
    ) -> ProposeResponse {
        let failed = |why: String, retriable: bool| ProposeResponse {
            failed: why,
            retriable,
            ..ProposeResponse::default()
        };
        let command: Command = match serde_json::from_slice(&payload) {
            Ok(command) => command,
            Err(e) => return failed(format!("the command does not decode: {e}"), false),
        };
        if let (Command::RegisterBroker(info) | Command::RegisterWitness(info), Some(names)) =
            (&command, by)
            && let Err(why) = self.view().vouch(names, info.replica, Some(&info.rpc))
        {
            return failed(why.to_string(), false);
        }
        // The payload is written as it came: it may have fields of a newer build that this one does
        // not read.
        match self.ask_here(&command, payload).await {
            Ok((answer, index)) => match serde_json::to_vec(&answer) {
                Ok(answer) => ProposeResponse {
                    answer: answer.into(),
                    index,
                    ..ProposeResponse::default()
                },
                Err(e) => failed(e.to_string(), false),
            },
            Err(error) => {
                let retriable = matches!(
                    error,
                    ProposeError::NotLeader { .. } | ProposeError::LeaseExpired
                );
                failed(error.to_string(), retriable)
            }
        }
    }

    /// Returns when each of these partitions has a leader that serves, whichever broker that is.
    pub(super) async fn partitions_serve(&self, topic: &Uuid, indexes: std::ops::Range<i32>) {
        let mut rounds = self.reconciled.clone();
        let mut leaders = self.leaders.watch();
        for index in indexes {
            // The leader may be any broker, as it tells all of them.
            loop {
                rounds.mark_unchanged();
                leaders.mark_unchanged();
                if self.serves(topic, index) {
                    break;
                }
                let gone = tokio::select! {
                    changed = rounds.changed() => changed.is_err(),
                    changed = leaders.changed() => changed.is_err(),
                };
                if gone {
                    return;
                }
            }
        }
    }

    pub(super) fn serves(&self, topic: &Uuid, index: i32) -> bool {
        let here = self.registry.get(topic, index);
        here.is_some_and(|p| p.leadership().serving) || self.leaders.get(topic, index).is_some()
    }

    /// A producer id nobody else was given. Those who wait for one do so together: whoever asks has a deadline of its own, and
    /// asks again.
    ///
    /// # Errors
    /// If the metadata group does not answer.
    pub async fn next_producer_id(self: &Arc<Self>) -> Result<i64, ProducerIdError> {
        let given = tokio::time::timeout(ID_PATIENCE, self.take_producer_id()).await;
        given.unwrap_or_else(|_| Err(ProducerIdError("there is no active controller".into())))
    }

    async fn take_producer_id(self: &Arc<Self>) -> Result<i64, ProducerIdError> {
        loop {
            if let Some(id) = self.producer_ids.lock().next() {
                return Ok(id);
            }
            let one = self.refill.clone().lock_owned().await;
            if !self.producer_ids.lock().is_empty() {
                continue;
            }
            // On a task of its own: an answer that comes too late for whoever asked has ids for the next ones.
            let us = self.clone();
            let refilled = tokio::spawn(async move {
                let _one = one;
                us.refill_producer_ids().await
            });
            refilled
                .await
                .map_err(|e| ProducerIdError(e.to_string()))??;
        }
    }

    async fn refill_producer_ids(&self) -> Result<(), ProducerIdError> {
        let command = Command::AllocateProducerIds {
            node: self.node_id(),
        };
        let answer = self.propose(command).await;
        match answer.map_err(|e| ProducerIdError(e.to_string()))? {
            Answer::ProducerIds { first } => {
                *self.producer_ids.lock() = first..first + PRODUCER_ID_BLOCK;
                Ok(())
            }
            other => Err(ProducerIdError(format!("unexpected answer {other:?}"))),
        }
    }

    /// Moves the metadata snapshot forward when enough commands lie behind it.
    ///
    /// # Errors
    /// If the group has stopped.
    pub async fn compact(&self) -> Result<(), ProposeError> {
        self.group.compact().await
    }

    /// Keeps the metadata group's log short until it is dropped.
    pub async fn keep_compact(self: Arc<Self>) {
        loop {
            tokio::time::sleep(COMPACT_EVERY).await;
            if let Err(error) = self.compact().await {
                warn!(%error, "the metadata log was not compacted; trying again later");
            }
        }
    }

    /// Resolves when the cluster is at a feature level that this build does not understand.
    pub async fn outgrown(&self) -> Outgrown {
        let (mut view, build) = (self.view.clone(), self.build);
        match view.wait_for(|state| state.features > build).await {
            Ok(state) => Outgrown {
                build,
                level: state.features,
            },
            Err(_) => std::future::pending().await,
        }
    }

    /// Why the metadata group stopped for good, if it did.
    pub fn failure(&self) -> Option<String> {
        self.group.failure()
    }

    /// Stops sending heartbeats, so that peers need not wait for this process to end before they fail over.
    pub fn disconnect(&self) {
        self.peers.set(&BTreeMap::new());
    }

    pub async fn close(&self) {
        self.group.close().await;
    }
}

/// Proposes to our own replica of the group; the answer comes with the entry's index.
pub(super) async fn ask(
    group: &Group<Metadata>,
    command: &Command,
) -> Result<(Answer, u64), ProposeError> {
    let payload = encode(command).map_err(|e| ProposeError::Stopped(e.to_string()))?;
    put(group, payload).await
}

async fn put(group: &Group<Metadata>, payload: Bytes) -> Result<(Answer, u64), ProposeError> {
    let pending = group.propose(Proposal::data(payload, 1, -1)).await?;
    let outcome = tokio::time::timeout(ANSWER_DEADLINE, pending)
        .await
        .map_err(|_| ProposeError::Unknown)??;
    let answer = serde_json::from_slice(&outcome.answer);
    let answer = answer.map_err(|e| ProposeError::Stopped(e.to_string()))?;
    Ok((answer, outcome.index))
}

/// Kafka prints ids as base64 with the URL alphabet, unpadded.
pub(crate) fn base64_url(bytes: &[u8; 16]) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let bits = u128::from_be_bytes(*bytes);
    // 22 digits of 6 bits are 132 bits: the last digit holds two bits of data and four of padding.
    (0..22)
        .map(|digit| {
            let shift = 122 - 6 * digit;
            let value = if shift >= 0 {
                bits >> shift
            } else {
                bits << -shift
            };
            char::from(ALPHABET[(value & 63) as usize])
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::machine::METADATA_TOPIC;

    #[test]
    fn ids_print_as_kafka_prints_them() {
        assert_eq!(base64_url(&METADATA_TOPIC), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(base64_url(&[255; 16]), "_____________________w");
    }
}
