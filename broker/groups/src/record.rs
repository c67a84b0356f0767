//! The records that a group stores in `__consumer_offsets`. `codec` converts them to bytes.
//!
//! Replaying a group's records restores everything that a client was told and may rely on. Waiting
//! requests, pending members and deadlines are not stored.

use bytes::Bytes;

use logd_coordinator::Millis;
use logd_proto::consumer_group_records::ConsumerRecord;

/// A group, member, instance, protocol or topic name. Copied out of the request: a slice of the
/// request's frame, kept for as long as a member lives, would pin the whole frame.
pub type Name = std::sync::Arc<str>;

/// A topic's id as the 16 bytes of the wire; all zero when unknown.
pub type TopicId = [u8; 16];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub offset: i64,
    /// The epoch of the last record read, or -1.
    pub leader_epoch: i32,
    /// The client's metadata for the offset.
    pub metadata: Name,
    /// When it was committed.
    pub commit_time: Millis,
    /// The expiry time, if the client asked for a retention of its own.
    pub expire_time: Option<Millis>,
    /// The topic's id, or zero when the client named the topic only.
    pub topic_id: TopicId,
}

/// The stored state of a classic member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRecord {
    /// The member.
    pub member_id: Name,
    /// Its instance id, if it is static.
    pub instance_id: Option<Name>,
    /// The client's `client.id`.
    pub client_id: Name,
    /// The host that the client connected from.
    pub client_host: Name,
    /// How long a rebalance waits for the member.
    pub rebalance_timeout: Millis,
    /// How long the member may go without a heartbeat.
    pub session_timeout: Millis,
    /// The member's metadata for the selected protocol.
    pub subscription: Bytes,
    /// Empty until the leader has sent the assignment.
    pub assignment: Bytes,
}

/// The stored state of a classic group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRecord {
    /// Such as `consumer`.
    pub protocol_type: Name,
    /// The generation.
    pub generation: i32,
    /// The chosen protocol; none in an empty group.
    pub protocol: Option<Name>,
    /// The member that computes the assignment; none in an empty group.
    pub leader: Option<Name>,
    /// When the group entered its current state.
    pub state_since: Millis,
    /// In order of their ids.
    pub members: Vec<MemberRecord>,
}

/// One record of a group, without the group's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An offset, or its deletion.
    Offset {
        /// The topic's name.
        topic: Name,
        /// The partition.
        partition: i32,
        /// `None` is a tombstone.
        value: Option<CommittedOffset>,
    },
    /// The group, or its deletion.
    Group(Option<GroupRecord>),
    /// Part of a group that uses the consumer protocol.
    Consumer(ConsumerRecord),
}

impl From<ConsumerRecord> for Record {
    fn from(record: ConsumerRecord) -> Self {
        Self::Consumer(record)
    }
}
