//! The lowest feature level at which every broker understands a command, and all that it carries. Pure.
//!
//! The patterns name every variant and field, so that a new one does not compile without a decision about its level.

use super::command::{
    Alteration, Command, ConfigChange, MirrorCommand, RemoteCommand, TopicRecord,
};
use super::level::FeatureLevel;
use super::mirror_state::MirrorTopic;
use super::remote_state::{ClusterBackup, TopicRestore};
use logd_base::config::topic as topic_config;

/// The lowest level at which every broker accepts all of these values.
fn accepted_since<'a>(values: impl Iterator<Item = (&'a String, &'a String)>) -> FeatureLevel {
    let levels = values.map(|(name, value)| topic_config::since(name, value));
    FeatureLevel::new(levels.max().unwrap_or_default()).max(FeatureLevel::BASELINE)
}

impl Alteration {
    fn since(&self) -> FeatureLevel {
        accepted_since(self.changes.iter().filter_map(|(name, change)| {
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

impl TopicRecord {
    fn since(&self) -> FeatureLevel {
        let Self {
            overrides,
            mirror,
            manually_placed: _,
            name: _,
            internal: _,
            id: _,
            partitions: _,
            replication: _,
            disks: _,
            moves: _,
            moved: _,
            added_disks: _,
            recoveries: _,
            epochs_after: _,
        } = self;
        let mirror = mirror
            .as_deref()
            .map_or(FeatureLevel::FIRST, MirrorTopic::since);
        accepted_since(overrides.iter()).max(mirror)
    }
}

impl MirrorTopic {
    fn since(&self) -> FeatureLevel {
        let Self {
            marks_offsets: _,
            first_offsets: _,
            losses: _,
            link: _,
            source_id: _,
            state: _,
            created_ms: _,
            settings: _,
        } = self;
        FeatureLevel::BASELINE
    }
}

impl TopicRestore {
    fn since(&self) -> FeatureLevel {
        let Self {
            skips_damaged: _,
            recovers_left_behind: _,
            source_url: _,
            source_topic: _,
            manifests: _,
            copying: _,
            with_cluster: _,
        } = self;
        FeatureLevel::BASELINE
    }
}

impl ClusterBackup {
    fn since(&self) -> FeatureLevel {
        let Self {
            settings,
            replaces: _,
            left_behind: _,
            groups: _,
            acls: _,
            users: _,
            quotas: _,
            next_producer_id: _,
        } = self;
        accepted_since(settings.iter())
    }
}

impl RemoteCommand {
    fn since(&self) -> FeatureLevel {
        match self {
            Self::Restore {
                topics,
                cluster,
                losses: _,
            } => topics
                .iter()
                .map(|(record, restore)| record.since().max(restore.since()))
                .chain(cluster.as_deref().map(ClusterBackup::since))
                .fold(FeatureLevel::BASELINE, FeatureLevel::max),
            Self::ForgetLeftBehind(_)
            | Self::SkipDamaged(_)
            | Self::RecordLosses(_)
            | Self::ForgetLosses(_)
            | Self::PinBucket(_)
            | Self::AddOwner(_)
            | Self::Purged(_)
            | Self::Copied { .. }
            | Self::EndRestores => FeatureLevel::BASELINE,
        }
    }
}

impl MirrorCommand {
    fn since(&self) -> FeatureLevel {
        match self {
            Self::CreateTopic { record, .. } => record.since(),
            Self::UpdateLosses { .. }
            | Self::CreateLink { .. }
            | Self::AlterLink { .. }
            | Self::DeleteLink { .. }
            | Self::DeleteTopic { .. }
            | Self::Readmit { .. }
            | Self::SetState { .. }
            | Self::SettingsCopied { .. } => FeatureLevel::BASELINE,
        }
    }
}

impl Command {
    /// The lowest level at which every broker understands the command, and what is in it.
    pub fn since(&self) -> FeatureLevel {
        match self {
            // A cluster needs these to reach the baseline.
            Command::Bootstrap { .. }
            | Command::RegisterBroker(_)
            | Command::RegisterWitness(_)
            | Command::MetadataRecovered { .. }
            | Command::RaiseFeatureLevel { .. } => FeatureLevel::FIRST,
            Command::Mirror(command) => command.since(),
            Command::Remote(command) => command.since(),
            Command::CreateTopic(topic) => topic.since(),
            Command::AdoptTopic { settings, .. } => settings.since(),
            Command::AlterConfig { alteration, .. } => alteration.since(),
            Command::AlterBrokers(change) => change.alteration.since(),
            Command::DeleteTopic { .. }
            | Command::AddPartitions(_)
            | Command::Reaped { .. }
            | Command::AllocateProducerIds { .. }
            | Command::SetTargets { .. }
            | Command::SetManualTargets { .. }
            | Command::RepairTargets { .. }
            | Command::SetReplicationFactor { .. }
            | Command::CompleteMoves { .. }
            | Command::Recover(_)
            | Command::SetLifecycle { .. }
            | Command::RemoveBroker { .. }
            | Command::TrustBroker { .. }
            | Command::AlterGroup(_)
            | Command::AlterAcls { .. }
            | Command::AlterUsers { .. }
            | Command::CreateFirstUsers { .. }
            | Command::AlterQuotas { .. }
            | Command::AlterAccessKeys(_)
            | Command::FailOver(_)
            | Command::EndFailovers { .. }
            | Command::ResourcesApplied {} => FeatureLevel::BASELINE,
        }
    }
}
