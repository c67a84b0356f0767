//! Routes the Raft messages from other brokers to this broker's groups.
//!
//! A message reaches a group only if it is addressed to this disk's replica and has the same
//! generation. So replicas from before and after a forced recovery exchange neither votes nor
//! acknowledgements. If the group is not open, the sender gets an error and retries.
//!
//! A group without Raft timers refuses to vote while this broker receives heartbeats from the
//! group's leader, unless that leader is transferring its leadership to the candidate. Otherwise
//! two brokers that cannot reach each other would depose each other for ever.

use super::catch_up::{CatchUpReceiver, CreditUse, ReceiverLimits};
use super::eligibility::{ElectionEligibility, FENCED, StaleDiskCheck};
use super::entry_chunks::ChunkedEntries;
use super::flow_control::{
    Admission, DiskSpace, DiskState, FullDisks, RetryPacer, SpaceProbe, needs_space,
};
use super::handle::RaftHandle;
use super::progress::ReplicationProgress;
use super::role::RoleTracker;
use super::runtime::Scheduler;
use super::snapshot_files::{SnapshotEnvelope, SnapshotReceiver};
use super::snapshot_install::install_snapshot;
use super::types::{DiskId, ElectionTimers};
use super::vote::vote_ignoring_lease;
use super::wire::{self, id_of};
use futures_util::future::BoxFuture;
use logd_base::blocking::run_blocking;
use logd_proto::rpc::peer::append_response::Outcome;
use logd_proto::rpc::peer::credit_response::Status;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{self as rpc, GroupMessage};
use logd_storage::{Log, LogKey};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The refusal of a message for a replica that this broker has not opened. Senders recognize the text.
pub(super) const NOT_OPEN: &str = "the group is not open here";

/// Returns whether a heartbeat has recently arrived from a disk's broker.
pub type HeartbeatCheck = Arc<dyn Fn(DiskId) -> bool + Send + Sync>;

/// Whether this process was paused until a moment ago.
pub type JustResumed = Arc<dyn Fn() -> bool + Send + Sync>;

/// The fields of a `GroupSpec` that decide which messages the group accepts.
#[derive(Clone, Copy)]
pub(super) struct Registration {
    pub replica: DiskId,
    pub generation: u32,
    pub timers: ElectionTimers,
    pub client_data: bool,
}

/// Delivers messages to this broker's open groups, and holds the state that the groups share.
#[derive(Clone)]
pub struct GroupRouter {
    groups: Arc<RwLock<HashMap<LogKey, Arc<GroupEndpoint>>>>,
    chunked_entries: ChunkedEntries,
    pub(super) has_heartbeat_from: HeartbeatCheck,
    just_resumed: JustResumed,
    passed_disk_check: StaleDiskCheck,
    space: SpaceProbe,
    yields_space: bool,
    catch_up: Arc<CatchUpReceiver>,
    pub(super) full_disks: FullDisks,
    pub(super) retries: RetryPacer,
    pub(super) scheduler: Arc<Scheduler>,
}

impl std::fmt::Debug for GroupRouter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Exchange({} groups)", self.groups.read().len())
    }
}

impl GroupRouter {
    pub fn new(
        has_heartbeat_from: HeartbeatCheck,
        passed_disk_check: StaleDiskCheck,
        space: SpaceProbe,
    ) -> Self {
        Self {
            groups: Arc::default(),
            chunked_entries: ChunkedEntries::default(),
            has_heartbeat_from,
            just_resumed: Arc::new(|| false),
            passed_disk_check,
            space,
            yields_space: false,
            catch_up: CatchUpReceiver::new(ReceiverLimits::default()),
            full_disks: FullDisks::default(),
            retries: RetryPacer::default(),
            scheduler: Arc::default(),
        }
    }

    /// The groups that are opened through the result reject records while space is low, before the disk is full.
    #[must_use]
    pub fn yielding_space(self) -> Self {
        Self {
            yields_space: true,
            ..self
        }
    }

    #[must_use]
    pub fn with_catch_up_limits(self, limits: ReceiverLimits) -> Self {
        Self {
            catch_up: CatchUpReceiver::new(limits),
            ..self
        }
    }

    /// After a pause of all brokers, every election timer has expired although the leader works.
    #[must_use]
    pub fn with_pause_detection(self, just_resumed: JustResumed) -> Self {
        Self {
            just_resumed,
            ..self
        }
    }

    /// A peer's heartbeat reports that its disk is neither full nor slow.
    pub fn on_disk_healthy(&self, disk: DiskId) {
        self.full_disks.on_healthy(disk);
    }

    pub(super) fn open(
        &self,
        spec: Registration,
        log: Log,
        raft: RaftHandle,
        role: Arc<RoleTracker>,
        snapshot_receiver: SnapshotReceiver,
        progress: Arc<ReplicationProgress>,
    ) {
        let key = log.key();
        let endpoint = GroupEndpoint {
            key,
            chunked_entries: self.chunked_entries.clone(),
            replica: spec.replica,
            generation: spec.generation,
            raft,
            eligibility: self.eligibility(role.clone(), log),
            role,
            timers: spec.timers,
            has_heartbeat_from: self.has_heartbeat_from.clone(),
            space: self.space.clone(),
            has_client_data: spec.client_data,
            yields_space: self.yields_space,
            rejected_index: AtomicU64::new(0),
            catch_up: self.catch_up.clone(),
            may_have_credit: AtomicBool::new(false),
            progress,
            snapshot_receiver,
        };
        self.groups.write().insert(key, Arc::new(endpoint));
    }

    pub(super) fn eligibility(&self, role: Arc<RoleTracker>, log: Log) -> ElectionEligibility {
        ElectionEligibility {
            passed_disk_check: self.passed_disk_check.clone(),
            role,
            log,
        }
    }

    pub(super) fn close(&self, key: &LogKey) {
        self.groups.write().remove(key);
    }

    /// Delivers a message to its group, and returns the response.
    pub fn deliver(&self, message: GroupMessage) -> BoxFuture<'static, Kind> {
        match self.find(message) {
            Ok((endpoint, kind)) => endpoint.receive(kind),
            Err(why) => Box::pin(std::future::ready(Kind::Refused(why))),
        }
    }

    /// Responds to a leader's request for catch-up credit.
    pub fn grant_credit(
        &self,
        leader: DiskId,
        request: rpc::CreditRequest,
    ) -> BoxFuture<'static, rpc::CreditResponse> {
        let endpoint = request.group.as_ref().and_then(|group| {
            let key = LogKey {
                topic: group.topic_id[..].try_into().ok()?,
                partition: group.partition,
            };
            let endpoint = self.groups.read().get(&key).cloned();
            endpoint.filter(|endpoint| endpoint.generation == group.generation)
        });
        // Before the future runs, so that the credit is not taken from a later grant.
        if let Some(endpoint) = endpoint.as_ref().filter(|_| request.returned_bytes > 0) {
            self.catch_up
                .return_credit(endpoint.key, request.returned_bytes);
        }
        Box::pin(async move {
            match endpoint {
                None => credit_response(Status::NotOpen),
                Some(endpoint) => endpoint.grant_credit(leader, &request).await,
            }
        })
    }

    fn find(&self, message: GroupMessage) -> Result<(Arc<GroupEndpoint>, Kind), String> {
        let topic = <[u8; 16]>::try_from(&message.topic_id[..])
            .map_err(|_| format!("a topic id of {} bytes", message.topic_id.len()))?;
        let key = LogKey {
            topic,
            partition: message.partition,
        };
        let kind = message.kind.ok_or("a message of no kind")?;
        if matches!(&kind, Kind::Vote(request) if request.pre_vote) && (self.just_resumed)() {
            return Err("this broker was paused, and waits for the leader's next heartbeat".into());
        }
        let endpoint = self.groups.read().get(&key).cloned();
        let endpoint = endpoint.ok_or(NOT_OPEN)?;
        if endpoint.replica != message.to {
            let (addressed, here) = (message.to, endpoint.replica);
            return Err(format!("it is for disk {addressed}, this is disk {here}"));
        }
        if endpoint.generation != message.generation {
            let (theirs, ours) = (message.generation, endpoint.generation);
            return Err(format!(
                "it is of generation {theirs} of the group, this replica of {ours}: one of them is from before a forced recovery"
            ));
        }
        Ok((endpoint, kind))
    }
}

/// One open group, as its peers see it.
struct GroupEndpoint {
    key: LogKey,
    chunked_entries: ChunkedEntries,
    replica: DiskId,
    generation: u32,
    raft: RaftHandle,
    role: Arc<RoleTracker>,
    eligibility: ElectionEligibility,
    timers: ElectionTimers,
    has_heartbeat_from: HeartbeatCheck,
    space: SpaceProbe,
    /// The broker's own records are accepted by a full disk too.
    has_client_data: bool,
    yields_space: bool,
    /// The highest index from which an append was rejected.
    rejected_index: AtomicU64,
    catch_up: Arc<CatchUpReceiver>,
    /// Keeps live traffic off the lock of `catch_up`.
    may_have_credit: AtomicBool,
    progress: Arc<ReplicationProgress>,
    snapshot_receiver: SnapshotReceiver,
}

impl GroupEndpoint {
    /// Why this replica refuses to vote for the candidate, if it does.
    fn vote_refusal(&self, request: &rpc::VoteRequest) -> Option<String> {
        if let Some(obstacle) = self.eligibility.ineligibility() {
            return Some(obstacle.into());
        }
        let candidate = request.vote.map(|v| v.voted_for);
        let leader = self.role.elected().filter(|l| Some(*l) != candidate)?;
        let ignores_lease = self.timers == ElectionTimers::Own
            || (candidate.is_some() && candidate == self.role.transferee());
        let has_live_leader =
            leader == self.replica && self.leads() || (self.has_heartbeat_from)(leader);
        (!ignores_lease && has_live_leader)
            .then(|| format!("this broker hears the group's leader, disk {leader}"))
    }

    /// Why a message from a leader is refused before Raft sees it. An older copy of this disk has forgotten the
    /// terms that would make Raft refuse it.
    fn leader_refusal(&self, kind: &Kind) -> Option<&'static str> {
        let vote = match kind {
            Kind::Append(request) => request.vote?,
            Kind::Snapshot(request) => request.vote?,
            _ => return None,
        };
        if self.role.is_fenced() {
            return Some(FENCED);
        }
        let is_superseded = vote.term < self.role.min_term();
        is_superseded.then_some("a failover or forced recovery has ended this leader's term")
    }

    /// Credit limits the memory that is used, so only appends without it can find the disk overloaded.
    fn disk_state(&self, checks_load: bool) -> DiskState {
        if !self.has_client_data && !self.yields_space {
            return DiskState::default();
        }
        let space = (self.space)();
        DiskState {
            space: DiskSpace {
                is_full: space.is_full && self.has_client_data,
                is_low: space.is_low && self.yields_space,
                ..space
            },
            is_overloaded: checks_load
                && self.has_client_data
                && self.eligibility.log.should_refuse_append(),
        }
    }

    fn admit(&self, kind: &Kind, has_credit: bool) -> Admission {
        match kind {
            Kind::Append(request) if request.entries.iter().any(needs_space) => {
                let admission = self.disk_state(!has_credit).admit(
                    &request.entries,
                    |entry| needs_space(entry) && !self.holds(id_of(entry)),
                    |first| {
                        self.rejected_index.fetch_max(first.index, Ordering::AcqRel) >= first.index
                    },
                );
                if admission != Admission::Accept {
                    self.progress
                        .note_deferred(request.committed.map_or(0, |id| id.index));
                }
                admission
            }
            Kind::EntryPiece(piece) if piece.entry.is_some_and(|id| self.holds(id)) => {
                Admission::Accept
            }
            Kind::Piece(_) | Kind::EntryPiece(_) => self
                .disk_state(false)
                .reject_reason()
                .map_or(Admission::Accept, Admission::Reject),
            _ => Admission::Accept,
        }
    }

    async fn grant_credit(
        &self,
        leader: DiskId,
        request: &rpc::CreditRequest,
    ) -> rpc::CreditResponse {
        self.progress.note_deferred(request.commit_index);
        if request.max_bytes == 0 {
            return credit_response(Status::Granted);
        }
        self.snapshot_receiver.touch();
        let disk = self.disk_state(false);
        if let Some(reason) = disk.reject_reason() {
            return rpc::CreditResponse {
                has_reserve: !request.learner && disk.space.has_reserve,
                ..credit_response(reason.credit_status())
            };
        }
        if request.learner && self.has_client_data && !self.catch_up.has_space_for_learners() {
            return credit_response(Status::LowSpace);
        }
        let Some(bytes) = self.catch_up.acquire(self.key, leader, request).await else {
            return credit_response(Status::Busy);
        };
        self.may_have_credit.store(true, Ordering::SeqCst);
        rpc::CreditResponse {
            bytes,
            ..credit_response(Status::Granted)
        }
    }

    /// Boxed, to keep the future of each append small.
    fn charge_credit(&self, kind: &Kind) -> Option<Box<CreditUse>> {
        let bytes = match kind {
            _ if !self.may_have_credit.load(Ordering::SeqCst) => return None,
            Kind::Append(request) if !request.entries.is_empty() => wire::payload_bytes(request),
            Kind::Piece(piece) => piece.bytes.len(),
            _ => return None,
        };
        // Cleared first, so that a concurrent grant leaves it set.
        self.may_have_credit.store(false, Ordering::SeqCst);
        let credit = self.catch_up.charge(self.key, bytes as u64)?;
        self.may_have_credit.store(true, Ordering::SeqCst);
        Some(Box::new(credit))
    }

    /// Whether the log has an entry. A new leader resends some entries until it knows what each
    /// replica has.
    fn holds(&self, id: rpc::LogId) -> bool {
        let (log, id) = (&self.eligibility.log, wire::decode_entry_id(id));
        let bounds = log.bounds();
        let is_purged = bounds.purged.is_some_and(|purged| id.index <= purged.index);
        is_purged || log.term_at(id.index) == Some(id.term)
    }

    fn leads(&self) -> bool {
        self.raft.metrics().borrow_watched().state == ServerState::Leader
    }

    fn record_transferee(&self, request: &rpc::TransferRequest) {
        if let Some(from) = request.from {
            self.role.on_transfer(from.term, from.voted_for, request.to);
        }
    }

    fn receive(self: Arc<Self>, mut kind: Kind) -> BoxFuture<'static, Kind> {
        let fences = self.role.fences();
        let credit = self.charge_credit(&kind);
        if let Some(why) = self.leader_refusal(&kind) {
            return Box::pin(std::future::ready(Kind::Refused(why.into())));
        }
        let admission = self.admit(&kind, credit.is_some());
        if let Admission::Reject(reason) = admission {
            return Box::pin(std::future::ready(Kind::Refused(reason.message().into())));
        }
        let mut accepted_up_to = None;
        match &mut kind {
            Kind::Append(request) => {
                if let Admission::Prefix { count } = admission {
                    request.entries.truncate(count);
                    accepted_up_to = request.entries.last().map(id_of);
                }
            }
            Kind::Vote(request) => {
                if let Some(why) = self.vote_refusal(request) {
                    return Box::pin(std::future::ready(Kind::Refused(why)));
                }
                // The lease was checked above. openraft's own never expires in such a group.
                request.transfer |= self.timers == ElectionTimers::None;
            }
            Kind::Transfer(request) => {
                let is_transferee = request.to == self.replica;
                if let Some(why) = self.eligibility.ineligibility().filter(|_| is_transferee) {
                    return Box::pin(std::future::ready(Kind::Refused(why.into())));
                }
                self.record_transferee(request);
            }
            _ => {}
        }
        let is_vote = matches!(kind, Kind::Vote(_));
        Box::pin(async move {
            let reply = match kind {
                Kind::Append(request) => self.append(request).await,
                // Boxed, so that the rare requests do not enlarge the future of each append.
                other => Box::pin(self.handle(other)).await,
            };
            drop(credit);
            // Raft may have granted this vote after a fence, in a later term. The candidate must not be elected: its
            // log would look as if it descended from the failover.
            if is_vote && self.role.fences() != fences {
                return Kind::Refused(FENCED.into());
            }
            let mut reply = reply.unwrap_or_else(Kind::Refused);
            if let (Some(last), Kind::Appended(response)) = (accepted_up_to, &mut reply)
                && matches!(response.outcome, Some(Outcome::Success(_)))
            {
                response.outcome = Some(Outcome::Partial(last));
            }
            reply
        })
    }
}

fn credit_response(status: Status) -> rpc::CreditResponse {
    rpc::CreditResponse {
        status: status.into(),
        ..rpc::CreditResponse::default()
    }
}

/// Checks that the snapshot's files have arrived, if it needs any.
fn check_files(
    snapshot_receiver: &SnapshotReceiver,
    request: &rpc::SnapshotRequest,
) -> Result<(), String> {
    let envelope = SnapshotEnvelope::decode(&request.state).map_err(|e| e.to_string())?;
    let last = request.last.filter(|_| envelope.with_files);
    let Some(upto) = last.map(wire::decode_entry_id) else {
        return Ok(());
    };
    if snapshot_receiver
        .needs_files(upto)
        .map_err(|e| e.to_string())?
        && !snapshot_receiver.has_files(upto)
    {
        return Err("its files are not here: offer them again".into());
    }
    Ok(())
}

fn reason(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl GroupEndpoint {
    async fn append(&self, mut request: rpc::AppendRequest) -> Result<Kind, String> {
        let _until_appended = self.chunked_entries.fill(self.key, &mut request)?;
        let request = wire::decode_append_request(request).map_err(reason)?;
        let response = self.raft.append_entries(request).await.map_err(reason)?;
        Ok(Kind::Appended(wire::encode_append_response(response)))
    }

    async fn handle(&self, kind: Kind) -> Result<Kind, String> {
        let (raft, snapshot_receiver) = (&self.raft, self.snapshot_receiver.clone());
        Ok(match kind {
            Kind::Append(request) => self.append(request).await?,
            Kind::EntryPiece(piece) => {
                Kind::EntryArrived(self.chunked_entries.receive(self.key, piece).await?)
            }
            Kind::Vote(request) => {
                let (pre_vote, transfer) = (request.pre_vote, request.transfer);
                let request = wire::decode_vote_request(request).map_err(reason)?;
                let response = if pre_vote {
                    raft.pre_vote(request).await
                } else if transfer {
                    vote_ignoring_lease(raft, request).await
                } else {
                    raft.vote(request).await
                };
                Kind::Voted(wire::encode_vote_response(&response.map_err(reason)?))
            }
            Kind::Offer(offer) => Kind::Wanted(snapshot_receiver.receive_offer(offer).await?),
            Kind::Piece(piece) => Kind::Wanted(snapshot_receiver.receive(piece).await?),
            Kind::Snapshot(request) => {
                let checked = run_blocking(move || {
                    let files = check_files(&snapshot_receiver, &request);
                    files.map(|()| (snapshot_receiver, request))
                });
                let (snapshot_receiver, request) = checked.await.map_err(reason)??;
                let (vote, snapshot) = wire::decode_snapshot_request(request).map_err(reason)?;
                let response =
                    install_snapshot(raft, snapshot_receiver.log(), vote, snapshot).await;
                let vote = Some(wire::encode_vote(&response.map_err(reason)?.vote));
                Kind::SnapshotTaken(rpc::SnapshotResponse { vote })
            }
            Kind::Transfer(request) => {
                let request = wire::decode_transfer_request(request).map_err(reason)?;
                let response = raft.handle_transfer_leader(request).await.map_err(reason)?;
                let refused = response.err().map(reason).unwrap_or_default();
                Kind::Transferred(rpc::TransferResponse { refused })
            }
            Kind::Appended(_)
            | Kind::EntryArrived(_)
            | Kind::Voted(_)
            | Kind::SnapshotTaken(_)
            | Kind::Transferred(_)
            | Kind::Wanted(_)
            | Kind::Refused(_) => return Err("an answer without a question".into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_entries::{follower, to_follower};
    use super::*;
    use crate::raft::flow_control::RejectReason;
    use crate::test_support::{disk_options, records};
    use logd_storage::vfs::SimFs;
    use logd_storage::{Disk, DiskOptions, LogOptions, Pump};

    #[tokio::test]
    async fn records_are_refused_while_memory_is_full_of_them_and_heartbeats_are_not() {
        let options = DiskOptions {
            pump: Pump::Manual,
            tail_budget_bytes: 1_000,
            ..disk_options()
        };
        let root = std::path::Path::new("/data");
        let disk = Disk::open(Arc::new(SimFs::new(1)), root, options, &|_| {}).unwrap();
        let log_of = |partition| {
            let key = LogKey {
                topic: [7; 16],
                partition,
            };
            disk.open_log(key, LogOptions::default()).unwrap()
        };
        let router = GroupRouter::new(
            Arc::new(|_| false),
            Arc::new(|| true),
            Arc::new(Default::default),
        );
        let group = follower(&router, log_of(0)).await;
        // A message without a vote is refused for that, if it gets so far.
        let refusal = async |entries: Vec<rpc::Entry>| {
            let append = rpc::AppendRequest {
                entries,
                ..rpc::AppendRequest::default()
            };
            match router.deliver(to_follower(Kind::Append(append))).await {
                Kind::Refused(why) => why,
                other => panic!("{other:?}"),
            }
        };
        let record = || vec![rpc::Entry::default()];
        assert_ne!(refusal(record()).await, RejectReason::Overloaded.message());
        let other = log_of(1);
        other
            .append(records(1, 0..1_000), Box::new(|_| {}))
            .unwrap();
        assert_eq!(refusal(record()).await, RejectReason::Overloaded.message());
        assert_ne!(
            refusal(Vec::new()).await,
            RejectReason::Overloaded.message()
        );
        while disk.pump() {}
        assert_ne!(
            refusal(record()).await,
            RejectReason::Overloaded.message(),
            "all is written"
        );
        group.close().await;
    }

    #[tokio::test]
    async fn a_follower_just_over_its_limit_refuses_only_heavy_logs() {
        let options = DiskOptions {
            pump: Pump::Manual,
            tail_budget_bytes: 100_000,
            ..disk_options()
        };
        let disk = Disk::open(Arc::new(SimFs::new(1)), "/data".as_ref(), options, &|_| {}).unwrap();
        let [light, heavy] = [0, 1].map(|partition| {
            let key = LogKey {
                topic: [7; 16],
                partition,
            };
            disk.open_log(key, LogOptions::default()).unwrap()
        });
        let router = GroupRouter::new(
            Arc::new(|_| false),
            Arc::new(|| true),
            Arc::new(Default::default),
        );
        let _groups = (
            follower(&router, light).await,
            follower(&router, heavy.clone()).await,
        );
        let mut entries = records(1, 0..9);
        for entry in &mut entries {
            entry.body = vec![0; 50_000].into();
        }
        heavy.append(entries, Box::new(|_| {})).unwrap();
        for (partition, is_refused) in [(0, false), (1, true)] {
            let append = Kind::Append(rpc::AppendRequest {
                entries: vec![rpc::Entry::default()],
                ..rpc::AppendRequest::default()
            });
            let response = router.deliver(GroupMessage {
                partition,
                ..to_follower(append)
            });
            assert_eq!(
                response.await == Kind::Refused(RejectReason::Overloaded.message().into()),
                is_refused
            );
        }
    }
}
