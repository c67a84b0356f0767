//! The garbage collector: frees the chunks of this broker's replicas that the index does not use.
//!
//! It keeps nothing on disk. After a restart the garbage delay begins again.

use super::chunk_server::ChunkServer;
use super::index_client::IndexClient;
use super::topics::{self, DATA};
use crate::config::live::Live;
use crate::metrics;
use crate::partition::{Clock, IsGarbage, Partition};
use logd_s3::index::Position;
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ROUNDS_PER_DELAY: u32 = 8;
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// What the index said about one replica's garbage, and when; oldest first.
struct History {
    /// A replica that is reopened may have another log.
    replica: Weak<Partition>,
    answers: VecDeque<(Instant, IsGarbage)>,
    garbage_bytes: u64,
}

pub struct Collector {
    pub index: IndexClient,
    pub local: ChunkServer,
    pub settings: Live,
    pub wall_clock: Clock,
    pub garbage_bytes: Arc<AtomicU64>,
}

impl Collector {
    pub async fn run(self) {
        let mut histories: HashMap<i32, History> = HashMap::new();
        let mut replica_changes = self.local.registry.changes();
        loop {
            let partitions = topics::find(&*self.local.host, &DATA).map_or(0, |t| t.partitions);
            let mut previous = std::mem::take(&mut histories);
            for replica in (0..partitions).filter_map(|index| self.local.replica(index)) {
                let (partition, weak) = (replica.index(), Arc::downgrade(&replica));
                let known = previous.remove(&partition);
                let known = known.filter(|history| history.replica.ptr_eq(&weak));
                let mut history = known.unwrap_or_else(|| History {
                    replica: weak,
                    answers: VecDeque::new(),
                    garbage_bytes: 0,
                });
                if let Err(error) = self.collect(&replica, &mut history).await {
                    tracing::warn!(partition, %error, "garbage collection of objects is postponed");
                }
                histories.insert(partition, history);
            }
            let garbage = histories.values().map(|history| history.garbage_bytes);
            self.garbage_bytes.store(garbage.sum(), Ordering::Relaxed);
            if !histories.is_empty() {
                sleep(ROUND_INTERVAL_MIN.max(self.delay() / ROUNDS_PER_DELAY)).await;
            } else if replica_changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn delay(&self) -> Duration {
        self.settings.now().config.s3.garbage_delay
    }

    /// Removes what has been garbage for the whole delay, then asks the index what is garbage now.
    async fn collect(&self, replica: &Arc<Partition>, history: &mut History) -> anyhow::Result<()> {
        let latest: IsGarbage = match history.answers.back() {
            Some((_, latest)) => latest.clone(),
            None => Arc::new(|_, _| false),
        };
        let survey = replica.survey_garbage(latest).await?;
        history.garbage_bytes = survey.garbage_bytes();
        let delay = self.delay();
        let aged = history
            .answers
            .iter()
            .take_while(|(at, _)| at.elapsed() >= delay);
        let aged = aged.count();
        let due = history.answers.drain(..aged).next_back();
        let mut removal = Ok(());
        if let Some((_, is_garbage)) = due.filter(|_| history.garbage_bytes > 0) {
            let rate = self
                .settings
                .now()
                .config
                .storage
                .compaction_bytes_per_second;
            let held_after_ms = (self.wall_clock)() - 2 * delay.as_millis() as i64;
            let on_freed = metrics::object_bytes_reclaimed;
            removal = replica
                .remove_garbage(is_garbage, held_after_ms, rate, on_freed)
                .await;
        }
        if let Some((epoch, offset)) = survey.end {
            let end = Position { epoch, offset };
            let garbage = self.index.garbage(replica.index(), end).await?;
            let is_garbage = move |epoch, offset| garbage.contains(Position { epoch, offset });
            history
                .answers
                .push_back((Instant::now(), Arc::new(is_garbage)));
        }
        Ok(removal?)
    }
}
