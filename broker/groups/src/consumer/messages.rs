//! The requests and responses of the consumer protocol, independent of their wire format.

use crate::catalog::Requester;
use crate::record::Name;
use logd_coordinator::Millis;
use logd_proto::assignor::Assignor;
use logd_proto::consumer_group_records::{CurrentAssignment, MemberMetadata, Partitions};
use regex::bytes::Regex;
use std::collections::BTreeSet;
use std::sync::Arc;

pub const PROTOCOL_TYPE: &str = "consumer";

pub const JOIN_EPOCH: i32 = 0;
pub const LEAVE_EPOCH: i32 = -1;
/// A static member stops, and keeps its partitions until its session expires.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// `None` means unchanged since the previous heartbeat.
#[derive(Clone, Debug, Default)]
pub struct ConsumerHeartbeat {
    pub member_id: Name,
    pub member_epoch: i32,
    pub instance_id: Option<Name>,
    pub rack_id: Option<Name>,
    pub client_id: Name,
    pub client_host: Name,
    pub requester: Option<Requester>,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<Arc<BTreeSet<Name>>>,
    /// The empty string removes the regular expression.
    pub regex: Option<Name>,
    /// `regex`, compiled.
    pub compiled_regex: Option<Regex>,
    pub assignor: Option<Assignor>,
    pub owned: Option<Partitions>,
}

impl ConsumerHeartbeat {
    /// Clients send all fields after an error or a timeout, and expect their assignment in return.
    pub(super) fn is_full(&self) -> bool {
        let has_subscription = self.topics.is_some() || self.regex.is_some();
        has_subscription && self.rebalance_timeout_ms.is_some() && self.owned.is_some()
    }

    pub(super) fn apply_to(&self, mut member: MemberMetadata) -> MemberMetadata {
        member.instance_id = self.instance_id.clone().or(member.instance_id);
        member.rack_id = self.rack_id.clone().or(member.rack_id);
        member.client_id = self.client_id.clone();
        member.client_host = self.client_host.clone();
        member.topics = self.topics.clone().unwrap_or(member.topics);
        member.regex = self
            .regex
            .clone()
            .or(member.regex)
            .filter(|regex| !regex.is_empty());
        member.rebalance_timeout_ms = self
            .rebalance_timeout_ms
            .unwrap_or(member.rebalance_timeout_ms);
        member.assignor = self.assignor.map(|a| a.name().into()).or(member.assignor);
        member.classic = None;
        member
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatResponse {
    pub member_epoch: i32,
    pub heartbeat_interval_ms: Millis,
    /// `None` if the member already knows it.
    pub assignment: Option<Partitions>,
}

/// What the log stores of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberState {
    pub metadata: Arc<MemberMetadata>,
    pub current: Arc<CurrentAssignment>,
    pub target: Arc<Partitions>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerDescription {
    pub state: &'static str,
    pub group_epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: Assignor,
    pub members: Vec<(Name, MemberState)>,
}
