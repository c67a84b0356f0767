//! Consumer groups in Kafka's words: requests become events of [`logd_groups`], answers become
//! responses, refusals become codes.
//!
//! Promise: a request's event is in its group's queue when its handler returns, so a connection's
//! requests reach their groups in order; the answer comes with the future it returns.
//! Not here: any rule about groups.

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

/// The one table from a group's refusals to Kafka's codes.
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
        // No code of its own: Kafka says the same when its record outgrows the topic's limit.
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

/// The number on the wire for a verdict.
fn verdict(outcome: Result<(), Refusal>) -> i16 {
    told(outcome.map_or_else(code, |()| ErrorCode::None))
}

/// The group's answer, unless the request or the group was refused.
async fn outcome<T>(
    submitted: Result<logd_groups::Answer<Result<T, Refusal>>, Refusal>,
) -> Result<T, Refusal> {
    submitted?.wait().await?
}

/// The same for a request that may have been refused before the group saw it.
async fn settled<T>(
    submitted: Result<logd_groups::Answer<Result<T, Refusal>>, ErrorCode>,
) -> Result<T, ErrorCode> {
    outcome(Ok(submitted?)).await.map_err(code)
}

/// The answer. If the broker stops first, a refusal that sends the client to look for its
/// coordinator again: an answer that depends on other members could take minutes.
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

/// Membership needs a group with a name; offsets, for the sake of very old clients, do not.
fn named(group: &StrBytes) -> Result<&str, Refusal> {
    if group.is_empty() {
        Err(Refusal::InvalidGroupId)
    } else {
        Ok(group.as_str())
    }
}

/// A copy: a slice of the request would keep its whole frame in memory.
fn name(text: &StrBytes) -> Name {
    Name::from(text.as_str())
}

/// A copy too; an empty instance id means none.
fn instance(text: Option<&StrBytes>) -> Option<Name> {
    text.filter(|text| !text.is_empty()).map(name)
}

fn wire(name: &Name) -> StrBytes {
    StrBytes::from(&**name)
}
