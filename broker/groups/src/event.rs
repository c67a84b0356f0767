//! The inputs and outputs of a group's state machine: events, replies and effects. `logd-kafka`
//! translates them to Kafka's messages and error codes.
//!
//! Replying consumes the [`Ticket`], so no request is answered twice. A dropped ticket tells the
//! requester that this coordinator is gone.

use std::collections::BTreeSet;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::consumer::{
    AssignmentResult, ConsumerDescription, ConsumerHeartbeat, HeartbeatResponse, JOIN_EPOCH,
};
use crate::record::{CommittedOffset, Record, TopicId};

pub use super::record::Name;
pub use logd_coordinator::{Millis, Producer, WriteError};

/// Identifies one [`Effect::Persist`] until its outcome comes back.
pub type WriteToken = u64;

/// Why a request to a group failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// A group id that is empty where one is needed.
    #[error("the group id is empty")]
    InvalidGroupId,
    /// Outside `group.min.session.timeout.ms..=group.max.session.timeout.ms`.
    #[error("the session timeout is outside the limits of this broker")]
    InvalidSessionTimeout,
    /// Not a member of this group, or no longer.
    #[error("the member id is not known to the group")]
    UnknownMember,
    /// The request names a generation other than the current one.
    #[error("the generation is not the current one")]
    IllegalGeneration,
    /// The member should rejoin.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// Another process took over this instance id.
    #[error("another member holds this instance id")]
    FencedInstance,
    /// No protocol in common with the other members, or another protocol type.
    #[error("no protocol in common with the group")]
    InconsistentProtocol,
    /// The group has `group.max.size` members.
    #[error("the group is full")]
    GroupFull,
    /// Longer than `offset.metadata.max.bytes`.
    #[error("the offset's metadata is too long")]
    MetadataTooLarge,
    /// A commit that does not fit into one batch of the offsets topic.
    #[error("the commit does not fit into one record batch")]
    CommitTooLarge,
    /// A group description that does not fit into one batch of the offsets topic.
    #[error("the group's state does not fit into one record batch")]
    GroupTooLarge,
    /// Deleting a group that has members.
    #[error("the group has members")]
    NonEmpty,
    /// No such group.
    #[error("no such group")]
    NotFound,
    /// Deleting offsets of a topic that the group consumes.
    #[error("the group is subscribed to the topic")]
    Subscribed,
    /// The record could not be written and nothing changed. A retry may succeed.
    #[error("the group's log did not take the record")]
    NotAvailable,
    /// Another broker coordinates this group.
    #[error("this broker does not coordinate the group")]
    NotCoordinator,
    /// The group's log is still being read.
    #[error("the group's log is being loaded")]
    Loading,
    /// The transaction of a transactional offset commit has already ended.
    #[error("the transaction is over")]
    TransactionOver,
    #[error("the member epoch is not the current one; give up all partitions and rejoin")]
    FencedMemberEpoch,
    #[error("the member epoch is stale; retry after the next heartbeat")]
    StaleMemberEpoch,
    #[error(
        "another member uses this group.instance.id; stop it, or wait for its session to expire"
    )]
    UnreleasedInstance,
    #[error("members of the consumer protocol need OffsetCommit version 9 or later")]
    CommitVersionTooOld,
    #[error(
        "the classic group cannot be converted to the consumer protocol while it has members: {0}"
    )]
    UpgradeRefused(&'static str),
    #[error("the offset belongs to a deleted topic")]
    TopicDeleted,
    #[error("{0}")]
    InvalidRequest(&'static str),
}

/// The handle for replying to one request.
#[derive(Debug)]
pub struct Ticket<T>(pub(super) oneshot::Sender<T>);

impl<T: Send + 'static> Ticket<T> {
    /// Creates a ticket, and the receiver of its reply.
    pub fn new() -> (Ticket<T>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (Ticket(sender), receiver)
    }

    /// Consumes the ticket. The response is delivered by [`Reply::send`].
    pub fn accept(self, response: T) -> Reply {
        // The requester may have stopped waiting.
        Reply(Box::new(move || drop(self.0.send(response))))
    }
}

/// A response that is ready to be sent.
pub struct Reply(Box<dyn FnOnce() + Send>);

impl Reply {
    /// Delivers the response.
    pub fn send(self) {
        (self.0)();
    }
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Reply")
    }
}

/// An assignment strategy that a member supports, with its metadata for the group's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The strategy's name, such as `range`.
    pub name: Name,
    /// The subscription, opaque here.
    pub metadata: Bytes,
}

/// A JoinGroup request.
#[derive(Clone, Debug)]
pub struct ClassicJoinRequest {
    /// Empty for a member that has none yet.
    pub member_id: Name,
    /// The id to issue if one is needed. It is random, so the caller supplies it.
    pub fresh_member_id: Name,
    /// Set for a static member.
    pub instance_id: Option<Name>,
    /// The client's `client.id`.
    pub client_id: Name,
    /// The host that the client connects from.
    pub client_host: Name,
    /// How long the member may go without a heartbeat.
    pub session_timeout: Millis,
    /// How long a rebalance waits for the member.
    pub rebalance_timeout: Millis,
    /// Such as `consumer` or `connect`.
    pub protocol_type: Name,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// The client can repeat a join with the member id from the response (version 4 and later).
    pub supports_member_id_required: bool,
    /// The client understands that a leader may keep its assignment (version 9 and later).
    pub supports_skip_assignment: bool,
    /// The client's reason for joining, which is logged.
    pub reason: Option<Name>,
}

/// An entry of the member list that the group's leader gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member.
    pub member_id: Name,
    /// Its instance id, if it is static.
    pub instance_id: Option<Name>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// A successful JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicJoinResponse {
    /// The generation joined.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: Name,
    /// The chosen protocol.
    pub protocol: Name,
    /// The member that computes the assignment.
    pub leader: Name,
    /// The member's own id.
    pub member_id: Name,
    /// All members, for the leader only.
    pub members: Vec<JoinedMember>,
    /// Tells the leader not to compute a new assignment.
    pub skip_assignment: bool,
}

/// The response to a [`ClassicJoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinReply {
    /// The member has joined the generation.
    Joined(ClassicJoinResponse),
    /// Join again with this id.
    MemberIdRequired(Name),
    /// The member may not join.
    Refused(GroupError),
}

/// A SyncGroup request. The leader's carries the assignments of all members.
#[derive(Clone, Debug)]
pub struct ClassicSyncRequest {
    /// The sender.
    pub member_id: Name,
    /// The generation it joined.
    pub generation: i32,
    /// Set for a static member.
    pub instance_id: Option<Name>,
    /// The protocol type that the member expects. Absent in old versions.
    pub protocol_type: Option<Name>,
    /// The protocol that the member expects. Absent in old versions.
    pub protocol: Option<Name>,
    /// From the leader: member id and assignment.
    pub assignments: Vec<(Name, Bytes)>,
}

/// A successful SyncGroup response, with the member's assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicSyncResponse {
    /// The group's protocol type.
    pub protocol_type: Name,
    /// The chosen protocol.
    pub protocol: Name,
    /// Opaque here.
    pub assignment: Bytes,
}

/// The response to a [`ClassicSyncRequest`].
pub type SyncReply = Result<ClassicSyncResponse, GroupError>;

/// A Heartbeat request of the classic protocol.
#[derive(Clone, Debug)]
pub struct ClassicHeartbeat {
    /// The sender.
    pub member_id: Name,
    /// The generation that the member has joined.
    pub generation: i32,
    /// Set for a static member.
    pub instance_id: Option<Name>,
}

/// A member in a LeaveGroup request, named by member id, instance id or both.
#[derive(Clone, Debug)]
pub struct LeavingMember {
    /// Empty if only the instance is named (an administrator removes a static member).
    pub member_id: Name,
    /// Set for a static member.
    pub instance_id: Option<Name>,
    /// The client's reason for leaving.
    pub reason: Option<Name>,
}

/// The result of an operation that returns no value, such as for one item of a request.
pub type GroupResult = Result<(), GroupError>;

/// One result for each item of a request, in order, or one error for the whole request.
pub type ItemResults = Result<Vec<GroupResult>, GroupError>;

/// A reply that waits for a record to be committed.
pub(super) type DelayedReply = (Ticket<ItemResults>, Vec<GroupResult>);

/// The response to LeaveGroup, with one result per member.
pub type LeaveReply = ItemResults;

/// One offset of a commit.
#[derive(Clone, Debug)]
pub struct OffsetToCommit {
    /// The topic's name.
    pub topic: Name,
    /// Its id, or zero when the topic was named only.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: i32,
    /// The next offset to read.
    pub offset: i64,
    /// The epoch of the last record read, or -1.
    pub leader_epoch: i32,
    /// The client's metadata for the offset.
    pub metadata: Name,
}

/// An OffsetCommit or TxnOffsetCommit request.
#[derive(Clone, Debug)]
pub struct CommitRequest {
    /// Empty for a client that manages its assignment itself.
    pub member_id: Name,
    /// Negative for a client that manages its assignment itself.
    pub generation: i32,
    /// Set for a static member.
    pub instance_id: Option<Name>,
    /// The request can carry a member epoch in `generation` (OffsetCommit version 9 and later).
    pub supports_member_epoch: bool,
    /// Old clients may ask for a retention of their own.
    pub retention: Option<Millis>,
    /// The offsets to commit.
    pub offsets: Vec<OffsetToCommit>,
}

/// The response to a [`CommitRequest`], with one result per offset.
pub type CommitReply = ItemResults;

/// The partitions that an OffsetFetch request asks for.
#[derive(Clone, Debug)]
pub enum OffsetSelection {
    /// All committed offsets.
    All,
    /// These partitions, in this order.
    Partitions(Vec<(Name, i32)>),
}

/// A topic, a partition and its committed offset, if it has one.
pub type FetchedOffset = (Name, i32, Option<CommittedOffset>);

/// The response to OffsetFetch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchedOffsets {
    pub offsets: Vec<FetchedOffset>,
    /// Partitions whose offsets may still change, because an open transaction has offsets for them.
    pub unstable: BTreeSet<(Name, i32)>,
}

/// A member in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    /// The member.
    pub member_id: Name,
    /// Its instance id, if it is static.
    pub instance_id: Option<Name>,
    /// The client's `client.id`.
    pub client_id: Name,
    /// The host that the client connects from.
    pub client_host: Name,
    /// Its subscription; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

/// A classic group in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicDescription {
    /// One of Kafka's state names.
    pub state: &'static str,
    /// Empty for a group that only stores offsets.
    pub protocol_type: Name,
    /// Empty unless the group is stable.
    pub protocol: Name,
    /// In order of their ids.
    pub members: Vec<MemberDescription>,
}

/// Everything that can happen to a group.
#[derive(Debug)]
pub enum Event {
    /// JoinGroup.
    Join(Ticket<JoinReply>, ClassicJoinRequest),
    /// SyncGroup.
    Sync(Ticket<SyncReply>, ClassicSyncRequest),
    /// Heartbeat.
    Heartbeat(Ticket<Result<(), GroupError>>, ClassicHeartbeat),
    /// LeaveGroup.
    Leave(Ticket<LeaveReply>, Vec<LeavingMember>),
    /// OffsetCommit.
    Commit(Ticket<CommitReply>, CommitRequest),
    /// OffsetFetch, with the member id and epoch if the request has them.
    FetchOffsets(
        Ticket<Result<FetchedOffsets, GroupError>>,
        OffsetSelection,
        Option<(Name, i32)>,
    ),
    /// ConsumerGroupHeartbeat.
    ConsumerHeartbeat(
        Ticket<Result<HeartbeatResponse, GroupError>>,
        Box<ConsumerHeartbeat>,
    ),
    /// ConsumerGroupDescribe.
    ConsumerDescribe(Ticket<Result<ConsumerDescription, GroupError>>),
    /// A target assignment was computed in the background.
    Assigned(AssignmentResult),
    /// TxnOffsetCommit. The offsets take effect when this producer's transaction commits.
    TransactionalCommit(Ticket<CommitReply>, CommitRequest, Producer),
    /// The transaction of the producer with this id has ended. The flag is true if it committed.
    TransactionEnded(i64, bool),
    /// DescribeGroups.
    Describe(Ticket<Result<ClassicDescription, GroupError>>),
    /// DeleteGroups.
    Delete(Ticket<Result<(), GroupError>>),
    /// OffsetDelete, with one result per partition, in order.
    DeleteOffsets(Ticket<ItemResults>, Vec<(Name, i32)>),
    /// These topics were deleted, so their offsets must be deleted too. They are named by id,
    /// because a new topic with the same name may already have offsets.
    TopicsDeleted(BTreeSet<TopicId>),
    /// Deletes the offsets whose retention has expired.
    Expire,
    /// A deadline may have passed.
    Tick,
    /// The record of this token is applied.
    Persisted(WriteToken),
    /// The record of this token was refused and will never appear.
    PersistFailed(WriteToken, WriteError),
}

impl Event {
    /// Whether the event must wait while a change of the membership is being written.
    pub(super) fn waits_for_write(&self) -> bool {
        match self {
            Event::Join(..)
            | Event::Sync(..)
            | Event::ConsumerHeartbeat(..)
            | Event::Leave(..)
            | Event::Delete(..)
            | Event::DeleteOffsets(..)
            | Event::TopicsDeleted(..) => true,
            Event::Heartbeat(..)
            | Event::Commit(..)
            | Event::FetchOffsets(..)
            | Event::TransactionalCommit(..)
            | Event::TransactionEnded(..)
            | Event::Describe(..)
            | Event::ConsumerDescribe(..)
            | Event::Assigned(..)
            | Event::Expire
            | Event::Tick
            | Event::Persisted(..)
            | Event::PersistFailed(..) => false,
        }
    }

    pub(super) fn needs_existing_group(&self) -> bool {
        match self {
            Event::ConsumerHeartbeat(_, request) => request.member_epoch != JOIN_EPOCH,
            Event::Describe(_) | Event::Delete(_) | Event::DeleteOffsets(..) => true,
            _ => false,
        }
    }

    /// Fails the event's request with this error. Returns `None` if the event is not a request.
    pub fn refuse(self, refusal: GroupError) -> Option<Reply> {
        match self {
            Event::Join(ticket, _) => Some(ticket.accept(JoinReply::Refused(refusal))),
            Event::Sync(ticket, _) => Some(ticket.accept(Err(refusal))),
            Event::Heartbeat(ticket, _) | Event::Delete(ticket) => {
                Some(ticket.accept(Err(refusal)))
            }
            Event::Leave(ticket, _) => Some(ticket.accept(Err(refusal))),
            Event::Commit(ticket, _) | Event::TransactionalCommit(ticket, ..) => {
                Some(ticket.accept(Err(refusal)))
            }
            Event::DeleteOffsets(ticket, _) => Some(ticket.accept(Err(refusal))),
            Event::ConsumerHeartbeat(ticket, _) => Some(ticket.accept(Err(refusal))),
            Event::ConsumerDescribe(ticket) => Some(ticket.accept(Err(refusal))),
            Event::FetchOffsets(ticket, ..) => Some(ticket.accept(Err(refusal))),
            Event::Describe(ticket) => Some(ticket.accept(Err(refusal))),
            Event::TopicsDeleted(..)
            | Event::Assigned(..)
            | Event::TransactionEnded(..)
            | Event::Expire
            | Event::Tick
            | Event::Persisted(..)
            | Event::PersistFailed(..) => None,
        }
    }
}

/// An action that the state machine asks its caller to perform.
#[derive(Debug)]
pub enum Effect {
    /// Send this reply.
    Reply(Reply),
    /// Append these records together; report with [`Event::Persisted`] or
    /// [`Event::PersistFailed`]. Appends of one group keep their order.
    Persist {
        /// Identifies the write in the event that reports its outcome.
        token: WriteToken,
        /// These must be written in one batch.
        records: Vec<Record>,
        /// The producer whose transaction the records belong to.
        producer: Option<Producer>,
    },
    /// Log this line.
    Log(String),
}
