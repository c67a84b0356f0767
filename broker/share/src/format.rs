//! The records of `__share_group_state` and the requests between brokers, as protobuf messages.

use bytes::Bytes;
use logd_proto::Uuid;

/// A record's key. Its optional fields select the type of the value.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Key {
    /// Alone: [`GroupValue`].
    #[prost(string, tag = "1")]
    pub group: String,
    /// [`MemberValue`].
    #[prost(string, optional, tag = "2")]
    pub member: Option<String>,
    /// [`TopicValue`].
    #[prost(message, optional, tag = "3")]
    pub topic: Option<TopicId>,
    /// With a topic: [`PartitionValue`].
    #[prost(int32, optional, tag = "4")]
    pub partition: Option<i32>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct TopicId {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
}

impl From<Uuid> for TopicId {
    fn from(id: Uuid) -> Self {
        let bits = u128::from_be_bytes(id.to_bytes());
        let (high, low) = ((bits >> 64) as u64, bits as u64);
        Self { high, low }
    }
}

impl From<TopicId> for Uuid {
    fn from(id: TopicId) -> Self {
        Uuid::from_bytes((u128::from(id.high) << 64 | u128::from(id.low)).to_be_bytes())
    }
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GroupValue {
    #[prost(int32, tag = "1")]
    pub epoch: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct MemberValue {
    #[prost(string, optional, tag = "1")]
    pub rack: Option<String>,
    #[prost(string, tag = "2")]
    pub client_id: String,
    #[prost(string, tag = "3")]
    pub client_host: String,
    /// The subscription: sorted and distinct.
    #[prost(string, repeated, tag = "4")]
    pub topics: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct TopicValue {
    /// The topic's size when the group first subscribed. Later partitions are read from their start.
    #[prost(int32, tag = "1")]
    pub initial_partitions: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PartitionValue {
    /// Random for each load. Only its holder can save a snapshot; after a reset nobody can.
    #[prost(fixed64, optional, tag = "1")]
    pub token: Option<u64>,
    /// The data partition's leader epoch at the last load.
    #[prost(int32, tag = "2")]
    pub leader_epoch: i32,
    /// Orders the snapshots of one token.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// Absent until a leader has chosen the start offset.
    #[prost(message, optional, tag = "4")]
    pub snapshot: Option<Snapshot>,
}

/// A partition's delivery state, without locks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Snapshot {
    /// No record from here on was delivered. Those before it are finished, except for `unfinished`.
    #[prost(int64, tag = "1")]
    pub end_offset: i64,
    /// Ascending and disjoint.
    #[prost(message, repeated, tag = "2")]
    pub unfinished: Vec<StoredRange>,
    /// The leader epoch whose log these offsets refer to; absent after a reset.
    #[prost(int32, optional, tag = "3")]
    pub leader_epoch: Option<i32>,
}

impl Snapshot {
    /// The first offset that is not finished.
    pub fn start_offset(&self) -> i64 {
        let first = self.unfinished.first();
        first.map_or(self.end_offset, |range| range.first_offset)
    }

    /// The committed offset at which a consumer group would have the same lag.
    pub fn position(&self) -> i64 {
        self.end_offset - self.unfinished.iter().map(|r| r.count).sum::<i64>()
    }
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct StoredRange {
    #[prost(int64, tag = "1")]
    pub first_offset: i64,
    #[prost(int64, tag = "2")]
    pub count: i64,
    #[prost(int32, tag = "3")]
    pub deliveries: i32,
    /// Set if the records wait for their dead letters.
    #[prost(enumeration = "FailureCause", optional, tag = "4")]
    pub failure: Option<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum FailureCause {
    Rejected = 0,
    DeliveryLimit = 1,
}

/// A request to the coordinator of the group that is its routing key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    #[prost(oneof = "Operation", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    pub operation: Option<Operation>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Operation {
    #[prost(message, tag = "1")]
    Heartbeat(Heartbeat),
    #[prost(message, tag = "2")]
    Describe(()),
    #[prost(message, tag = "3")]
    ListOffsets(()),
    /// Needs the value's `leader_epoch`.
    #[prost(message, tag = "4")]
    Load(PartitionEntry),
    #[prost(message, tag = "5")]
    Save(PartitionEntry),
    /// Creates the group if necessary.
    #[prost(message, tag = "6")]
    ResetOffsets(Resets),
    #[prost(message, tag = "7")]
    DeleteOffsets(Assignment),
    #[prost(message, tag = "8")]
    Delete(()),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Heartbeat {
    #[prost(string, tag = "1")]
    pub member_id: String,
    #[prost(int32, tag = "2")]
    pub member_epoch: i32,
    /// Absent if the subscription has not changed.
    #[prost(message, optional, tag = "3")]
    pub metadata: Option<MemberValue>,
    /// No consumer group has this id, so the share group may be created.
    #[prost(bool, tag = "4")]
    pub may_create_group: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PartitionEntry {
    #[prost(message, required, tag = "1")]
    pub topic: TopicId,
    #[prost(int32, tag = "2")]
    pub index: i32,
    #[prost(message, required, tag = "3")]
    pub value: PartitionValue,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Resets {
    #[prost(message, repeated, tag = "1")]
    pub partitions: Vec<Reset>,
    /// As in [`Heartbeat`].
    #[prost(bool, tag = "2")]
    pub may_create_group: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Reset {
    #[prost(message, required, tag = "1")]
    pub topic: TopicId,
    #[prost(int32, tag = "2")]
    pub index: i32,
    #[prost(int32, tag = "3")]
    pub topic_partitions: i32,
    /// Absent: `share.auto.offset.reset` decides.
    #[prost(int64, optional, tag = "4")]
    pub offset: Option<i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Assignment {
    #[prost(message, repeated, tag = "1")]
    pub topics: Vec<TopicPartitions>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct TopicPartitions {
    #[prost(message, required, tag = "1")]
    pub topic: TopicId,
    #[prost(int32, repeated, tag = "2")]
    pub partitions: Vec<i32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct MemberDescription {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(int32, tag = "2")]
    pub epoch: i32,
    #[prost(message, required, tag = "3")]
    pub metadata: MemberValue,
    #[prost(message, required, tag = "4")]
    pub assignment: Assignment,
}

/// Each operation sets the fields that concern it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    /// Of the member, or of the described group.
    #[prost(int32, tag = "3")]
    pub epoch: i32,
    #[prost(message, optional, tag = "4")]
    pub assignment: Option<Assignment>,
    #[prost(message, repeated, tag = "5")]
    pub members: Vec<MemberDescription>,
    #[prost(message, repeated, tag = "6")]
    pub partitions: Vec<PartitionEntry>,
    /// The loaded partition was added to its topic after the group had subscribed.
    #[prost(bool, tag = "7")]
    pub is_added_partition: bool,
}

pub fn encode(message: &impl prost::Message) -> Bytes {
    message.encode_to_vec().into()
}

pub fn decode<M: prost::Message + Default>(bytes: Bytes) -> Result<M, String> {
    M::decode(bytes).map_err(|error| error.to_string())
}
