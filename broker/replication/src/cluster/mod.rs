//! The cluster as one broker knows it: the replicated metadata, and what this broker does about it.
//!
//! Promise: [`Cluster::view`] is a committed state. Once the creation of a topic is answered, the
//! topic serves.
//! Not here: bytes of the protocol, and how a partition works.

mod balance;
mod changes;
mod failover;
mod forced_recovery;
mod handle;
mod leaders;
mod load;
mod membership;
mod metadata;
mod moving;
mod replicas;

pub use balance::balancer::keep_balanced;
pub use balance::measure::sample_write_rates;
pub use balance::model::{BrokerForecast, BrokerUsage, LoadPlan};
pub use balance::policy::BalancerStatus;
pub use balance::rebalance::LoadRebalance;
pub use balance::reports::LoadPlanError;
pub use changes::access::{ACLS_MAX, AlterAccessError, QUOTAS_MAX, USERS_MAX};
pub use changes::add_partitions::{CreatePartitionsError, NewPartitions};
pub use changes::group_settings::{AlterGroupError, GROUPS_MAX};
pub use changes::operate::{ElectError, MemberState, MoveError, QuorumState};
pub use changes::replication_factor::ReplicationFactorError;
pub use changes::settings::AlterBrokerError;
pub use changes::topic_configs::AlterTopicError;
pub use changes::topics::{
    CreateTopicError, CreatedTopic, DeleteTopicError, MutationQuotaExceeded, NewTopic,
};
pub use failover::{
    FailoverHost, FailoverStatus, FailoverTask, replace_dead_controller, replica_statuses,
};
pub use forced_recovery::metadata::{Rescue, RescueError, RescueRefusal};
pub use forced_recovery::partition::RecoverError;
pub use forced_recovery::rules::{Choice, Held, RecoveryRefusal, decide as decide_recovery};
pub use handle::{Cluster, ProducerIdError};
pub use leaders::claims::Claims;
pub use leaders::relay::fetch_relayed_claims;
pub use leaders::slow_disk::{Syncs, avoid_slow_disk};
pub use leaders::stalled_disk::watch_disk;
pub use leaders::stalled_writes::watch_writes;
pub use leaders::table::{Claim, Leaders, publish as publish_leaders};
pub use leaders::takeover::{Neighbours, Takeover, outlooks};
pub use load::report::{
    BrokerLoad, ImplausibleLoad, LOAD_SAMPLE_INTERVAL, LOAD_STALE_AFTER, LoadReport, LoadView,
};
pub use load::spread::spread_load;
pub use load::table::LoadTable;
pub use membership::card::{Card, CardError, Unfinished};
pub use membership::certificates::TrustError;
pub use membership::cluster_id::was_created_at_level_10;
pub use membership::identity::Identity;
pub use membership::introductions::StartError;
pub use membership::keep::{follow_brokers, hand_over_all, keep_metadata_members};
pub use membership::lineage::{Lineage, Surpassed};
pub use membership::peer_requests::PeerRequests;
pub use membership::start::start;
pub use membership::surroundings::{BrokerSpec, Surroundings};
pub use metadata::command::{
    Addition, Alteration, Answer, BrokerAlteration, BrokerInfo, Command, ConfigChange, Duty,
    Forced, GroupAlteration, Move, MoveRefusal, PRODUCER_ID_BLOCK, Recovery, Refusal, TopicId,
    TopicRecord,
};
pub use metadata::failovers::Failover;
pub use metadata::features::Told;
pub use metadata::level::{AboveLevel, BUILD, FeatureLevel};
pub use metadata::machine::{METADATA_TOPIC, Metadata, Outgrown, View};
pub use metadata::placement::PlacementError;
pub use metadata::state::{ClusterState, GroupSettings, Topic};
pub use metadata::targets::Moving;
pub use moving::moves::{MOVING_AT_ONCE, Moves};
pub use moving::preferred::keep_preferred_leaders;
pub use moving::retire::{DutyError, UnregisterError, retire_brokers};
pub use moving::voters::{Step, partition_step};
pub use replicas::acknowledged::tell_acknowledged;
pub use replicas::reconcile::{Action, Reconciler, SpecOf, diff};
pub use replicas::vetting::Vetting;
