//! Every kind of finding, in one table.

use crate::rpc::admin::Severity;

/// A row of the table of kinds.
#[derive(Debug, Clone, Copy)]
pub struct KindInfo {
    /// The name in JSON and in metrics.
    pub name: &'static str,
    /// The same for all findings of the kind.
    pub severity: Severity,
    /// The row of `logctl cluster health` that shows it.
    pub check: &'static str,
    /// The Prometheus alert for the same subject.
    pub alert: Option<&'static str>,
    /// The page in `docs/`, and its section, that says what to do.
    pub manual: &'static str,
    /// For the manual's table.
    pub meaning: &'static str,
}

macro_rules! declare_kinds {
    ($(
        #[doc = $meaning:literal]
        $kind:ident = $name:literal, $severity:ident, $check:literal, $alert:expr, $manual:literal;
    )*) => {
        /// In the order of a report, in which an earlier finding often explains a later one.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum FindingKind {
            $(#[doc = $meaning] $kind),*
        }

        impl FindingKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// The kind's row of the table.
            pub fn info(self) -> KindInfo {
                match self {
                    $(Self::$kind => KindInfo {
                        name: $name,
                        severity: Severity::$severity,
                        check: $check,
                        alert: $alert,
                        manual: $manual,
                        meaning: $meaning.trim_ascii(),
                    }),*
                }
            }
        }
    };
}

declare_kinds! {
    /// A broker sends no heartbeats.
    BrokerDown = "broker_down", Error, "brokers", Some("LogdNodeDown"), "alerts.md#logdnodedown";
    /// A live broker is still starting, has not responded within 2 seconds, or refuses new TLS connections from the reporting broker.
    BrokerUnreported = "broker_unreported", Error, "brokers", Some("LogdNodeNotReady"), "alerts.md#logdnodenotready";
    /// A port refuses every client, because its broker cannot enforce a security setting.
    PortClosed = "port_closed", Critical, "ports", Some("LogdPortClosed"), "alerts.md#logdportclosed";
    /// The metadata quorum has no leader.
    NoController = "no_controller", Critical, "metadata", Some("LogdNoController"), "alerts.md#logdnocontroller";
    /// A broker rejects records, because its disk is full.
    DiskFull = "disk_full", Critical, "disks", Some("LogdDiskFull"), "alerts.md#logddiskfull";
    /// Partitions have no leader.
    PartitionOffline = "partition_offline", Critical, "leaders", Some("LogdLeaderlessPartition"), "alerts.md#logdleaderlesspartition";
    /// The remaining one of two replicas may not continue alone.
    FailoverBlocked = "failover_blocked", Critical, "failover", Some("LogdLeaderlessPartition"), "durability.md#two-replicas";
    /// A leader has writes waiting, and commits none.
    PartitionStalled = "partition_stalled", Critical, "writes", Some("LogdPartitionStalled"), "alerts.md#logdpartitionstalled";
    /// A replica has stopped after an error.
    ReplicaFailed = "replica_failed", Critical, "files", Some("LogdPartitionFailed"), "alerts.md#logdpartitionfailed";
    /// A partition's new records are on one disk, after a two-replica failover.
    SingleCopy = "single_copy", Error, "copies", Some("LogdSingleCopy"), "alerts.md#logdsinglecopy";
    /// A broker's flushes are slow.
    DiskSlow = "disk_slow", Error, "disks", Some("LogdProduceP99High"), "alerts.md#logdproducep99high";
    /// An assigned replica is outside the ISR.
    UnderReplicated = "under_replicated", Error, "replicas", Some("LogdUnderReplicated"), "alerts.md#logdunderreplicated";
    /// A live broker cannot catch up on its partitions.
    CopyBlocked = "copy_blocked", Error, "catch-up", Some("LogdUnderReplicated"), "operating.md#catch-up";
    /// The metadata quorum has fewer voters than it should.
    VotersMissing = "voters_missing", Error, "metadata", None, "operating.md#the-controller";
    /// Writes, checkpoints, retention or compaction cannot proceed.
    TaskBlocked = "task_blocked", Warning, "storage", Some("LogdCleanupBlocked"), "full-disk.md#blocked-tasks";
    /// A broker has not said whether its storage tasks are blocked.
    TasksUnreported = "tasks_unreported", Warning, "storage", None, "runbooks.md#probe-a-broker";
    /// Less than 10% of a disk is free.
    DiskLow = "disk_low", Warning, "disks", Some("LogdDiskLow"), "alerts.md#logddisklow";
    /// A broker's limit on open files is below 4096, or nearly reached.
    OpenFilesLow = "open_files_low", Warning, "open files", Some("LogdOpenFilesLow"), "alerts.md#logdopenfileslow";
    /// Brokers run different releases.
    MixedVersions = "mixed_versions", Warning, "versions", None, "upgrading.md#rolling-upgrade";
    /// A configured seed is not a member of the cluster.
    StaleSeed = "stale_seed", Warning, "seeds", None, "runbooks.md#decommission-a-broker";
    /// The loss of one rack would take partitions offline, and another placement would avoid that.
    RackExposure = "rack_exposure", Warning, "racks", Some("LogdRackExposure"), "alerts.md#logdrackexposure";
    /// An internal topic has too few replicas.
    InternalTopicReplicas = "internal_topic_replicas", Warning, "internal", Some("LogdInternalTopicReplicas"), "alerts.md#logdinternaltopicreplicas";
    /// A decommissioning cannot proceed.
    DecommissionBlocked = "decommission_blocked", Warning, "decommission", None, "operating.md#decommissioning-a-broker";
    /// Tiered storage or the backup has a problem, or its status is unknown.
    RemoteStorage = "remote_storage", Warning, "remote", Some("LogdRemoteStorageFailing"), "alerts.md#logdremotestoragefailing";
    /// A mirror link fails to copy.
    MirrorFailing = "mirror_failing", Warning, "mirrors", Some("LogdMirrorFailing"), "alerts.md#logdmirrorfailing";
    /// A mirror link cannot catch up by itself, or has refused writes.
    MirrorIncomplete = "mirror_incomplete", Warning, "mirrors", Some("LogdMirrorIncomplete"), "alerts.md#logdmirrorincomplete";
    /// The broker that answered runs the previous release, whose report has no warnings and omits some causes.
    ReportIncomplete = "report_incomplete", Warning, "report", None, "upgrading.md#rolling-upgrade";
}
