//! Idempotent batches that failed before their replica was open. Its sequencer learns of them when it opens, so that a
//! forgotten producer's next batch does not overtake their retries.

use super::Partition;
use super::producer::BatchSource;
use logd_proto::Uuid;
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use tokio::time::Instant;

/// Beyond this, the oldest are dropped.
const BATCHES_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopicKey {
    Id(Uuid),
    /// A hash, because a client chooses the name's length. A collision only costs a retry.
    Name(u64),
}

impl TopicKey {
    pub fn named(name: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        Self::Name(hasher.finish())
    }
}

#[derive(Debug)]
struct EarlyBatch {
    topic: TopicKey,
    index: i32,
    source: BatchSource,
    refused_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct EarlyBatches {
    batches: VecDeque<EarlyBatch>,
    /// When the newest of the dropped batches was refused.
    dropped: Option<Instant>,
}

impl EarlyBatches {
    pub fn push(&mut self, topic: TopicKey, index: i32, source: BatchSource, refused_at: Instant) {
        if self.batches.len() == BATCHES_MAX {
            self.dropped = self.batches.pop_front().map(|batch| batch.refused_at);
        }
        self.batches.push_back(EarlyBatch {
            topic,
            index,
            source,
            refused_at,
        });
    }

    /// Moves a partition's batches to its sequencer.
    pub fn move_to_sequencer(&mut self, partition: &Partition) {
        let keys = [
            TopicKey::Id(partition.topic_id()),
            TopicKey::named(partition.topic()),
        ];
        let mut sequencer = partition.writer.sequencer();
        if let Some(at) = self.dropped {
            sequencer.on_unrecorded(at);
        }
        self.batches.retain(|batch| {
            let belongs = batch.index == partition.index() && keys.contains(&batch.topic);
            if belongs {
                sequencer.on_rejected(batch.source, batch.refused_at);
            }
            !belongs
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::PartitionRegistry;
    use crate::partition::tests::{idempotent_batch, produce, produce_with_retries};

    const UNTRACKED: i64 = i64::MAX;

    #[tokio::test]
    async fn a_batch_does_not_overtake_one_that_came_before_the_replica_was_open() {
        for (by_name, later_batches) in [(false, 0), (true, 0), (true, BATCHES_MAX)] {
            let (_dir, partition) = crate::test_support::open().await;
            let (registry, header) = (
                PartitionRegistry::default(),
                idempotent_batch(UNTRACKED, 4).header,
            );
            match by_name {
                true => registry.note_batch_of_unknown_topic(partition.topic(), 0, &header),
                false => registry.note_early_batch(partition.topic_id(), 0, &header),
            }
            for _ in 0..later_batches {
                registry.note_batch_of_unknown_topic("other", 0, &header);
            }
            registry.insert(partition.clone());
            assert!(
                produce(&partition, idempotent_batch(UNTRACKED, 5))
                    .await
                    .is_err()
            );
            for (first, offset) in [(4, 0), (5, 1)] {
                let (_, appended) =
                    produce_with_retries(&partition, idempotent_batch(UNTRACKED, first)).await;
                assert_eq!(appended.unwrap().base_offset, offset);
            }
        }
    }
}
