//! A share group's records by state. Its coordinator has the delivery counts; only partition leaders know locks and discards.

use super::{QUERY_TIMEOUT, Ready};
use logd_proto::ErrorCode;
use logd_proto::rpc::admin as api;
use logd_share::ShareGroups;
use tonic::Status;

impl Ready {
    pub(super) async fn count_share_records(
        &self,
        share: &ShareGroups,
        request: &api::CountShareRecordsRequest,
    ) -> Result<api::CountShareRecordsResponse, Status> {
        let node_id = self.cluster.node_id();
        let discarded = share.discarded_records(&request.group);
        let mut counts = api::CountShareRecordsResponse {
            locked: share.locked_records(&request.group),
            discarded: discarded.unwrap_or(0),
            unreported_brokers: Vec::from_iter(discarded.is_none().then_some(node_id)),
            ..Default::default()
        };
        if request.local {
            return Ok(counts);
        }
        let snapshots = share.coordinator().offsets(&request.group).await;
        let snapshots = snapshots.map_err(|error| match error.code {
            ErrorCode::GroupIdNotFound => Status::not_found(error.to_string()),
            _ => Status::unavailable(error.to_string()),
        })?;
        for range in snapshots.values().flatten().flat_map(|s| &s.unfinished) {
            if range.failure.is_some() {
                counts.failed += range.count;
            } else if range.deliveries > 0 {
                counts.retried += range.count;
            }
        }
        let request = api::CountShareRecordsRequest {
            group: request.group.clone(),
            local: true,
        };
        let responses = self.cluster.query_others(request, QUERY_TIMEOUT);
        for (node, response) in responses.await {
            match response {
                Ok(more) => {
                    counts.locked += more.locked;
                    counts.discarded += more.discarded;
                    counts.unreported_brokers.extend(more.unreported_brokers);
                }
                Err(_) => counts.unreported_brokers.push(node),
            }
        }
        Ok(counts)
    }
}
