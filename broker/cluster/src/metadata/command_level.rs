//! The lowest feature level at which every broker understands a command, and all that it carries. Pure.

use super::command::{
    Alteration, Command, ConfigChange, MirrorCommand, RemoteCommand, TopicRecord,
};
use super::level::FeatureLevel;
use super::mirror_state::MirrorTopic;
use super::remote_state::{ClusterBackup, TopicRestore};
use logd_base::config::replication::SCHEMAS_TOPIC;
use logd_base::config::topic as topic_config;

/// The lowest level at which every broker accepts all of these values.
fn taken_since<'a>(values: impl Iterator<Item = (&'a String, &'a String)>) -> FeatureLevel {
    let levels = values.map(|(name, value)| topic_config::since(name, value));
    FeatureLevel::new(levels.max().unwrap_or_default())
}

fn broker_setting_since(name: &str) -> FeatureLevel {
    let prefixes = [
        ("group.share.", FeatureLevel::SHARE_GROUPS),
        ("errors.deadletterqueue.", FeatureLevel::SHARE_GROUPS),
        ("max.connection.creation.rate", FeatureLevel::ALL_QUOTAS),
        ("logd.balance.repair", FeatureLevel::REPLICA_PLACEMENT),
        ("logd.balance.", FeatureLevel::GOSSIP),
        ("group.consumer.", FeatureLevel::CONSUMER_PROTOCOL),
    ];
    let found = prefixes.iter().find(|(prefix, _)| name.starts_with(prefix));
    found.map_or(FeatureLevel::FIRST, |(_, level)| *level)
}

impl Alteration {
    fn since(&self) -> FeatureLevel {
        taken_since(self.changes.iter().filter_map(|(name, change)| {
            let (ConfigChange::Set(value)
            | ConfigChange::Append(value)
            | ConfigChange::Subtract(value)) = change
            else {
                return None;
            };
            Some((name, value))
        }))
    }
}

/// The highest of the levels whose features are used.
fn highest_used(features: &[(bool, FeatureLevel)]) -> FeatureLevel {
    let used = features.iter().filter(|(is_used, _)| *is_used);
    used.fold(FeatureLevel::FIRST, |highest, (_, level)| {
        highest.max(*level)
    })
}

// The following functions name every field, so that a new one does not compile without a decision about its level.

impl TopicRecord {
    fn since(&self) -> FeatureLevel {
        let Self {
            overrides,
            manually_placed,
            mirror,
            name,
            internal,
            id: _,
            partitions: _,
            replication: _,
            disks: _,
            moves: _,
            moved: _,
            grown: _,
            recoveries: _,
            epochs_after: _,
        } = self;
        let own = highest_used(&[
            (!manually_placed.is_empty(), FeatureLevel::REPLICA_PLACEMENT),
            (
                *internal && name == SCHEMAS_TOPIC,
                FeatureLevel::SCHEMA_REGISTRY,
            ),
        ]);
        let mirror = mirror
            .as_deref()
            .map_or(FeatureLevel::FIRST, MirrorTopic::since);
        taken_since(overrides.iter()).max(own).max(mirror)
    }
}

impl MirrorTopic {
    fn since(&self) -> FeatureLevel {
        let Self {
            marks_offsets,
            first_offsets,
            losses,
            link: _,
            source_id: _,
            state: _,
            created_ms: _,
            settings: _,
        } = self;
        match *marks_offsets || !first_offsets.is_empty() || !losses.is_empty() {
            true => FeatureLevel::MIRROR_LOSSES,
            false => FeatureLevel::MIRRORING,
        }
    }
}

impl TopicRestore {
    fn since(&self) -> FeatureLevel {
        let Self {
            skips_damaged,
            recovers_left_behind,
            source_url: _,
            source_topic: _,
            manifests: _,
            copying: _,
            with_cluster: _,
        } = self;
        highest_used(&[
            (*skips_damaged, FeatureLevel::BACKUP_LOSSES),
            (*recovers_left_behind, FeatureLevel::TOPICS_LEFT_BEHIND),
        ])
    }
}

impl ClusterBackup {
    fn since(&self) -> FeatureLevel {
        let Self {
            settings,
            replaces,
            left_behind,
            groups: _,
            acls: _,
            users: _,
            quotas: _,
            next_producer_id: _,
        } = self;
        let own = highest_used(&[
            (replaces.is_some(), FeatureLevel::BACKUP_LOSSES),
            (!left_behind.is_empty(), FeatureLevel::TOPICS_LEFT_BEHIND),
        ]);
        let levels = settings.keys().map(|name| broker_setting_since(name));
        levels.fold(own.max(taken_since(settings.iter())), FeatureLevel::max)
    }
}

impl RemoteCommand {
    fn since(&self) -> FeatureLevel {
        let own = match self {
            Self::Restore {
                topics,
                cluster,
                losses,
            } => {
                let levels = topics
                    .iter()
                    .map(|(record, restore)| record.since().max(restore.since()));
                let own = highest_used(&[(!losses.is_empty(), FeatureLevel::BACKUP_LOSSES)]);
                levels
                    .chain(cluster.as_deref().map(ClusterBackup::since))
                    .fold(own, FeatureLevel::max)
            }
            Self::ForgetLeftBehind(_) => FeatureLevel::TOPICS_LEFT_BEHIND,
            Self::SkipDamaged(_) | Self::RecordLosses(_) | Self::ForgetLosses(_) => {
                FeatureLevel::BACKUP_LOSSES
            }
            Self::PinBucket(_)
            | Self::AddOwner(_)
            | Self::Purged(_)
            | Self::Copied { .. }
            | Self::EndRestores => FeatureLevel::TIERED_STORAGE,
        };
        own.max(FeatureLevel::TIERED_STORAGE)
    }
}

impl MirrorCommand {
    fn since(&self) -> FeatureLevel {
        match self {
            Self::CreateTopic { record, .. } => record.since().max(FeatureLevel::MIRRORING),
            Self::UpdateLosses { .. } => FeatureLevel::MIRROR_LOSSES,
            Self::CreateLink { .. }
            | Self::AlterLink { .. }
            | Self::DeleteLink { .. }
            | Self::DeleteTopic { .. }
            | Self::Readmit { .. }
            | Self::SetState { .. }
            | Self::SettingsCopied { .. } => FeatureLevel::MIRRORING,
        }
    }
}

impl Command {
    /// The lowest level at which every broker understands the command, and what is in it.
    pub fn since(&self) -> FeatureLevel {
        match self {
            Command::Mirror(command) => command.since(),
            Command::Remote(command) => command.since(),
            Command::Recover(forced) if forced.recovery.manifest.is_some() => FeatureLevel::TIERED_STORAGE,
            Command::SetManualTargets { .. } | Command::RepairTargets { .. } => FeatureLevel::REPLICA_PLACEMENT,
            Command::AddPartitions(added) if added.is_manual => FeatureLevel::REPLICA_PLACEMENT,
            Command::Found { .. }
            | Command::RegisterBroker(_)
            | Command::DeleteTopic { epoch: ..=0, .. }
            | Command::AddPartitions(_)
            | Command::Reaped { .. }
            | Command::AllocateProducerIds { .. }
            | Command::SetTargets { .. }
            | Command::MovesOver { .. }
            | Command::Recover(_)
            // A build that does not know it takes no part in a cluster whose metadata was recovered: it does not speak
            // the protocol that is needed there (`BrokerIdentity::set_lineage`), nor read the membership file.
            | Command::MetadataRecovered { .. }
            | Command::SetDuty { .. }
            | Command::RemoveBroker { .. } => FeatureLevel::FIRST,
            Command::RaiseFeatureLevel { .. } | Command::AlterGroup(_) => FeatureLevel::new(2),
            Command::AlterQuotas { changes } if !changes.iter().all(|c| c.is_byte_rate()) => {
                FeatureLevel::ALL_QUOTAS
            }
            Command::AlterAcls { add, .. } if add.iter().any(|acl| acl.has_host_range()) => {
                FeatureLevel::CIDR_HOSTS
            }
            Command::DeleteTopic { .. }
            | Command::AlterAcls { .. }
            | Command::AlterUsers { .. }
            | Command::AlterQuotas { .. }
            | Command::TrustBroker { .. } => FeatureLevel::ACCESS,
            Command::RegisterWitness(_) | Command::SetReplicationFactor { .. } => {
                FeatureLevel::TWO_REPLICAS
            }
            Command::FailOver(_) | Command::EndFailovers { .. } => FeatureLevel::TWO_REPLICAS,
            Command::CreateFirstUsers { .. } => FeatureLevel::FIRST_USERS,
            Command::AlterAccessKeys(_) => FeatureLevel::OBJECTS,
            Command::ResourcesApplied {} => FeatureLevel::DECLARED_RESOURCES,
            Command::AdoptTopic { settings, .. } => settings.since().max(FeatureLevel::SCHEMA_REGISTRY),
            Command::CreateTopic(topic) => topic.since(),
            Command::AlterConfig { alteration, .. } => alteration.since(),
            Command::AlterBrokers(wanted) => {
                let names = wanted.alteration.changes.keys();
                let levels = names.map(|name| broker_setting_since(name));
                levels.fold(wanted.alteration.since(), FeatureLevel::max)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::TopicId;
    use crate::metadata::mirror_state::MirrorState;
    use crate::metadata::state::ClusterState;
    use logd_proto::Uuid;

    fn topic() -> TopicRecord {
        TopicRecord::new(Uuid::ZERO, "orders".into(), vec![vec![1]])
    }

    #[test]
    fn a_mirror_topic_needs_the_level_of_its_fields() {
        for (marks_offsets, first_offsets, level) in [
            (false, vec![], 14),
            (true, vec![], 15),
            (false, vec![0], 15),
        ] {
            let mirror = MirrorTopic {
                link: "old".into(),
                source_id: TopicId(Uuid::ZERO),
                state: MirrorState::Mirroring,
                created_ms: 0,
                settings: [].into(),
                marks_offsets,
                first_offsets,
                losses: Vec::new(),
            };
            let record = Box::new(TopicRecord {
                mirror: Some(Box::new(mirror)),
                ..topic()
            });
            let command = Command::Mirror(MirrorCommand::CreateTopic {
                record,
                replaces: None,
            });
            assert_eq!(command.since(), FeatureLevel::new(level));
        }
    }

    #[test]
    fn a_restore_needs_the_level_of_what_it_brings() {
        let level = |change: fn(&mut TopicRecord, &mut TopicRestore, &mut ClusterBackup)| {
            let (mut record, mut cluster) = (topic(), ClusterBackup::of(&ClusterState::default()));
            let mut restore = TopicRestore {
                source_url: String::new(),
                source_topic: record.id,
                manifests: Vec::new(),
                copying: [].into(),
                with_cluster: true,
                skips_damaged: false,
                recovers_left_behind: false,
            };
            change(&mut record, &mut restore, &mut cluster);
            let command = RemoteCommand::Restore {
                topics: vec![(record, restore)],
                cluster: Some(Box::new(cluster)),
                losses: Vec::new(),
            };
            command.since()
        };
        let levels = [
            level(|_, _, _| {}),
            level(|_, restore, _| restore.skips_damaged = true),
            level(|_, restore, _| restore.recovers_left_behind = true),
            level(|record, _, _| record.manually_placed = [0].into()),
            level(|_, _, cluster| {
                cluster.settings = [("logd.balance.repair_placement".into(), "false".into())].into()
            }),
        ];
        assert_eq!(levels, [13, 15, 16, 16, 16].map(FeatureLevel::new));
    }
}
