//! The commands of the metadata log, their arguments and their results.
//!
//! This is a stored format. Whatever a released build has written must always decode, so serialized names never change,
//! and new fields may be absent. A new command, or a new value in an old one, needs a feature level (`command_level`).
//! `apply` dispatches the commands, and `features` decides when one may be written.

use super::level::{AboveLevel, FeatureLevel};
use super::mirror_state::{LinkOptions, MirrorLink, MirrorLoss, MirrorState, MirrorTopic};
use super::remote_state::{ClusterBackup, PinnedBucket, RemoteLoss, TopicRestore};
use logd_base::access::{AccessKeyChange, AccessKeyError, Acl, QuotaChange, UserChange};
use logd_base::text::plural;
use logd_proto::Uuid;
use logd_replication::partition::Manifest;
use logd_replication::raft::DiskId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub use super::topic_id::TopicId;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// A cluster's first command, which sets its ID.
    #[serde(rename = "found")]
    Bootstrap {
        cluster: String,
    },
    RegisterBroker(BrokerInfo),
    /// Registers a broker that votes on the metadata and holds no partitions.
    RegisterWitness(BrokerInfo),
    CreateTopic(TopicRecord),
    DeleteTopic {
        id: TopicId,
        /// The highest leader epoch that its clients may know.
        #[serde(default, skip_serializing_if = "is_zero")]
        epoch: i32,
    },
    AlterConfig {
        topic: TopicId,
        alteration: Alteration,
    },
    /// Makes a user's topic internal, and gives it the settings of its service.
    AdoptTopic {
        topic: TopicId,
        settings: Alteration,
    },
    /// Changes settings of brokers while they run.
    AlterBrokers(BrokerAlteration),
    /// Changes settings of a consumer group.
    AlterGroup(GroupAlteration),
    AlterAcls {
        add: Vec<Acl>,
        remove: Vec<Acl>,
    },
    AlterUsers {
        changes: Vec<UserChange>,
        /// A new random number, for [`logd_base::access::Users`].
        secret: String,
    },
    /// As `AlterUsers`, but refused unless the cluster is new.
    CreateFirstUsers {
        changes: Vec<UserChange>,
        secret: String,
    },
    AlterQuotas {
        changes: Vec<QuotaChange>,
    },
    AlterAccessKeys(AccessKeyChange),
    /// A broker has applied all of `resources.file`, so none applies it again.
    ResourcesApplied {},
    /// Binds a broker to the certificate name `identity`. Without one, the broker is bound to the next name that it presents.
    TrustBroker {
        node: i32,
        identity: Option<String>,
        /// The command has an effect only if the broker is not bound yet.
        first: bool,
    },
    AddPartitions(PartitionAddition),
    /// A broker has removed its replicas of these deleted topics.
    Reaped {
        ids: Vec<TopicId>,
        /// It is absent in the logs of early single-broker clusters.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<i32>,
    },
    AllocateProducerIds {
        node: i32,
    },
    /// Starts or cancels reassignments.
    SetTargets {
        moves: Vec<Move>,
    },
    /// As `SetTargets`, and records that an operator chose the brokers.
    SetManualTargets {
        moves: Vec<Move>,
    },
    /// As `SetTargets`, for those partitions that nobody has changed since the repair was planned.
    RepairTargets {
        repairs: Vec<PlacementRepair>,
    },
    /// Records how many replicas a topic should have, for later rebalancing.
    SetReplicationFactor {
        topic: TopicId,
        replication_factor: i16,
    },
    /// Completes these reassignments, because the members of their groups are the target replicas.
    #[serde(rename = "moves_over")]
    CompleteMoves {
        #[serde(rename = "over")]
        moves: Vec<Move>,
    },
    /// Recovers a partition by force from one replica, after it has lost its majority.
    Recover(ForcedRecovery),
    /// A broker asks to continue alone with partitions that have two replicas.
    FailOver(FailoverRequest),
    /// These partitions have a second voter again, or need none.
    EndFailovers {
        ends: Vec<FailoverEnd>,
    },
    /// Tiered storage, backup and restore.
    Remote(RemoteCommand),
    Mirror(MirrorCommand),
    #[serde(rename = "set_duty")]
    SetLifecycle {
        node: i32,
        #[serde(rename = "duty")]
        lifecycle: LifecycleState,
    },
    /// Unregisters a decommissioned broker that holds no replicas.
    RemoveBroker {
        node: i32,
    },
    /// The metadata was recovered by force from one disk. `generation` counts these recoveries.
    MetadataRecovered {
        generation: u32,
    },
    /// Raises the feature level. `starts` has the start counter of each disk at the time of the decision.
    RaiseFeatureLevel {
        level: FeatureLevel,
        starts: BTreeMap<u64, u64>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemoteCommand {
    /// All live brokers have read the probe object at this URL.
    PinBucket(PinnedBucket),
    /// A controller is about to mark the bucket with this token.
    AddOwner(u64),
    /// The bucket has nothing left of these deleted topics.
    Purged(Vec<TopicId>),
    /// Creates topics whose partitions stay closed until they are copied.
    Restore {
        topics: Vec<(TopicRecord, TopicRestore)>,
        cluster: Option<Box<ClusterBackup>>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        losses: Vec<RemoteLoss>,
    },
    /// The first replica of a partition is durable.
    Copied { topic: TopicId, partition: i32 },
    /// Forgets the restores whose partitions have all their replicas.
    EndRestores,
    /// The restores of these topics may omit what is damaged.
    SkipDamaged(Vec<TopicId>),
    /// The status reports these until they are forgotten.
    RecordLosses(Vec<RemoteLoss>),
    /// An operator has acknowledged them, or their objects are intact again.
    ForgetLosses(Vec<RemoteLoss>),
    /// An operator does not need these topics, which a restore left in its source.
    ForgetLeftBehind(Vec<TopicId>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorCommand {
    /// Also skips so many producer IDs, because migrated producers keep theirs.
    CreateLink {
        name: String,
        link: MirrorLink,
        producer_id_gap: i64,
    },
    AlterLink {
        name: String,
        options: LinkOptions,
    },
    /// Refused unless all its topics are promoted.
    DeleteLink {
        name: String,
    },
    /// May replace a resyncing topic, given with its highest leader epoch.
    CreateTopic {
        record: Box<TopicRecord>,
        replaces: Option<(TopicId, i32)>,
    },
    /// Refused if the topic was promoted meanwhile.
    DeleteTopic {
        topic: TopicId,
        epoch: i32,
    },
    /// Lets a link create deleted topics again.
    Readmit {
        link: String,
        topics: Vec<String>,
    },
    SetState {
        link: String,
        topics: Vec<TopicId>,
        state: MirrorState,
        adds_topics: Option<bool>,
        only_if_fetching: bool,
    },
    SettingsCopied {
        topic: TopicId,
        settings: BTreeMap<String, String>,
    },
    /// A loss that has grown since the proposer saw it is not removed.
    UpdateLosses {
        topic: TopicId,
        add: Vec<MirrorLoss>,
        remove: Vec<MirrorLoss>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandResult {
    Done,
    Registered {
        node: i32,
    },
    /// The first ID of a block of [`PRODUCER_ID_BLOCK`].
    ProducerIds {
        first: i64,
    },
    /// For each requested move, the reason why it was refused, if it was.
    Moves {
        refused: Vec<Option<MoveRefusal>>,
    },
    Refused(Refusal),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    #[error("a topic of that name exists")]
    TopicExists,
    #[error("there is no such topic")]
    UnknownTopic,
    #[error("the topic now has {}", plural(.now, "partition"))]
    #[serde(rename = "other_partitions")]
    PartitionCountChanged { now: i32 },
    #[error("the cluster is already bootstrapped, with id {0}")]
    #[serde(rename = "founded")]
    AlreadyBootstrapped(String),
    #[error(
        "the data directory is an older copy (restored from a backup?): its start counter is {start}, but the \
         cluster has seen {known}"
    )]
    OldDisk { start: u64, known: u64 },
    /// The leader refused the registration, and did not write it to the log.
    #[error(
        "the data directory is an older copy of that of broker {node}, which is running at {address}"
    )]
    DiskInUse {
        node: i32,
        address: String,
        start: u64,
    },
    /// The leader refused the registration, and did not write it to the log.
    #[error(
        "broker {node} is running at {address} with another data directory: give this broker an address of its own \
         (rpc.advertise), or stop that one to replace it"
    )]
    AddressInUse { node: i32, address: String },
    #[error("there is no broker {0}")]
    UnknownBroker(i32),
    #[error(
        "broker {node} is still needed: it is not being decommissioned, or is assigned {}",
        plural(.partitions, "partition")
    )]
    StillNeeded { node: i32, partitions: usize },
    #[error(
        "this disk's broker was decommissioned; move its data directory away and let the broker join as a new one"
    )]
    Removed,
    #[error("broker {0} is a witness, which holds no partitions")]
    Witness(i32),
    #[error(
        "broker {node} is assigned {}, so it cannot become a witness. Start it without \
         --witness (node.role), then move its partitions away, or decommission it and start the witness with an \
         empty data directory",
        plural(.partitions, "partition")
    )]
    WitnessHoldsPartitions { node: i32, partitions: usize },
    #[error("too many groups have settings")]
    TooManyGroups,
    #[error("there are too many ACLs")]
    TooManyAcls,
    #[error("there are too many users")]
    TooManyUsers,
    #[error("there are too many quotas")]
    TooManyQuotas,
    #[error(transparent)]
    AccessKey(AccessKeyError),
    #[error("the partition was recovered meanwhile: {} by now", plural(.now, "time"))]
    Recovered { now: u32 },
    #[error("the topic's configuration is not one this version understands: {0}")]
    Config(String),
    /// The leader refused the command, and did not write it to the log.
    #[error(transparent)]
    AboveLevel(AboveLevel),
    #[error(
        "its build understands feature level {build}, the cluster is at level {level}: a downgrade is not possible; \
         start the newer binary"
    )]
    NewerBuildNeeded {
        build: FeatureLevel,
        level: FeatureLevel,
    },
    #[error("a broker has started since that was decided")]
    #[serde(rename = "other_brokers")]
    BrokerRestarted,
    #[error("{0}")]
    Mirror(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum MoveRefusal {
    #[error("there is no such partition")]
    UnknownPartition,
    #[error("no reassignment of this partition is in progress")]
    NotMoving,
    #[error("{0}")]
    Invalid(String),
}

/// The node ID of a broker that has not been assigned one yet.
pub const UNASSIGNED: i32 = 0;

/// The number of IDs that a broker reserves at a time, as in Kafka. Losing a block in a crash does no harm.
pub const PRODUCER_ID_BLOCK: i64 = 1_000;

/// A broker as it registers: its disk, its addresses and its build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerInfo {
    /// It is assigned at the first registration, which sends `UNASSIGNED`.
    pub id: i32,
    /// The ID of its disk, which identifies it in Raft groups.
    pub replica: u64,
    /// The disk's start counter, which rises with each start.
    pub start: u64,
    pub rack: Option<String>,
    pub listeners: BTreeMap<String, (String, u16)>,
    /// `host:port` of its broker-to-broker port.
    #[serde(default)]
    pub rpc: String,
    /// The highest feature level that its build supports.
    #[serde(default)]
    pub features: FeatureLevel,
}

/// A topic as it is stored in the log and in snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRecord {
    pub id: TopicId,
    pub name: String,
    #[serde(default)]
    pub internal: bool,
    pub partitions: Vec<Vec<i32>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<i16>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<i32, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub moves: BTreeMap<i32, Vec<i32>>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub moved: BTreeSet<i32>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub manually_placed: BTreeSet<i32>,
    #[serde(rename = "grown", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub added_disks: BTreeMap<i32, BTreeMap<i32, u64>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub recoveries: BTreeMap<i32, Recovery>,
    /// A new topic gets at least the highest epoch of all deleted ones.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub epochs_after: i32,
    #[serde(default)]
    pub overrides: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Box<MirrorTopic>>,
}

impl TopicRecord {
    /// A user topic that has no settings and no history.
    pub fn new(id: Uuid, name: String, partitions: Vec<Vec<i32>>) -> Self {
        Self {
            id: TopicId(id),
            name,
            internal: false,
            partitions,
            replication: None,
            disks: BTreeMap::new(),
            moves: BTreeMap::new(),
            moved: BTreeSet::new(),
            manually_placed: BTreeSet::new(),
            added_disks: BTreeMap::new(),
            recoveries: BTreeMap::new(),
            epochs_after: 0,
            overrides: BTreeMap::new(),
            mirror: None,
        }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
pub(super) fn is_zero(number: &i32) -> bool {
    *number == 0
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigChange {
    Set(String),
    /// Restores the default.
    Delete,
    /// Adds comma-separated items to a list.
    Append(String),
    Subtract(String),
}

/// A change of a topic's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alteration {
    /// Keys that are not named go back to their defaults.
    #[serde(default)]
    pub replace: bool,
    pub changes: BTreeMap<String, ConfigChange>,
}

/// A change of the settings of one broker, or of all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerAlteration {
    /// `None` means all brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker: Option<i32>,
    pub alteration: Alteration,
    /// What `Append` and `Subtract` start from in each list, if nothing was set before.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lists: BTreeMap<String, String>,
}

/// A change of one group's settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupAlteration {
    pub group: String,
    /// Settings that are not named are deleted.
    #[serde(default)]
    pub replace: bool,
    /// A setting without a value is deleted.
    pub values: BTreeMap<String, Option<String>>,
}

/// The partitions that a command adds to a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionAddition {
    pub topic: TopicId,
    /// The index of the first new partition, which is the topic's partition count at the time of the request.
    pub first: i32,
    /// The node IDs of each partition's replicas, the preferred leader first.
    pub partitions: Vec<Vec<i32>>,
    /// The current disks of those brokers, which bootstrap the new Raft groups.
    pub disks: BTreeMap<i32, u64>,
    /// An operator chose the brokers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_manual: bool,
}

impl PartitionAddition {
    pub(crate) fn end(&self) -> i32 {
        self.first + self.partitions.len() as i32
    }
}

/// An automatic reassignment, with the replicas and the topic's chosen replication factor that it was planned from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementRepair {
    pub change: Move,
    pub replicas: Vec<i32>,
    pub replication: Option<i16>,
}

/// Replicas that a partition should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub topic: TopicId,
    pub partition: i32,
    /// The node IDs, the preferred leader first. `None` cancels the reassignment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Vec<i32>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LifecycleState {
    /// The broker holds replicas and leads partitions.
    #[default]
    Active,
    /// The broker gives up its leaderships and gets no new replicas, because it is about to be stopped for a while.
    Draining,
    /// The broker is being decommissioned: its replicas move elsewhere, and then it is unregistered.
    Leaving,
}

impl LifecycleState {
    pub fn name(self) -> &'static str {
        match self {
            LifecycleState::Active => "active",
            LifecycleState::Draining => "draining",
            LifecycleState::Leaving => "decommissioning",
        }
    }
}

/// A partition's last forced recovery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// It rises with each recovery. Replicas of an earlier generation are ignored.
    pub generation: u32,
    /// The disk from whose log the partition continues.
    pub survivor: DiskId,
    /// The new generation begins in this term, or in a later one.
    pub term: u64,
    /// The survivor adopts it: the newest in the bucket, or one without a catalog to give up the remote tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<Manifest>,
    /// The log came from a backup, and nothing was forced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restore: bool,
}

/// The arguments of [`Command::Recover`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedRecovery {
    pub topic: TopicId,
    pub partition: i32,
    #[serde(flatten)]
    pub recovery: Recovery,
    /// The survivor's broker, followed by the other brokers that are to hold the partition.
    pub target: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FailoverRequest {
    pub disk: DiskId,
    /// The sender's start counter. A restart voids the request, because it lifts the fences.
    pub start: u64,
    /// The number of forced metadata recoveries when the replicas were paired.
    pub lineage: u32,
    /// Counts the requests of this start.
    pub number: u64,
    pub partitions: Vec<PartitionFence>,
}

/// The state in which a replica stopped acknowledging.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PartitionFence {
    pub topic: TopicId,
    pub partition: i32,
    pub generation: u32,
    pub term: u64,
    /// Term and index of its last entry.
    pub last: (u64, u64),
    /// The term of its last membership entry, which identifies the configuration that is to be replaced.
    pub membership_term: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverEnd {
    pub topic: TopicId,
    pub partition: i32,
    /// The term of the failover that ends.
    pub term: u64,
    /// The index of the committed membership entry.
    pub index: u64,
}
