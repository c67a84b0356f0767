//! The messages and calls that came between 0a055d8 and 8e5c2ed, with every field.

use logd_proto::rpc::{admin, backup, mirror};
use tonic::{Request, Response, Status};

pub struct Mock;

const _: fn(&str) -> bool = logd_proto::topic_names::is_internal_topic;

structs! { admin:
    CountShareRecordsRequest { group local }
    CountShareRecordsResponse { locked retried failed discarded unreported_brokers }
    ListLogOffsetsRequest { topic }
    ListLogOffsetsResponse { partitions }
    LogOffsets { topic partition epoch log_start high_watermark }
    ListBlockedTasksRequest { local }
    ListBlockedTasksResponse { tasks unreported_brokers }
    BlockedTask { node_id task cause partition detail }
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
}

structs! { backup:
    RestoreWithOptionsRequest { restore at_ms accept_data_loss }
    ListRestorePointsRequest { from topic until_ms limit }
    ListRestorePointsResponse { url points omitted }
    RestorePoint { time_ms partition start_offset end_offset bytes error }
    SkipDamagedRequest { topic }
    SkipDamagedResponse { topics }
    AcknowledgeLossesRequest { topic }
    AcknowledgeLossesResponse { losses }
    ListLedPartitionsRequest {}
    ListLedPartitionsResponse { partitions }
    LedPartition { topic_id partition high_watermark }
}
service! { backup, backup::backup_server::Backup:
    status(StatusRequest) -> StatusResponse;
    upload(StatusRequest) -> StatusResponse;
    verify(VerifyRequest) -> VerifyResponse;
    restore(RestoreRequest) -> RestoreResponse;
    restore_with_options(RestoreWithOptionsRequest) -> RestoreResponse;
    list_restore_points(ListRestorePointsRequest) -> ListRestorePointsResponse;
    skip_damaged(SkipDamagedRequest) -> SkipDamagedResponse;
    acknowledge_losses(AcknowledgeLossesRequest) -> AcknowledgeLossesResponse;
    list_led_partitions(ListLedPartitionsRequest) -> ListLedPartitionsResponse;
    check_bucket(CheckBucketRequest) -> CheckBucketResponse;
    report_damage(ReportDamageRequest) -> ReportDamageResponse;
}

structs! { mirror:
    ChangeWithOptionsRequest { change accept_data_loss }
    TopicSelection { link topics }
    AcknowledgeLossesRequest { selection local }
    AcknowledgeLossesResponse { losses }
}
service! { mirror, mirror::mirror_server::Mirror:
    check(LinkSpec) -> CheckResponse;
    create(LinkSpec) -> SourceCluster;
    alter(AlterRequest) -> AlterResponse;
    status(StatusRequest) -> StatusResponse;
    change(ChangeRequest) -> ChangeResponse;
    verify(VerifyRequest) -> VerifyResponse;
    change_with_options(ChangeWithOptionsRequest) -> ChangeResponse;
    refresh(TopicSelection) -> LinkStatus;
    compare_keys(VerifyRequest) -> VerifyResponse;
    acknowledge_losses(AcknowledgeLossesRequest) -> AcknowledgeLossesResponse;
    probe(LinkSpec) -> SourceCluster;
}
