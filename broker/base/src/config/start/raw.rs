//! The file's shape, with every default. What a value means is decided in `resolve`.

use crate::config::group::{ConsumerSettings, MigrationPolicy};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub struct Raw {
    pub node: Node,
    pub kafka: Kafka,
    pub topics: Topics,
    pub admin: Admin,
    pub console: super::console::Console,
    pub rpc: Rpc,
    pub tls: Tls,
    pub auth: Auth,
    pub oauth: OAuth,
    pub group: Group,
    pub balance: Balance,
    pub transactions: Transactions,
    pub zookeeper: ZooKeeper,
    pub s3: S3,
    pub resources: super::resources::Resources,
    pub storage: Storage,
    pub limits: Limits,
    pub log: Log,
    pub compat: Compat,
    /// Defaults for topics that have no key of their own, under Kafka's names for them, checked.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kafka_names: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Node {
    /// Where everything is kept. One directory is one disk.
    pub data_dir: String,
    /// The failure domain this broker stands in; empty for none.
    pub rack: String,
    /// `broker`, or `witness`: the node votes on the metadata and holds no partitions.
    pub role: String,
    /// Broker-to-broker addresses of the cluster's first brokers, each of one broker; this one's
    /// may be among them. They form a new cluster when all their lists lead to the same brokers.
    /// Empty: this broker is a cluster of its own.
    pub seeds: Vec<String>,
    /// Listen beyond this machine, although everybody who connects can read, write and delete
    /// everything.
    pub insecure: bool,
    /// How long a stop may take to finish what is in flight.
    pub shutdown_timeout_ms: u64,
    /// The cluster's feature level rises no further; 0: it rises by itself.
    pub feature_level_max: u32,
}

impl Default for Node {
    fn default() -> Self {
        Self {
            data_dir: "./logd-data".into(),
            rack: String::new(),
            role: "broker".into(),
            seeds: Vec::new(),
            insecure: false,
            shutdown_timeout_ms: 30_000,
            feature_level_max: 0,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Kafka {
    /// The one listener of the short form; port 0 takes a free one.
    pub addr: String,
    /// What clients are told to connect to; empty: the address that was bound.
    pub advertise: String,
    /// The long form, `[[kafka.listeners]]`: several listeners with names. Replaces `addr` and `advertise`.
    /// In the environment: `inside=0.0.0.0:9092/kafka-1:9092,outside=0.0.0.0:19092/localhost:19092`.
    pub listeners: Vec<Listener>,
    /// Addresses and CIDR ranges of proxies that send a PROXY protocol header.
    pub proxy_protocol_from: Vec<String>,
    /// Connections per second on all listeners together; 0: no limit.
    pub connection_rate_max: u32,
    /// Most record bytes in one Fetch response.
    pub fetch_max_bytes: usize,
    /// Whom consumers read from. `rack`: a follower in their own rack, if they name it and one
    /// keeps up (KIP-392), or else the leader. `leader`: always the leader, as Kafka's brokers do
    /// by default.
    pub replica_selector: String,
    /// A producer that sends nothing for this long is forgotten.
    pub producer_id_expiration_ms: i64,
}

impl Default for Kafka {
    fn default() -> Self {
        Self {
            addr: "127.0.0.1:9092".into(),
            advertise: String::new(),
            listeners: Vec::new(),
            proxy_protocol_from: Vec::new(),
            connection_rate_max: 0,
            fetch_max_bytes: 55 << 20,
            // It redirects only consumers that name a rack, and only to brokers that have one.
            replica_selector: "rack".into(),
            producer_id_expiration_ms: 86_400_000,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    pub name: String,
    pub addr: String,
    #[serde(default)]
    pub advertise: String,
    /// Largest request on this listener; 0: `limits.max_frame_bytes`, which is the most it can be.
    #[serde(default)]
    pub max_frame_bytes: usize,
    /// In place of the files of `[tls]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_password_file: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_password_file: Option<String>,
    /// In place of `kafka.proxy_protocol_from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_protocol_from: Option<Vec<String>>,
    /// Connections per second on this listener, within `kafka.connection_rate_max`; 0: no limit of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection_rate_max: Option<u32>,
    /// In place of `tls.mode`, `tls.client_certificates`, `auth.mechanisms`, `auth.required` and `auth.session_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_certificates: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mechanisms: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_ms: Option<u64>,
    /// In place of `auth.cleartext_without_tls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleartext_without_tls: Option<bool>,
}

/// Encryption. Settings name files; none holds a secret itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tls {
    /// PEM or PKCS#12: the broker's certificate, then those between it and its authority.
    pub cert_file: String,
    /// PEM: the certificate's key, unless `cert_file` has it.
    pub key_file: String,
    pub key_password_file: String,
    /// PEM or PKCS#12: the authorities of the certificates that others show.
    pub ca_file: String,
    pub ca_password_file: String,
    /// Whether clients of the Kafka listeners speak TLS: `on`, `optional` (both at one port) or `off`. `auto`: `on`
    /// with a certificate.
    pub mode: String,
    /// `none`, `requested` or `required`. `auto`: `requested` with a `ca_file`.
    pub client_certificates: String,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            cert_file: String::new(),
            key_file: String::new(),
            key_password_file: String::new(),
            ca_file: String::new(),
            ca_password_file: String::new(),
            mode: AUTO.into(),
            client_certificates: AUTO.into(),
        }
    }
}

/// It follows from other settings.
pub const AUTO: &str = "auto";

/// Who connects, and who may do what.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Auth {
    /// The enabled SASL mechanisms.
    pub mechanisms: Vec<String>,
    pub cleartext_without_tls: bool,
    pub first_user_file: String,
    /// Who can log in or show a certificate, must.
    pub required: bool,
    /// Whether ACLs count: `on`, `log` (nothing is refused, but what would be is logged) or `off`. `auto`: `on` where
    /// anybody is asked who they are.
    pub acls: String,
    /// Principals that may do everything, with semicolons between.
    pub super_users: String,
    /// What no ACL is about is open to everybody.
    pub allow_if_no_acl: bool,
    /// How a certificate's subject becomes a user's name, as Kafka writes such rules.
    pub certificate_rules: String,
    /// A login is good for this long, and then has to be repeated; 0: for ever.
    pub session_ms: u64,
    /// A failed login is answered this much later.
    pub failure_delay_ms: u64,
    /// The largest frame before a login.
    pub frame_bytes_max: usize,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            mechanisms: Vec::new(),
            cleartext_without_tls: false,
            first_user_file: String::new(),
            required: true,
            acls: AUTO.into(),
            super_users: String::new(),
            allow_if_no_acl: false,
            certificate_rules: "DEFAULT".into(),
            session_ms: 0,
            failure_delay_ms: 100,
            frame_bytes_max: 64 << 10,
        }
    }
}

/// How OAUTHBEARER tokens are validated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OAuth {
    pub jwks: String,
    pub issuer: String,
    pub audience: Vec<String>,
    pub subject_claim: String,
    pub skew_seconds: u64,
    pub refresh_ms: u64,
    pub ca_file: String,
    pub allow_http: bool,
}

impl Default for OAuth {
    fn default() -> Self {
        Self {
            jwks: String::new(),
            issuer: String::new(),
            audience: Vec::new(),
            subject_claim: "sub".into(),
            skew_seconds: 30,
            refresh_ms: 300_000,
            ca_file: String::new(),
            allow_http: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Topics {
    /// Metadata for an unknown topic creates it, as in Kafka.
    pub auto_create: bool,
    /// Whether this broker accepts DeleteTopics.
    pub delete_enable: bool,
    pub default_partitions: i32,
    /// 0: three where there are three brokers or more, else one.
    pub default_replication_factor: i16,
    /// New topics with two replicas get `logd.single.copy.enable=true`.
    pub single_copy: bool,
    /// Partitions of `__consumer_offsets`, when it is created.
    pub offsets_partitions: i32,
    /// Partitions of `__transaction_state`, when it is created.
    pub transactions_partitions: i32,
    /// The least replicas of these two topics, when they are created; 0: no minimum.
    pub offsets_replication_factor: i16,
    pub transactions_replication_factor: i16,
    /// For topics that do not set it themselves: largest batch, segment size, retention (-1: no
    /// limit).
    pub max_message_bytes: usize,
    pub segment_bytes: u32,
    pub retention_ms: i64,
    pub retention_bytes: i64,
}

impl Default for Topics {
    fn default() -> Self {
        Self {
            auto_create: true,
            delete_enable: true,
            default_partitions: 1,
            default_replication_factor: 0,
            single_copy: false,
            offsets_partitions: 50,
            transactions_partitions: 50,
            offsets_replication_factor: 0,
            transactions_replication_factor: 0,
            max_message_bytes: 1_048_588,
            segment_bytes: 128 << 20,
            retention_ms: 604_800_000,
            retention_bytes: -1,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Admin {
    /// HTTP: health and metrics.
    pub addr: String,
    /// HTTPS instead, with the broker's certificate.
    pub tls: bool,
    /// A file with a token that has to be shown for everything but the probes.
    pub token_file: String,
}

impl Default for Admin {
    fn default() -> Self {
        Self {
            addr: "127.0.0.1:9644".into(),
            tls: false,
            token_file: String::new(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rpc {
    /// Broker to broker, gRPC.
    pub addr: String,
    /// What other brokers are told to connect to; empty: the address that was bound.
    pub advertise: String,
    /// Most bytes per second sent to replicas that are being filled, all together: this leaves room
    /// for clients. 0: no limit.
    pub learner_bytes_per_second: u64,
    /// Whether brokers speak TLS to each other, and operators to them: `on`, `optional` or `off`. `auto`: `on` with a
    /// certificate and a `tls.ca_file`.
    pub tls: String,
    /// What makes a certificate a broker's.
    pub peers: Vec<String>,
}

impl Default for Rpc {
    fn default() -> Self {
        Self {
            addr: "127.0.0.1:9645".into(),
            advertise: String::new(),
            learner_bytes_per_second: 100 << 20,
            tls: AUTO.into(),
            peers: vec!["uri:logd://broker/*".into()],
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Group {
    /// How long the first rebalance of an empty group waits for more members.
    pub initial_rebalance_delay_ms: i64,
    pub min_session_timeout_ms: i64,
    pub max_session_timeout_ms: i64,
    pub max_size: usize,
    /// Offsets of an empty group are kept this long.
    pub offsets_retention_minutes: i64,
    pub consumer_session_timeout_ms: i64,
    pub consumer_min_session_timeout_ms: i64,
    pub consumer_max_session_timeout_ms: i64,
    pub consumer_heartbeat_interval_ms: i64,
    pub consumer_min_heartbeat_interval_ms: i64,
    pub consumer_max_heartbeat_interval_ms: i64,
    pub consumer_assignment_interval_ms: i64,
    pub consumer_migration_policy: MigrationPolicy,
}

impl Default for Group {
    fn default() -> Self {
        let consumer = ConsumerSettings::default();
        Self {
            initial_rebalance_delay_ms: 3_000,
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            max_size: 10_000,
            offsets_retention_minutes: 10_080,
            consumer_session_timeout_ms: consumer.session_timeout_ms,
            consumer_min_session_timeout_ms: consumer.min_session_timeout_ms,
            consumer_max_session_timeout_ms: consumer.max_session_timeout_ms,
            consumer_heartbeat_interval_ms: consumer.heartbeat_interval_ms,
            consumer_min_heartbeat_interval_ms: consumer.min_heartbeat_interval_ms,
            consumer_max_heartbeat_interval_ms: consumer.max_heartbeat_interval_ms,
            consumer_assignment_interval_ms: consumer.assignment_interval_ms,
            consumer_migration_policy: consumer.migration_policy,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Balance {
    /// Whether the controller balances continuously.
    pub enable: bool,
    pub tolerance_percent: u32,
    pub interval_ms: u64,
    pub max_moves: usize,
    pub cooldown_ms: u64,
}

impl Default for Balance {
    fn default() -> Self {
        Self {
            enable: false,
            tolerance_percent: 10,
            interval_ms: 300_000,
            max_moves: 8,
            cooldown_ms: 3_600_000,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Transactions {
    /// The longest time that a producer may ask for until its open transaction is aborted.
    pub max_timeout_ms: i64,
    /// A transactional id without a transaction for this long is forgotten.
    pub id_expiration_ms: i64,
}

impl Default for Transactions {
    fn default() -> Self {
        Self {
            max_timeout_ms: 900_000,
            id_expiration_ms: 604_800_000,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ZooKeeper {
    /// Empty: there is no listener.
    pub listen: String,
    pub min_session_timeout_ms: i32,
    pub max_session_timeout_ms: i32,
    pub max_tree_bytes: usize,
    pub max_watch_bytes: usize,
    pub max_request_bytes: usize,
    pub container_check_interval_ms: i64,
}

impl Default for ZooKeeper {
    fn default() -> Self {
        Self {
            listen: String::new(),
            min_session_timeout_ms: 4_000,
            max_session_timeout_ms: 40_000,
            max_tree_bytes: 1 << 30,
            max_watch_bytes: 256 << 20,
            max_request_bytes: logd_proto::zookeeper::REQUEST_BYTES_MAX,
            container_check_interval_ms: 60_000,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3 {
    /// Empty: there is no listener.
    pub listen: String,
    pub key_file: String,
    pub domains: Vec<String>,
    pub cors_origins: Vec<String>,
    pub garbage_delay_ms: u64,
    /// 0: never.
    pub upload_expiry_ms: u64,
}

impl Default for S3 {
    fn default() -> Self {
        Self {
            listen: String::new(),
            key_file: String::new(),
            domains: Vec::new(),
            cors_origins: Vec::new(),
            garbage_delay_ms: 900_000,
            upload_expiry_ms: 0,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Storage {
    /// Space for the shared write-ahead log; half of it between two checkpoints.
    pub wal_budget_bytes: u64,
    /// Memory for entries that are not in their segment yet.
    pub tail_budget_bytes: usize,
    /// Free space below which produce is refused.
    pub reserve_bytes: u64,
    pub checkpoint_interval_ms: u64,
    /// Large writes go straight to their segments while the disk is busy, and not through the write-ahead log first.
    pub write_once: bool,
    /// How often expired segments are looked for.
    pub retention_check_interval_ms: u64,
    /// How fast stored data is read in the background, to find damage while other replicas can
    /// repair it; 0: not at all.
    pub scrub_bytes_per_second: u64,
    /// How often compacted topics are looked at.
    pub compaction_check_interval_ms: u64,
    /// Memory for the keys of the log being compacted; a log with more keys takes several passes.
    pub compaction_map_bytes: usize,
    /// How fast compaction reads and writes together; 0: no limit.
    pub compaction_bytes_per_second: u64,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            wal_budget_bytes: 1 << 30,
            tail_budget_bytes: 32 << 20,
            reserve_bytes: 256 << 20,
            checkpoint_interval_ms: 10_000,
            write_once: true,
            retention_check_interval_ms: 300_000,
            scrub_bytes_per_second: 4 << 20,
            compaction_check_interval_ms: 15_000,
            compaction_map_bytes: 128 << 20,
            compaction_bytes_per_second: 256 << 20,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    pub max_connections: usize,
    pub max_connections_per_address: usize,
    pub max_frame_bytes: usize,
    /// Most memory for requests above 16 KiB, of all connections together. Smaller ones never wait
    /// for others: a connection holds at most 16 KiB for each of its `requests_in_flight`, and 16
    /// KiB to read into.
    pub in_flight_bytes: usize,
    /// Most memory for responses that clients do not read, of all connections together. Beyond it,
    /// the connection with the most unread for the longest time is closed; its client can ask
    /// again.
    pub unread_bytes: usize,
    /// Requests of one connection that are worked on at once. Those that produce more than 16 KiB mostly wait for a
    /// disk: of them three times as many.
    pub requests_in_flight: usize,
    /// Additional Produce requests per connection; -1 chooses automatically.
    pub produce_requests_in_flight: i32,
    /// Fetch sessions (KIP-227), and the partitions of all of them; a client without one sends whole requests.
    pub fetch_sessions: usize,
    pub fetch_session_partitions: usize,
    /// Series of `logd_group_lag_records` on the metrics page; groups furthest behind come first.
    pub group_lag_series: usize,
    /// A connection is closed if its client sends nothing, or reads none of its responses, for this
    /// long.
    pub idle_timeout_ms: u64,
    /// The first request of a connection must arrive within this time.
    pub handshake_timeout_ms: u64,
    /// A frame that has begun must make progress within this time.
    pub stalled_timeout_ms: u64,
    /// The least average rate of a frame that has begun, over each span of the stall timeout that
    /// it does not end in.
    pub min_frame_bytes_per_second: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 10_000,
            max_connections_per_address: 2_000,
            max_frame_bytes: 100 << 20,
            in_flight_bytes: 128 << 20,
            unread_bytes: 256 << 20,
            requests_in_flight: 5,
            produce_requests_in_flight: -1,
            fetch_sessions: 1_000,
            fetch_session_partitions: 200_000,
            group_lag_series: 1_000,
            idle_timeout_ms: 600_000,
            handshake_timeout_ms: 60_000,
            stalled_timeout_ms: 30_000,
            min_frame_bytes_per_second: 1_024,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// `text` or `json`.
    pub format: String,
    /// As `tracing` filters are written: `info`, or `info,logd_base::server=debug`.
    pub level: String,
    /// Empty: there is none.
    pub audit_file: String,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            format: "text".into(),
            level: "info,openraft=off".into(),
            audit_file: String::new(),
        }
    }
}

/// Which parts of a Kafka broker's configuration apply.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Compat {
    pub kafka_environment: bool,
    /// A path; empty for none.
    pub server_properties: String,
    pub container_image: bool,
}
