//! Every key of the settings: its name for Kafka's clients, and whether it can change while the broker runs.
//!
//! Promise: each key has a row, and each row says when a change of it applies. The tests fail for a
//! key without a row. Not here: defaults, ranges and types (`config`).

mod admin;
mod balance;
mod console;
mod log;
mod resources;
mod row;
mod s3;

use crate::config::topic::Kind;
use row::row;
pub use row::{Applies, FIXED, Row};

/// In the order of the file.
pub const TABLE: &[Row] = &[
    row(
        "node.data_dir",
        "log.dirs",
        Kind::List,
        Applies::AtRestart,
        "The data directory.",
    ),
    row(
        "node.rack",
        "broker.rack",
        Kind::String,
        Applies::AtRestart,
        "The broker's rack (failure domain); empty for none.",
    ),
    row(
        "node.role",
        "logd.node.role",
        Kind::String,
        Applies::AtRestart,
        "broker, or witness: a node that votes on the cluster metadata and holds no partitions.",
    ),
    row(
        "node.seeds",
        "logd.node.seeds",
        Kind::List,
        Applies::AtRestart,
        "Inter-broker addresses of the cluster's initial brokers; may include this broker's.",
    ),
    row(
        "node.insecure",
        "logd.node.insecure",
        Kind::Boolean,
        Applies::AtRestart,
        "Allow listening beyond loopback without TLS and authentication: anyone who connects can \
         read, write and delete everything.",
    ),
    row(
        "node.shutdown_timeout_ms",
        "logd.node.shutdown_timeout_ms",
        Kind::Long,
        Applies::AtRestart,
        "Time allowed for a graceful shutdown to complete in-flight requests.",
    ),
    row(
        "node.feature_level_max",
        "logd.node.feature_level_max",
        Kind::Int,
        Applies::AtOnce,
        "Upper limit for the cluster's feature level, which keeps a downgrade possible; 0: the \
         level rises automatically. Set it for all brokers.",
    ),
    row(
        "kafka.addr",
        "logd.kafka.addr",
        Kind::String,
        Applies::AtRestart,
        "Bind address of the Kafka listener, unless kafka.listeners is set; port 0 picks a free \
         port.",
    ),
    row(
        "kafka.advertise",
        "logd.kafka.advertise",
        Kind::String,
        Applies::AtRestart,
        "Address advertised to clients (Kafka's advertised.listeners); empty: the bound address.",
    ),
    row(
        "kafka.listeners",
        "logd.kafka.listeners",
        Kind::List,
        Applies::AtRestart,
        "Named listeners, which replace the single default listener.",
    ),
    row(
        "kafka.fetch_max_bytes",
        "fetch.max.bytes",
        Kind::Int,
        Applies::AtOnce,
        "Maximum record bytes in one Fetch response.",
    ),
    row(
        "kafka.replica_selector",
        "logd.kafka.replica_selector",
        Kind::String,
        Applies::AtOnce,
        "Where a consumer that sets client.rack fetches. rack: from a follower in that rack; \
         leader: always from the leader.",
    ),
    row(
        "kafka.producer_id_expiration_ms",
        "producer.id.expiration.ms",
        Kind::Int,
        Applies::AtOnce,
        "A producer id expires after this long without a write.",
    ),
    row(
        "topics.auto_create",
        "auto.create.topics.enable",
        Kind::Boolean,
        Applies::AtOnce,
        "Create an unknown topic automatically on a Metadata request.",
    ),
    row(
        "topics.delete_enable",
        "delete.topic.enable",
        Kind::Boolean,
        Applies::AtRestart,
        "Whether this broker accepts requests to delete topics. Set it on every broker.",
    ),
    row(
        "topics.default_partitions",
        "num.partitions",
        Kind::Int,
        Applies::AtOnce,
        "Default number of partitions for new topics.",
    ),
    row(
        "topics.default_replication_factor",
        "default.replication.factor",
        Kind::Int,
        Applies::AtOnce,
        "Default replication factor for new topics; 0: 3 with at least three brokers, 2 with two \
         and a witness, otherwise 1.",
    ),
    row(
        "topics.single_copy",
        "logd.topics.single_copy",
        Kind::Boolean,
        Applies::AtOnce,
        "Create topics with two replicas, internal ones too, with logd.single.copy.enable=true.",
    ),
    row(
        "topics.offsets_partitions",
        "offsets.topic.num.partitions",
        Kind::Int,
        Applies::AtOnce,
        "Number of partitions that __consumer_offsets is created with.",
    ),
    row(
        "topics.transactions_partitions",
        "transaction.state.log.num.partitions",
        Kind::Int,
        Applies::AtOnce,
        "Number of partitions that __transaction_state is created with.",
    ),
    row(
        "topics.max_message_bytes",
        "message.max.bytes",
        Kind::Int,
        Applies::AtOnce,
        "Maximum record batch size, unless the topic overrides it.",
    ),
    row(
        "topics.segment_bytes",
        "log.segment.bytes",
        Kind::Int,
        Applies::AtOnce,
        "Size at which a log segment rolls, unless the topic overrides it.",
    ),
    row(
        "topics.retention_ms",
        "log.retention.ms",
        Kind::Long,
        Applies::AtOnce,
        "Retention time, unless the topic overrides it; -1: unlimited.",
    ),
    row(
        "topics.retention_bytes",
        "log.retention.bytes",
        Kind::Long,
        Applies::AtOnce,
        "Retention size per partition, unless the topic overrides it; -1: unlimited.",
    ),
    admin::ADDR,
    admin::TLS,
    admin::TOKEN_FILE,
    console::ENABLE,
    console::PATH_PREFIX,
    console::ALLOWED_HOSTS,
    console::BEHIND_TLS_PROXY,
    row(
        "rpc.addr",
        "logd.rpc.addr",
        Kind::String,
        Applies::AtRestart,
        "Bind address of the inter-broker listener (gRPC), which `logctl` also uses.",
    ),
    row(
        "rpc.advertise",
        "logd.rpc.advertise",
        Kind::String,
        Applies::AtRestart,
        "Address advertised to other brokers; empty: the bound address.",
    ),
    row(
        "rpc.learner_bytes_per_second",
        "logd.rpc.learner_bytes_per_second",
        Kind::Long,
        Applies::AtOnce,
        "Replication throttle: total bytes per second sent to new replicas (Raft learners); 0: \
         unlimited.",
    ),
    row(
        "rpc.tls",
        "logd.rpc.tls",
        Kind::String,
        Applies::AtOnce,
        "Mutual TLS (mTLS) on the inter-broker listener, for brokers and operators. on: required; \
         optional: plaintext is also accepted; off; auto: on if a certificate and tls.ca_file are \
         set. The flag overrides dynamic configuration.",
    ),
    row(
        "rpc.peers",
        "logd.rpc.peers",
        Kind::List,
        Applies::AtRestart,
        "Subject alternative name patterns that identify a broker certificate: \
         uri:logd://broker/*, or dns:*.kafka.internal, where * matches within one DNS label.",
    ),
    row(
        "tls.cert_file",
        "ssl.keystore.location",
        Kind::String,
        Applies::AtRestart,
        "PEM file with the broker's certificate, followed by any intermediate certificates. \
         Changed contents are reloaded without a restart.",
    ),
    row(
        "tls.key_file",
        "logd.tls.key_file",
        Kind::String,
        Applies::AtRestart,
        "PEM file with the certificate's private key.",
    ),
    row(
        "tls.ca_file",
        "ssl.truststore.location",
        Kind::String,
        Applies::AtRestart,
        "PEM file with the trusted certificate authorities (CAs) for client and broker \
         certificates.",
    ),
    row(
        "tls.mode",
        "logd.tls.mode",
        Kind::String,
        Applies::AtOnce,
        "TLS for clients. on: required; optional: TLS and plaintext on the same port; off; auto: \
         on if a certificate is set.",
    ),
    row(
        "tls.client_certificates",
        "ssl.client.auth",
        Kind::String,
        Applies::AtOnce,
        "Client certificate authentication (mTLS): none, requested, required; auto: requested if \
         tls.ca_file is set. The certificate's subject becomes the principal.",
    ),
    row(
        "auth.mechanisms",
        "sasl.enabled.mechanisms",
        Kind::List,
        Applies::AtOnce,
        "Enabled SASL mechanisms: SCRAM-SHA-256, SCRAM-SHA-512.",
    ),
    row(
        "auth.required",
        "logd.auth.required",
        Kind::Boolean,
        Applies::AtOnce,
        "Require authentication on listeners that offer SASL or mTLS; false: unauthenticated \
         clients connect as User:ANONYMOUS.",
    ),
    row(
        "auth.acls",
        "logd.auth.acls",
        Kind::String,
        Applies::AtOnce,
        "ACL authorization. on: enforced; log: denials are logged but not enforced; off; auto: on \
         if any listener authenticates clients.",
    ),
    row(
        "auth.super_users",
        "super.users",
        Kind::String,
        Applies::AtRestart,
        "Principals that bypass ACLs, separated by semicolons: User:ann;User:CN=admin.",
    ),
    row(
        "auth.allow_if_no_acl",
        "allow.everyone.if.no.acl.found",
        Kind::Boolean,
        Applies::AtOnce,
        "Allow everyone access to resources that have no ACL.",
    ),
    row(
        "auth.certificate_rules",
        "ssl.principal.mapping.rules",
        Kind::String,
        Applies::AtRestart,
        "Rules that map a certificate subject to a principal name: RULE:pattern/replacement/, or \
         DEFAULT for the full subject.",
    ),
    row(
        "auth.session_ms",
        "connections.max.reauth.ms",
        Kind::Long,
        Applies::AtOnce,
        "SASL session lifetime, within which a client must re-authenticate; 0: unlimited.",
    ),
    row(
        "auth.failure_delay_ms",
        "connection.failed.authentication.delay.ms",
        Kind::Int,
        Applies::AtOnce,
        "Delay before the response to a failed authentication.",
    ),
    row(
        "auth.frame_bytes_max",
        "sasl.server.max.receive.size",
        Kind::Int,
        Applies::AtOnce,
        "Maximum request size before authentication.",
    ),
    row(
        "group.initial_rebalance_delay_ms",
        "group.initial.rebalance.delay.ms",
        Kind::Int,
        Applies::AtOnce,
        "How long the first rebalance of an empty group waits for more members.",
    ),
    row(
        "group.min_session_timeout_ms",
        "group.min.session.timeout.ms",
        Kind::Int,
        Applies::AtOnce,
        "Minimum session timeout that a group member may request.",
    ),
    row(
        "group.max_session_timeout_ms",
        "group.max.session.timeout.ms",
        Kind::Int,
        Applies::AtOnce,
        "Maximum session timeout that a group member may request.",
    ),
    row(
        "group.max_size",
        "group.max.size",
        Kind::Int,
        Applies::AtOnce,
        "Maximum number of members in a consumer group.",
    ),
    row(
        "group.offsets_retention_minutes",
        "offsets.retention.minutes",
        Kind::Int,
        Applies::AtOnce,
        "Retention time for the committed offsets of an empty group.",
    ),
    row(
        "group.consumer_session_timeout_ms",
        "group.consumer.session.timeout.ms",
        Kind::Int,
        Applies::AtOnce,
        "A member of the consumer protocol is removed after this long without a heartbeat.",
    ),
    row(
        "group.consumer_min_session_timeout_ms",
        "group.consumer.min.session.timeout.ms",
        Kind::Int,
        Applies::AtOnce,
        "Minimum of a group's consumer.session.timeout.ms.",
    ),
    row(
        "group.consumer_max_session_timeout_ms",
        "group.consumer.max.session.timeout.ms",
        Kind::Int,
        Applies::AtOnce,
        "Maximum of a group's consumer.session.timeout.ms.",
    ),
    row(
        "group.consumer_heartbeat_interval_ms",
        "group.consumer.heartbeat.interval.ms",
        Kind::Int,
        Applies::AtOnce,
        "Heartbeat interval for members of the consumer protocol.",
    ),
    row(
        "group.consumer_min_heartbeat_interval_ms",
        "group.consumer.min.heartbeat.interval.ms",
        Kind::Int,
        Applies::AtOnce,
        "Minimum of a group's consumer.heartbeat.interval.ms.",
    ),
    row(
        "group.consumer_max_heartbeat_interval_ms",
        "group.consumer.max.heartbeat.interval.ms",
        Kind::Int,
        Applies::AtOnce,
        "Maximum of a group's consumer.heartbeat.interval.ms.",
    ),
    row(
        "group.consumer_assignment_interval_ms",
        "group.consumer.assignment.interval.ms",
        Kind::Int,
        Applies::AtOnce,
        "Minimum time between two target assignments of a group.",
    ),
    row(
        "group.consumer_migration_policy",
        "group.consumer.migration.policy",
        Kind::String,
        Applies::AtOnce,
        "How a group with members may change protocol: bidirectional, upgrade, downgrade or disabled.",
    ),
    balance::ENABLE,
    balance::TOLERANCE,
    balance::INTERVAL,
    balance::MAX_MOVES,
    balance::COOLDOWN,
    row(
        "transactions.max_timeout_ms",
        "transaction.max.timeout.ms",
        Kind::Int,
        Applies::AtOnce,
        "Maximum transaction timeout that a producer may request.",
    ),
    row(
        "transactions.id_expiration_ms",
        "transactional.id.expiration.ms",
        Kind::Int,
        Applies::AtOnce,
        "A transactional id expires after this long without a transaction.",
    ),
    row(
        "zookeeper.listen",
        "logd.zookeeper.listen",
        Kind::String,
        Applies::AtRestart,
        "Bind address of the listener for ZooKeeper clients, usually on port 2181; empty: disabled.",
    ),
    row(
        "zookeeper.min_session_timeout_ms",
        "logd.zookeeper.min_session_timeout_ms",
        Kind::Int,
        Applies::AtOnce,
        "A ZooKeeper client that requests a shorter session timeout gets this one.",
    ),
    row(
        "zookeeper.max_session_timeout_ms",
        "logd.zookeeper.max_session_timeout_ms",
        Kind::Int,
        Applies::AtOnce,
        "A ZooKeeper client that requests a longer session timeout gets this one.",
    ),
    row(
        "zookeeper.max_tree_bytes",
        "logd.zookeeper.max_tree_bytes",
        Kind::Long,
        Applies::AtOnce,
        "Memory for the ZooKeeper tree on each of its replicas; above it, creates and sets fail.",
    ),
    row(
        "zookeeper.max_watch_bytes",
        "logd.zookeeper.max_watch_bytes",
        Kind::Long,
        Applies::AtOnce,
        "Memory for the watches of all ZooKeeper clients.",
    ),
    row(
        "zookeeper.container_check_interval_ms",
        "logd.zookeeper.container_check_interval_ms",
        Kind::Long,
        Applies::AtOnce,
        "Interval between checks for empty container nodes and expired TTL nodes.",
    ),
    s3::LISTEN,
    s3::KEY_FILE,
    s3::GARBAGE_DELAY,
    s3::UPLOAD_EXPIRY,
    resources::FILE,
    row(
        "storage.wal_budget_bytes",
        "logd.storage.wal_budget_bytes",
        Kind::Long,
        Applies::AtRestart,
        "Disk space for the shared write-ahead log (WAL).",
    ),
    row(
        "storage.tail_budget_bytes",
        "logd.storage.tail_budget_bytes",
        Kind::Long,
        Applies::AtRestart,
        "Memory for entries that have not yet been copied to their segments. What they leave caches \
         recently copied entries.",
    ),
    row(
        "storage.reserve_bytes",
        "logd.storage.reserve_bytes",
        Kind::Long,
        Applies::AtRestart,
        "Free disk space below which Produce requests are rejected.",
    ),
    row(
        "storage.checkpoint_interval_ms",
        "logd.storage.checkpoint_interval_ms",
        Kind::Long,
        Applies::AtRestart,
        "Maximum interval between checkpoints, which free space in the write-ahead log.",
    ),
    row(
        "storage.write_once",
        "logd.storage.write_once",
        Kind::Boolean,
        Applies::AtRestart,
        "While the disk is busy, large writes bypass the write-ahead log and go directly to their \
         segments. Requires feature level 4.",
    ),
    row(
        "storage.retention_check_interval_ms",
        "log.retention.check.interval.ms",
        Kind::Long,
        Applies::AtOnce,
        "Interval between checks for segments past their retention.",
    ),
    row(
        "storage.scrub_bytes_per_second",
        "logd.storage.scrub_bytes_per_second",
        Kind::Long,
        Applies::AtOnce,
        "Read rate of the background scrubber, which detects corrupt data; 0: disabled.",
    ),
    row(
        "storage.compaction_check_interval_ms",
        "log.cleaner.backoff.ms",
        Kind::Long,
        Applies::AtOnce,
        "Interval between checks for logs that need compaction.",
    ),
    row(
        "storage.compaction_map_bytes",
        "log.cleaner.dedupe.buffer.size",
        Kind::Long,
        Applies::AtOnce,
        "Memory for the keys of the log being compacted; a log with more keys takes several \
         passes.",
    ),
    row(
        "storage.compaction_bytes_per_second",
        "logd.storage.compaction_bytes_per_second",
        Kind::Long,
        Applies::AtOnce,
        "Limit on the combined read and write rate of log compaction; 0: unlimited.",
    ),
    row(
        "limits.max_connections",
        "max.connections",
        Kind::Int,
        Applies::AtOnce,
        "Maximum number of client connections; lowering it does not close existing ones.",
    ),
    row(
        "limits.max_connections_per_address",
        "max.connections.per.ip",
        Kind::Int,
        Applies::AtOnce,
        "Maximum number of connections per IP address; lowering it does not close existing ones.",
    ),
    row(
        "limits.max_frame_bytes",
        "socket.request.max.bytes",
        Kind::Int,
        Applies::AtOnce,
        "Maximum request size.",
    ),
    row(
        "limits.in_flight_bytes",
        "queued.max.request.bytes",
        Kind::Long,
        Applies::AtOnce,
        "Total memory for in-flight requests. Requests of up to 16 KiB count only beyond a \
         connection's limits.requests_in_flight.",
    ),
    row(
        "limits.unread_bytes",
        "logd.limits.unread_bytes",
        Kind::Long,
        Applies::AtOnce,
        "Total memory for responses that clients have not read; above it, the connection with the \
         most unread data for the longest time is closed.",
    ),
    row(
        "limits.requests_in_flight",
        "logd.limits.requests_in_flight",
        Kind::Int,
        Applies::AtOnce,
        "Requests processed concurrently per connection; three times as many for Produce requests \
         above 16 KiB, which mostly wait for the disk. See also limits.produce_requests_in_flight.",
    ),
    row(
        "limits.produce_requests_in_flight",
        "logd.limits.produce_requests_in_flight",
        Kind::Int,
        Applies::AtRestart,
        "Produce requests that a connection without a quota may have in flight beyond \
         limits.requests_in_flight, while they total at most 4 MiB and fit into \
         limits.in_flight_bytes. -1: 1024, or none if limits.requests_in_flight is set.",
    ),
    row(
        "limits.fetch_sessions",
        "max.incremental.fetch.session.cache.slots",
        Kind::Int,
        Applies::AtOnce,
        "Maximum number of cached fetch sessions; lowering it does not evict existing ones.",
    ),
    row(
        "limits.fetch_session_partitions",
        "logd.limits.fetch_session_partitions",
        Kind::Int,
        Applies::AtOnce,
        "Maximum total number of partitions in cached fetch sessions.",
    ),
    row(
        "limits.group_lag_series",
        "logd.limits.group_lag_series",
        Kind::Int,
        Applies::AtOnce,
        "Maximum number of consumer lag series that the broker exports.",
    ),
    row(
        "limits.idle_timeout_ms",
        "connections.max.idle.ms",
        Kind::Long,
        Applies::AtOnce,
        "A connection is closed if its client sends nothing, or reads none of its responses, for \
         this long.",
    ),
    row(
        "limits.handshake_timeout_ms",
        "logd.limits.handshake_timeout_ms",
        Kind::Long,
        Applies::AtOnce,
        "The first request of a connection must arrive within this time.",
    ),
    row(
        "limits.stalled_timeout_ms",
        "logd.limits.stalled_timeout_ms",
        Kind::Long,
        Applies::AtOnce,
        "A partially received request must make progress within this time.",
    ),
    row(
        "limits.min_frame_bytes_per_second",
        "logd.limits.min_frame_bytes_per_second",
        Kind::Long,
        Applies::AtOnce,
        "Minimum average transfer rate of a partially received request, measured over each stall \
         timeout.",
    ),
    log::FORMAT,
    log::LEVEL,
    log::AUDIT_FILE,
];

#[cfg(test)]
mod tests;
