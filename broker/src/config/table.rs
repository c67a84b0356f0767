//! Every key of the settings: its name for Kafka's clients, and whether it can change while the broker runs.
//!
//! Promise: each key has a row, and each row says when a change of it applies. The tests fail for a
//! key without a row. Not here: defaults, ranges and types (`config`).

use crate::config::topic::Kind;

/// When a change of a setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applies {
    /// While the broker runs.
    AtOnce,
    /// When the broker is started with it.
    AtRestart,
}

impl Applies {
    /// Part of the setting's description.
    pub fn note(self) -> &'static str {
        match self {
            Applies::AtOnce => "Applies at once.",
            Applies::AtRestart => "Needs a restart.",
        }
    }
}

/// The same for what is shown beside the settings and has only one possible value.
pub const FIXED: &str = "Cannot be changed.";

#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// As it stands in the file: `section.key`.
    pub key: &'static str,
    /// Kafka's name for it, or ours behind `logd.`.
    pub name: &'static str,
    pub kind: Kind,
    pub applies: Applies,
    pub meaning: &'static str,
}

const fn row(
    key: &'static str,
    name: &'static str,
    kind: Kind,
    applies: Applies,
    meaning: &'static str,
) -> Row {
    Row {
        key,
        name,
        kind,
        applies,
        meaning,
    }
}

/// In the order of the file.
pub const TABLE: &[Row] = &[
    row(
        "node.data_dir",
        "log.dirs",
        Kind::List,
        Applies::AtRestart,
        "Where everything is kept.",
    ),
    row(
        "node.rack",
        "broker.rack",
        Kind::String,
        Applies::AtRestart,
        "The failure domain the broker stands in; empty for none.",
    ),
    row(
        "node.seeds",
        "logd.node.seeds",
        Kind::List,
        Applies::AtRestart,
        "Broker-to-broker addresses of the cluster's first brokers, with or without this one's.",
    ),
    row(
        "node.insecure",
        "logd.node.insecure",
        Kind::Boolean,
        Applies::AtRestart,
        "Listen beyond this machine, although everybody who connects can read, write and delete \
         everything.",
    ),
    row(
        "node.shutdown_timeout_ms",
        "logd.node.shutdown_timeout_ms",
        Kind::Long,
        Applies::AtRestart,
        "How long a stop may take to finish what is in flight.",
    ),
    row(
        "node.feature_level_max",
        "logd.node.feature_level_max",
        Kind::Int,
        Applies::AtOnce,
        "The cluster's feature level rises no further, which keeps the way back to older builds; \
         0: it rises by itself. Set it for all brokers.",
    ),
    row(
        "kafka.addr",
        "logd.kafka.addr",
        Kind::String,
        Applies::AtRestart,
        "Where clients connect, if no listener has a name; port 0 takes a free one.",
    ),
    row(
        "kafka.advertise",
        "logd.kafka.advertise",
        Kind::String,
        Applies::AtRestart,
        "What clients are told to connect to; empty: the address that was bound.",
    ),
    row(
        "kafka.listeners",
        "logd.kafka.listeners",
        Kind::List,
        Applies::AtRestart,
        "Several listeners with names, in place of the only one.",
    ),
    row(
        "kafka.fetch_max_bytes",
        "fetch.max.bytes",
        Kind::Int,
        Applies::AtOnce,
        "Most record bytes in one Fetch response.",
    ),
    row(
        "kafka.replica_selector",
        "logd.kafka.replica_selector",
        Kind::String,
        Applies::AtOnce,
        "Where a consumer that names its rack reads. rack: from a follower in that rack; leader: \
         always from the leader.",
    ),
    row(
        "kafka.producer_id_expiration_ms",
        "producer.id.expiration.ms",
        Kind::Int,
        Applies::AtOnce,
        "A producer that sends nothing for this long is forgotten.",
    ),
    row(
        "topics.auto_create",
        "auto.create.topics.enable",
        Kind::Boolean,
        Applies::AtOnce,
        "Metadata for an unknown topic creates it.",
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
        "Partitions of a new topic, if its creator does not say how many.",
    ),
    row(
        "topics.default_replication_factor",
        "default.replication.factor",
        Kind::Int,
        Applies::AtOnce,
        "Replicas of a new topic, if its creator does not say how many; 0: three if there are \
         three brokers or more, else one.",
    ),
    row(
        "topics.offsets_partitions",
        "offsets.topic.num.partitions",
        Kind::Int,
        Applies::AtOnce,
        "Partitions of __consumer_offsets, when it is created.",
    ),
    row(
        "topics.transactions_partitions",
        "transaction.state.log.num.partitions",
        Kind::Int,
        Applies::AtOnce,
        "Partitions of __transaction_state, when it is created.",
    ),
    row(
        "topics.max_message_bytes",
        "message.max.bytes",
        Kind::Int,
        Applies::AtOnce,
        "The largest batch, for topics that do not set it.",
    ),
    row(
        "topics.segment_bytes",
        "log.segment.bytes",
        Kind::Int,
        Applies::AtOnce,
        "The size at which a segment ends, for topics that do not set it.",
    ),
    row(
        "topics.retention_ms",
        "log.retention.ms",
        Kind::Long,
        Applies::AtOnce,
        "How long records are kept, for topics that do not set it; -1: for ever.",
    ),
    row(
        "topics.retention_bytes",
        "log.retention.bytes",
        Kind::Long,
        Applies::AtOnce,
        "How large a partition grows, for topics that do not set it; -1: no limit.",
    ),
    row(
        "admin.addr",
        "logd.admin.addr",
        Kind::String,
        Applies::AtRestart,
        "Where health and metrics are served, by HTTP.",
    ),
    row(
        "admin.tls",
        "logd.admin.tls",
        Kind::Boolean,
        Applies::AtRestart,
        "Health and metrics are served by HTTPS, with the certificate of tls.cert_file.",
    ),
    row(
        "admin.token_file",
        "logd.admin.token_file",
        Kind::String,
        Applies::AtRestart,
        "A file with the token that is needed for everything but the probes (Authorization: Bearer TOKEN).",
    ),
    row(
        "rpc.addr",
        "logd.rpc.addr",
        Kind::String,
        Applies::AtRestart,
        "Where other brokers and `logctl` connect, by gRPC.",
    ),
    row(
        "rpc.advertise",
        "logd.rpc.advertise",
        Kind::String,
        Applies::AtRestart,
        "What other brokers are told to connect to; empty: the address that was bound.",
    ),
    row(
        "rpc.learner_bytes_per_second",
        "logd.rpc.learner_bytes_per_second",
        Kind::Long,
        Applies::AtOnce,
        "Most bytes per second sent to replicas that are being filled, all together; 0: no limit.",
    ),
    row(
        "rpc.tls",
        "logd.rpc.tls",
        Kind::String,
        Applies::AtOnce,
        "Whether brokers speak TLS to each other, and operators to them. on: everybody shows a certificate; optional: \
         who can; off; auto: on with a certificate and a tls.ca_file. A value given as a flag beats one set while \
         brokers run.",
    ),
    row(
        "rpc.peers",
        "logd.rpc.peers",
        Kind::List,
        Applies::AtRestart,
        "What makes a certificate a broker's: uri:logd://broker/*, or dns:*.kafka.internal.",
    ),
    row(
        "tls.cert_file",
        "ssl.keystore.location",
        Kind::String,
        Applies::AtRestart,
        "The broker's certificate, as PEM, followed by those between it and its authority. A new one in the same file is taken while the broker runs.",
    ),
    row(
        "tls.key_file",
        "logd.tls.key_file",
        Kind::String,
        Applies::AtRestart,
        "The certificate's key, as PEM.",
    ),
    row(
        "tls.ca_file",
        "ssl.truststore.location",
        Kind::String,
        Applies::AtRestart,
        "The authorities, as PEM, of the certificates that clients show.",
    ),
    row(
        "tls.mode",
        "logd.tls.mode",
        Kind::String,
        Applies::AtOnce,
        "Whether clients speak TLS. on; optional: who does and who does not use the same port; off; auto: on with a certificate.",
    ),
    row(
        "tls.client_certificates",
        "ssl.client.auth",
        Kind::String,
        Applies::AtOnce,
        "Whether clients show certificates: none, requested, required; auto: requested with a ca_file. A certificate's owner is its user.",
    ),
    row(
        "auth.mechanisms",
        "sasl.enabled.mechanisms",
        Kind::List,
        Applies::AtOnce,
        "How users log in: SCRAM-SHA-256, SCRAM-SHA-512.",
    ),
    row(
        "auth.required",
        "logd.auth.required",
        Kind::Boolean,
        Applies::AtOnce,
        "Who can log in or show a certificate, must; false: others are let in as User:ANONYMOUS.",
    ),
    row(
        "auth.acls",
        "logd.auth.acls",
        Kind::String,
        Applies::AtOnce,
        "Whether ACLs count. on; log: nothing is refused, but what would be is logged; off; auto: on where anybody is asked who they are.",
    ),
    row(
        "auth.super_users",
        "super.users",
        Kind::String,
        Applies::AtRestart,
        "Principals that may do everything, with semicolons between: User:ann;User:CN=admin.",
    ),
    row(
        "auth.allow_if_no_acl",
        "allow.everyone.if.no.acl.found",
        Kind::Boolean,
        Applies::AtOnce,
        "What no ACL is about is open to everybody.",
    ),
    row(
        "auth.certificate_rules",
        "ssl.principal.mapping.rules",
        Kind::String,
        Applies::AtRestart,
        "How a certificate's subject becomes a user's name: RULE:pattern/replacement/, and DEFAULT for the subject itself.",
    ),
    row(
        "auth.session_ms",
        "connections.max.reauth.ms",
        Kind::Long,
        Applies::AtOnce,
        "A login is good for this long and then has to be repeated; 0: for ever.",
    ),
    row(
        "auth.failure_delay_ms",
        "connection.failed.authentication.delay.ms",
        Kind::Int,
        Applies::AtOnce,
        "A failed login is answered this much later.",
    ),
    row(
        "auth.frame_bytes_max",
        "sasl.server.max.receive.size",
        Kind::Int,
        Applies::AtOnce,
        "The largest request before a login.",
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
        "The shortest session timeout that a member may ask for.",
    ),
    row(
        "group.max_session_timeout_ms",
        "group.max.session.timeout.ms",
        Kind::Int,
        Applies::AtOnce,
        "The longest session timeout that a member may ask for.",
    ),
    row(
        "group.max_size",
        "group.max.size",
        Kind::Int,
        Applies::AtOnce,
        "Members of one group.",
    ),
    row(
        "group.offsets_retention_minutes",
        "offsets.retention.minutes",
        Kind::Int,
        Applies::AtOnce,
        "Offsets of an empty group are kept this long.",
    ),
    row(
        "transactions.max_timeout_ms",
        "transaction.max.timeout.ms",
        Kind::Int,
        Applies::AtOnce,
        "The longest time that a producer may ask for until its open transaction is aborted.",
    ),
    row(
        "transactions.id_expiration_ms",
        "transactional.id.expiration.ms",
        Kind::Int,
        Applies::AtOnce,
        "A transactional id without a transaction for this long is forgotten.",
    ),
    row(
        "storage.wal_budget_bytes",
        "logd.storage.wal_budget_bytes",
        Kind::Long,
        Applies::AtRestart,
        "Space for the shared write-ahead log.",
    ),
    row(
        "storage.tail_budget_bytes",
        "logd.storage.tail_budget_bytes",
        Kind::Long,
        Applies::AtRestart,
        "Memory for entries that are not in their segment yet.",
    ),
    row(
        "storage.reserve_bytes",
        "logd.storage.reserve_bytes",
        Kind::Long,
        Applies::AtRestart,
        "Free space below which produce is refused.",
    ),
    row(
        "storage.checkpoint_interval_ms",
        "logd.storage.checkpoint_interval_ms",
        Kind::Long,
        Applies::AtRestart,
        "The longest time between two checkpoints, which free space in the write-ahead log.",
    ),
    row(
        "storage.write_once",
        "logd.storage.write_once",
        Kind::Boolean,
        Applies::AtRestart,
        "While the disk is busy, large writes go straight to their segments, and not through the \
         write-ahead log first. Needs feature level 4.",
    ),
    row(
        "storage.retention_check_interval_ms",
        "log.retention.check.interval.ms",
        Kind::Long,
        Applies::AtOnce,
        "How often expired segments are looked for.",
    ),
    row(
        "storage.scrub_bytes_per_second",
        "logd.storage.scrub_bytes_per_second",
        Kind::Long,
        Applies::AtOnce,
        "How fast stored data is read in the background to find damage; 0: not at all.",
    ),
    row(
        "storage.compaction_check_interval_ms",
        "log.cleaner.backoff.ms",
        Kind::Long,
        Applies::AtOnce,
        "How often compacted topics are looked at.",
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
        "How fast compaction reads and writes together; 0: no limit.",
    ),
    row(
        "limits.max_connections",
        "max.connections",
        Kind::Int,
        Applies::AtOnce,
        "Most connections of all clients together; a lower limit closes none that are open.",
    ),
    row(
        "limits.max_connections_per_address",
        "max.connections.per.ip",
        Kind::Int,
        Applies::AtOnce,
        "Most connections from one address; a lower limit closes none that are open.",
    ),
    row(
        "limits.max_frame_bytes",
        "socket.request.max.bytes",
        Kind::Int,
        Applies::AtOnce,
        "The largest request.",
    ),
    row(
        "limits.in_flight_bytes",
        "queued.max.request.bytes",
        Kind::Long,
        Applies::AtOnce,
        "Most memory for requests above 16 KiB, of all connections together; for smaller ones a \
         connection holds 16 KiB for each in flight.",
    ),
    row(
        "limits.unread_bytes",
        "logd.limits.unread_bytes",
        Kind::Long,
        Applies::AtOnce,
        "Most memory for responses that clients do not read, of all connections together; beyond \
         it, the connection with the most unread for the longest time is closed.",
    ),
    row(
        "limits.requests_in_flight",
        "logd.limits.requests_in_flight",
        Kind::Int,
        Applies::AtOnce,
        "Requests of one connection that are worked on at once; three times as many if they produce more than 16 KiB each, as those mostly wait for a disk.",
    ),
    row(
        "limits.fetch_sessions",
        "max.incremental.fetch.session.cache.slots",
        Kind::Int,
        Applies::AtOnce,
        "Most fetch sessions kept at once; a lower limit ends none that exist.",
    ),
    row(
        "limits.fetch_session_partitions",
        "logd.limits.fetch_session_partitions",
        Kind::Int,
        Applies::AtOnce,
        "Partitions of all fetch sessions.",
    ),
    row(
        "limits.group_lag_series",
        "logd.limits.group_lag_series",
        Kind::Int,
        Applies::AtOnce,
        "Most series of consumer groups' lag on the metrics page.",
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
        "A frame that has begun must make progress within this time.",
    ),
    row(
        "limits.min_frame_bytes_per_second",
        "logd.limits.min_frame_bytes_per_second",
        Kind::Long,
        Applies::AtOnce,
        "The least average rate of a frame that has begun, over each span of the stall timeout.",
    ),
    row(
        "log.format",
        "logd.log.format",
        Kind::String,
        Applies::AtRestart,
        "How the log is written: text or json.",
    ),
    row(
        "log.level",
        "logd.log.level",
        Kind::String,
        Applies::AtOnce,
        "How much is logged, as a tracing filter.",
    ),
    row(
        "log.audit_file",
        "logd.log.audit_file",
        Kind::String,
        Applies::AtRestart,
        "Where the audit log is written: who was refused, and who changed what. Empty: nowhere.",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::{Raw, texts};
    use std::collections::BTreeSet;

    #[test]
    fn each_key_of_the_file_has_a_row_and_each_row_is_a_key_of_the_file() {
        let keys: BTreeSet<String> = texts(&Raw::default()).into_keys().collect();
        let rows: BTreeSet<String> = TABLE.iter().map(|row| row.key.to_owned()).collect();
        assert_eq!(rows, keys);
        assert_eq!(rows.len(), TABLE.len(), "no key has two rows");
    }

    #[test]
    fn no_name_stands_for_two_keys_and_our_own_names_are_the_keys() {
        let names: BTreeSet<&str> = TABLE.iter().map(|row| row.name).collect();
        assert_eq!(names.len(), TABLE.len());
        for row in TABLE {
            let own = row.name.strip_prefix("logd.");
            assert!(own.is_none_or(|key| key == row.key), "{}", row.name);
        }
    }
}
