//! Every metric's name, in one table.
//!
//! Promise: what is exported is described here, and what is described here is exported. Names carry their
//! unit; counters end in `_total`.
//! Not here: values.

mod row;

pub use row::{Kind, Metric};
use row::{counter, gauge, histogram};

// Requests.
pub const REQUESTS: Metric = counter(
    "logd_kafka_requests_total",
    &["api"],
    "Kafka requests completed",
);
pub const REQUEST_SECONDS: Metric = histogram(
    "logd_kafka_request_duration_seconds",
    &["api"],
    "request latency, from the complete request to its response; excludes the time a Fetch waits for records",
);
pub const FETCH_WAIT_SECONDS: Metric = histogram(
    "logd_kafka_fetch_wait_seconds",
    &[],
    "time that delayed Fetch requests waited for records",
);
pub const FETCH_SESSIONS: Metric = gauge(
    "logd_kafka_fetch_sessions",
    &[],
    "cached incremental fetch sessions",
);
pub const FETCH_SESSION_PARTITIONS: Metric = gauge(
    "logd_kafka_fetch_session_partitions",
    &[],
    "partitions in all cached fetch sessions",
);
pub const FETCH_SESSION_EVICTIONS: Metric = counter(
    "logd_kafka_fetch_session_evictions_total",
    &[],
    "fetch sessions evicted from the cache",
);
pub const FOLLOWER_BYTES: Metric = counter(
    "logd_kafka_follower_bytes_total",
    &[],
    "record bytes that consumers fetched from follower replicas on this broker",
);
pub const SENT_NEARER: Metric = counter(
    "logd_kafka_fetches_sent_nearer_total",
    &[],
    "redirects to a preferred read replica in the consumer's rack, one per partition",
);
pub const ERRORS: Metric = counter(
    "logd_kafka_errors_total",
    &["code"],
    "error codes in responses, one per partition, topic or request",
);
pub const BYTES: Metric = counter(
    "logd_kafka_bytes_total",
    &["direction"],
    "bytes in and out on Kafka listeners, including protocol overhead",
);
pub const CONNECTIONS: Metric = gauge("logd_kafka_connections", &[], "open client connections");
pub const CONNECTIONS_OPENED: Metric = counter(
    "logd_kafka_connections_opened_total",
    &[],
    "client connections accepted",
);
pub const CONNECTIONS_REFUSED: Metric = counter(
    "logd_kafka_connections_refused_total",
    &["reason"],
    "client connections rejected by a connection limit",
);
pub const CONNECTIONS_CLOSED: Metric = counter(
    "logd_kafka_connections_closed_total",
    &["reason"],
    "client connections closed by the broker: timeout, slow client or invalid request",
);
pub const QUOTA_THROTTLES: Metric = counter(
    "logd_quota_throttles_total",
    &["quota"],
    "requests and connections that a quota delayed or refused",
);
pub const ACCESS_DENIED: Metric = counter(
    "logd_access_denied_total",
    &["api", "outcome"],
    "authorization failures: denied (refused), or allowed because auth.acls = log (logged)",
);
pub const AUDIT_LINES_LOST: Metric = counter(
    "logd_audit_lines_lost_total",
    &[],
    "audit log lines dropped because writes to the file failed or were too slow",
);
pub const LOGINS: Metric = counter(
    "logd_logins_total",
    &["mechanism", "outcome"],
    "client authentications: successful (good), failed, or not checked because of overload or missing signing keys (unavailable)",
);
pub const TLS_HANDSHAKES_FAILED: Metric = counter(
    "logd_tls_handshakes_failed_total",
    &[],
    "connections that did not complete the TLS handshake",
);
pub const TLS_RELOADS: Metric = counter(
    "logd_tls_reloads_total",
    &["outcome"],
    "reloads of changed certificate files: applied (taken), or rejected with the old certificates kept (refused)",
);
pub const TLS_CERTIFICATE_SECONDS: Metric = gauge(
    "logd_tls_certificate_remaining_seconds",
    &[],
    "time until the first of this broker's certificates expires; absent without a certificate",
);
pub const REQUEST_BYTES_HELD: Metric = gauge(
    "logd_kafka_request_bytes_held",
    &[],
    "memory used by large requests that are being received or processed",
);
pub const REQUEST_BYTES_MAX: Metric = gauge(
    "logd_kafka_request_bytes_max",
    &[],
    "memory limit for large requests; further requests wait",
);
pub const PRODUCE_STAGE_SECONDS: Metric = histogram(
    "logd_produce_stage_seconds",
    &["stage"],
    "Produce latency by stage: validate, queue, commit, respond",
);
pub const REPACK_SECONDS: Metric = histogram(
    "logd_produce_repack_seconds",
    &["step"],
    "time to recompress a batch to its topic's compression.type: queued (turn) and running (work)",
);

// Topics.
pub const TOPIC_BYTES: Metric = counter(
    "logd_topic_bytes_total",
    &["topic", "direction"],
    "record bytes in and out of the busiest topics; all other topics are summed as _other",
);
pub const TOPIC_RECORDS: Metric = counter(
    "logd_topic_records_total",
    &["topic"],
    "records produced to the busiest topics; all other topics are summed as _other",
);
pub const TOPICS: Metric = gauge("logd_topics", &[], "topics in the cluster");
pub const CLUSTER_PARTITIONS: Metric = gauge(
    "logd_cluster_partitions",
    &[],
    "partitions in the cluster, including those of internal topics",
);
pub const PARTITIONS: Metric = gauge("logd_partitions", &[], "partition replicas on this broker");
pub const PARTITIONS_LEADING: Metric = gauge(
    "logd_partitions_leading",
    &[],
    "partitions that this broker leads and serves, with a majority of their replicas reachable",
);
pub const PARTITIONS_LEADERLESS: Metric = gauge(
    "logd_partitions_leaderless",
    &[],
    "offline partitions (no leader with a majority) with a replica on this broker; the live broker with the lowest id adds those whose replicas are all down",
);
pub const PARTITIONS_UNDER_REPLICATED: Metric = gauge(
    "logd_partitions_under_replicated",
    &[],
    "partitions led by this broker with an assigned replica outside the ISR; excludes offline partitions",
);
pub const PARTITIONS_STALLED: Metric = gauge(
    "logd_partitions_stalled",
    &[],
    "partitions led by this broker that have writes waiting and have committed none for 4 s",
);
pub const PARTITIONS_SINGLE_COPY: Metric = gauge(
    "logd_partitions_single_copy",
    &[],
    "partitions with two replicas that this broker leads alone after a failover; their new records are on one disk",
);
pub const PARTITIONS_UNPAIRED: Metric = gauge(
    "logd_partitions_unpaired",
    &[],
    "replicas on this broker that may continue alone, but could not yet: they have not been in sync since they were opened",
);
pub const PARTITIONS_FAILED: Metric = gauge(
    "logd_partitions_failed",
    &[],
    "replicas on this broker that stopped after an unrecoverable error; the broker log and `logctl cluster health` give the cause",
);
pub const PARTITION_FORCED_RECOVERIES: Metric = counter(
    "logd_partition_forced_recoveries_total",
    &[],
    "forced recoveries (unclean leader elections by an operator, without a majority) from a replica on this broker",
);
pub const PARTITION_SEQUENCES_REFUSED: Metric = counter(
    "logd_partition_sequences_refused_total",
    &["place"],
    "batches of idempotent producers rejected as out of order: after a missing sequence number (gap), or older than the retained producer state (late)",
);
pub const PRODUCERS: Metric = gauge(
    "logd_producers",
    &[],
    "idempotent producers with state on this broker",
);

// Raft.
pub const CONTROLLER_AVAILABLE: Metric = gauge(
    "logd_controller_available",
    &[],
    "1 if this broker reaches the active controller and a majority of the metadata quorum",
);
pub const BALANCER_STATE: Metric = gauge(
    "logd_balancer_state",
    &["state"],
    "On the controller, 1 for the state of continuous balancing: disabled, paused, reassigning, waiting or balanced",
);
pub const RAFT_PROPOSALS: Metric = counter(
    "logd_raft_proposals_total",
    &[],
    "entries proposed to this broker's Raft groups",
);
pub const RAFT_COMMIT_SECONDS: Metric = histogram(
    "logd_raft_commit_seconds",
    &[],
    "time from proposing a Raft entry to applying it",
);
pub const RAFT_ELECTIONS: Metric = counter(
    "logd_raft_elections_total",
    &[],
    "leader elections won by replicas on this broker",
);
pub const RAFT_FILES_BYTES: Metric = counter(
    "logd_raft_snapshot_files_bytes_total",
    &["way"],
    "bytes of segment files sent and received with Raft snapshots",
);

// Compaction.
pub const COMPACTION_RUNS: Metric =
    counter("logd_compaction_runs_total", &[], "log compactions started");
pub const COMPACTION_FAILURES: Metric = counter(
    "logd_compaction_failures_total",
    &[],
    "log compactions that failed, after which the log was skipped",
);
pub const COMPACTION_READ_BYTES: Metric = counter(
    "logd_compaction_read_bytes_total",
    &[],
    "batch bytes read by log compaction",
);
pub const COMPACTION_WRITTEN_BYTES: Metric = counter(
    "logd_compaction_written_bytes_total",
    &[],
    "batch bytes written by log compaction",
);
pub const COMPACTION_RECORDS: Metric = counter(
    "logd_compaction_records_total",
    &["fate"],
    "records kept and removed by log compaction",
);
pub const COMPACTION_DIRTY_RATIO: Metric = gauge(
    "logd_compaction_dirty_ratio_max",
    &[],
    "highest dirty ratio (fraction written since the last compaction) of the compacted logs on this broker",
);

// Storage.
pub const STORAGE_COMMIT_SECONDS: Metric = histogram(
    "logd_storage_commit_seconds",
    &[],
    "time until an append to the write-ahead log is durable, including queueing",
);
pub const STORAGE_SYNC_SECONDS: Metric = histogram(
    "logd_storage_sync_seconds",
    &[],
    "fsync latency: duration of one synchronous write to the write-ahead log",
);
pub const STORAGE_COMMITS: Metric = counter(
    "logd_storage_commits_total",
    &[],
    "group commits to the write-ahead log",
);
pub const STORAGE_COMMIT_BYTES: Metric = counter(
    "logd_storage_commit_bytes_total",
    &[],
    "bytes written to the write-ahead log",
);
pub const STORAGE_PLACED_BYTES: Metric = counter(
    "logd_storage_placed_bytes_total",
    &[],
    "record bytes written directly to segments, bypassing the write-ahead log (storage.write_once)",
);
pub const STORAGE_LOG_BYTES: Metric = gauge(
    "logd_storage_log_bytes",
    &[],
    "size of all partition logs on this broker",
);
pub const DISK_FREE_BYTES: Metric = gauge(
    "logd_storage_disk_free_bytes",
    &[],
    "free bytes of the data directory's file system",
);
pub const DISK_TOTAL_BYTES: Metric = gauge(
    "logd_storage_disk_total_bytes",
    &[],
    "size of the data directory's file system",
);
pub const DISK_ALERT: Metric = gauge(
    "logd_storage_disk_alert",
    &[],
    "0: healthy, 1: disk full, Produce is rejected until space is freed, 2: unrecoverable write error",
);
pub const RECOVERY_SECONDS: Metric = gauge(
    "logd_recovery_seconds",
    &[],
    "duration of log recovery at the last start",
);
pub const UNCLEAN_START: Metric = gauge(
    "logd_unclean_start",
    &[],
    "1 if this start followed an unclean shutdown: a crash, kill, power loss or disk failure",
);
pub const PREVIOUS_DISK_FAILURE: Metric = gauge(
    "logd_storage_previous_run_failed",
    &[],
    "1 if the previous run exited because its disk failed, and could still record that",
);

// Groups.
pub const GROUPS: Metric = gauge(
    "logd_groups",
    &["state"],
    "consumer groups coordinated by this broker",
);
pub const GROUPS_BY_TYPE: Metric = gauge(
    "logd_groups_by_type",
    &["type"],
    "consumer groups coordinated by this broker, by protocol: classic or consumer",
);
pub const GROUP_LAG: Metric = gauge(
    "logd_group_lag_records",
    &["group", "topic", "partition"],
    "consumer lag: high watermark minus committed offset; the largest values, up to limits.group_lag_series",
);
pub const GROUP_LAG_SECONDS: Metric = gauge(
    "logd_group_lag_seconds",
    &["group", "topic", "partition"],
    "age of the first record that the group has not committed; 0 without lag, absent if unknown",
);
pub const GROUP_LAG_HIDDEN: Metric = gauge(
    "logd_group_lag_hidden",
    &["reason"],
    "committed offsets without a lag series: over the series limit (limit), or leader unreachable and high watermark unknown (elsewhere)",
);
pub const GROUP_MEMBERS: Metric = gauge(
    "logd_group_members",
    &[],
    "members of the consumer groups coordinated by this broker",
);
pub const GROUP_REBALANCES: Metric = counter(
    "logd_group_rebalances_total",
    &[],
    "consumer group rebalances (new generations and target assignments)",
);

// Transactions.
pub const TRANSACTIONAL_IDS: Metric = gauge(
    "logd_transactional_ids",
    &["state"],
    "transactional ids coordinated by this broker",
);
pub const TRANSACTIONS_ENDED: Metric = counter(
    "logd_transactions_ended_total",
    &["outcome"],
    "transactions completed, with markers written to all their partitions",
);
pub const TRANSACTIONS_TIMED_OUT: Metric = counter(
    "logd_transactions_timed_out_total",
    &[],
    "transactions aborted by the transaction timeout",
);
pub const TRANSACTION_OPEN_SECONDS: Metric = gauge(
    "logd_transaction_open_seconds",
    &[],
    "longest time that an open transaction has blocked read_committed consumers, among the partitions led by this broker",
);

// The process.
pub const READY: Metric = gauge(
    "logd_ready",
    &[],
    "1 if the broker is ready to serve clients",
);
pub const BUILD_INFO: Metric = gauge("logd_build_info", &["version"], "always 1");
pub const UPTIME_SECONDS: Metric =
    gauge("logd_uptime_seconds", &[], "time since the process started");
pub const ANON_BYTES: Metric = gauge(
    "logd_process_anonymous_memory_bytes",
    &[],
    "resident memory, excluding memory-mapped files",
);
pub const CPU_SECONDS: Metric =
    counter("process_cpu_seconds_total", &[], "CPU time of the process");
pub const RESIDENT_BYTES: Metric = gauge(
    "process_resident_memory_bytes",
    &[],
    "resident memory, including memory-mapped segments",
);
pub const OPEN_FDS: Metric = gauge("process_open_fds", &[], "open file descriptors");
pub const MAX_FDS: Metric = gauge("process_max_fds", &[], "limit on open file descriptors");

// The object store. Absent until its topics exist.
pub const OBJECT_STORE_OBJECTS: Metric = gauge(
    "logd_object_store_objects",
    &[],
    "objects in the index partitions that this broker leads",
);
pub const OBJECT_STORE_BYTES: Metric = gauge(
    "logd_object_store_bytes",
    &[],
    "size of the objects in the index partitions that this broker leads, without replication",
);
pub const OBJECT_STORE_UPLOAD_BYTES: Metric = gauge(
    "logd_object_store_upload_bytes",
    &[],
    "size of the incomplete uploads in the index partitions that this broker leads",
);
pub const OBJECT_STORE_INDEX_BYTES: Metric = gauge(
    "logd_object_store_index_bytes",
    &[],
    "estimated memory of this broker's replicas of the object index",
);
pub const OBJECT_STORE_GARBAGE_BYTES: Metric = gauge(
    "logd_object_store_garbage_bytes",
    &[],
    "unused chunks on this broker's disk, as of the last garbage collection",
);
pub const OBJECT_STORE_RECLAIMED_BYTES: Metric = counter(
    "logd_object_store_reclaimed_bytes_total",
    &[],
    "disk space that garbage collection has freed on this broker",
);

// ZooKeeper. Absent unless the listener is enabled or the tree exists.
pub const ZOOKEEPER_CONNECTIONS: Metric = gauge(
    "logd_zookeeper_connections",
    &["route"],
    "ZooKeeper client connections with a session, served here (local) or passed on to the leader of the tree (relayed)",
);
pub const ZOOKEEPER_CONNECTIONS_CLOSED: Metric = counter(
    "logd_zookeeper_connections_closed_total",
    &["reason"],
    "ZooKeeper client connections closed by the broker: connection limit, timeout, invalid request, failed login or no leader",
);
pub const ZOOKEEPER_REQUESTS: Metric = counter(
    "logd_zookeeper_requests_total",
    &[],
    "ZooKeeper requests received from clients, including pings",
);
pub const ZOOKEEPER_BYTES: Metric = counter(
    "logd_zookeeper_bytes_total",
    &["direction"],
    "bytes received from and sent to ZooKeeper clients",
);
pub const ZOOKEEPER_LEADER: Metric = gauge(
    "logd_zookeeper_leader",
    &[],
    "1 if this broker leads the tree",
);
pub const ZOOKEEPER_SESSIONS: Metric = gauge(
    "logd_zookeeper_sessions",
    &[],
    "ZooKeeper sessions, on the leader of the tree",
);
pub const ZOOKEEPER_NODES: Metric = gauge("logd_zookeeper_nodes", &[], "nodes in the tree");
pub const ZOOKEEPER_EPHEMERAL_NODES: Metric = gauge(
    "logd_zookeeper_ephemeral_nodes",
    &[],
    "ephemeral nodes in the tree",
);
pub const ZOOKEEPER_WATCHES: Metric = gauge(
    "logd_zookeeper_watches",
    &[],
    "watches, on the leader of the tree",
);
pub const ZOOKEEPER_TREE_BYTES: Metric = gauge(
    "logd_zookeeper_tree_bytes",
    &[],
    "estimated memory of the tree",
);
pub const ZOOKEEPER_TREE_BYTES_MAX: Metric = gauge(
    "logd_zookeeper_tree_bytes_max",
    &[],
    "memory limit for the tree; above it, creates and sets fail",
);
pub const ZOOKEEPER_WATCH_BYTES: Metric = gauge(
    "logd_zookeeper_watch_bytes",
    &[],
    "estimated memory of all watches",
);
pub const ZOOKEEPER_WATCH_BYTES_MAX: Metric = gauge(
    "logd_zookeeper_watch_bytes_max",
    &[],
    "memory limit for all watches",
);
pub const ZOOKEEPER_SESSIONS_EXPIRED: Metric = counter(
    "logd_zookeeper_sessions_expired_total",
    &[],
    "ZooKeeper sessions that timed out",
);
pub const ZOOKEEPER_WRITES_REFUSED: Metric = counter(
    "logd_zookeeper_writes_refused_total",
    &[],
    "writes to the tree refused because of its memory limit or a full disk",
);
pub const ZOOKEEPER_SLOW_CLIENTS: Metric = counter(
    "logd_zookeeper_slow_clients_total",
    &[],
    "ZooKeeper clients disconnected because their queue of unread responses was full",
);

// The S3 endpoint. Absent unless `s3.listen` is set.
pub const S3_REQUESTS: Metric = counter(
    "logd_s3_requests_total",
    &["operation", "status"],
    "S3 requests by HTTP status; the operation is Other if it is unsupported or the request failed before routing",
);
pub const S3_REQUEST_SECONDS: Metric = histogram(
    "logd_s3_request_seconds",
    &["operation"],
    "time from the headers of an S3 request to those of its response, including an upload",
);
pub const S3_RECEIVED_BYTES: Metric = counter(
    "logd_s3_received_bytes_total",
    &[],
    "bytes of objects uploaded or copied",
);
pub const S3_SENT_BYTES: Metric = counter(
    "logd_s3_sent_bytes_total",
    &[],
    "bytes of objects downloaded",
);
pub const S3_ABORTED_DOWNLOADS: Metric = counter(
    "logd_s3_aborted_downloads_total",
    &[],
    "downloads that the broker cut off because it could not read the rest of the object",
);
pub const S3_CONNECTIONS: Metric = gauge("logd_s3_connections", &[], "open S3 client connections");

/// All of the above.
pub const TABLE: &[Metric] = &[
    REQUESTS,
    REQUEST_SECONDS,
    FETCH_WAIT_SECONDS,
    FETCH_SESSIONS,
    FETCH_SESSION_PARTITIONS,
    FETCH_SESSION_EVICTIONS,
    FOLLOWER_BYTES,
    SENT_NEARER,
    ERRORS,
    BYTES,
    CONNECTIONS,
    CONNECTIONS_OPENED,
    CONNECTIONS_REFUSED,
    CONNECTIONS_CLOSED,
    QUOTA_THROTTLES,
    ACCESS_DENIED,
    AUDIT_LINES_LOST,
    LOGINS,
    TLS_HANDSHAKES_FAILED,
    TLS_RELOADS,
    TLS_CERTIFICATE_SECONDS,
    REQUEST_BYTES_HELD,
    REQUEST_BYTES_MAX,
    PRODUCE_STAGE_SECONDS,
    REPACK_SECONDS,
    TOPIC_BYTES,
    TOPIC_RECORDS,
    TOPICS,
    CLUSTER_PARTITIONS,
    PARTITIONS,
    PARTITIONS_LEADING,
    PARTITIONS_LEADERLESS,
    PARTITIONS_UNDER_REPLICATED,
    PARTITIONS_STALLED,
    PARTITIONS_SINGLE_COPY,
    PARTITIONS_UNPAIRED,
    PARTITIONS_FAILED,
    PARTITION_FORCED_RECOVERIES,
    PARTITION_SEQUENCES_REFUSED,
    PRODUCERS,
    CONTROLLER_AVAILABLE,
    BALANCER_STATE,
    RAFT_PROPOSALS,
    RAFT_COMMIT_SECONDS,
    RAFT_ELECTIONS,
    RAFT_FILES_BYTES,
    COMPACTION_RUNS,
    COMPACTION_FAILURES,
    COMPACTION_READ_BYTES,
    COMPACTION_WRITTEN_BYTES,
    COMPACTION_RECORDS,
    COMPACTION_DIRTY_RATIO,
    STORAGE_COMMIT_SECONDS,
    STORAGE_SYNC_SECONDS,
    STORAGE_COMMITS,
    STORAGE_COMMIT_BYTES,
    STORAGE_PLACED_BYTES,
    STORAGE_LOG_BYTES,
    DISK_FREE_BYTES,
    DISK_TOTAL_BYTES,
    DISK_ALERT,
    RECOVERY_SECONDS,
    UNCLEAN_START,
    PREVIOUS_DISK_FAILURE,
    GROUPS,
    GROUPS_BY_TYPE,
    GROUP_LAG,
    GROUP_LAG_SECONDS,
    GROUP_LAG_HIDDEN,
    GROUP_MEMBERS,
    GROUP_REBALANCES,
    TRANSACTIONAL_IDS,
    TRANSACTIONS_ENDED,
    TRANSACTIONS_TIMED_OUT,
    TRANSACTION_OPEN_SECONDS,
    OBJECT_STORE_OBJECTS,
    OBJECT_STORE_BYTES,
    OBJECT_STORE_UPLOAD_BYTES,
    OBJECT_STORE_INDEX_BYTES,
    OBJECT_STORE_GARBAGE_BYTES,
    OBJECT_STORE_RECLAIMED_BYTES,
    ZOOKEEPER_CONNECTIONS,
    ZOOKEEPER_CONNECTIONS_CLOSED,
    ZOOKEEPER_REQUESTS,
    ZOOKEEPER_BYTES,
    ZOOKEEPER_LEADER,
    ZOOKEEPER_SESSIONS,
    ZOOKEEPER_NODES,
    ZOOKEEPER_EPHEMERAL_NODES,
    ZOOKEEPER_WATCHES,
    ZOOKEEPER_TREE_BYTES,
    ZOOKEEPER_TREE_BYTES_MAX,
    ZOOKEEPER_WATCH_BYTES,
    ZOOKEEPER_WATCH_BYTES_MAX,
    ZOOKEEPER_SESSIONS_EXPIRED,
    ZOOKEEPER_WRITES_REFUSED,
    ZOOKEEPER_SLOW_CLIENTS,
    S3_REQUESTS,
    S3_REQUEST_SECONDS,
    S3_RECEIVED_BYTES,
    S3_SENT_BYTES,
    S3_ABORTED_DOWNLOADS,
    S3_CONNECTIONS,
    READY,
    BUILD_INFO,
    UPTIME_SECONDS,
    ANON_BYTES,
    CPU_SECONDS,
    RESIDENT_BYTES,
    OPEN_FDS,
    MAX_FDS,
];
