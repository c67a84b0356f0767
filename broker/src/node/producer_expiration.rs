//! Expires the producers of the partitions that this broker leads, also of idle ones.

use super::member::Member;
use crate::config::live::DynamicConfig;
use crate::partition::{Partition, PartitionState};
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

/// Between these bounds, checks are half of `producer.id.expiration.ms` apart.
const INTERVAL_MS_MIN: i64 = 500;
const INTERVAL_MS_MAX: i64 = 600_000;

/// A stalled partition takes seconds to refuse its command.
const CONCURRENT_CHECKS: usize = 16;

pub(super) fn start(member: &Member, tasks: &mut JoinSet<()>) {
    let registry = member.registry.clone();
    let settings = member.settings.clone();
    tasks.spawn(async move {
        loop {
            wait_for_check(&settings).await;
            stream::iter(registry.all())
                .for_each_concurrent(CONCURRENT_CHECKS, check)
                .await;
        }
    });
}

async fn check(partition: Arc<Partition>) {
    if partition
        .raft()
        .with_owner(PartitionState::is_near_producer_limit)
    {
        warn!(
            topic = partition.topic(),
            partition = partition.index(),
            producers = partition.producers(),
            "a partition has so many producers that idle ones may expire early, and new ones be refused; reuse producers, or lower producer.id.expiration.ms"
        );
    }
    if let Err(error) = partition.writer().expire_producers().await {
        debug!(topic = partition.topic(), partition = partition.index(), %error, "producer expiration postponed");
    }
    tokio::task::yield_now().await;
}

async fn wait_for_check(settings: &DynamicConfig) {
    let (begun, mut settings) = (Instant::now(), settings.watch());
    loop {
        let expiration_ms = settings
            .borrow_and_update()
            .config
            .kafka
            .producer_id_expiration_ms;
        let interval_ms = (expiration_ms / 2).clamp(INTERVAL_MS_MIN, INTERVAL_MS_MAX);
        tokio::select! {
            biased;
            () = sleep_until(begun + Duration::from_millis(interval_ms.unsigned_abs())) => return,
            Ok(()) = settings.changed() => {}
        }
    }
}
