//! TxnOffsetCommit: stages offsets that take effect when the producer's transaction commits.
//!
//! The transaction coordinator checks that the transaction is open.

use super::super::Services;
use super::super::permission::AuthorizationCheck;
use super::await_reply;
use super::offsets::PendingCommit;
use logd_coordinator::Producer;
use logd_groups::{GroupError, OFFSETS_TOPIC, TransactionalCommit};
use logd_proto::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use logd_proto::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use logd_proto::messages::{
    OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::VerificationError;
use logd_transactions::VerifyPartition;

/// From this version on topics are named by their ids, and a missing group and a stale member epoch have their own error
/// codes (KIP-1319).
const TOPIC_IDS_SINCE: i16 = 6;

/// The same request without its transaction.
fn to_offset_commit(request: &TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|at| {
            message!(OffsetCommitRequestPartition {
                partition_index: at.partition_index,
                committed_offset: at.committed_offset,
                committed_leader_epoch: at.committed_leader_epoch,
                committed_metadata: at.committed_metadata.clone(),
            })
        });
        message!(OffsetCommitRequestTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        })
    });
    message!(OffsetCommitRequest {
        group_id: request.group_id.clone(),
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id.clone(),
        group_instance_id: request.group_instance_id.clone(),
        retention_time_ms: -1,
        topics: topics.collect(),
    })
}

fn to_txn_response(response: OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|at| {
            message!(TxnOffsetCommitResponsePartition {
                partition_index: at.partition_index,
                error_code: at.error_code,
            })
        });
        message!(TxnOffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        })
    });
    message!(TxnOffsetCommitResponse {
        topics: topics.collect()
    })
}

/// Returns the error for every partition of the request.
pub(in crate::api) fn error_response(
    request: &TxnOffsetCommitRequest,
    code: ErrorCode,
) -> TxnOffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|at| {
            message!(TxnOffsetCommitResponsePartition {
                partition_index: at.partition_index,
                error_code: super::to_wire(code),
            })
        });
        message!(TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        })
    });
    message!(TxnOffsetCommitResponse {
        topics: topics.collect()
    })
}

/// With `adds`, the group's partition of the offsets topic is added to the transaction.
///
/// # Errors
/// For the whole request.
pub(in crate::api) async fn commit(
    services: &Services,
    readable: AuthorizationCheck<'_>,
    request: &TxnOffsetCommitRequest,
    version: i16,
    adds: bool,
) -> Result<TxnOffsetCommitResponse, TxnCommitError> {
    let group = &*request.group_id;
    let topics = services.cluster.view();
    let (pending, commit) = PendingCommit::validate(
        &*topics,
        readable,
        to_offset_commit(request),
        version >= TOPIC_IDS_SINCE,
    );
    if commit.offsets.is_empty() {
        return Ok(to_txn_response(pending.into_response(Ok(Vec::new()))));
    }
    if group.is_empty() {
        return Ok(to_txn_response(
            pending.into_response(Err(GroupError::InvalidGroupId)),
        ));
    }
    let producer: Producer = (request.producer_id, request.producer_epoch);
    let not_coordinator = TxnCommitError::Group(ErrorCode::NotCoordinator);
    let partition = services.partition_of_group(group).ok_or(not_coordinator)?;
    // Read the epoch before the verification, so that no later end of the transaction is missed.
    let epoch = partition.leadership().epoch;
    let verify = VerifyPartition {
        id: (&*request.transactional_id).into(),
        producer,
        topic: OFFSETS_TOPIC.into(),
        partition: partition.index(),
        adds,
    };
    let transaction_number = services.transactions.verify_partition(&verify).await;
    let staged = TransactionalCommit {
        commit,
        producer,
        transaction_number: transaction_number.map_err(TxnCommitError::Transaction)?,
        epoch,
    };
    let results = await_reply(services.groups.commit_transactional(group, staged).await).await;
    let results = match results {
        Err(GroupError::TransactionOver) => {
            return Err(TxnCommitError::Transaction(VerificationError::NotAdded));
        }
        Err(GroupError::NotFound | GroupError::StaleMemberEpoch) if version < TOPIC_IDS_SINCE => {
            Err(GroupError::IllegalGeneration)
        }
        results => results,
    };
    Ok(to_txn_response(pending.into_response(results)))
}

/// An error for the whole request, by its source.
#[derive(Debug, Clone, Copy)]
pub(in crate::api) enum TxnCommitError {
    Group(ErrorCode),
    Transaction(VerificationError),
}
