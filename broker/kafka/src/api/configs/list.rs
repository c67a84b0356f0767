//! ListConfigResources: lists the resources that have a configuration (KIP-1142).

use super::super::{RequestContext, Services, errors};
use super::{BROKER, GROUP, TOPIC};
use logd_base::access::{Operation, Resource};
use logd_proto::messages::list_config_resources_response::ConfigResource;
use logd_proto::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use logd_proto::{ErrorCode, StrBytes, message};

const LISTED_TYPES: [i8; 3] = [TOPIC, BROKER, GROUP];

/// Kafka's types that have no resources in logd: loggers and client metrics.
const EMPTY_TYPES: [i8; 2] = [8, 16];

/// From this version on, a request names resource types. Version 0 lists only client metrics.
const RESOURCE_TYPES_SINCE: i16 = 1;

pub fn list(
    services: &Services,
    context: &RequestContext,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    if !services.may(context, Operation::DescribeConfigs, Resource::CLUSTER) {
        let (error_code, _) = errors::denied_on_cluster(Operation::DescribeConfigs);
        return message!(ListConfigResourcesResponse { error_code });
    }
    let types = &request.resource_types;
    let known = |kind: &i8| LISTED_TYPES.contains(kind) || EMPTY_TYPES.contains(kind);
    if !types.iter().all(known) {
        return message!(ListConfigResourcesResponse {
            error_code: errors::to_wire(ErrorCode::UnsupportedVersion)
        });
    }
    // A request that names no types asks for all.
    let is_requested = |kind: i8| {
        context.version >= RESOURCE_TYPES_SINCE && (types.is_empty() || types.contains(&kind))
    };
    let view = services.cluster.view();
    let topics = view.topics.values().filter(|_| is_requested(TOPIC));
    let mut names: Vec<&str> = topics.map(|t| t.name.as_str()).collect();
    names.sort_unstable();
    let topics = names.into_iter().map(|name| resource(TOPIC, name.into()));
    let brokers = view.brokers.keys().filter(|_| is_requested(BROKER));
    let brokers = brokers.map(|id| resource(BROKER, id.to_string().into()));
    // Only groups that have settings are listed, as in Kafka.
    let groups = view.groups.keys().filter(|_| is_requested(GROUP));
    let groups = groups.map(|name| resource(GROUP, name.as_str().into()));
    message!(ListConfigResourcesResponse {
        config_resources: topics.chain(brokers).chain(groups).collect()
    })
}

fn resource(resource_type: i8, resource_name: StrBytes) -> ConfigResource {
    message!(ConfigResource {
        resource_name,
        resource_type
    })
}
