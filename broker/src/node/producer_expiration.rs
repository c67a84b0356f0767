//! Expires the producers of the partitions that this broker leads, also of idle ones.

use super::member::Member;
use crate::config::live::DynamicConfig;
use crate::partition::{Partition, PartitionState};
use crate::tasks::TaskSupervisor;
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

/// Between these bounds, checks are half of `producer.id.expiration.ms` apart.
const INTERVAL_MS_MIN: i64 = 500;
const INTERVAL_MS_MAX: i64 = 600_000;

/// A stalled partition takes seconds to refuse its command.
const CONCURRENT_CHECKS: usize = 16;

/// A command stays in memory and in every checkpoint for as long as the records around it, which may be forever. So a
/// partition gets only this many per `producer.id.expiration.ms`, unless it is near its limit of producers. In between,
/// replicas that take batches expire producers by their own clocks.
const COMMANDS_PER_EXPIRATION: u64 = 4;

/// Decides which checks may propose commands.
#[derive(Default)]
struct CommandSchedule {
    last_round: Option<Instant>,
}

impl CommandSchedule {
    fn begin_round(&mut self, now: Instant, expiration_ms: i64) -> bool {
        let pause = Duration::from_millis(expiration_ms.unsigned_abs() / COMMANDS_PER_EXPIRATION);
        let is_due = self.last_round.is_none_or(|last| now - last >= pause);
        if is_due {
            self.last_round = Some(now);
        }
        is_due
    }
}

pub(super) fn start(member: &Member, tasks: &mut TaskSupervisor) {
    let state = (member.registry.clone(), member.settings.clone());
    tasks.spawn(
        "producer-expiration",
        &state,
        |(registry, settings)| async move {
            let mut schedule = CommandSchedule::default();
            loop {
                let expiration_ms = wait_for_check(&settings).await;
                let is_due = schedule.begin_round(Instant::now(), expiration_ms);
                stream::iter(registry.all())
                    .for_each_concurrent(CONCURRENT_CHECKS, |partition| check(partition, is_due))
                    .await;
            }
        },
    );
}

async fn check(partition: Arc<Partition>, is_due: bool) {
    let is_near_limit = partition
        .raft()
        .with_state(PartitionState::is_near_producer_limit);
    if is_near_limit {
        warn!(
            topic = partition.topic(),
            partition = partition.index(),
            producers = partition.producers(),
            "a partition has so many producers that idle ones may expire early, and new ones be refused; reuse producers, or lower producer.id.expiration.ms"
        );
    }
    if (is_due || is_near_limit)
        && let Err(error) = partition.writer().expire_producers().await
    {
        debug!(topic = partition.topic(), partition = partition.index(), %error, "producer expiration postponed");
    }
    tokio::task::yield_now().await;
}

/// Returns the current `producer.id.expiration.ms`.
async fn wait_for_check(settings: &DynamicConfig) -> i64 {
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
            () = sleep_until(begun + Duration::from_millis(interval_ms.unsigned_abs())) => return expiration_ms,
            Ok(()) = settings.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Proposal;
    use logd_proto::record_batch::BatchBuilder;
    use logd_replication::test_support::{disk_at, open_on};
    use std::sync::atomic::{AtomicI64, Ordering};

    const DAY_MS: i64 = 86_400_000;

    /// How much a checkpoint grows for each round in which a producer expires.
    async fn checkpoint_bytes_per_command() -> u64 {
        let dir = tempfile::tempdir().unwrap();
        let (disk, now_ms) = (disk_at(dir.path()), Arc::new(AtomicI64::new(0)));
        let clock = now_ms.clone();
        let partition = open_on(
            disk.clone(),
            Arc::new(move || clock.load(Ordering::Relaxed)),
        )
        .await;
        let mut sizes = Vec::new();
        for producer in 0..3 {
            let mut batch = BatchBuilder::new().producer(producer, 0, 0);
            batch.push(0, None, None, &[]).unwrap();
            let proposal = Proposal::data(batch.build().unwrap(), 1, 0);
            partition.raft().propose_and_wait(proposal).await.unwrap();
            now_ms.fetch_add(2 * DAY_MS, Ordering::Relaxed);
            for (is_due, producers) in [(false, 1), (true, 0)] {
                check(partition.clone(), is_due).await;
                assert_eq!(partition.producers(), producers);
            }
            disk.checkpoint().unwrap();
            sizes.push(dir.path().join("checkpoint").metadata().unwrap().len());
        }
        sizes[2] - sizes[1]
    }

    /// `docs/sizing.md` states these figures.
    #[tokio::test]
    async fn a_year_of_commands_adds_under_30_kb_to_a_checkpoint() {
        let (start, mut schedule) = (Instant::now(), CommandSchedule::default());
        let commands = (0..365 * DAY_MS)
            .step_by(INTERVAL_MS_MAX as usize)
            .map(|ms| start + Duration::from_millis(ms.unsigned_abs()))
            .filter(|now| schedule.begin_round(*now, DAY_MS))
            .count() as u64;
        assert_eq!(commands, 1_460);
        let bytes = commands * checkpoint_bytes_per_command().await;
        assert!((1..30_000).contains(&bytes), "{bytes}");
    }
}
