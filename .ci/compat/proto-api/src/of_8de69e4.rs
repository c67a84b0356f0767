//! The messages, calls and codecs that came between b586fc3 and 8de69e4, with every field.

use logd_proto::api::{self, served};
use logd_proto::offsets_topic::{OffsetRecordEncoder, OffsetValue};
use logd_proto::rpc::admin;
use std::ops::RangeInclusive;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub struct Mock;

structs! { admin:
    ImportUsersRequest { users overwrite execute }
    ImportedUser { name credentials }
    ScramCredential { mechanism iterations salt stored_key server_key }
    ImportUsersResponse { results }
    UserImportResult { action reason }
}
variants!(admin::UserImportAction: Refuse Create Overwrite Skip None);
service! { admin, admin::admin_server::Admin:
    describe_cluster(DescribeClusterRequest) -> DescribeClusterResponse;
    describe_broker(DescribeBrokerRequest) -> DescribeBrokerResponse;
    list_partitions(ListPartitionsRequest) -> ListPartitionsResponse;
    health(HealthRequest) -> HealthResponse;
    describe_load(DescribeLoadRequest) -> DescribeLoadResponse;
    list_failovers(ListFailoversRequest) -> ListFailoversResponse;
    list_blocked_tasks(ListBlockedTasksRequest) -> ListBlockedTasksResponse;
    drain(NodeRequest) -> Done;
    resume(NodeRequest) -> Done;
    decommission(NodeRequest) -> Done;
    transfer_leader(TransferLeaderRequest) -> Done;
    move_partition(MovePartitionRequest) -> Done;
    alter_replication_factor(AlterReplicationFactorRequest) -> AlterReplicationFactorResponse;
    plan_rebalance(RebalanceRequest) -> RebalanceResponse;
    run_rebalance(RebalanceRequest) -> RebalanceResponse;
    cancel_rebalance(RebalanceRequest) -> RebalanceResponse;
    plan_load_rebalance(LoadRebalanceRequest) -> LoadRebalanceResponse;
    run_load_rebalance(LoadRebalanceRequest) -> LoadRebalanceResponse;
    describe_balancer(DescribeBalancerRequest) -> DescribeBalancerResponse;
    recover_partition(RecoverPartitionRequest) -> RecoverPartitionResponse;
    describe_replica(DescribeReplicaRequest) -> Replica;
    describe_security(DescribeSecurityRequest) -> DescribeSecurityResponse;
    trust_broker(TrustBrokerRequest) -> Done;
    describe_search(DescribeSearchRequest) -> Search;
    list_record_timestamps(ListRecordTimestampsRequest) -> ListRecordTimestampsResponse;
    list_log_offsets(ListLogOffsetsRequest) -> ListLogOffsetsResponse;
    count_share_records(CountShareRecordsRequest) -> CountShareRecordsResponse;
    list_copies(ListCopiesRequest) -> ListCopiesResponse;
    list_placement_problems(ListPlacementProblemsRequest) -> ListPlacementProblemsResponse;
    import_users(ImportUsersRequest) -> ImportUsersResponse;
}

pub async fn import_users(
    client: &mut admin::admin_client::AdminClient<Channel>,
) -> Result<admin::ImportUsersResponse, Status> {
    let request = admin::ImportUsersRequest::default();
    Ok(client.import_users(request).await?.into_inner())
}

pub const ACCEPTED: [RangeInclusive<i16>; 2] = [
    api::ApiKey::Produce.accepted(),
    served::ApiKey::Produce.accepted(),
];

pub fn offset_record(value: &OffsetValue) -> (Vec<u8>, Vec<u8>) {
    let mut encoder = OffsetRecordEncoder::with_capacity(OffsetRecordEncoder::RECORD_OVERHEAD);
    let key = encoder.key("group", "topic", 0_i32);
    (key.to_vec(), encoder.value(value).to_vec())
}
