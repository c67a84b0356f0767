//! Everything that a cluster stores, and whether a backup and a mirror copy it. Operators are shown what they leave behind.

use super::state::ClusterState;
use logd_base::config::replication::{
    OFFSETS_TOPIC, SCHEMAS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoredKind {
    Topics,
    Schemas,
    ConsumerOffsets,
    ShareGroups,
    TransactionalIds,
    Acls,
    Users,
    Quotas,
    GroupSettings,
    ClusterSettings,
    BrokerSettings,
    Tree,
    Objects,
    AccessKeys,
    MirrorLinks,
    /// An internal topic of a service that this list lacks.
    OtherInternalTopics,
}

/// What a backup or a mirror does with a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    Copied,
    /// Clients create it again without any loss.
    Recreated,
    LeftBehind,
}

impl StoredKind {
    pub const ALL: [Self; 16] = [
        Self::Topics,
        Self::Schemas,
        Self::ConsumerOffsets,
        Self::ShareGroups,
        Self::TransactionalIds,
        Self::Acls,
        Self::Users,
        Self::Quotas,
        Self::GroupSettings,
        Self::ClusterSettings,
        Self::BrokerSettings,
        Self::Tree,
        Self::Objects,
        Self::AccessKeys,
        Self::MirrorLinks,
        Self::OtherInternalTopics,
    ];

    /// Its name for operators, and its coverage by a backup and by a mirror.
    fn row(self) -> (&'static str, Coverage, Coverage) {
        use Coverage::{Copied, LeftBehind, Recreated};
        match self {
            Self::Topics => ("topics", Copied, Copied),
            Self::Schemas => ("schemas", Copied, Copied),
            Self::ConsumerOffsets => ("consumer groups' offsets", Copied, Copied),
            Self::ShareGroups => ("share groups", Copied, LeftBehind),
            Self::TransactionalIds => ("transactional IDs", Recreated, Recreated),
            Self::Acls => ("ACLs", Copied, LeftBehind),
            Self::Users => ("SCRAM users", Copied, LeftBehind),
            Self::Quotas => ("quotas", Copied, LeftBehind),
            Self::GroupSettings => ("settings of groups", Copied, LeftBehind),
            Self::ClusterSettings => ("cluster-wide settings", Copied, LeftBehind),
            Self::BrokerSettings => ("settings of single brokers", LeftBehind, LeftBehind),
            Self::Tree => ("the ZooKeeper tree", LeftBehind, LeftBehind),
            Self::Objects => ("S3 objects", LeftBehind, LeftBehind),
            Self::AccessKeys => ("S3 access keys", LeftBehind, LeftBehind),
            Self::MirrorLinks => ("mirror links", LeftBehind, LeftBehind),
            Self::OtherInternalTopics => ("other internal topics", LeftBehind, LeftBehind),
        }
    }

    pub fn name(self) -> &'static str {
        self.row().0
    }

    pub fn in_backup(self) -> Coverage {
        self.row().1
    }

    pub fn in_mirror(self) -> Coverage {
        self.row().2
    }

    /// The kinds that a cluster has. A new field of the state must be classified here.
    pub fn found_in(state: &ClusterState) -> BTreeSet<Self> {
        let ClusterState {
            topics,
            groups,
            acls,
            users,
            quotas,
            settings,
            access_keys,
            mirrors,
            // A restore reports the source's losses separately.
            remote: _,
            // These describe the cluster's own brokers and logs.
            next_producer_id: _,
            producer_id_floor: _,
            topic_producer_floors: _,
            resources_applied: _,
            cluster: _,
            brokers: _,
            lifecycles: _,
            witnesses: _,
            certificates: _,
            removed: _,
            failovers: _,
            features: _,
            names: _,
            indexes: _,
            tombstones: _,
            last_node_id: _,
            epochs_used: _,
            generation: _,
            applied: _,
        } = state;
        let mut found = BTreeSet::new();
        for topic in topics.values() {
            found.insert(match topic.name.as_str() {
                _ if !topic.internal => Self::Topics,
                OFFSETS_TOPIC => Self::ConsumerOffsets,
                SHARE_STATE_TOPIC => Self::ShareGroups,
                TRANSACTIONS_TOPIC => Self::TransactionalIds,
                SCHEMAS_TOPIC => Self::Schemas,
                "__tree" => Self::Tree,
                "__object_index" | "__object_data" => Self::Objects,
                _ => Self::OtherInternalTopics,
            });
        }
        for (is_empty, kind) in [
            (acls.is_empty(), Self::Acls),
            (users.is_empty(), Self::Users),
            (quotas.is_empty(), Self::Quotas),
            (groups.is_empty(), Self::GroupSettings),
            (settings.all.is_empty(), Self::ClusterSettings),
            (settings.each.is_empty(), Self::BrokerSettings),
            (access_keys.is_empty(), Self::AccessKeys),
            (mirrors.by_name.is_empty(), Self::MirrorLinks),
        ] {
            found.extend((!is_empty).then_some(kind));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::{Command, TopicRecord};
    use logd_proto::Uuid;

    #[test]
    fn a_topic_is_classified_by_its_flag_and_then_by_its_name() {
        for (name, internal, kind) in [
            ("__tree", false, StoredKind::Topics),
            ("__tree", true, StoredKind::Tree),
            ("__future", true, StoredKind::OtherInternalTopics),
        ] {
            let mut state = ClusterState::default();
            state.apply(Command::CreateTopic(TopicRecord {
                internal,
                ..TopicRecord::new(Uuid::from_bytes([1; 16]), name.into(), vec![vec![1]])
            }));
            assert_eq!(StoredKind::found_in(&state), [kind].into());
            assert_eq!(kind.in_backup() == Coverage::LeftBehind, internal);
        }
    }
}
