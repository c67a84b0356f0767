//! The garbage collector: frees the chunks of this broker's replicas that the index does not use.
//!
//! It keeps nothing on disk. After a restart the garbage delay begins again.

use super::chunk_server::ChunkServer;
use super::index_client::IndexClient;
use super::topics::{self, DATA, INDEX_TOPIC};
use crate::index::Position;
use logd_base::config::live::DynamicConfig;
use logd_base::metrics;
use logd_cluster::{ClusterState, View};
use logd_proto::Uuid;
use logd_replication::partition::{Clock, IsGarbage, Partition};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ROUNDS_PER_DELAY: u32 = 8;
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The index topic, and the generation of each of its partitions. A forced recovery can undo a
/// deletion, so an answer holds only for the generation that gave it.
type IndexGeneration = Option<(Uuid, Vec<u32>)>;

fn index_generation(state: &ClusterState) -> IndexGeneration {
    let topic = state.topic(INDEX_TOPIC)?;
    let partitions = 0..topic.partitions.len() as i32;
    Some((topic.id, partitions.map(|p| topic.generation(p)).collect()))
}

/// What the index said about one replica's garbage, and when; oldest first.
#[derive(Default)]
struct Answers {
    generation: IndexGeneration,
    queue: VecDeque<(Instant, IsGarbage)>,
}

impl Answers {
    /// Drops the answers of any other generation.
    fn enter(&mut self, generation: &IndexGeneration) {
        if self.generation != *generation {
            self.generation.clone_from(generation);
            self.queue.clear();
        }
    }

    fn latest(&self) -> IsGarbage {
        match self.queue.back() {
            Some((_, latest)) => latest.clone(),
            None => Arc::new(|_, _| false),
        }
    }

    /// Adds an answer, and returns what may be removed: the chunks that were garbage `delay` ago, and
    /// still are. That protects them even if this broker's metadata does not show a recovery yet.
    fn push(&mut self, now: Instant, latest: IsGarbage, delay: Duration) -> Option<IsGarbage> {
        let aged = self.queue.partition_point(|(at, _)| now - *at >= delay);
        let due = self.queue.drain(..aged).next_back();
        self.queue.push_back((now, latest.clone()));
        let (_, due) = due?;
        Some(Arc::new(move |epoch, offset| {
            due(epoch, offset) && latest(epoch, offset)
        }))
    }
}

struct History {
    /// A replica that is reopened may have another log.
    replica: Weak<Partition>,
    answers: Answers,
    garbage_bytes: u64,
}

pub struct Collector {
    pub index: IndexClient,
    pub local: ChunkServer,
    pub metadata: View,
    pub settings: DynamicConfig,
    pub wall_clock: Clock,
    pub garbage_bytes: Arc<AtomicU64>,
}

impl Collector {
    pub async fn run(self: Arc<Self>) {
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
                    answers: Answers::default(),
                    garbage_bytes: 0,
                });
                let outcome = self.collect_in_one_generation(&replica, &mut history).await;
                let error = outcome.err().map(|error| error.to_string());
                if let Some(error) = &error {
                    tracing::warn!(partition, %error, "garbage collection of objects is postponed");
                }
                replica.cleaner().note_collection(error);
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
        self.settings.snapshot().config.s3.garbage_delay
    }

    /// A rewrite can take minutes, so a forced recovery of the index interrupts it.
    async fn collect_in_one_generation(
        &self,
        replica: &Arc<Partition>,
        history: &mut History,
    ) -> anyhow::Result<()> {
        let mut metadata = self.metadata.clone();
        let generation = index_generation(&metadata.borrow());
        history.answers.enter(&generation);
        let recovered = async {
            let changed = metadata.wait_for(|state| index_generation(state) != generation);
            changed.await.is_ok()
        };
        tokio::select! {
            biased;
            true = recovered => Ok(()),
            outcome = self.collect(replica, history) => outcome,
        }
    }

    /// Asks the index what is garbage now, and removes what has been garbage for the whole delay.
    async fn collect(&self, replica: &Arc<Partition>, history: &mut History) -> anyhow::Result<()> {
        let survey = replica
            .cleaner()
            .survey_garbage(history.answers.latest())
            .await?;
        history.garbage_bytes = survey.garbage_bytes();
        let Some((epoch, offset)) = survey.end else {
            return Ok(());
        };
        let end = Position { epoch, offset };
        let garbage = self.index.garbage(replica.index(), end).await?;
        let latest = Arc::new(move |epoch, offset| garbage.contains(Position { epoch, offset }));
        let delay = self.delay();
        let due = history.answers.push(Instant::now(), latest, delay);
        if let Some(is_garbage) = due.filter(|_| history.garbage_bytes > 0) {
            let rate = self
                .settings
                .snapshot()
                .config
                .storage
                .compaction_bytes_per_second;
            let held_after_ms = (self.wall_clock)() - 2 * delay.as_millis() as i64;
            let on_freed = metrics::object_bytes_reclaimed;
            replica
                .cleaner()
                .remove_garbage(is_garbage, held_after_ms, rate, on_freed)
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets that may be removed after an answer at `second`, with a delay of ten seconds.
    fn due(
        answers: &mut Answers,
        start: Instant,
        second: u64,
        garbage: &'static [i64],
    ) -> Vec<i64> {
        let now = start + Duration::from_secs(second);
        let answer = Arc::new(move |_, offset| garbage.contains(&offset));
        let due = answers.push(now, answer, Duration::from_secs(10));
        (0..4)
            .filter(|offset| due.as_ref().is_some_and(|due| due(1, *offset)))
            .collect()
    }

    #[test]
    fn a_chunk_that_is_in_use_again_is_kept() {
        let (mut answers, start) = (Answers::default(), Instant::now());
        assert!(due(&mut answers, start, 0, &[1, 2]).is_empty());
        assert!(due(&mut answers, start, 9, &[1, 2, 3]).is_empty());
        assert_eq!(due(&mut answers, start, 10, &[2, 3]), [2]);
    }

    #[test]
    fn a_forced_recovery_of_the_index_begins_the_delay_again() {
        let (mut answers, start) = (Answers::default(), Instant::now());
        let generation = |number| Some((Uuid::from_bytes([7; 16]), vec![0, number]));
        answers.enter(&generation(0));
        due(&mut answers, start, 0, &[1]);
        answers.enter(&generation(1));
        assert!(due(&mut answers, start, 10, &[1]).is_empty());
        answers.enter(&generation(1));
        assert_eq!(due(&mut answers, start, 20, &[1]), [1]);
    }
}
