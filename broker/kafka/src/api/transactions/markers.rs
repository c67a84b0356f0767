//! WriteTxnMarkers: lets an operator end a hanging transaction.

use crate::api::errors::{self, denied, to_wire};
use crate::api::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use crate::api::{RequestContext, Services};
use logd_base::access::{Kind, Operation, Resource};
use logd_cluster::Topic;
use logd_groups::OFFSETS_TOPIC;
use logd_proto::messages::write_txn_markers_request::WritableTxnMarker;
use logd_proto::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use logd_proto::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::{LeaderWait, MarkerRequest};
use std::sync::Arc;

pub async fn write_markers(
    services: Arc<Services>,
    context: RequestContext,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let any_of = [Operation::Alter, Operation::ClusterAction].map(|op| (op, Resource::CLUSTER));
    let may = services.may_by_any(&context, &any_of);
    let refused = (!may).then(|| denied(Kind::Cluster));
    let mut markers = Vec::with_capacity(request.markers.len());
    let wait = Arc::<LeaderWait>::default();
    for marker in request.markers {
        markers.push(write_marker(&services, &context, marker, refused, &wait).await);
    }
    message!(WriteTxnMarkersResponse { markers })
}

async fn write_marker(
    services: &Services,
    context: &RequestContext,
    marker: WritableTxnMarker,
    refused: Option<ErrorCode>,
    wait: &Arc<LeaderWait>,
) -> WritableTxnMarkerResult {
    let marker_request = MarkerRequest {
        producer_id: marker.producer_id,
        epoch: marker.producer_epoch,
        bumps_epoch: false,
        commits: marker.transaction_result,
        coordinator_epoch: marker.coordinator_epoch,
        transaction_number: 0,
        first_offset: None,
        timestamp: (services.now_ms)(),
    };
    let mut topics = Vec::with_capacity(marker.topics.len());
    let mut resolver = TopicResolver::new(services, context, TopicAccess::WriteMarker);
    for topic in marker.topics {
        let view = services.cluster.view();
        let resolved = match refused {
            Some(code) => Err(code),
            None => resolver.resolve(&view, TopicRef::Name(&topic.name)),
        };
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for partition_index in topic.partition_indexes {
            let code = match resolved {
                Err(code) => code,
                Ok(topic) => {
                    end(
                        services,
                        topic,
                        partition_index,
                        marker_request,
                        wait.clone(),
                    )
                    .await
                }
            };
            let error_code = to_wire(code);
            partitions.push(message!(WritableTxnMarkerPartitionResult {
                partition_index,
                error_code
            }));
        }
        topics.push(message!(WritableTxnMarkerTopicResult {
            name: topic.name,
            partitions
        }));
    }
    message!(WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics
    })
}

async fn end(
    services: &Services,
    topic: &Topic,
    index: i32,
    marker_request: MarkerRequest,
    wait: Arc<LeaderWait>,
) -> ErrorCode {
    let partition = match services.partition_of(topic, index) {
        Ok(partition) => partition,
        Err(code) => return code,
    };
    if topic.name == OFFSETS_TOPIC {
        let ended = services.groups.end_transaction(index, marker_request, None);
        return match ended.await {
            Ok(()) => ErrorCode::None,
            Err(_) => ErrorCode::NotLeaderOrFollower,
        };
    }
    let ended = partition
        .writer()
        .end_transaction(marker_request, None, wait)
        .await;
    ended.map_or_else(|error| errors::append(&error), |()| ErrorCode::None)
}
