//! The basic types of a Raft group: proposals, results and openraft's type configuration.

use bytes::Bytes;
use openraft::impls::{BasicNode, Entry, EntryPayload, InlineBatch, Vote, leader_id_std};
use openraft::vote::RaftLeaderId;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Identifies a Raft member by its disk. A wiped disk gets a new ID, and is another voter.
pub type DiskId = u64;

/// The leader ID in whose name a failover removes a voter (`single_copy`). No disk has it.
pub(super) const CONTROLLER: DiskId = 0;

/// Why a call to a replica failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error("replica {to} cannot be reached: {why}")]
    Unreachable { to: DiskId, why: String },
    #[error("replica {to} did not answer within {timeout:?}")]
    TimedOut { to: DiskId, timeout: Duration },
    #[error("replica {to} refuses: {why}")]
    Refused { to: DiskId, why: String },
}

/// Whether a group has timers of its own to detect that its leader has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionTimers {
    /// The group runs Raft's own heartbeats and election timers.
    Own,
    /// The broker's failure detector watches the leader, so an idle group costs nothing.
    None,
}

/// The type of a state machine's control command. Numbers 0 and 1 belong to Raft itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControlKind(u8);

impl ControlKind {
    /// Stands in for a proposal that did not start at its [expected offset](Proposal::base_offset).
    pub const MISPLACED: Self = Self(u8::MAX);

    /// Numbers below 2 are reserved for Raft's blank and membership entries.
    pub const fn new(number: u8) -> Self {
        assert!(number >= 2, "control kinds 0 and 1 are Raft's own");
        Self(number)
    }

    pub const fn number(self) -> u8 {
        self.0
    }
}

/// Whether an entry takes bytes in the `.log`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    Data,
    Control(ControlKind),
}

/// An entry to replicate.
#[derive(Clone)]
pub struct Proposal {
    pub kind: EntryKind,
    /// The first part of the payload. Empty until the log store stamps it.
    pub head: Bytes,
    pub body: Bytes,
    /// Offsets taken; 0 for most control commands.
    pub records: u32,
    /// Milliseconds since the epoch, -1 if none.
    pub max_timestamp: i64,
    /// Assigned by the log store when the entry is appended. Before that it is -1, or the offset at which the log must end.
    pub base_offset: i64,
    /// The payload is final: it comes from a leader's log, or from another cluster.
    pub is_stamped: bool,
}

impl Proposal {
    pub fn data(payload: Bytes, records: u32, max_timestamp: i64) -> Self {
        Self {
            kind: EntryKind::Data,
            head: Bytes::new(),
            body: payload,
            records,
            max_timestamp,
            base_offset: -1,
            is_stamped: false,
        }
    }

    pub fn control(kind: ControlKind, payload: Bytes) -> Self {
        Self {
            kind: EntryKind::Control(kind),
            head: Bytes::new(),
            body: payload,
            records: 0,
            max_timestamp: -1,
            base_offset: -1,
            is_stamped: false,
        }
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposal")
            .field("kind", &self.kind)
            .field("base_offset", &self.base_offset)
            .field("records", &self.records)
            .field("bytes", &(self.head.len() + self.body.len()))
            .finish()
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of an applied entry, for its proposer.
#[derive(Debug, Clone, Default)]
pub struct ApplyResult {
    pub index: u64,
    pub base_offset: i64,
    /// The state machine's response, which is mostly empty.
    pub response: Bytes,
}

/// Splits a payload into a head that is patched with the base offset and the term, and the
/// unchanged rest. The arguments are the payload, the base offset and the term. The leader calls it
/// once per entry, in log order.
pub type Stamp = Arc<dyn Fn(&Bytes, i64, u64) -> (Bytes, Bytes) + Send + Sync>;

/// The stamp of payloads that need none.
pub fn unstamped(payload: &Bytes, _base_offset: i64, _term: u64) -> (Bytes, Bytes) {
    (Bytes::new(), payload.clone())
}

pub(super) type LeaderId = leader_id_std::LeaderId<u64, DiskId>;
pub(super) type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;
pub(super) type RaftVote = Vote<LeaderId>;
pub(super) type LogId = openraft::LogId<CommittedLeaderId>;
pub(super) type Membership = openraft::Membership<DiskId, BasicNode>;
pub(super) type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
pub(super) type Payload = EntryPayload<Proposal, Membership>;
pub(super) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(super) type RaftEntry = Entry<CommittedLeaderId, Payload>;

/// One configuration serves partitions and the metadata group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = ApplyResult;
    type NodeId = DiskId;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = RaftVote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<DiskId, BasicNode>;
    type Payload = Payload;
    type Entry = RaftEntry;
    type AsyncRuntime = super::runtime::RaftRuntime;
    type Responder<T>
        = super::proposal::ProposalResponder<T>
    where
        T: Send + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(super) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}
