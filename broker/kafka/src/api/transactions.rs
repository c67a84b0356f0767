//! The Kafka APIs of transactions.
//!
//! `logd_transactions` has the transaction logic, and `produce` handles transactional records.

mod markers;
mod offsets;
mod overview;
mod partitions;

pub use markers::write_markers;
pub use offsets::{add_offsets, commit_offsets};
pub use overview::{describe, list};
pub use partitions::add_partitions;

use super::errors::to_wire;
use super::{RequestContext, Services};
use logd_base::access::{Operation, Resource};
use logd_coordinator::Producer;
use logd_proto::api::served::ApiKey;
use logd_proto::messages::{EndTxnRequest, EndTxnResponse, InitProducerIdRequest};
use logd_proto::{ErrorCode, message};
use logd_transactions::{EndTransaction, InitProducer, TxnError};
use std::sync::Arc;

/// From this version on, InitProducerId carries the producer's current ID and epoch (KIP-360).
const CURRENT_PRODUCER_SINCE: i16 = 3;

/// From this version on, the EndTxn response has a new epoch (KIP-890).
const NEW_EPOCHS_SINCE: i16 = 5;

/// Whether a client may use a transactional id.
fn authorize_transactional_id(
    services: &Services,
    context: &RequestContext,
    id: &str,
) -> Result<(), ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    match services.may(context, Operation::Write, Resource::transactional_id(id)) {
        true => Ok(()),
        false => Err(ErrorCode::TransactionalIdAuthorizationFailed),
    }
}

/// Maps the coordinator's errors to Kafka's codes.
fn code(refusal: TxnError, context: &RequestContext) -> ErrorCode {
    match refusal {
        TxnError::ProducerIdMismatch => ErrorCode::InvalidProducerIdMapping,
        TxnError::Fenced if !knows_fenced(context) => ErrorCode::InvalidProducerEpoch,
        TxnError::Fenced => ErrorCode::ProducerFenced,
        TxnError::InvalidState => ErrorCode::InvalidTxnState,
        TxnError::NotAdded => ErrorCode::TransactionAbortable,
        TxnError::ConcurrentTransactions => ErrorCode::ConcurrentTransactions,
        TxnError::InvalidTimeout => ErrorCode::InvalidTransactionTimeout,
        TxnError::NotFound => ErrorCode::TransactionalIdNotFound,
        TxnError::TooLarge => ErrorCode::PolicyViolation,
        TxnError::NotAvailable => ErrorCode::CoordinatorNotAvailable,
        TxnError::NotCoordinator => ErrorCode::NotCoordinator,
        TxnError::Loading => ErrorCode::CoordinatorLoadInProgress,
    }
}

/// Whether clients of this version know PRODUCER_FENCED.
fn knows_fenced(context: &RequestContext) -> bool {
    let since = match context.api {
        ApiKey::InitProducerId => 4,
        ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::EndTxn => 2,
        _ => 0,
    };
    context.version >= since
}

/// Handles InitProducerId for a transactional producer.
pub(super) async fn init_producer(
    services: &Services,
    context: &RequestContext,
    id: &str,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    authorize_transactional_id(services, context, id)?;
    let (known, epoch) = (request.producer_id, request.producer_epoch);
    let names_producer = context.version >= CURRENT_PRODUCER_SINCE && (known >= 0 || epoch >= 0);
    if names_producer && (known < 0 || epoch < 0) {
        return Err(ErrorCode::InvalidRequest);
    }
    let init = InitProducer {
        timeout: request.transaction_timeout_ms.into(),
        expected: names_producer.then_some((known, epoch)),
        fresh_id: None,
    };
    let initialized = services.transactions.init(id, init).await;
    initialized.map_err(|refusal| code(refusal, context))
}

pub async fn end(
    services: Arc<Services>,
    context: RequestContext,
    request: EndTxnRequest,
) -> EndTxnResponse {
    let id = &*request.transactional_id;
    let ended = match authorize_transactional_id(&services, &context, id) {
        Ok(()) => {
            let end = EndTransaction {
                producer: (request.producer_id, request.producer_epoch),
                commits: request.committed,
                new_epochs: context.version >= NEW_EPOCHS_SINCE,
                fresh_id: None,
            };
            let ended = services.transactions.end(id, end).await;
            ended.map_err(|refusal| code(refusal, &context))
        }
        Err(code) => Err(code),
    };
    match ended {
        Ok((producer_id, producer_epoch)) if context.version >= NEW_EPOCHS_SINCE => {
            message!(EndTxnResponse {
                producer_id,
                producer_epoch
            })
        }
        ended => message!(EndTxnResponse {
            error_code: to_wire(ended.err().unwrap_or_default())
        }),
    }
}
