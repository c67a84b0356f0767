//! Starts the coordinator runtime and registers its services.

use super::member::Member;
use super::now_ms;
use super::topic_catalog::ClusterCatalog;
use crate::config::start::GroupConfig;
use crate::consumer_groups;
use crate::coordinators::{ClusterHost, RegistrationError, Runtime};
use crate::partition::Clock;
use crate::transactions::{self, TransactionCoordinator};
use logd_share::{DeadLetterWriter, ShareGroups};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) struct Coordinators {
    pub runtime: Arc<Runtime>,
    /// Monotonic: for timeouts, never for a stored time.
    pub clock: Clock,
    pub groups: Arc<consumer_groups::GroupCoordinator>,
    pub transactions: Arc<TransactionCoordinator>,
    pub share: Arc<ShareGroups>,
    pub dead_letters: Arc<DeadLetterWriter>,
}

pub(super) fn register(member: &Member) -> Result<Coordinators, RegistrationError> {
    let host = Arc::new(ClusterHost {
        cluster: member.cluster.clone(),
        registry: member.registry.clone(),
        peers: member.peers.clone(),
        settings: member.settings.clone(),
    });
    let (limits, topics) = (host.clone(), host.clone());
    let settings = consumer_groups::GroupCoordinatorSettings {
        limits: Arc::new(move |id| {
            group_limits(
                &limits.settings.snapshot().config.group,
                limits.cluster.view().groups.get(id),
            )
        }),
        catalog: Arc::new(move || {
            Arc::new(ClusterCatalog {
                view: topics.cluster.view(),
                settings: topics.settings.snapshot(),
            })
        }),
        ..consumer_groups::GroupCoordinatorSettings::default()
    };
    let clock = settings.clock.clone();
    let runtime = Arc::new(Runtime::new(host.clone(), Arc::new(now_ms)));
    let groups = Arc::new(consumer_groups::GroupCoordinator::register(
        &runtime, settings,
    )?);
    let settings = transaction_settings(member, clock.clone());
    let transactions = TransactionCoordinator::register(&runtime, settings, host, groups.clone())?;
    let broker = Arc::new(logd_share::BrokerContext {
        cluster: member.cluster.clone(),
        config: member.settings.clone(),
        clock: clock.clone(),
    });
    let dead_letters = Arc::new(DeadLetterWriter::new(broker.clone()));
    let share = Arc::new(ShareGroups::register(
        &runtime,
        broker,
        dead_letters.clone(),
    )?);

    // Weak, because the runtime owns the peer connections, which own this handler.
    let weak = Arc::downgrade(&runtime);
    let handler = move |request: &_| weak.upgrade()?.handle_peer(request);
    let set = member.requests.set_service_handler(Box::new(handler));
    set.map_err(|_| RegistrationError("the coordinator runtime".into()))?;
    Ok(Coordinators {
        runtime,
        clock,
        groups,
        transactions,
        share,
        dead_letters,
    })
}

fn group_limits(
    config: &GroupConfig,
    overrides: Option<&BTreeMap<String, String>>,
) -> consumer_groups::GroupLimits {
    consumer_groups::GroupLimits {
        session_timeout_ms_min: config.min_session_timeout_ms,
        session_timeout_ms_max: config.max_session_timeout_ms,
        initial_rebalance_delay_ms: config.initial_rebalance_delay_ms,
        members_max: config.max_size,
        offsets_retention_ms: config.offsets_retention_ms,
        consumer: config.consumer.with_overrides(overrides),
        ..consumer_groups::GroupLimits::default()
    }
}

fn transaction_settings(member: &Member, clock: Clock) -> transactions::Settings {
    let (timeouts, ids) = (member.settings.clone(), member.settings.clone());
    let view = member.cluster.watch();
    transactions::Settings {
        timeout_max: Arc::new(move || timeouts.snapshot().config.transactions.max_timeout_ms),
        expiration: Arc::new(move || ids.snapshot().config.transactions.id_expiration_ms),
        first_producer_id: Arc::new(move || view.borrow().mirrors.first_producer_id),
        clock,
        wall_clock: Arc::new(now_ms),
    }
}
