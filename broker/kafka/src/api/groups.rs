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
mod staged;

pub(super) use staged::{Refused, commit as stage, refused};

use super::Services;
use super::errors::told;
use logd_groups::{Name, OFFSETS_TOPIC, Refusal};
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
pub(super) fn code(refusal: Refusal) -> ErrorCode {
    match refusal {
        Refusal::InvalidGroupId => ErrorCode::InvalidGroupId,
        Refusal::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        Refusal::UnknownMember => ErrorCode::UnknownMemberId,
        Refusal::IllegalGeneration => ErrorCode::IllegalGeneration,
        Refusal::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        Refusal::FencedInstance => ErrorCode::FencedInstanceId,
        Refusal::InconsistentProtocol => ErrorCode::InconsistentGroupProtocol,
        Refusal::GroupFull => ErrorCode::GroupMaxSizeReached,
        Refusal::MetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        Refusal::CommitTooLarge => ErrorCode::InvalidCommitOffsetSize,
        // Kafka returns the same code when the group's record exceeds the topic's size limit.
        Refusal::GroupTooLarge => ErrorCode::UnknownServerError,
        Refusal::NonEmpty => ErrorCode::NonEmptyGroup,
        Refusal::NotFound | Refusal::UpgradeRefused(_) => ErrorCode::GroupIdNotFound,
        Refusal::Subscribed => ErrorCode::GroupSubscribedToTopic,
        Refusal::NotAvailable => ErrorCode::CoordinatorNotAvailable,
        Refusal::NotCoordinator => ErrorCode::NotCoordinator,
        Refusal::Loading => ErrorCode::CoordinatorLoadInProgress,
        Refusal::TransactionOver => ErrorCode::InvalidTxnState,
        Refusal::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        Refusal::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        Refusal::UnreleasedInstance => ErrorCode::UnreleasedInstanceId,
        Refusal::CommitVersionTooOld => ErrorCode::UnsupportedVersion,
        Refusal::TopicDeleted => ErrorCode::UnknownTopicOrPartition,
        Refusal::InvalidRequest(_) => ErrorCode::InvalidRequest,
    }
}

/// The wire error code of a result.
fn verdict(outcome: Result<(), Refusal>) -> i16 {
    told(outcome.map_or_else(code, |()| ErrorCode::None))
}

/// Waits for the group's reply, unless the submission failed.
async fn outcome<T>(
    submitted: Result<logd_groups::Answer<Result<T, Refusal>>, Refusal>,
) -> Result<T, Refusal> {
    submitted?.wait().await?
}

/// Like [`await_reply`], for a request that may have been rejected before it reached the group.
async fn settled<T>(
    submitted: Result<logd_groups::Answer<Result<T, Refusal>>, ErrorCode>,
) -> Result<T, ErrorCode> {
    outcome(Ok(submitted?)).await.map_err(code)
}

/// Waits for the reply. If the broker stops first, tells the client to find its coordinator again,
/// because a reply that depends on other members could take minutes.
async fn unless_stopped<T>(
    answer: impl Future<Output = Result<T, Refusal>>,
    stop: impl Future<Output = ()>,
) -> Result<T, Refusal> {
    tokio::select! {
        biased;
        answered = answer => answered,
        () = stop => Err(Refusal::NotCoordinator),
    }
}

/// Membership needs a group ID. Offset requests may have an empty one, for very old clients.
fn named(group: &StrBytes) -> Result<&str, Refusal> {
    if group.is_empty() {
        Err(Refusal::InvalidGroupId)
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

fn wire(name: &Name) -> StrBytes {
    StrBytes::from(&**name)
}
