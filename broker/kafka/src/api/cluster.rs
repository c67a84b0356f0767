//! DescribeCluster: lists the brokers with their advertised addresses for the request's listener.

use super::metadata::{brokers, listed_controller};
use super::{RequestContext, Services, errors, operations};
use logd_proto::messages::describe_cluster_response::DescribeClusterBroker;
use logd_proto::messages::{DescribeClusterRequest, DescribeClusterResponse};
use logd_proto::{ErrorCode, message};

/// Endpoint types (KIP-919). logd has no separate controller endpoints.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub fn describe(
    services: &Services,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let refused = match request.endpoint_type {
        BROKERS => None,
        CONTROLLERS => Some((
            ErrorCode::MismatchedEndpointType,
            "every broker is a controller too: ask this listener for brokers",
        )),
        _ => Some((
            ErrorCode::UnsupportedEndpointType,
            "there is no such type of endpoint",
        )),
    };
    if let Some((code, why)) = refused {
        return message!(DescribeClusterResponse {
            error_code: errors::to_wire(code),
            error_message: Some(why.into()),
            endpoint_type: request.endpoint_type,
            controller_id: -1,
            cluster_authorized_operations: operations::UNKNOWN,
        });
    }
    let cluster = &services.cluster;
    let brokers = brokers(&cluster.view(), &context.listener);
    let controller = cluster
        .metadata
        .controller_id()
        .unwrap_or(cluster.node_id());
    let controller_id = listed_controller(services, controller, &brokers);
    let known = brokers.into_iter().map(|b| {
        message!(DescribeClusterBroker {
            broker_id: b.node_id,
            host: b.host,
            port: b.port,
            rack: b.rack,
            is_fenced: !cluster.liveness.is_alive(b.node_id),
        })
    });
    message!(DescribeClusterResponse {
        error_message: None,
        endpoint_type: BROKERS,
        cluster_id: cluster.cluster_id().into(),
        controller_id,
        brokers: known
            .filter(|b| request.include_fenced_brokers || !b.is_fenced)
            .collect(),
        cluster_authorized_operations: operations::authorized_on_cluster(
            services,
            context,
            request.include_cluster_authorized_operations,
        ),
    })
}
