//! Converts between openraft's messages and the gRPC messages of brokers.
//!
//! Record bytes are shared and not copied. Incoming messages are validated: a missing vote or an
//! invalid entry is an error, and is not replaced by a default.

use super::codec::{CodecError, decode_membership, encode_membership};
use super::log_store::{BLANK, MEMBERSHIP};
use super::types::{
    AppendResult, ControlKind, EntryKind, LeaderId, LogId, Payload, Proposal, RaftEntry, RaftVote,
    StoredMembership, TypeConfig, log_id,
};
use bytes::Bytes;
use logd_proto::rpc::peer::{self as rpc, append_response::Outcome};
use logd_storage::EntryId;
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::entry::RaftEntry as _;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::vote::RaftLeaderId;

/// The kind of entries with records. It takes no byte on the wire.
pub(super) const DATA: u32 = 0;

pub(super) fn id_of(entry: &rpc::Entry) -> rpc::LogId {
    rpc::LogId {
        term: entry.term,
        index: entry.index,
    }
}

/// A peer sent an invalid message.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    #[error("a message without its {0}")]
    Missing(&'static str),
    #[error("an entry of kind {0}, which no version has")]
    Kind(u32),
    #[error(transparent)]
    Codec(#[from] CodecError),
}

pub(super) fn encode_vote(vote: &RaftVote) -> rpc::Vote {
    rpc::Vote {
        term: vote.leader_id.term,
        voted_for: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(super) fn decode_vote(vote: Option<rpc::Vote>) -> Result<RaftVote, WireError> {
    let vote = vote.ok_or(WireError::Missing("vote"))?;
    Ok(RaftVote {
        leader_id: LeaderId::new(vote.term, vote.voted_for),
        committed: vote.committed,
    })
}

pub(super) fn encode_log_id(id: &LogId) -> rpc::LogId {
    rpc::LogId {
        term: id.committed_leader_id().term,
        index: id.index(),
    }
}

pub(super) fn decode_entry_id(id: rpc::LogId) -> EntryId {
    EntryId {
        term: id.term,
        index: id.index,
    }
}

pub(super) fn decode_log_id(id: rpc::LogId) -> LogId {
    log_id(id.term, id.index)
}

fn encode_entry(entry: RaftEntry) -> Result<rpc::Entry, WireError> {
    let id = entry.log_id();
    let control = |number: u8, body: Bytes| rpc::Entry {
        term: id.committed_leader_id().term,
        index: id.index(),
        kind: u32::from(number) + 1,
        records: 0,
        max_timestamp: -1,
        head: Bytes::new(),
        body,
        sent_ahead: 0,
    };
    Ok(match entry.payload {
        Payload::Blank => control(BLANK, Bytes::new()),
        Payload::Membership(m) => control(MEMBERSHIP, encode_membership(&m)?),
        Payload::Normal(p) => match p.kind {
            EntryKind::Control(kind) => rpc::Entry {
                records: p.records,
                ..control(kind.number(), p.body)
            },
            EntryKind::Data => rpc::Entry {
                term: id.committed_leader_id().term,
                index: id.index(),
                kind: DATA,
                records: p.records,
                max_timestamp: p.max_timestamp,
                head: p.head,
                body: p.body,
                sent_ahead: 0,
            },
        },
    })
}

/// Copies a small batch out of its frame, which carries many partitions. The batch of a sparse partition can wait
/// for seconds before it is written to its segment, and would keep the whole frame in memory.
fn detach_small_batch(entry: &mut rpc::Entry) {
    const SHARED_BYTES_MIN: usize = 8 << 10;
    if entry.kind == DATA && entry.body.len() < SHARED_BYTES_MIN {
        entry.body = [&entry.head[..], &entry.body[..]].concat().into();
        entry.head = entry.body.split_to(entry.head.len());
    }
}

fn decode_entry(mut entry: rpc::Entry) -> Result<RaftEntry, WireError> {
    detach_small_batch(&mut entry);
    let id = log_id(entry.term, entry.index);
    let payload = match entry.kind {
        DATA => Payload::Normal(Proposal {
            kind: EntryKind::Data,
            head: entry.head,
            body: entry.body,
            records: entry.records,
            max_timestamp: entry.max_timestamp,
            base_offset: -1,
            is_stamped: true,
        }),
        kind => match u8::try_from(kind - 1).map_err(|_| WireError::Kind(kind))? {
            BLANK => Payload::Blank,
            MEMBERSHIP => Payload::Membership(decode_membership(&entry.body)?),
            number => Payload::Normal(Proposal {
                records: entry.records,
                ..Proposal::control(ControlKind::new(number), entry.body)
            }),
        },
    };
    Ok(RaftEntry::new(id, payload))
}

pub(super) fn encode_append_request(
    request: AppendEntriesRequest<TypeConfig>,
) -> Result<rpc::AppendRequest, WireError> {
    let entries = request.entries.into_iter().map(encode_entry);
    Ok(rpc::AppendRequest {
        vote: Some(encode_vote(&request.vote)),
        previous: request.prev_log_id.as_ref().map(encode_log_id),
        committed: request.leader_commit.as_ref().map(encode_log_id),
        entries: entries.collect::<Result<_, _>>()?,
    })
}

pub(super) fn decode_append_request(
    request: rpc::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, WireError> {
    let entries = request.entries.into_iter().map(decode_entry);
    let vote = decode_vote(request.vote)?;
    // Up to 0.1.2, a leader whose term has ended can send the commit index of a later one. openraft would
    // then commit this request's entries, which that term may have replaced.
    let committed = request
        .committed
        .filter(|id| id.term <= vote.leader_id.term);
    Ok(AppendEntriesRequest {
        vote,
        prev_log_id: request.previous.map(decode_log_id),
        leader_commit: committed.map(decode_log_id),
        entries: entries.collect::<Result<_, _>>()?,
    })
}

pub(super) fn encode_append_response(result: AppendResult) -> rpc::AppendResponse {
    let outcome = match result {
        Ok(_) => Outcome::Success(true),
        Err(AppendError::Conflict { .. }) => Outcome::Conflict(true),
        Err(AppendError::HigherVote(vote)) => Outcome::HigherVote(encode_vote(&vote)),
    };
    rpc::AppendResponse {
        outcome: Some(outcome),
    }
}

/// Includes what was sent ahead: such an append must take the bulk lane, or the next entry's chunks
/// could overtake it.
pub(super) fn payload_bytes(request: &rpc::AppendRequest) -> usize {
    request.entries.iter().map(entry_bytes).sum()
}

pub(super) fn entry_bytes(entry: &rpc::Entry) -> usize {
    entry.head.len() + entry.body.len() + entry.sent_ahead.min(u32::MAX.into()) as usize
}

/// The entries of an append request. Its response does not repeat them.
#[derive(Debug, Clone, Copy)]
pub(super) struct AppendRange {
    pub previous: Option<LogId>,
    /// Equals `previous` if the request has no entries.
    pub last: Option<LogId>,
}

impl AppendRange {
    pub fn of(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|e| e.log_id()).or(previous);
        Self { previous, last }
    }
}

pub(super) fn decode_append_response(
    response: rpc::AppendResponse,
    range: AppendRange,
) -> Result<AppendResult, WireError> {
    let outcome = response.outcome.ok_or(WireError::Missing("outcome"))?;
    Ok(match outcome {
        Outcome::Success(_) => Ok(range.last),
        Outcome::Partial(upto) => Ok((upto != rpc::LogId::default()).then(|| decode_log_id(upto))),
        Outcome::Conflict(_) => Err(AppendError::Conflict {
            log_id: range
                .previous
                .ok_or(WireError::Missing("conflicting entry"))?,
            hint: None,
        }),
        Outcome::HigherVote(vote) => Err(AppendError::HigherVote(decode_vote(Some(vote))?)),
    })
}

pub(super) fn encode_vote_request(
    request: &VoteRequest<TypeConfig>,
    pre_vote: bool,
) -> rpc::VoteRequest {
    rpc::VoteRequest {
        vote: Some(encode_vote(&request.vote)),
        last: request.last_log_id.as_ref().map(encode_log_id),
        transfer: request.leadership_transfer_from.is_some(),
        pre_vote,
    }
}

/// The caller acts on the flags `transfer` and `pre_vote`.
pub(super) fn decode_vote_request(
    request: rpc::VoteRequest,
) -> Result<VoteRequest<TypeConfig>, WireError> {
    Ok(VoteRequest::new(
        decode_vote(request.vote)?,
        request.last.map(decode_log_id),
    ))
}

pub(super) fn encode_vote_response(response: &VoteResponse<TypeConfig>) -> rpc::VoteResponse {
    rpc::VoteResponse {
        vote: Some(encode_vote(&response.vote)),
        last: response.last_log_id.as_ref().map(encode_log_id),
        granted: response.vote_granted,
    }
}

pub(super) fn decode_vote_response(
    response: rpc::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, WireError> {
    let vote = decode_vote(response.vote)?;
    let last = response.last.map(decode_log_id);
    Ok(VoteResponse::new(vote, last, response.granted))
}

pub(super) fn encode_transfer_request(
    request: &TransferLeaderRequest<TypeConfig>,
) -> rpc::TransferRequest {
    rpc::TransferRequest {
        from: Some(encode_vote(request.from_leader())),
        to: *request.to_node_id(),
        last: request.last_log_id().map(encode_log_id),
    }
}

pub(super) fn decode_transfer_request(
    request: rpc::TransferRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, WireError> {
    let last = request.last.map(decode_log_id);
    Ok(TransferLeaderRequest::new(
        decode_vote(request.from)?,
        request.to,
        last,
    ))
}

pub(super) fn encode_snapshot_request(
    vote: &RaftVote,
    snapshot: SnapshotOf<TypeConfig, Bytes>,
) -> Result<rpc::SnapshotRequest, WireError> {
    let Snapshot { meta, snapshot } = snapshot;
    Ok(rpc::SnapshotRequest {
        vote: Some(encode_vote(vote)),
        last: meta.last_log_id.as_ref().map(encode_log_id),
        membership_at: meta.last_membership.log_id().as_ref().map(encode_log_id),
        membership: encode_membership(meta.last_membership.membership())?,
        state: snapshot,
    })
}

pub(super) fn decode_snapshot_request(
    request: rpc::SnapshotRequest,
) -> Result<(RaftVote, SnapshotOf<TypeConfig, Bytes>), WireError> {
    let membership = decode_membership(&request.membership)?;
    let meta = SnapshotMetaOf::<TypeConfig> {
        last_log_id: request.last.map(decode_log_id),
        last_membership: StoredMembership::new(
            request.membership_at.map(decode_log_id),
            membership,
        ),
    };
    let snapshot = Snapshot {
        meta,
        // The replica keeps it, and a slice would keep the whole receive buffer.
        snapshot: Bytes::copy_from_slice(&request.state),
    };
    Ok((decode_vote(request.vote)?, snapshot))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote() -> RaftVote {
        RaftVote {
            leader_id: LeaderId::new(4, 9),
            committed: true,
        }
    }

    #[test]
    fn only_a_large_batch_keeps_its_frame_in_memory() {
        let frame: Bytes = (0..100_000_u32).map(|i| i as u8).collect();
        for (end, is_copied) in [(1_000, true), (50_000, false)] {
            let received = decode_entry(rpc::Entry {
                kind: DATA,
                head: frame.slice(..16),
                body: frame.slice(16..end),
                ..rpc::Entry::default()
            });
            let entry = encode_entry(received.unwrap()).unwrap();
            assert_eq!(entry.head, frame[..16]);
            assert_eq!(entry.body, frame[16..end]);
            assert_eq!(frame.is_unique(), is_copied);
        }
    }

    #[test]
    fn an_append_round_trips() {
        let data = Proposal {
            head: Bytes::from_static(b"head"),
            base_offset: 17,
            ..Proposal::data(Bytes::from_static(b"records"), 3, 1_000)
        };
        let control = Proposal::control(ControlKind::new(2), Bytes::from_static(b"start"));
        let entries = vec![
            RaftEntry::new(log_id(4, 7), Payload::Blank),
            RaftEntry::new(log_id(4, 8), Payload::Normal(data)),
            RaftEntry::new(log_id(4, 9), Payload::Normal(control)),
        ];
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: vote(),
            prev_log_id: Some(log_id(3, 6)),
            leader_commit: None,
            entries,
        };
        let back = decode_append_request(encode_append_request(request.clone()).unwrap()).unwrap();
        assert_eq!(
            (back.vote, back.prev_log_id),
            (request.vote, request.prev_log_id)
        );
        // Only the base offset is not sent, because each replica derives it.
        let expected =
            format!("{:?}", request.entries).replace("base_offset: 17", "base_offset: -1");
        assert_eq!(format!("{:?}", back.entries), expected);
    }

    #[test]
    fn an_append_without_a_vote_is_refused() {
        let request = rpc::AppendRequest::default();
        assert!(matches!(
            decode_append_request(request),
            Err(WireError::Missing("vote"))
        ));
    }

    #[test]
    fn an_entry_of_no_known_kind_is_refused() {
        let request = rpc::AppendRequest {
            vote: Some(encode_vote(&vote())),
            entries: vec![rpc::Entry {
                kind: 1_000,
                ..rpc::Entry::default()
            }],
            ..rpc::AppendRequest::default()
        };
        assert!(matches!(
            decode_append_request(request),
            Err(WireError::Kind(1_000))
        ));
    }

    #[test]
    fn responses_round_trip() {
        let range = AppendRange {
            previous: Some(log_id(2, 4)),
            last: Some(log_id(2, 6)),
        };
        let conflict = AppendError::Conflict {
            log_id: log_id(2, 4),
            hint: None,
        };
        for result in [
            Ok(range.last),
            Err(conflict),
            Err(AppendError::HigherVote(vote())),
        ] {
            assert_eq!(
                decode_append_response(encode_append_response(result.clone()), range).unwrap(),
                result
            );
        }
        let partial = rpc::AppendResponse {
            outcome: Some(Outcome::Partial(encode_log_id(&log_id(2, 5)))),
        };
        assert_eq!(
            decode_append_response(partial, range).unwrap(),
            Ok(Some(log_id(2, 5)))
        );
        let voted = VoteResponse::<TypeConfig>::new(vote(), Some(log_id(1, 1)), true);
        assert_eq!(
            decode_vote_response(encode_vote_response(&voted)).unwrap(),
            voted
        );
    }
}
