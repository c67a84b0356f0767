//! Encodes the small values that Raft keeps in storage: votes, memberships and a group's
//! checkpointed state.
//!
//! Values of a fixed size have fixed layouts. Memberships are JSON, because they are rare and
//! should be readable in a dump.

use super::types::{LeaderId, LogId, Membership, RaftVote, StoredMembership, log_id};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use logd_proto::collect::CollectBTree;
use openraft::impls::BasicNode;
use openraft::vote::RaftLeaderId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Stored Raft state does not decode. The files have damage that their checksums missed, or are of
/// another version.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("{what} has {found} bytes, expected {expected}")]
    Length {
        what: &'static str,
        found: usize,
        expected: usize,
    },
    #[error("membership does not decode: {0}")]
    Membership(#[from] serde_json::Error),
    #[error("membership is not one that Raft allows: {0}")]
    Illegal(String),
}

impl From<CodecError> for std::io::Error {
    fn from(e: CodecError) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, e)
    }
}

const VOTE_BYTES: usize = 17;

/// `term u64 | voted_for u64 | committed u8`, big endian.
pub(super) fn encode_vote(vote: &RaftVote) -> Bytes {
    let mut out = BytesMut::with_capacity(VOTE_BYTES);
    out.put_u64(vote.leader_id.term);
    out.put_u64(vote.leader_id.voted_for);
    out.put_u8(u8::from(vote.committed));
    out.freeze()
}

pub(super) fn decode_vote(mut bytes: Bytes) -> Result<RaftVote, CodecError> {
    expect("vote", bytes.len(), VOTE_BYTES)?;
    let leader_id = LeaderId::new(bytes.get_u64(), bytes.get_u64());
    Ok(RaftVote {
        leader_id,
        committed: bytes.get_u8() != 0,
    })
}

#[derive(Serialize, Deserialize)]
struct WireMembership {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, String>,
}

pub(super) fn encode_membership(membership: &Membership) -> Result<Bytes, CodecError> {
    let wire = WireMembership {
        configs: membership.get_joint_config().clone(),
        nodes: membership
            .nodes()
            .map(|(id, node)| (*id, node.addr.clone()))
            .collect(),
    };
    Ok(Bytes::from(serde_json::to_vec(&wire)?))
}

pub(super) fn decode_membership(bytes: &[u8]) -> Result<Membership, CodecError> {
    let wire: WireMembership = serde_json::from_slice(bytes)?;
    let nodes: BTreeMap<u64, BasicNode> = wire
        .nodes
        .into_iter()
        .map(|(id, addr)| (id, BasicNode::new(addr)))
        .collect_btree();
    if wire.configs.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(wire.configs, nodes).map_err(|e| CodecError::Illegal(e.to_string()))
}

/// A group's Raft state with the encoded state of its state machine, as stored in the disk's
/// checkpoint.
#[derive(Debug, Clone)]
pub(super) struct GroupCheckpoint {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
    /// The membership as of the last snapshot's point.
    pub snapshot_membership: StoredMembership,
    pub state: Bytes,
}

/// A flag in a membership's length, which says that the snapshot's membership follows. Older
/// versions wrote only one membership.
const HAS_SECOND_MEMBERSHIP: u32 = 1 << 31;

/// `applied | one or two memberships | the state machine's state`. A membership is `its id | length
/// u32 | bytes`, and an id is `present u8, term u64, index u64`.
pub(super) fn encode_checkpoint(checkpoint: &GroupCheckpoint) -> Result<Bytes, CodecError> {
    let mut out = BytesMut::with_capacity(512 + checkpoint.state.len());
    put_id(&mut out, checkpoint.applied.as_ref());
    put_membership(&mut out, &checkpoint.membership, HAS_SECOND_MEMBERSHIP)?;
    put_membership(&mut out, &checkpoint.snapshot_membership, 0)?;
    out.put_slice(&checkpoint.state);
    Ok(out.freeze())
}

fn put_membership(
    out: &mut BytesMut,
    stored: &StoredMembership,
    flag: u32,
) -> Result<(), CodecError> {
    let membership = encode_membership(stored.membership())?;
    put_id(out, stored.log_id().as_ref());
    out.put_u32(membership.len() as u32 | flag);
    out.put_slice(&membership);
    Ok(())
}

/// A membership, and whether another one follows.
fn get_membership(bytes: &mut Bytes) -> Result<(StoredMembership, bool), CodecError> {
    let id = get_id(bytes)?;
    at_least("captured state", bytes.len(), 4)?;
    let flagged_length = bytes.get_u32();
    let length = (flagged_length & !HAS_SECOND_MEMBERSHIP) as usize;
    at_least("captured membership", bytes.len(), length)?;
    let membership = decode_membership(&bytes.split_to(length))?;
    Ok((
        StoredMembership::new(id, membership),
        flagged_length & HAS_SECOND_MEMBERSHIP != 0,
    ))
}

pub(super) fn decode_checkpoint(mut bytes: Bytes) -> Result<GroupCheckpoint, CodecError> {
    let applied = get_id(&mut bytes)?;
    let (membership, has_second) = get_membership(&mut bytes)?;
    let snapshot_membership = match has_second {
        true => get_membership(&mut bytes)?.0,
        false => StoredMembership::default(),
    };
    Ok(GroupCheckpoint {
        applied,
        membership,
        snapshot_membership,
        state: bytes,
    })
}

fn put_id(out: &mut BytesMut, id: Option<&LogId>) {
    out.put_u8(u8::from(id.is_some()));
    out.put_u64(id.map_or(0, |id| id.committed_leader_id().term));
    out.put_u64(id.map_or(0, |id| id.index()));
}

fn get_id(bytes: &mut Bytes) -> Result<Option<LogId>, CodecError> {
    at_least("log id", bytes.len(), 17)?;
    let present = bytes.get_u8() != 0;
    let (term, index) = (bytes.get_u64(), bytes.get_u64());
    Ok(present.then(|| log_id(term, index)))
}

fn expect(what: &'static str, found: usize, expected: usize) -> Result<(), CodecError> {
    if found == expected {
        Ok(())
    } else {
        Err(CodecError::Length {
            what,
            found,
            expected,
        })
    }
}

fn at_least(what: &'static str, found: usize, expected: usize) -> Result<(), CodecError> {
    if found >= expected {
        Ok(())
    } else {
        Err(CodecError::Length {
            what,
            found,
            expected,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_round_trips() {
        let vote = RaftVote {
            leader_id: LeaderId::new(7, 42),
            committed: true,
        };
        assert_eq!(decode_vote(encode_vote(&vote)).unwrap(), vote);
    }

    #[test]
    fn a_checkpoint_round_trips() {
        let members = Membership::new(
            vec![BTreeSet::from([1, 2])],
            BTreeMap::from([(1, BasicNode::new("a:1")), (2, BasicNode::new("b:2"))]),
        )
        .unwrap();
        let checkpoint = GroupCheckpoint {
            applied: Some(log_id(3, 9)),
            membership: StoredMembership::new(Some(log_id(1, 5)), members.clone()),
            snapshot_membership: StoredMembership::new(Some(log_id(1, 0)), members),
            state: Bytes::from_static(b"mine"),
        };
        let back = decode_checkpoint(encode_checkpoint(&checkpoint).unwrap()).unwrap();
        assert_eq!(
            (
                back.applied,
                back.membership,
                back.snapshot_membership,
                back.state
            ),
            (
                checkpoint.applied,
                checkpoint.membership,
                checkpoint.snapshot_membership,
                checkpoint.state
            )
        );
    }

    #[test]
    fn a_truncated_checkpoint_is_an_error_not_a_panic() {
        let checkpoint = GroupCheckpoint {
            applied: None,
            membership: StoredMembership::default(),
            snapshot_membership: StoredMembership::default(),
            state: Bytes::new(),
        };
        let whole = encode_checkpoint(&checkpoint).unwrap();
        for cut in 0..whole.len() {
            assert!(
                decode_checkpoint(whole.slice(..cut)).is_err(),
                "cut at {cut}"
            );
        }
    }
}
