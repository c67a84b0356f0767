//! Names every field and variant of the generated types, so that additions fail too, and implements the new services.

use logd_proto::rpc::{admin, backup, mirror, peer, s3, tunnel, v1};
use tonic::{Request, Response, Status};

pub struct Mock;

pub fn is_stalled(replica: &admin::FailedReplica) -> bool {
    replica.is_stalled() || replica.why == admin::FailedReplica::STALLED
}

structs! { peer: Envelope { id body } }

structs! { admin:
    Done {}
    DescribeClusterRequest {}
    DescribeClusterResponse { cluster_id controller metadata_term metadata_committed brokers topics partitions moving
        feature_level metadata_generation feature_level_max }
    Broker { node_id rack rpc_address listeners duty alive version metadata_role metadata_lag replicas leaders disk
        feature_version vitals clock_ahead_ms }
    Listener { name host port }
    DescribeBrokerRequest {}
    DescribeBrokerResponse { node_id version metadata_applied failed cluster_id vitals }
    Vitals { clock_ms disk_free_bytes disk_total_bytes open_files open_files_max tls_client }
    DescribeLoadRequest {}
    DescribeLoadResponse { node_id gossip_enabled brokers }
    BrokerLoadEntry { node_id alive load }
    LoadSample { age_ms stale disk_total_bytes disk_free_bytes disk_used_bytes bytes_in_per_second bytes_out_per_second
        cpu_millicores cpu_cores fsync_micros version alarms }
    ListPartitionsRequest { topic led_here }
    ListPartitionsResponse { partitions silent }
    Partition { topic partition leader epoch target before voters learners in_sync lags high_watermark forced_recoveries }
    ReplicaLag { node_id entries }
    ListRecordTimestampsRequest { positions }
    LogPosition { topic_id partition offset }
    ListRecordTimestampsResponse { timestamps }
    RecordTimestamp { position timestamp_ms }
    HealthRequest {}
    HealthResponse { healthy under_replicated leaderless dead_brokers moving metadata_leaderless slow_disks failed
        metadata_voters_missing }
    ListFailoversRequest { topic local }
    ListFailoversResponse { replicas }
    FailoverReplica { topic partition node_id offline_reason }
    FailedReplica { topic partition node_id why }
    PartitionName { topic partition }
    NodeRequest { node_id }
    TransferLeaderRequest { topic partition to }
    AlterReplicationFactorRequest { topic replication_factor dry_run }
    AlterReplicationFactorResponse { moves }
    MovePartitionRequest { topic partition replicas }
    RebalanceRequest {}
    RebalanceResponse { moves }
    PlannedMove { topic partition from to refused }
    LoadRebalanceRequest {}
    LoadRebalanceResponse { moves brokers bytes_to_copy within_tolerance }
    BrokerForecast { node_id capacity_bytes before after }
    BrokerUsage { disk_bytes inbound_bytes_per_second leader_bytes_per_second }
    DescribeBalancerRequest { forwarded }
    DescribeBalancerResponse { controller state reason next_plan_in_ms }
    RecoverPartitionRequest { topic partition accept_data_loss from dry_run }
    RecoverPartitionResponse { replicas away survivor target generation led }
    DescribeReplicaRequest { topic partition }
    Replica { node_id disk generation last_term last_index end_offset high_watermark term leads votes damage electorates }
    Electorate { disks }
    DescribeSearchRequest {}
    Search { under_way disks rpc_address }
    DescribeSecurityRequest { here }
    DescribeSecurityResponse { brokers silent }
    BrokerSecurity { node_id ports acls visitors denials identity }
    Port { kind name address tls closed }
    Visitor { principal client_id address listener encrypted connections seconds_ago }
    Denial { principal operation resource_kind resource times address seconds_ago }
    TrustBrokerRequest { node_id identity }
}

structs! { backup:
    StatusRequest { topic local }
    StatusResponse { url partitions excluded_topics metadata errors restores unknown_prefixes upload_interval_ms bucket_error }
    MetadataStatus { index uploaded_index uploaded_ms }
    PartitionStatus { topic partition mode leader log_start local_start remote_start remote_end last_stable high_watermark
        local_bytes remote_bytes lag_bytes lag_ms uploaded_ms error }
    TopicRestore { topic partitions copied_partitions replicated_partitions bytes copied_bytes errors }
    VerifyRequest { topic partition from_offset }
    VerifyResponse { objects bytes damaged next_offset }
    RestoreRequest { from topic new_name dry_run topic_settings }
    RestoreResponse { url metadata_uploaded_ms topics acls users quotas warnings }
    RestoredTopic { name partitions replication_factor source_replication_factor bytes uploaded_ms }
    CheckBucketRequest { url probe }
    CheckBucketResponse {}
    ReportDamageRequest { topic partition offsets }
    ReportDamageResponse {}
}
variants!(backup::UploadMode: Stopped Backup Tiered);
service! { backup, backup::backup_server::Backup:
    status(StatusRequest) -> StatusResponse;
    upload(StatusRequest) -> StatusResponse;
    verify(VerifyRequest) -> VerifyResponse;
    restore(RestoreRequest) -> RestoreResponse;
    check_bucket(CheckBucketRequest) -> CheckBucketResponse;
    report_damage(ReportDamageRequest) -> ReportDamageResponse;
}

structs! { mirror:
    LinkSpec { name topics exclude_topics groups bytes_per_second from_timestamp replication_factor }
    SourceCluster { cluster_id }
    AlterRequest { link topics exclude_topics groups bytes_per_second }
    AlterResponse {}
    CheckResponse { source_cluster_id topics partitions groups source_bytes needed_bytes free_bytes findings }
    Finding { is_blocker subject message }
    StatusRequest { link local }
    StatusResponse { links free_bytes applied_index }
    LinkStatus { spec source_cluster_id topics groups findings errors offsets_age_ms adds_topics }
    TopicStatus { name state error partitions stranded_records }
    PartitionStatus { partition end_offset source_end_offset lag_ms quiet_ms has_open_transaction error missed_records
        start_offset }
    GroupStatus { name is_active_here is_active_on_source behind_records error ahead_records }
    ChangeRequest { link topics action quiet_ms delete_topics }
    ChangeResponse { topics waiting }
    VerifyRequest { link topic partition from_offset end_offset }
    VerifyResponse { next_offset equal_records compacted_records difference }
}
variants!(mirror::TopicState: Mirroring Paused Prepared Failed Resyncing Promoted);
variants!(mirror::Action: Unspecified Pause Resume Prepare Promote Failover Resync Delete);
service! { mirror, mirror::mirror_server::Mirror:
    check(LinkSpec) -> CheckResponse;
    create(LinkSpec) -> SourceCluster;
    alter(AlterRequest) -> AlterResponse;
    status(StatusRequest) -> StatusResponse;
    change(ChangeRequest) -> ChangeResponse;
    verify(VerifyRequest) -> VerifyResponse;
    probe(LinkSpec) -> SourceCluster;
}

structs! { s3:
    AccessKey { access_key_id user created_ms }
    CreateAccessKeyRequest { user }
    CreateAccessKeyResponse { key secret_access_key }
    ListAccessKeysRequest { user }
    ListAccessKeysResponse { keys }
    DeleteAccessKeyRequest { access_key_id }
    Bucket { name created_ms objects bytes upload_bytes max_bytes }
    ListBucketsRequest {}
    ListBucketsResponse { buckets }
    DescribeBucketRequest { name }
    CreateBucketRequest { name max_bytes }
    SetBucketLimitRequest { name max_bytes }
    DeleteBucketRequest { name force }
    DeleteBucketResponse {}
}

structs! { tunnel:
    Segment { content }
    End {}
}
variants!(tunnel::segment::Content: Message Acknowledged End);

structs! { v1:
    IdentifyRequest { caller }
    IdentifyResponse { broker known_start }
    Identity { cluster_id node_id disk_incarnation protocol_version protocol_version_min feature_version seeds start feature_level
        lineage metadata_led }
    Lineage { generation survivor term }
    JoinRequest { caller rpc_address rack listeners }
    Listener { name host port }
    JoinResponse { refused cluster_id node_id index }
    ProposeRequest { command lineage }
    ProposeResponse { answer index failed retriable }
    Envelope { id body }
    Done {}
    ServiceRequest { topic key payload }
    ServiceResponse { status payload }
    PartitionLoadRequest {}
    PartitionLoadResponse { disk_total_bytes disk_free_bytes replicas }
    ReplicaLoad { topic_id partition bytes bytes_per_second observed_ms }
    HandOver { topic_id partition to }
    StandbyRequest { topic_id partition }
    StandbyResponse { loading }
    ClaimsRequest { node_id }
    ReplicaStatusRequest { groups }
    ReplicaStatusResponse { statuses }
    ReplicaStatus { votes serving has_leader last }
    HandedOver { refused }
    AskQuorum { disk }
    Quorum { leads leader term committed members dismissed encrypted_links }
    QuorumMember { disk votes last_index }
    AskTransaction { transactional_id producer_id producer_epoch topic partition add }
    Transaction { refused round }
    EndTransaction { producer_id producer_epoch raises_epoch commits coordinator_epoch round partitions }
    LedPartition { topic_id partition term }
    TransactionEnded { ended }
    AskProducer { producer_id topic partition }
    ProducerSought { found looked_at }
    Ping { start disk_is_slow hears }
    Gossip { message }
    Orphans { disk groups }
    GroupId { topic_id partition generation }
    Outlooks { outlooks }
    Outlook { votes led term last fresh }
    Acknowledged { groups complete }
    AcknowledgedGroup { group index }
    Leaders { leaders }
    Leader { topic_id partition term node_id voters in_sync learners settled_at generation }
    GroupMessage { topic_id partition to in_order generation kind }
    LogId { term index }
    Vote { term voted_for committed }
    Entry { term index kind records max_timestamp head body sent_ahead }
    EntryPiece { entry length position bytes }
    EntryArrived { bytes }
    AppendRequest { vote previous committed entries }
    AppendResponse { outcome }
    VoteRequest { vote last transfer pre_vote }
    VoteResponse { vote last granted }
    SnapshotRequest { vote last membership_at membership state }
    FilesOffer { last files }
    FilePlace { segment log position }
    FilesPiece { last at bytes }
    FilesWanted { next }
    SnapshotResponse { vote }
    TransferRequest { from to last }
    TransferResponse { refused }
}
variants!(v1::envelope::Body: Group Ping Leaders Done Orphans Outlooks Acknowledged HandOver HandedOver AskQuorum Quorum
    AskTransaction Transaction EndTransaction TransactionEnded AskProducer ProducerSought);
variants!(v1::service_response::Status: OutcomeUnknown Ok NotCoordinator Loading Overloaded CorruptLog Unsupported);
variants!(v1::transaction::Refused: No OtherProducer Fenced NotAdded StillEnds Away);
variants!(v1::group_message::Kind: Append Appended Vote Voted Snapshot SnapshotTaken Transfer Transferred Refused Offer Piece
    Wanted EntryPiece EntryArrived);
variants!(v1::append_response::Outcome: Success Partial Conflict HigherVote);
