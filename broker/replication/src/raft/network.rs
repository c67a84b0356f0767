//! The way to a group's other replicas, as openraft calls it.
//!
//! Invariant: every call has a deadline, and an answer that does not fit the question fails the
//! call. An append waits longer than openraft would have it: the transport fails it when the peer
//! is gone, and a slow disk must not make the leader send everything again.
//! Appends are sent ahead of their responses (see `pipeline`).
//! A large entry's payload goes ahead of its append (see `parcels`).
//! Not here: connections (whoever implements [`Transport`]).

mod stream;

use super::candidacy::Candidacy;
use super::catch_up::{CatchUpSender, PacingError, ReplicaLink};
use super::commit_delay::CommitDelay;
use super::exchange::Exchange;
use super::files::{self, SendError, Travelling};
use super::lane::{LanePermit, LaneSelector};
use super::parcels;
use super::pipeline::{InFlightAppend, pipeline};
use super::progress::ReplicationProgress;
use super::room::{NO_HEADROOM, NO_ROOM, TOO_FAST};
use super::throttle::Throttle;
use super::transport::Transport;
use super::types::{AppendResult, CallError, DiskId, LeaderId, LogId, RaftVote, TypeConfig};
use super::wire::{self, AppendRange, WireError, payload_bytes};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
use logd_proto::rpc::v1::group_message::Kind;
use logd_proto::rpc::v1::{self as rpc, GroupMessage};
use logd_storage::{EntryId, Log, LogKey};
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use stream::AppendStream;
use tokio::time::Instant;

/// How long an append may take before it is sent again, to a peer that is there.
const APPEND_DEADLINE: Duration = Duration::from_secs(10);

/// The deadline of an append that follows a late one.
const LATE_APPEND_DEADLINE: Duration = Duration::from_secs(30);

/// How long a snapshot's state, or a piece of its files, may take: it is small, but its disk may be slow.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(30);

/// An unreachable peer is tried again this often; connecting again is the transport's business, so
/// a try costs next to nothing.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// Each try reads the log, so a peer that lacks disk space is tried less often.
const TRY_FULL_AGAIN: Duration = Duration::from_secs(1);

pub(super) struct Network {
    pub replica: DiskId,
    pub key: LogKey,
    pub generation: u32,
    pub transport: Arc<dyn Transport>,
    pub candidacy: Candidacy,
    pub exchange: Exchange,
    pub throttle: Throttle,
    pub log: Log,
    pub progress: Arc<ReplicationProgress>,
    pub uses_credit: bool,
    pub delays_commits: Arc<AtomicBool>,
}

type Replies<'s> = BoxStream<'s, Result<AppendResult, RPCError<TypeConfig>>>;

pub(super) struct Peer {
    link: ReplicaLink,
    from: DiskId,
    candidacy: Candidacy,
    delays_commits: Arc<AtomicBool>,
    /// The last append took more than half of its deadline.
    is_late: AtomicBool,
    /// The replica's disk has refused records. They need credit until the backlog is sent.
    was_refused: AtomicBool,
    lanes: LaneSelector,
    sends_heartbeats: bool,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: DiskId, _node: &BasicNode) -> Self::Network {
        Peer {
            link: ReplicaLink {
                group: rpc::GroupId {
                    topic_id: Bytes::copy_from_slice(&self.key.topic),
                    partition: self.key.partition,
                    generation: self.generation,
                },
                to: target,
                uses_credit: self.uses_credit,
                transport: self.transport.clone(),
                throttle: self.throttle.clone(),
                full_disks: self.exchange.full.clone(),
                progress: self.progress.clone(),
                log: self.log.clone(),
                unthrottled_bytes: AtomicU64::new(0),
                ended_for_snapshot: AtomicU64::new(0),
            },
            from: self.replica,
            candidacy: self.candidacy.clone(),
            was_refused: AtomicBool::new(false),
            delays_commits: self.delays_commits.clone(),
            is_late: AtomicBool::new(false),
            lanes: LaneSelector::default(),
            sends_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: DiskId, node: &BasicNode) -> Self::Network {
        Peer {
            sends_heartbeats: true,
            ..self.new_client(target, node).await
        }
    }
}

impl Peer {
    async fn call(&self, kind: Kind, patience: Duration) -> Result<Kind, RPCError<TypeConfig>> {
        let message = self.message(kind, false);
        let answer = self.link.transport.call(message, patience).await;
        answer.map_err(|error| self.failed(error))
    }

    /// As [`failed`]; remembers whose disk has no room.
    fn failed(&self, error: CallError) -> RPCError<TypeConfig> {
        if let CallError::Refused { why, .. } = &error
            && [NO_ROOM, NO_HEADROOM, TOO_FAST].contains(&why.as_str())
        {
            self.was_refused.store(true, Ordering::Relaxed);
            if why == NO_ROOM {
                self.link.full_disks.note(self.link.to);
            }
        }
        failed(error)
    }

    fn message(&self, kind: Kind, in_order: bool) -> GroupMessage {
        GroupMessage {
            topic_id: self.link.group.topic_id.clone(),
            partition: self.link.group.partition,
            to: self.link.to,
            kind: Some(kind),
            in_order,
            generation: self.link.group.generation,
        }
    }

    fn encode(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<rpc::AppendRequest, RPCError<TypeConfig>> {
        if is_outdated(request.prev_log_id.as_ref(), self.link.log.bounds().purged) {
            let why =
                io::Error::other("what follows has been purged: this replica needs a snapshot");
            return Err(RPCError::Network(NetworkError::new(&why)));
        }
        wire::append_out(request).map_err(not_understood)
    }

    /// Sends a payload that is too long for its append ahead of it. `follows`: other appends go before it in the pipeline, so
    /// it is accepted if they are.
    async fn send_long_entry(
        &self,
        mut request: rpc::AppendRequest,
        follows: bool,
    ) -> Result<Prepared, RPCError<TypeConfig>> {
        let together = self.link.transport.together_bytes_max(self.link.to);
        // A read of the log ends with the first long entry. So only the last one goes ahead, and a
        // peer keeps one at a time.
        let is_long = |e: &rpc::Entry| e.body.len() > together;
        if !request.entries.last().is_some_and(is_long) {
            return Ok(Prepared::Whole(request));
        }
        if !follows {
            let answer = self.probe(&request, request.previous).await?;
            if answer.is_err() {
                return Ok(Prepared::Answered(answer));
            }
        }
        if let Some(entry) = request.entries.last_mut() {
            self.send_ahead(entry).await?;
        }
        Ok(Prepared::Whole(request))
    }

    /// An append without entries tells whether the follower has `previous`, and whether this replica still leads,
    /// before megabytes are sent for it.
    async fn probe(
        &self,
        request: &rpc::AppendRequest,
        previous: Option<rpc::LogId>,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        let question = rpc::AppendRequest {
            previous,
            entries: Vec::new(),
            ..*request
        };
        let previous = previous.map(wire::id_in);
        let range = AppendRange {
            previous,
            last: previous,
        };
        self.appended(
            self.call(Kind::Append(question), APPEND_DEADLINE).await?,
            range,
        )
    }

    fn appended(
        &self,
        answer: Kind,
        range: AppendRange,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        let Kind::Appended(response) = answer else {
            return Err(self.unexpected(&answer));
        };
        let mut result = wire::appended_in(response, range).map_err(not_understood)?;
        if let Err(AppendError::HigherVote(vote)) = &mut result {
            *vote = self.vote_to_adopt(*vote);
        }
        Ok(result)
    }

    /// What openraft may adopt from a peer that rejects a request because of `vote`.
    ///
    /// A leader resigns by voting for its successor, unasked. If the successor adopted that vote, openraft would take it for
    /// its own election, and keep the leadership or candidacy of an older term. A vote for the peer ends both.
    fn vote_to_adopt(&self, vote: RaftVote) -> RaftVote {
        let term = vote.leader_id.term;
        if vote.leader_id != LeaderId::new(term, self.from) {
            return vote;
        }
        RaftVote {
            leader_id: LeaderId::new(term, self.link.to),
            committed: false,
        }
    }

    async fn send_ahead(&self, entry: &mut rpc::Entry) -> Result<(), RPCError<TypeConfig>> {
        let payload = std::mem::take(&mut entry.body);
        entry.sent_ahead = payload.len() as u64;
        let id = rpc::LogId {
            term: entry.term,
            index: entry.index,
        };
        let call = |kind| -> BoxFuture<'_, _> {
            let message = self.message(kind, false);
            self.link.transport.call(message, APPEND_DEADLINE)
        };
        let sent = parcels::send(id, &payload, call).await;
        sent.map_err(|error| match error {
            parcels::SendError::Call(error) => self.failed(error),
            other => RPCError::Network(NetworkError::new(&other)),
        })
    }

    /// Sends an append that is not pipelined.
    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        let range = AppendRange::of(&request);
        match self.send_long_entry(self.encode(request)?, false).await? {
            Prepared::Whole(request) => {
                self.appended(self.call(Kind::Append(request), timeout).await?, range)
            }
            Prepared::Answered(result) => Ok(result),
        }
    }

    /// Sends a pipelined append before it returns. Without a permit it takes the stream of the heartbeats.
    fn send_pipelined<'s>(
        &'s self,
        range: AppendRange,
        request: Result<Prepared, RPCError<TypeConfig>>,
        permit: Option<LanePermit<'s>>,
    ) -> InFlightAppend<
        impl Future<Output = Result<AppendResult, RPCError<TypeConfig>>> + Send + Unpin,
    > {
        let not_sent =
            |result| InFlightAppend::new(range.last, 0, std::future::ready(result).left_future());
        let request = match request {
            Ok(Prepared::Whole(request)) => request,
            Ok(Prepared::Answered(result)) => return not_sent(Ok(result)),
            Err(error) => return not_sent(Err(error)),
        };
        let bytes = payload_bytes(&request);
        let message = self.message(Kind::Append(request), permit.is_some());
        // Without the longer deadline, a follower that is always late would never be counted.
        let deadline = match self.is_late.load(Ordering::Relaxed) {
            true => LATE_APPEND_DEADLINE,
            false => APPEND_DEADLINE,
        };
        let sent = Instant::now();
        let response = match &permit {
            Some(permit) => self
                .link
                .transport
                .call_in_lane(message, permit.lane, deadline),
            None => self.link.transport.call(message, deadline),
        };
        let response = response.map(move |response| {
            drop(permit);
            let is_late = sent.elapsed() > APPEND_DEADLINE / 2;
            self.is_late.store(is_late, Ordering::Relaxed);
            self.appended(response.map_err(|error| self.failed(error))?, range)
        });
        InFlightAppend::new(range.last, bytes, response.right_future())
    }

    fn unexpected(&self, answer: &Kind) -> RPCError<TypeConfig> {
        let to = self.link.to;
        let why = format!("replica {to} answered {answer:?} to something else");
        RPCError::Network(NetworkError::new(&io::Error::other(why)))
    }
}

/// An append that is ready to go, or that a probe has made unnecessary.
enum Prepared {
    Whole(rpc::AppendRequest),
    /// What the replica would answer.
    Answered(AppendResult),
}

/// Whether an append follows an entry below the last purged one: the log cannot go on from there.
/// The caller's error ends the pipeline, and openraft's next orders are heard.
fn is_outdated(previous: Option<&LogId>, purged: Option<EntryId>) -> bool {
    purged.is_some_and(|purged| previous.is_none_or(|id| id.index() < purged.index))
}

fn failed(error: CallError) -> RPCError<TypeConfig> {
    match error {
        CallError::TimedOut { .. } => RPCError::Network(NetworkError::new(&error)),
        CallError::Unreachable { .. } | CallError::Refused { .. } => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
    }
}

fn pacing_failed(error: PacingError) -> RPCError<TypeConfig> {
    match error {
        PacingError::Call(error) => failed(error),
        PacingError::Purged => RPCError::Network(NetworkError::new(&error)),
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

/// Between the tries of a replica that takes nothing.
fn pauses(lacks_space: impl Fn() -> bool) -> impl Iterator<Item = Duration> {
    std::iter::repeat_with(move || match lacks_space() {
        true => TRY_FULL_AGAIN,
        false => TRY_AGAIN,
    })
}

fn not_understood(error: WireError) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error))
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        self.append(request, APPEND_DEADLINE).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Replies<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let peer: &'s Peer = self;
        // openraft sends the next heartbeat only when this one has ended.
        if peer.sends_heartbeats {
            let timeout = option.hard_ttl();
            let replies: Replies<'s> =
                Box::pin(input.then(move |request| peer.append(request, timeout)));
            return Box::pin(std::future::ready(Ok(replies)));
        }
        let input = CommitDelay::new(input, peer.delays_commits.clone());
        let stream = Box::new(AppendStream::new(peer, input));
        let appends = unfold(stream, |mut stream| async move {
            Some((stream.send_next().await?, stream))
        });
        let replies: Replies<'s> = Box::pin(pipeline(appends));
        Box::pin(std::future::ready(Ok(replies)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(request, false, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(request, true, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotOf<TypeConfig, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            sent = self.send_snapshot(&vote, snapshot) => sent.map_err(as_streaming),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let kind = Kind::Transfer(wire::transfer_out(&request));
        match self.call(kind, option.soft_ttl()).await? {
            Kind::Transferred(response) if response.refused.is_empty() => Ok(Ok(())),
            Kind::Transferred(response) => {
                let why = io::Error::other(response.refused);
                Err(RPCError::Network(NetworkError::new(&why)))
            }
            other => Err(self.unexpected(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let (progress, to) = (self.link.progress.clone(), self.link.to);
        Some(Backoff::new(pauses(move || progress.lacks_space(to))))
    }
}

impl Peer {
    /// Sends the files first, then the snapshot that they belong to.
    async fn send_snapshot(
        &self,
        vote: &RaftVote,
        mut snapshot: SnapshotOf<TypeConfig, Bytes>,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        if let Some(last) = snapshot.meta.last_log_id.as_ref() {
            let upto = EntryId {
                term: last.committed_leader_id().term,
                index: last.index(),
            };
            let mut travelling = Travelling::decode(&snapshot.snapshot)
                .map_err(|e| RPCError::Network(NetworkError::new(&e)))?;
            let call = |kind| -> BoxFuture<'_, _> {
                let message = self.message(kind, false);
                self.link.transport.call(message, SNAPSHOT_DEADLINE)
            };
            let sender = CatchUpSender::new(&self.link, vote.leader_id.term);
            let log = self.link.log.clone();
            let sent = files::send(log, upto, travelling.next_offset, call, sender).await;
            travelling.with_files = sent.map_err(|error| match error {
                SendError::Call(error) => failed(error),
                SendError::Pacing(error) => pacing_failed(error),
                other => RPCError::Network(NetworkError::new(&other)),
            })?;
            snapshot.snapshot = travelling.encode();
        }
        let request = wire::snapshot_out(vote, snapshot).map_err(not_understood)?;
        match self
            .call(Kind::Snapshot(request), SNAPSHOT_DEADLINE)
            .await?
        {
            Kind::SnapshotTaken(response) => wire::vote_in(response.vote)
                .map(|theirs| match theirs == *vote {
                    true => theirs,
                    false => self.vote_to_adopt(theirs),
                })
                .map(SnapshotResponse::new)
                .map_err(not_understood),
            other => Err(self.unexpected(&other)),
        }
    }

    async fn ask_vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre_vote: bool,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        if let Some(obstacle) = self.candidacy.obstacle() {
            let why = io::Error::other(obstacle);
            return Err(RPCError::Network(NetworkError::new(&why)));
        }
        let kind = Kind::Vote(wire::ask_vote_out(&request, pre_vote));
        let mut response = match self.call(kind, option.soft_ttl()).await? {
            Kind::Voted(response) => wire::voted_in(response).map_err(not_understood)?,
            other => return Err(self.unexpected(&other)),
        };
        if !response.vote_granted {
            response.vote = self.vote_to_adopt(response.vote);
        }
        Ok(response)
    }
}

fn as_streaming(error: RPCError<TypeConfig>) -> StreamingError<TypeConfig> {
    match error {
        RPCError::Timeout(e) => StreamingError::Timeout(e),
        RPCError::Unreachable(e) => StreamingError::Unreachable(e),
        RPCError::Network(e) => StreamingError::Network(e),
        other => StreamingError::Network(NetworkError::new(&io::Error::other(other.to_string()))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::room::FullDisks;
    use super::super::types::log_id;
    use super::*;

    #[test]
    fn a_payload_that_was_sent_ahead_counts_for_the_lane() {
        let entry = rpc::Entry {
            sent_ahead: 5 << 20,
            ..rpc::Entry::default()
        };
        let request = rpc::AppendRequest {
            entries: vec![entry],
            ..rpc::AppendRequest::default()
        };
        assert_eq!(payload_bytes(&request), 5 << 20);
    }

    #[test]
    fn an_append_behind_a_purged_entry_leads_nowhere() {
        let purged = Some(EntryId { term: 1, index: 4 });
        assert!(is_outdated(None, purged));
        assert!(is_outdated(Some(&log_id(1, 3)), purged));
        assert!(
            !is_outdated(Some(&log_id(1, 4)), purged),
            "it is known still"
        );
        assert!(!is_outdated(None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn who_has_no_room_is_sent_records_less_often_until_it_may_have_some() {
        let full = FullDisks::default();
        let mut pauses = pauses(|| full.has(7));
        assert_eq!(pauses.next(), Some(TRY_AGAIN));
        full.note(7);
        assert_eq!(pauses.next(), Some(TRY_FULL_AGAIN));
        tokio::time::advance(Duration::from_secs(2)).await;
        full.keeps_up(7);
        assert_eq!(pauses.next(), Some(TRY_AGAIN));
    }
}
