//! InitProducerId: for idempotent producers (KIP-98, KIP-360), and the first request of transactional ones.

use super::{RequestContext, Services, errors, transactions};
use logd_base::access::{Operation, Resource};
use logd_proto::messages::{InitProducerIdRequest, InitProducerIdResponse};
use logd_proto::{ErrorCode, message};
use std::sync::Arc;

pub async fn handle(
    services: Arc<Services>,
    context: RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let failed = |code: ErrorCode| {
        message!(InitProducerIdResponse {
            error_code: errors::to_wire(code),
            producer_id: -1,
            producer_epoch: -1
        })
    };
    if let Some(id) = &request.transactional_id {
        let initialized = transactions::init_producer(&services, &context, id, &request).await;
        return match initialized {
            Ok((producer_id, producer_epoch)) => message!(InitProducerIdResponse {
                producer_id,
                producer_epoch
            }),
            Err(code) => failed(code),
        };
    }
    // Clients are idempotent by default, so the permission to write must be sufficient.
    if !services.may_write_anywhere(&context)
        && !services.may(&context, Operation::IdempotentWrite, Resource::CLUSTER)
    {
        return failed(ErrorCode::ClusterAuthorizationFailed);
    }
    // After some errors a producer asks again with its old id. It gets a new one, so that its
    // batches cannot be mistaken for part of the old id's sequence.
    match services.cluster.producer_ids.next_producer_id().await {
        Ok(producer_id) => message!(InitProducerIdResponse {
            producer_id,
            producer_epoch: 0
        }),
        Err(error) => {
            tracing::warn!(%error, "cannot give out a producer id");
            // If the code said that a coordinator is absent, Java producers would look for their
            // transaction coordinator, and they have none.
            failed(ErrorCode::CoordinatorLoadInProgress)
        }
    }
}
