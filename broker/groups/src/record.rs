//! What a group leaves behind in `__consumer_offsets`, as values.
//!
//! Promise: a group rebuilt from its records, oldest first, equals the group that wrote them in
//! everything a client was told and may rely on.
//!
//! Not here: the bytes (see `codec`), and anything a crash may forget: parked requests, pending
//! members, deadlines.

use bytes::Bytes;

use logd_coordinator::Millis;
use logd_proto::consumer_group_records::ConsumerRecord;

/// A group, member, instance, protocol or topic name. Copied out of the request: a slice of the
/// request's frame, kept for as long as a member lives, would pin the whole frame.
pub type Name = std::sync::Arc<str>;

/// A topic's id as the 16 bytes of the wire; all zero when unknown.
pub type TopicId = [u8; 16];

/// A remembered offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub offset: i64,
    /// The epoch of the last record read, or -1.
    pub leader_epoch: i32,
    /// The client's own note.
    pub metadata: Name,
    /// When it was committed.
    pub commit_time: Millis,
    /// When it may be forgotten, where the client said so itself.
    pub expire_time: Option<Millis>,
    /// The topic's id, or zero when the client named the topic only.
    pub topic_id: TopicId,
}

/// A member as remembered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRecord {
    /// The member.
    pub member_id: Name,
    /// Its instance id, if it is static.
    pub instance_id: Option<Name>,
    /// The client's own name for itself.
    pub client_id: Name,
    /// Where it connected from.
    pub client_host: Name,
    /// How long a rebalance waits for it.
    pub rebalance_timeout: Millis,
    /// How long it may stay silent.
    pub session_timeout: Millis,
    /// What it sent for the chosen protocol.
    pub subscription: Bytes,
    /// Its share, empty until the leader has assigned it.
    pub assignment: Bytes,
}

/// A generation as remembered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRecord {
    /// Such as `consumer`.
    pub protocol_type: Name,
    /// The generation.
    pub generation: i32,
    /// The chosen protocol; none in an empty group.
    pub protocol: Option<Name>,
    /// Who assigns; none in an empty group.
    pub leader: Option<Name>,
    /// Since when the group has been as it is.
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
        /// `None` forgets it.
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
