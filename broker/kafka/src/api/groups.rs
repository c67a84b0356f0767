//! The Kafka APIs of consumer groups. Converts requests to events of [`logd_groups`], which has all
//! the group logic, and converts the results to responses and error codes.
//!
//! A request's event is queued for its group by the time that the handler returns, so a
//! connection's requests reach their groups in order. The returned future yields the response.

pub(super) mod consumer_describe;
pub(super) mod consumer_heartbeat;
pub(super) mod denied;
pub(super) mod membership;
pub(super) mod offsets;
pub(super) mod overview;
pub(super) mod removal;
mod txn_offsets;

pub(super) use txn_offsets::{TxnCommitError, commit as stage, error_response};

use super::Services;
use super::errors::to_wire;
use logd_groups::{GroupError, Name, OFFSETS_TOPIC};
use logd_proto::{ErrorCode, StrBytes};
use logd_replication::partition::Partition;
use std::future::Future;
use std::sync::Arc;

impl Services {
    /// The partition that a group's state is kept in, if this broker has a replica of it.
    fn partition_of_group(&self, group: &str) -> Option<Arc<Partition>> {
        let index = self.groups.partition_of(group)?;
        self.partition_by_name(OFFSETS_TOPIC, index).ok()
    }
}

/// Maps a group's errors to Kafka's codes.
pub(super) fn code(refusal: GroupError) -> ErrorCode {
    match refusal {
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::UnknownMember => ErrorCode::UnknownMemberId,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::FencedInstance => ErrorCode::FencedInstanceId,
        GroupError::InconsistentProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::GroupFull => ErrorCode::GroupMaxSizeReached,
        GroupError::MetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::CommitTooLarge => ErrorCode::InvalidCommitOffsetSize,
        // Kafka returns the same code when the group's record exceeds the topic's size limit.
        GroupError::GroupTooLarge => ErrorCode::UnknownServerError,
        GroupError::NonEmpty => ErrorCode::NonEmptyGroup,
        GroupError::NotFound | GroupError::UpgradeRefused(_) => ErrorCode::GroupIdNotFound,
        GroupError::Subscribed => ErrorCode::GroupSubscribedToTopic,
        GroupError::NotAvailable => ErrorCode::CoordinatorNotAvailable,
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::Loading => ErrorCode::CoordinatorLoadInProgress,
        GroupError::TransactionOver => ErrorCode::InvalidTxnState,
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::UnreleasedInstance => ErrorCode::UnreleasedInstanceId,
        GroupError::CommitVersionTooOld => ErrorCode::UnsupportedVersion,
        GroupError::TopicDeleted => ErrorCode::UnknownTopicOrPartition,
        GroupError::InvalidRequest(_) => ErrorCode::InvalidRequest,
    }
}

/// The wire error code of a result.
fn result_code(outcome: Result<(), GroupError>) -> i16 {
    to_wire(outcome.map_or_else(code, |()| ErrorCode::None))
}

/// Waits for the group's reply, unless the submission failed.
async fn await_reply<T>(
    submitted: Result<logd_groups::PendingReply<Result<T, GroupError>>, GroupError>,
) -> Result<T, GroupError> {
    submitted?.wait().await?
}

/// Like [`await_reply`], for a request that may have been rejected before it reached the group.
async fn await_reply_or_code<T>(
    submitted: Result<logd_groups::PendingReply<Result<T, GroupError>>, ErrorCode>,
) -> Result<T, ErrorCode> {
    await_reply(Ok(submitted?)).await.map_err(code)
}

/// Waits for the reply. If the broker stops first, tells the client to find its coordinator again,
/// because a reply that depends on other members could take minutes.
async fn unless_stopped<T>(
    reply: impl Future<Output = Result<T, GroupError>>,
    stop: impl Future<Output = ()>,
) -> Result<T, GroupError> {
    tokio::select! {
        biased;
        result = reply => result,
        () = stop => Err(GroupError::NotCoordinator),
    }
}

/// Membership needs a group ID. Offset requests may have an empty one, for very old clients.
fn require_group_id(group: &StrBytes) -> Result<&str, GroupError> {
    if group.is_empty() {
        Err(GroupError::InvalidGroupId)
    } else {
        Ok(group.as_str())
    }
}

/// Copies the text, because a slice of the request would keep its whole frame in memory.
fn name(text: &StrBytes) -> Name {
    Name::from(text.as_str())
}

/// Copies the text. An empty instance ID means none.
fn instance(text: Option<&StrBytes>) -> Option<Name> {
    text.filter(|text| !text.is_empty()).map(name)
}

fn to_wire_name(name: &Name) -> StrBytes {
    StrBytes::from(&**name)
}
