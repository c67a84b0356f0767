//! UnregisterBroker: removes a broker that has no partitions from the cluster.
//!
//! As in Kafka it moves no partitions. A broker that has some keeps them and stays registered: to
//! empty it, operators decommission it.

use super::{RequestContext, Services, errors};
use logd_base::access::{Operation, Resource};
use logd_cluster::UnregisterError;
use logd_proto::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use logd_proto::{StrBytes, message};
use std::sync::Arc;

pub async fn unregister(
    services: Arc<Services>,
    context: RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    if !services.may(&context, Operation::Alter, Resource::CLUSTER) {
        let (error_code, error_message) = errors::denied_on_cluster(Operation::Alter);
        return message!(UnregisterBrokerResponse {
            error_code,
            error_message,
        });
    }
    let done: Result<(), UnregisterError> =
        services.cluster.brokers.unregister(request.broker_id).await;
    let (code, why) = match done {
        Ok(()) => {
            context.audit_change(&format!("removed broker {}", request.broker_id));
            (0, None)
        }
        Err(error) => (
            errors::to_wire(errors::unregister(&error)),
            Some(StrBytes::from(error.to_string())),
        ),
    };
    message!(UnregisterBrokerResponse {
        error_code: code,
        error_message: why
    })
}
