//! The messages and calls that came between 8e5c2ed and b586fc3, with every field.

use logd_proto::rpc::{admin, v1};
use tonic::{Request, Response, Status};

pub struct Mock;

structs! { admin:
    ListCopiesRequest { local }
    ListCopiesResponse { copies unreported_brokers }
    CopyProgress { node_id partitions remaining_bytes bytes_per_second measured_ms blocked_by }
    ListPlacementProblemsRequest { local }
    ListPlacementProblemsResponse { problems }
    PlacementProblem { kind topic node_id partitions manual detail }
}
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
}

structs! { v1:
    CreditRequest { group priority learner min_bytes max_bytes returned_bytes remaining_bytes commit_index }
    CreditResponse { status bytes has_reserve }
}
variants!(v1::credit_request::Priority: Move Repair Quorum InSync);
variants!(v1::credit_response::Status: Busy Granted DiskFull LowSpace NotOpen);
