//! Feature levels: what brokers of different builds have in common.
//!
//! | level | what it brought |
//! |---|---|
//! | 1 | all that was there before there were levels |
//! | 2 | the level itself; settings of groups |
//! | 3 | values of configurations that older builds refuse, and batches that they do not keep (`topic_config::since`) |
//! | 4 | data directories of format 2 |
//! | 5 | ACLs, users and quotas; brokers bound to their certificates; leader epochs that go on after a topic is deleted |
//! | 6 | transactions |
//! | 7 | groups of the consumer protocol (KIP-848); the peer messages `ServiceRequest` and `ListRecordTimestamps` |
//! | 8 | the ZooKeeper tree: its internal topic, and the relay of its clients between brokers |
//! | 9 | failover with two replicas; witnesses; gossip of load; the object store and its access keys |
//! | 10 | quotas on request time, connection rate and partition mutations; client connections relayed between brokers; first users; PLAIN and OAUTHBEARER in dynamic configuration; `resources.file` |
//! | 11 | CIDR hosts in ACLs; the topic settings of Kafka 4.4 (`topic_config::since`) |
//! | 12 | share groups: their internal topic, requests between brokers and broker settings |
//! | 13 | tiered storage and backup: their settings and commands, and manifests in partitions |
//! | 14 | mirroring: links, mirror topics and their log entries |
//! | 15 | logged expiration and compact state of producers; recorded losses of links and backups; S3 host names in use |
//! | 16 | catch-up that its receiver paces; checks and repairs of replica placement; topics that a restore left behind; forgotten producers and the floor of producer IDs |
//! | 17 | the topic settings of Kafka 3 (`topic_config::since`); `metadata.version` for Kafka's tools; a floor of producer IDs for each deleted topic's name; the schema registry; GSSAPI in dynamic configuration |
//! | 18 | the probe before a leadership transfer; heartbeats that report a shutdown; in `_schemas`, empty values and stored GUIDs; adoption in steps |
//!
//! Brokers serve only from level 18, the baseline. The lower levels remain in stored logs and backups.
//!
//! `command_level` gives the level that a command needs, and `features` decides when the level rises.

use logd_replication::peers::BASELINE_LEVEL;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// For a build, the highest level that it supports. For a cluster, the level in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(u32);

/// The highest level that this build supports, which is the last row of the table above.
pub const BUILD: FeatureLevel = FeatureLevel(18);

impl FeatureLevel {
    /// Below it, this build opens no partition and no client port, and it refuses builds below it as peers.
    pub const BASELINE: Self = Self(BASELINE_LEVEL);

    /// A backup that was written below it records no losses.
    pub const BACKUP_LOSSES: Self = Self(15);

    /// Below it, the log accepted stale assignments, and did not record who placed a partition.
    pub const REPLICA_PLACEMENT: Self = Self(16);

    /// The rise to it skips producer IDs, and begins to track producers.
    pub const FORGOTTEN_PRODUCERS: Self = Self(16);

    /// Below it, the deletion of any topic ended the tracking of all producers.
    pub const TOPIC_PRODUCER_FLOORS: Self = Self(17);

    /// The level of data that names none.
    pub const FIRST: Self = Self(1);

    /// A level as it was received; 0 means that none was given.
    pub const fn new(level: u32) -> Self {
        if level == 0 { Self::FIRST } else { Self(level) }
    }

    pub const fn number(self) -> u32 {
        self.0
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A command was not written, because some broker would not understand it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AboveLevel {
    pub needed: FeatureLevel,
    pub level: FeatureLevel,
    /// The brokers that hold the level back, with the levels that their builds support.
    pub older: BTreeMap<i32, FeatureLevel>,
}

impl fmt::Display for AboveLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { needed, level, .. } = self;
        write!(
            f,
            "this needs feature level {needed}, the cluster is at level {level}: "
        )?;
        if self.older.is_empty() {
            return f.write_str(
                "every broker supports it, so the level rises automatically unless node.feature_level_max holds it; \
                 raise or unset that setting if it is set, and try again",
            );
        }
        for (nth, (node, build)) in self.older.iter().enumerate() {
            let comma = if nth == 0 { "" } else { ", " };
            write!(f, "{comma}broker {node} supports level {build}")?;
        }
        f.write_str("; start the newer binary there (or decommission the broker), and the level rises automatically")
    }
}

impl std::error::Error for AboveLevel {}
