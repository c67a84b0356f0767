//! The calls to one replica, and the translation of their responses and errors for openraft.

use crate::raft::catch_up::{CatchUpSender, PacingError, ReplicaLink};
use crate::raft::eligibility::ElectionEligibility;
use crate::raft::entry_chunks;
use crate::raft::flow_control::{RejectReason, RetryPacer};
use crate::raft::lane::{LanePermit, LaneSelector};
use crate::raft::pipeline::InFlightAppend;
use crate::raft::router::NOT_OPEN;
use crate::raft::snapshot_files::{self, SendError, SnapshotEnvelope};
use crate::raft::types::{AppendResult, CallError, DiskId, LeaderId, LogId, RaftVote, TypeConfig};
use crate::raft::wire::{self, AppendRange, WireError, payload_bytes};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{self as rpc, GroupMessage};
use logd_storage::EntryId;
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// How long an append to a connected peer may take before it is sent again.
pub(super) const APPEND_DEADLINE: Duration = Duration::from_secs(10);

/// The deadline of an append that follows a late one.
const LATE_APPEND_DEADLINE: Duration = Duration::from_secs(30);

/// The timeout for a snapshot's state, or for a chunk of its files. Both are small, but the disk
/// may be slow.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(30);

/// The pauses between a new group's first vote requests to a replica that is not open yet.
const FIRST_VOTE_BACKOFFS_MS: [u64; 4] = [3, 10, 40, 180];

pub(in crate::raft) struct ReplicaClient {
    pub(super) link: ReplicaLink,
    pub(super) from: DiskId,
    pub(super) retries: Option<RetryPacer>,
    pub(super) eligibility: ElectionEligibility,
    pub(super) delays_commits: Arc<AtomicBool>,
    /// The last append took more than half of its deadline.
    pub(super) is_late: AtomicBool,
    pub(super) lanes: LaneSelector,
    pub(super) sends_heartbeats: bool,
}

impl ReplicaClient {
    pub(super) async fn call(
        &self,
        kind: Kind,
        timeout: Duration,
    ) -> Result<Kind, RPCError<TypeConfig>> {
        let message = self.message(kind, false);
        let reply = self.link.transport.call(message, timeout).await;
        reply.map_err(|error| self.failed(error))
    }

    /// As [`failed`], and records a rejection by the replica's disk.
    fn failed(&self, error: CallError) -> RPCError<TypeConfig> {
        if let CallError::Refused { why, .. } = &error
            && let Some(reason) = RejectReason::from_message(why)
        {
            self.link.progress.on_rejected(self.link.to, reason);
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

    pub(super) fn encode(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<rpc::AppendRequest, RPCError<TypeConfig>> {
        if is_outdated(request.prev_log_id.as_ref(), self.link.log.bounds().purged) {
            let why =
                io::Error::other("what follows has been purged: this replica needs a snapshot");
            return Err(RPCError::Network(NetworkError::new(&why)));
        }
        wire::encode_append_request(request).map_err(wire_error)
    }

    /// Sends a payload that is too long for its append ahead of it. `follows`: other appends go before it in the pipeline, so
    /// it is accepted if they are.
    pub(super) async fn send_long_entry(
        &self,
        mut request: rpc::AppendRequest,
        follows: bool,
    ) -> Result<PreparedAppend, RPCError<TypeConfig>> {
        let inline_bytes_max = self.link.transport.inline_bytes_max();
        // A read of the log ends with the first long entry, so only the last entry is sent ahead,
        // and a peer keeps one at a time. The chunks follow the previous long entry's append in the
        // bulk lane. If they overtook it, that append would be refused.
        let is_long = |e: &rpc::Entry| e.body.len() > inline_bytes_max;
        if !request.entries.last().is_some_and(is_long) {
            return Ok(PreparedAppend::Ready(request));
        }
        if !follows {
            let reply = self.probe(&request, request.previous).await?;
            if reply.is_err() {
                return Ok(PreparedAppend::Answered(reply));
            }
        }
        if let Some(entry) = request.entries.last_mut() {
            self.send_ahead(entry).await?;
        }
        Ok(PreparedAppend::Ready(request))
    }

    /// An append without entries tells whether the follower has `previous`, and whether this replica still leads,
    /// before megabytes are sent for it.
    pub(super) async fn probe(
        &self,
        request: &rpc::AppendRequest,
        previous: Option<rpc::LogId>,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        let empty_append = rpc::AppendRequest {
            previous,
            entries: Vec::new(),
            ..*request
        };
        let previous = previous.map(wire::decode_log_id);
        let range = AppendRange {
            previous,
            last: previous,
        };
        self.appended(
            self.call(Kind::Append(empty_append), APPEND_DEADLINE)
                .await?,
            range,
        )
    }

    fn appended(
        &self,
        reply: Kind,
        range: AppendRange,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        let Kind::Appended(response) = reply else {
            return Err(self.unexpected(&reply));
        };
        let mut result = wire::decode_append_response(response, range).map_err(wire_error)?;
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
        let sent = entry_chunks::send(id, &payload, call).await;
        sent.map_err(|error| match error {
            entry_chunks::SendError::Call(error) => self.failed(error),
            other => RPCError::Network(NetworkError::new(&other)),
        })
    }

    /// Sends an append that is not pipelined.
    pub(super) async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        let range = AppendRange::of(&request);
        match self.send_long_entry(self.encode(request)?, false).await? {
            PreparedAppend::Ready(request) => {
                self.appended(self.call(Kind::Append(request), timeout).await?, range)
            }
            PreparedAppend::Answered(result) => Ok(result),
        }
    }

    /// Sends a pipelined append before it returns. Without a permit it takes the stream of the heartbeats.
    pub(super) fn send_pipelined<'s>(
        &'s self,
        range: AppendRange,
        request: Result<PreparedAppend, RPCError<TypeConfig>>,
        permit: Option<LanePermit<'s>>,
    ) -> InFlightAppend<
        impl Future<Output = Result<AppendResult, RPCError<TypeConfig>>> + Send + Unpin,
    > {
        let not_sent =
            |result| InFlightAppend::new(range.last, 0, std::future::ready(result).left_future());
        let request = match request {
            Ok(PreparedAppend::Ready(request)) => request,
            Ok(PreparedAppend::Answered(result)) => return not_sent(Ok(result)),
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

    pub(super) fn unexpected(&self, reply: &Kind) -> RPCError<TypeConfig> {
        let to = self.link.to;
        let why = format!("replica {to} answered {reply:?} to something else");
        RPCError::Network(NetworkError::new(&io::Error::other(why)))
    }
}

/// An append that is ready to send, or that a probe has made unnecessary.
pub(super) enum PreparedAppend {
    Ready(rpc::AppendRequest),
    /// The response that the replica would give.
    Answered(AppendResult),
}

/// Whether an append follows an entry below the last purged one, so that the log cannot continue
/// from there. The caller's error ends the pipeline, and openraft then issues new instructions.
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

pub(super) fn pacing_failed(error: PacingError) -> RPCError<TypeConfig> {
    match error {
        PacingError::Call(error) => failed(error),
        PacingError::Purged => RPCError::Network(NetworkError::new(&error)),
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

fn wire_error(error: WireError) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error))
}

impl ReplicaClient {
    /// Sends the files first, then the snapshot that they belong to.
    pub(super) async fn send_snapshot(
        &self,
        vote: &RaftVote,
        mut snapshot: SnapshotOf<TypeConfig, Bytes>,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        if let Some(last) = snapshot.meta.last_log_id.as_ref() {
            let upto = EntryId {
                term: last.committed_leader_id().term,
                index: last.index(),
            };
            let mut envelope = SnapshotEnvelope::decode(&snapshot.snapshot)
                .map_err(|e| RPCError::Network(NetworkError::new(&e)))?;
            let call = |kind| -> BoxFuture<'_, _> {
                let message = self.message(kind, true);
                self.link.transport.call(message, SNAPSHOT_DEADLINE)
            };
            let sender = CatchUpSender::new(&self.link, vote.leader_id.term);
            let log = self.link.log.clone();
            let sent = snapshot_files::send(log, upto, envelope.next_offset, call, sender).await;
            envelope.with_files = sent.map_err(|error| match error {
                SendError::Call(error) => self.failed(error),
                SendError::Pacing(error) => pacing_failed(error),
                other => RPCError::Network(NetworkError::new(&other)),
            })?;
            snapshot.snapshot = envelope.encode();
        }
        let request = wire::encode_snapshot_request(vote, snapshot).map_err(wire_error)?;
        match self
            .call(Kind::Snapshot(request), SNAPSHOT_DEADLINE)
            .await?
        {
            Kind::SnapshotTaken(response) => wire::decode_vote(response.vote)
                .map(|theirs| match theirs == *vote {
                    true => theirs,
                    false => self.vote_to_adopt(theirs),
                })
                .map(SnapshotResponse::new)
                .map_err(wire_error),
            other => Err(self.unexpected(&other)),
        }
    }

    /// All brokers open a new partition at about the same time, and its first candidate may be the quickest. A lost election
    /// would leave the partition without a leader until the next scan for such partitions, seconds later.
    async fn call_once_open(
        &self,
        kind: Kind,
        timeout: Duration,
    ) -> Result<Kind, RPCError<TypeConfig>> {
        for backoff_ms in FIRST_VOTE_BACKOFFS_MS {
            let message = self.message(kind.clone(), false);
            match self.link.transport.call(message, timeout).await {
                Err(CallError::Refused { why, .. }) if why.contains(NOT_OPEN) => {
                    tokio::time::sleep(Duration::from_millis(backoff_ms)).await;
                }
                response => return response.map_err(|error| self.failed(error)),
            }
        }
        self.call(kind, timeout).await
    }

    pub(super) async fn request_vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre_vote: bool,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        if let Some(reason) = self.eligibility.ineligibility() {
            let why = io::Error::other(reason);
            return Err(RPCError::Network(NetworkError::new(&why)));
        }
        let kind = Kind::Vote(wire::encode_vote_request(&request, pre_vote));
        let is_first = request.vote.leader_id.term == 1 && !pre_vote;
        let response = match is_first {
            true => self.call_once_open(kind, option.soft_ttl()).await,
            false => self.call(kind, option.soft_ttl()).await,
        };
        let mut response = match response? {
            Kind::Voted(response) => wire::decode_vote_response(response).map_err(wire_error)?,
            other => return Err(self.unexpected(&other)),
        };
        if !response.vote_granted {
            response.vote = self.vote_to_adopt(response.vote);
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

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
}
