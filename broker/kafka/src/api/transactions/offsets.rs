//! A group's offsets as part of a transaction: AddOffsetsToTxn, and what TxnOffsetCommit needs of the transaction.

use super::{authorize_transactional_id, code};
use crate::api::errors::{denied, to_wire};
use crate::api::groups::{TxnCommitError, error_response, stage};
use crate::api::{RequestContext, Services};
use logd_base::access::{Kind, Operation, Resource};
use logd_groups::OFFSETS_TOPIC;
use logd_proto::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::VerificationError;
use logd_transactions::{AddPartitions, Partitions};
use std::collections::BTreeSet;
use std::sync::Arc;

/// From this version on, TxnOffsetCommit adds the group to the transaction (KIP-890).
const IMPLICIT_ADD_SINCE: i16 = 5;
/// From this version on, clients know TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 4;

pub async fn add_offsets(
    services: Arc<Services>,
    context: RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let added = add(&services, &context, &request).await;
    let error_code = to_wire(added.err().unwrap_or_default());
    message!(AddOffsetsToTxnResponse { error_code })
}

async fn add(
    services: &Services,
    context: &RequestContext,
    request: &AddOffsetsToTxnRequest,
) -> Result<(), ErrorCode> {
    let id = &*request.transactional_id;
    authorize_transactional_id(services, context, id)?;
    if !services.may(context, Operation::Read, Resource::group(&request.group_id)) {
        return Err(denied(Kind::Group));
    }
    let topic = services.groups.ensure_topic().await;
    topic.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    let index = services.groups.partition_of(&request.group_id);
    let index = index.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let partitions = Partitions::from([(OFFSETS_TOPIC.into(), BTreeSet::from([index]))]);
    let add = AddPartitions {
        producer: (request.producer_id, request.producer_epoch),
        partitions,
    };
    let added = services.transactions.add(id, add).await;
    added.map(drop).map_err(|refusal| code(refusal, context))
}

pub async fn commit_offsets(
    services: Arc<Services>,
    context: RequestContext,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    if let Err(code) = authorize_transactional_id(&services, &context, &request.transactional_id) {
        return error_response(&request, code);
    }
    if !services.may(
        &context,
        Operation::Read,
        Resource::group(&request.group_id),
    ) {
        return error_response(&request, denied(Kind::Group));
    }
    let readable = services.authorization_check(&context, Operation::Read, Kind::Topic);
    let adds = context.version >= IMPLICIT_ADD_SINCE;
    match stage(&services, readable, &request, context.version, adds).await {
        Ok(response) => response,
        Err(TxnCommitError::Group(code)) => error_response(&request, code),
        Err(TxnCommitError::Transaction(why)) => {
            error_response(&request, verification_code(why, context.version))
        }
    }
}

fn verification_code(why: VerificationError, version: i16) -> ErrorCode {
    match why {
        VerificationError::ProducerIdMismatch => ErrorCode::InvalidProducerIdMapping,
        VerificationError::Fenced => ErrorCode::InvalidProducerEpoch,
        VerificationError::NotAdded if version < ABORTABLE_SINCE => ErrorCode::InvalidTxnState,
        VerificationError::NotAdded => ErrorCode::TransactionAbortable,
        VerificationError::ConcurrentTransaction if version >= IMPLICIT_ADD_SINCE => {
            ErrorCode::ConcurrentTransactions
        }
        // Older clients retry on this code.
        VerificationError::ConcurrentTransaction => ErrorCode::CoordinatorLoadInProgress,
        VerificationError::CoordinatorUnavailable => ErrorCode::CoordinatorNotAvailable,
    }
}
