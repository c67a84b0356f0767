//! This broker's access to the cluster metadata: read it, watch it, and propose commands.
//!
//! Every broker has a replica of the metadata's Raft group, so reads are local and return committed state.
//! Proposals are forwarded to the group's leader, the controller.

use super::command_error::CommandError;
use super::identity::BrokerIdentity;
use super::lineage::{Lineage, MetadataSuperseded};
use super::metadata::command::{
    BrokerInfo, Command, CommandResult, MoveRefusal, PRODUCER_ID_BLOCK, Refusal, RemoteCommand,
    UNASSIGNED,
};
use super::metadata::features::level_hold;
use super::metadata::level::{AboveLevel, FeatureLevel};
use super::metadata::machine::{Metadata, UnsupportedLevel, View, ViewPublisher, encode};
use super::metadata::state::ClusterState;
use super::takeover::refuse_takeover;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use logd_base::config::live::DynamicConfig;
use logd_proto::collect::CollectBTree;
use logd_proto::rpc::peer::{self as rpc, EchoRequest, ProposeRequest, ProposeResponse};
use logd_replication::peers::{PeerAddress, PeerClient, Peers};
use logd_replication::raft::{
    ApplyResult, CallError, DiskId, PendingProposal, Proposal, ProposeError, RaftGroup,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tracing::{debug, warn};

/// How long a start waits for the metadata group, and a proposal for its result.
pub(super) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A proposal that found no leader is made again after this.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// How long the controller may take to show that it is there, before a proposal is sent to it.
const ECHO_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a command waits for the feature level that it needs, once all brokers understand it.
const FEATURE_LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the metadata group's log is purged up to its snapshot.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(60);

/// How long the metadata group's leader may take to describe it.
pub(super) const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// The metadata group, as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumState {
    pub leader: i32,
    pub term: u64,
    pub committed: u64,
    pub members: Vec<MemberState>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberState {
    /// Absent for a disk that no broker has any more.
    pub node: Option<i32>,
    pub disk: DiskId,
    pub votes: bool,
    pub last_index: u64,
}

/// A committed registration, which this broker may not have applied yet.
pub(super) struct Registration {
    pub node_id: i32,
    pub index: u64,
}

pub struct MetadataClient {
    node_id: AtomicI32,
    cluster_id: String,
    disk: DiskId,
    pub(super) identity: Arc<BrokerIdentity>,
    pub(super) group: RaftGroup<Metadata>,
    view: View,
    pub(super) publisher: Weak<ViewPublisher>,
    #[cfg(debug_assertions)]
    views_taken: std::sync::atomic::AtomicU64,
    peers: Peers,
    settings: DynamicConfig,
    compaction_error: Mutex<Option<ProposeError>>,
    /// Shared by the changes of broker settings that may be in the log, but are not applied. One of them may hold the
    /// feature level, so the level's rise is decided and queued under the exclusive lock.
    settings_changes: Arc<RwLock<()>>,
}

impl MetadataClient {
    pub(super) fn new(
        cluster_id: String,
        identity: Arc<BrokerIdentity>,
        group: RaftGroup<Metadata>,
        view: View,
        publisher: Weak<ViewPublisher>,
        peers: Peers,
        settings: DynamicConfig,
    ) -> Self {
        Self {
            node_id: AtomicI32::new(UNASSIGNED),
            cluster_id,
            disk: identity.disk(),
            identity,
            group,
            view,
            publisher,
            #[cfg(debug_assertions)]
            views_taken: 0.into(),
            peers,
            settings,
            compaction_error: Mutex::default(),
            settings_changes: Arc::default(),
        }
    }

    /// The highest feature level that this build supports.
    pub(super) fn build(&self) -> FeatureLevel {
        self.identity.build()
    }

    /// Records the ID that the registration assigned.
    pub(super) fn set_node_id(&self, node_id: i32) {
        self.node_id.store(node_id, Ordering::Release);
    }

    pub fn node_id(&self) -> i32 {
        self.node_id.load(Ordering::Acquire)
    }

    /// The disk that votes for this broker.
    pub fn disk(&self) -> DiskId {
        self.disk
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The lineage of this broker's metadata.
    pub fn lineage(&self) -> Lineage {
        self.identity.lineage()
    }

    /// The current state.
    pub fn view(&self) -> Arc<ClusterState> {
        #[cfg(debug_assertions)]
        self.views_taken.fetch_add(1, Ordering::Relaxed);
        self.view.borrow().clone()
    }

    /// The number of calls of [`Self::view`], for tests. Optimized builds omit the counter, which all threads would share.
    #[cfg(debug_assertions)]
    pub fn views_taken(&self) -> u64 {
        self.views_taken.load(Ordering::Relaxed)
    }

    /// The state, to wait for changes.
    pub fn watch(&self) -> View {
        self.view.clone()
    }

    /// Waits until this broker has applied what the controller has, so that an administrative request is validated
    /// against the changes that other brokers have confirmed. If the controller does not respond, the state stays as it is.
    pub fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(leader) = self.group.role().leader.filter(|l| *l != self.disk)
                && let Some(quorum) = self.quorum_at(leader, QUORUM_TIMEOUT).await
                && !self
                    .group
                    .wait_applied(quorum.committed, QUORUM_TIMEOUT)
                    .await
            {
                debug!("validating a request against metadata that lags behind the controller's");
            }
        })
    }

    /// Waits until this broker has applied every change that was committed before the call (Raft's ReadIndex).
    ///
    /// # Errors
    /// If that cannot be confirmed now.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let quorum = self.quorum().await?;
            // An isolated controller may not know of its successor.
            let term_at = |disk| async move {
                match disk == self.disk {
                    true => Some(self.group.role().term),
                    false => Some(self.quorum_at(disk, QUORUM_TIMEOUT).await?.term),
                }
            };
            let mut terms = FuturesUnordered::new();
            for voter in quorum.members.iter().filter(|member| member.votes) {
                terms.push(term_at(voter.disk));
            }
            let mut missing = terms.len() / 2 + 1;
            while missing > 0 {
                let term = terms.next().await;
                let term = term.ok_or("no majority confirms the controller")?;
                missing -= usize::from(term == Some(quorum.term));
            }
            let applying = self.group.wait_applied(quorum.committed, QUORUM_TIMEOUT);
            match applying.await {
                true => Ok(()),
                false => Err("this broker's metadata lags behind the controller's".into()),
            }
        })
    }

    /// The addresses of the other brokers, from the state.
    pub(super) fn peer_addresses(&self) -> BTreeMap<DiskId, PeerAddress> {
        let view = self.view();
        let others = view.brokers.values().filter(|b| b.replica != self.disk);
        others
            .filter(|b| !b.rpc.is_empty())
            .map(|b| {
                let (node_id, rpc) = (b.id, b.rpc.clone());
                (b.replica, PeerAddress { node_id, rpc })
            })
            .collect_btree()
    }

    /// Puts a command in the metadata log, whoever leads it, and waits until it is applied here.
    ///
    /// # Errors
    /// If the command is refused, no leader takes it in time, or its outcome is unknown.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), CommandError>> {
        Box::pin(async move { without_output(self.propose_and_apply(&command).await?) })
    }

    /// As [`Self::propose`], for a command that sets target replicas. Each partition has its own result.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub fn propose_moves(
        &self,
        command: Command,
    ) -> BoxFuture<'_, Result<Vec<Result<(), MoveRefusal>>, CommandError>> {
        Box::pin(async move {
            match self.propose_and_apply(&command).await? {
                CommandResult::Moves { refused } => Ok(refused
                    .into_iter()
                    .map(|why| why.map_or(Ok(()), Err))
                    .collect()),
                other => Err(error_of(other)),
            }
        })
    }

    /// As [`Self::propose_moves`], for a task that plans a refused move again in its next round.
    pub(super) async fn propose_planned_moves(&self, command: Command) -> Result<(), CommandError> {
        let results = self.propose_moves(command).await?;
        for why in results.into_iter().filter_map(Result::err) {
            debug!(%why, "a move was refused, and will be planned again");
        }
        Ok(())
    }

    /// Reserves a block of producer IDs for this broker.
    pub(super) async fn allocate_producer_ids(&self) -> Result<Range<i64>, CommandError> {
        let node = self.node_id();
        match self
            .propose_and_apply(&Command::AllocateProducerIds { node })
            .await?
        {
            CommandResult::ProducerIds { first } => Ok(first..first + PRODUCER_ID_BLOCK),
            other => Err(error_of(other)),
        }
    }

    /// Registers this broker or another one. It is idempotent.
    pub(super) async fn register(
        &self,
        broker: BrokerInfo,
        is_witness: bool,
    ) -> Result<Registration, CommandError> {
        match self
            .propose_indexed(&Command::registration(broker, is_witness))
            .await?
        {
            (CommandResult::Registered { node: node_id }, index) => {
                Ok(Registration { node_id, index })
            }
            (other, _) => Err(error_of(other)),
        }
    }

    async fn propose_and_apply(&self, command: &Command) -> Result<CommandResult, ProposeError> {
        let (result, index) = self.propose_indexed(command).await?;
        let mut view = self.view.clone();
        let here = view.wait_for(|state| state.applied >= index);
        match tokio::time::timeout(PROPOSAL_TIMEOUT, here).await {
            Ok(_) => Ok(result),
            // It is committed, but not applied here yet: this broker still shows the older state.
            Err(_) => Err(ProposeError::Unknown),
        }
    }

    /// Returns the entry's index too, and does not wait until it is applied here.
    async fn propose_indexed(
        &self,
        command: &Command,
    ) -> Result<(CommandResult, u64), ProposeError> {
        let mut roles = self.group.role_changes();
        let retry_until = tokio::time::Instant::now() + PROPOSAL_TIMEOUT;
        // The last attempt also gets the time to be refused.
        let deadline = retry_until + QUORUM_TIMEOUT;
        while tokio::time::Instant::now() < retry_until {
            roles.mark_unchanged();
            match tokio::time::timeout_at(deadline, self.propose_once(command)).await {
                Ok(Err(ProposeError::NotLeader { .. } | ProposeError::LeaseExpired)) => {}
                Ok(result) => return result,
                Err(_) => return Err(ProposeError::Unknown),
            }
            // There may be an election under way.
            let _ = tokio::time::timeout(RETRY_BACKOFF, roles.changed()).await;
        }
        Err(ProposeError::NotLeader { leader: None })
    }

    /// Resolves once the controller of `term` has disconnected, and a later term has a leader. A machine that loses power
    /// resets no connection, so a call to it would last until its timeout.
    async fn controller_lost(&self, controller: DiskId, term: u64) {
        let detector = self.peers.detector();
        let mut connection = None;
        loop {
            let (role, current) = (self.group.role(), detector.connection(controller));
            connection = connection.or(current);
            let has_disconnected = current.is_none() || current != connection;
            if has_disconnected && role.term > term && role.leader.is_some() {
                return;
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn propose_once(&self, command: &Command) -> Result<(CommandResult, u64), ProposeError> {
        let role = self.group.role();
        let leader = role.leader.filter(|l| *l != self.disk);
        let stopped = |e: serde_json::Error| ProposeError::Stopped(e.to_string());
        let Some(leader) = leader else {
            return self
                .propose_as_leader(command, encode(command).map_err(stopped)?)
                .await;
        };
        let state = self.view();
        if let Some(why) = state.unreadable_at(leader, command) {
            return Ok((
                CommandResult::Refused(Refusal::AboveLevel(why)),
                state.applied,
            ));
        }
        let command = encode(command).map_err(stopped)?;
        let lineage = self.lineage().to_wire();
        let response = self.forward(leader, role.term, ProposeRequest { command, lineage });
        match response.await? {
            Some(response) if response.failed.is_empty() => {
                let result = serde_json::from_slice(&response.answer).map_err(stopped)?;
                Ok((result, response.index))
            }
            Some(response) if !response.retriable => Err(ProposeError::Unknown),
            _ => Err(ProposeError::NotLeader {
                leader: Some(leader),
            }),
        }
    }

    /// Sends a proposal to the controller of `term`. `None` if that is unreachable, so that nothing was sent.
    async fn forward(
        &self,
        leader: DiskId,
        term: u64,
        request: ProposeRequest,
    ) -> Result<Option<ProposeResponse>, ProposeError> {
        let response = if self.node_id() == UNASSIGNED {
            // A broker that is still registering may have no link to the controller.
            let registered = self.peer_addresses().remove(&leader);
            let Some(address) = self.peers.resolve(leader, registered) else {
                return Ok(None);
            };
            let Ok(client) = PeerClient::connect(&address, self.peers.connector()).await else {
                return Ok(None);
            };
            async move {
                let response = client.propose(request, PROPOSAL_TIMEOUT).await;
                response.map(Some).map_err(|_| ProposeError::Unknown)
            }
            .boxed()
        } else {
            // A link outlasts its peer's power by a moment. A proposal that it took then would have an unknown outcome.
            let echo = self.peers.call(leader, EchoRequest {}, ECHO_TIMEOUT);
            if echo.await.is_err() {
                return Ok(None);
            }
            let call = self.peers.call(leader, request, PROPOSAL_TIMEOUT);
            call.map(|response| match response {
                Err(CallError::Unreachable { .. }) => Ok(None),
                other => other.map(Some).map_err(|_| ProposeError::Unknown),
            })
            .boxed()
        };
        tokio::select! {
            biased;
            response = response => response,
            () = self.controller_lost(leader, term) => Err(ProposeError::Unknown),
        }
    }

    /// Proposes a command to our own replica if every broker understands it. Otherwise it is
    /// refused and not written.
    async fn propose_as_leader(
        &self,
        command: &Command,
        payload: Bytes,
    ) -> Result<(CommandResult, u64), ProposeError> {
        self.await_feature_level(command).await;
        // Read the role first: once it says that we lead, the state is as new as the log.
        let role = self.group.role();
        let state = self.view();
        if let Command::RegisterBroker(new) | Command::RegisterWitness(new) = command
            && let Some(holder) = state.holder_of(new)
        {
            if !role.serving {
                return Err(ProposeError::NotLeader {
                    leader: role.leader,
                });
            }
            let controller = self.identity.to_wire();
            if let Some(why) = refuse_takeover(holder, new, &controller, &self.peers).await {
                return Ok((CommandResult::Refused(why), state.applied));
            }
        }
        match state.admits(command) {
            Ok(()) => {
                let unapplied = self.lock_if_changes_settings(command).await;
                let pending = self.group.propose(Proposal::data(payload, 1, -1)).await?;
                await_result(release_when_resolved(unapplied, pending)).await
            }
            Err(why) if role.serving => Ok((
                CommandResult::Refused(Refusal::AboveLevel(why)),
                state.applied,
            )),
            Err(_) => Err(ProposeError::NotLeader {
                leader: role.leader,
            }),
        }
    }

    async fn lock_if_changes_settings(
        &self,
        command: &Command,
    ) -> Option<OwnedRwLockReadGuard<()>> {
        match command {
            Command::AlterBrokers(_) | Command::Remote(RemoteCommand::Restore { .. }) => {
                Some(self.settings_changes.clone().read_owned().await)
            }
            _ => None,
        }
    }

    /// Appends the command that `decide` derives from a state with every change of broker settings that precedes it in the
    /// log. Returns `false` if there is no such command, or if this broker is not the controller.
    pub(super) async fn append_with_current_settings(
        &self,
        decide: impl Fn(&ClusterState) -> Option<Command>,
    ) -> Result<bool, CommandError> {
        if decide(&self.view()).is_none() {
            return Ok(false);
        }
        let exclusive = tokio::time::timeout(QUORUM_TIMEOUT, self.settings_changes.write()).await;
        let exclusive = exclusive.map_err(|_| ProposeError::Unknown)?;
        // Read the role first: once it says that we lead, earlier terms' entries are applied.
        let role = self.group.role();
        let Some(command) = decide(&self.view()).filter(|_| role.serving) else {
            return Ok(false);
        };
        let payload = encode(&command).map_err(|e| ProposeError::Stopped(e.to_string()))?;
        let proposal = Proposal::data(payload, 1, -1);
        let pending = self.group.propose_in_term(proposal, role.term).await?;
        drop(exclusive);
        without_output(await_result(pending).await?.0).map(|()| true)
    }

    /// The level at which operators hold the cluster; 0 if they set nothing.
    pub(crate) fn feature_level_max(&self, state: &ClusterState) -> u32 {
        let settings = self.settings.snapshot_for(self.node_id(), &state.settings);
        level_hold(
            settings.config.node.feature_level_max,
            self.local_feature_level_max(),
        )
    }

    /// `node.feature_level_max` as this broker's own configuration has it, without the stored settings.
    pub(crate) fn local_feature_level_max(&self) -> u32 {
        let settings = self.settings.snapshot_for(self.node_id(), &Arc::default());
        settings.config.node.feature_level_max
    }

    pub(crate) fn leader_return_delay(&self) -> Duration {
        let settings = self.settings.snapshot();
        Duration::from_millis(settings.config.balance.leader_return_delay_ms)
    }

    /// Whether a command may be written now, or as soon as the level has risen.
    ///
    /// # Errors
    /// If some broker's build would not understand it, or operators hold the level below it.
    pub(crate) fn could_admit(
        &self,
        state: &ClusterState,
        command: &Command,
    ) -> Result<(), AboveLevel> {
        let is_held =
            |why: &AboveLevel| (1..why.needed.number()).contains(&self.feature_level_max(state));
        match state.admits(command) {
            Err(why) if !why.older.is_empty() || is_held(&why) => Err(why),
            _ => Ok(()),
        }
    }

    /// Waits while the level is about to rise to what a command needs, for example when the last
    /// broker was just upgraded. The client need not be refused for that.
    async fn await_feature_level(&self, command: &Command) {
        let rises = |state: &Arc<ClusterState>| {
            state.admits(command).is_err() && self.could_admit(state, command).is_ok()
        };
        let mut view = self.view.clone();
        // If the level does not rise, the command is refused with the reason.
        drop(
            tokio::time::timeout(FEATURE_LEVEL_TIMEOUT, view.wait_for(|state| !rises(state))).await,
        );
    }

    /// Handles a proposal that another broker forwards. Only the leader accepts it. `by` has the names in the sender's
    /// certificate, if the sender may register only itself.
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
            && let Err(why) = self
                .view()
                .check_certificate(names, info.replica, Some(&info.rpc))
        {
            return failed(why.to_string(), false);
        }
        // The payload is written as it came: it may have fields of a newer build that this one does
        // not read.
        match self.propose_as_leader(&command, payload).await {
            Ok((result, index)) => match serde_json::to_vec(&result) {
                Ok(result) => ProposeResponse {
                    answer: result.into(),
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

    /// The broker that leads the metadata group, if one is known to.
    pub fn controller_id(&self) -> Option<i32> {
        self.view().node_of(self.group.role().leader?)
    }

    /// The Raft term of this broker's metadata replica.
    pub fn term(&self) -> u64 {
        self.group.role().term
    }

    /// Whether this broker leads the metadata group.
    pub fn is_controller(&self) -> bool {
        self.group.role().serving
    }

    /// The metadata group as its leader sees it.
    ///
    /// # Errors
    /// If the group's leader does not answer.
    pub fn quorum(&self) -> BoxFuture<'_, Result<QuorumState, String>> {
        Box::pin(async move {
            let here = self.local_quorum();
            let quorum = if here.leads {
                here
            } else {
                let request = rpc::AskQuorum { disk: self.disk() };
                match self.peers.call(here.leader, request, QUORUM_TIMEOUT).await {
                    Ok(quorum) if quorum.leads => quorum,
                    Ok(_) => return Err("the controller has just changed".into()),
                    Err(error) => return Err(format!("the controller: {error}")),
                }
            };
            let view = self.view();
            let leader = view
                .node_of(quorum.leader)
                .ok_or("the leader's disk belongs to no known broker")?;
            let member = |m: rpc::QuorumMember| MemberState {
                node: view.node_of(m.disk),
                disk: m.disk,
                votes: m.votes,
                last_index: m.last_index,
            };
            Ok(QuorumState {
                leader,
                term: quorum.term,
                committed: quorum.committed,
                members: quorum.members.into_iter().map(member).collect(),
            })
        })
    }

    /// The metadata group as this broker sees it.
    pub(super) fn local_quorum(&self) -> rpc::Quorum {
        let (role, now) = (self.group.role(), self.group.members());
        let leads = role.serving;
        let all = now.voters.iter().map(|r| (*r, true));
        let all = all.chain(now.learners.iter().map(|r| (*r, false)));
        let member = |(disk, votes): (DiskId, bool)| {
            let known = now.matched.get(&disk).copied().unwrap_or(0);
            let own = disk == self.disk();
            rpc::QuorumMember {
                disk,
                votes,
                last_index: if own { now.last_index } else { known },
            }
        };
        rpc::Quorum {
            leads,
            leader: role.leader.unwrap_or(0),
            term: role.term,
            // Raft's metrics follow the state machine.
            committed: now.applied.max(self.view().applied),
            dismissed: false,
            members: all.map(member).collect(),
            encrypted_links: self.encrypted_links(),
        }
    }

    /// The metadata quorum as a peer sees it; `None` if the peer does not respond.
    pub(super) async fn quorum_at(&self, peer: DiskId, timeout: Duration) -> Option<rpc::Quorum> {
        let request = rpc::AskQuorum { disk: self.disk };
        self.peers.call(peer, request, timeout).await.ok()
    }

    /// How many peers this broker reaches over TLS.
    pub(super) fn encrypted_links(&self) -> u32 {
        let states = self.peers.detector().states();
        states.values().filter(|s| s.is_encrypted()).count() as u32
    }

    /// Keeps the metadata group's log short until it is dropped.
    pub(super) async fn compact_periodically(self: Arc<Self>) {
        loop {
            tokio::time::sleep(COMPACTION_INTERVAL).await;
            let outcome = self.group.compact().await;
            if let Err(error) = &outcome {
                warn!(%error, "the metadata log was not compacted; trying again later");
            }
            *self.compaction_error.lock() = outcome.err();
        }
    }

    /// Why the last compaction of the metadata log failed.
    pub fn compaction_error(&self) -> Option<ProposeError> {
        self.compaction_error.lock().clone()
    }

    /// Resolves when another broker has metadata of a later generation: this broker's is out of
    /// date.
    pub async fn superseded(&self) -> MetadataSuperseded {
        self.identity.superseded().await
    }

    /// Resolves when the cluster is at a feature level that this build does not understand.
    pub async fn unsupported_level(&self) -> UnsupportedLevel {
        let (mut view, build) = (self.view.clone(), self.build());
        let raised = view.wait_for(|state| state.features > build);
        match raised.await.map(|state| state.features) {
            Ok(level) => UnsupportedLevel { build, level },
            Err(_) => std::future::pending().await,
        }
    }

    /// Why the metadata group has stopped permanently, if it has.
    pub fn failure(&self) -> Option<String> {
        self.group.failure()
    }

    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.group.close().await;
        })
    }
}

/// Proposes a command without output to this broker's replica of the group.
pub(super) async fn propose_locally(
    group: &RaftGroup<Metadata>,
    command: &Command,
) -> Result<(), CommandError> {
    let payload = encode(command).map_err(|e| ProposeError::Stopped(e.to_string()))?;
    let pending = group.propose(Proposal::data(payload, 1, -1)).await?;
    without_output(await_result(pending).await?.0)
}

fn without_output(result: CommandResult) -> Result<(), CommandError> {
    match result {
        CommandResult::Done => Ok(()),
        other => Err(error_of(other)),
    }
}

/// The error for a result that is not the expected output of its command.
fn error_of(result: CommandResult) -> CommandError {
    match result {
        CommandResult::Refused(why) => CommandError::Refused(why),
        other => {
            ProposeError::Stopped(format!("the command cannot have the result {other:?}")).into()
        }
    }
}

/// Holds the lock until the entry is applied or discarded, also if the caller stops waiting.
fn release_when_resolved(
    lock: Option<OwnedRwLockReadGuard<()>>,
    pending: PendingProposal,
) -> BoxFuture<'static, Result<ApplyResult, ProposeError>> {
    let Some(lock) = lock else {
        return Box::pin(pending);
    };
    let resolved = tokio::spawn(async move {
        let outcome = pending.await;
        drop(lock);
        outcome
    });
    Box::pin(async { resolved.await.unwrap_or(Err(ProposeError::Unknown)) })
}

async fn await_result(
    pending: impl Future<Output = Result<ApplyResult, ProposeError>>,
) -> Result<(CommandResult, u64), ProposeError> {
    let outcome = tokio::time::timeout(PROPOSAL_TIMEOUT, pending)
        .await
        .map_err(|_| ProposeError::Unknown)??;
    let result = serde_json::from_slice(&outcome.response);
    let result = result.map_err(|e| ProposeError::Stopped(e.to_string()))?;
    Ok((result, outcome.index))
}
