//! Commits what was fetched. A loss is recorded first, because afterwards the log no longer shows it.

use crate::context::MirrorContext;
use crate::error::Result;
use crate::link::{Link, MirrorPartition};
use crate::losses::TopicLosses;
use bytes::Bytes;
use logd_cluster::MirrorLoss;
use logd_proto::record_batch::BatchHeader;
use logd_service::now_ms;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use tracing::warn;

pub enum Write {
    Batches {
        from: i64,
        batches: Vec<(BatchHeader, Bytes)>,
        source_start: i64,
        /// The source's end, if the batches have gaps that may hide a tombstone for an earlier record.
        compacted_below: Option<i64>,
    },
    Skip {
        offsets: Range<i64>,
        /// Those of them that the link should have copied.
        missed: Range<i64>,
    },
}

impl Write {
    pub fn bytes(&self) -> usize {
        match self {
            Self::Batches { batches, .. } => batches.iter().map(|(_, batch)| batch.len()).sum(),
            Self::Skip { .. } => 0,
        }
    }

    pub async fn commit(
        self,
        context: &MirrorContext,
        link: &Link,
        mirror: &MirrorPartition,
    ) -> Result<()> {
        let (local, bytes) = (&mirror.local, self.bytes());
        let (losses, partition) = (
            TopicLosses::new(context, link, local.topic_id()),
            local.index(),
        );
        match self {
            Self::Batches {
                from,
                batches,
                source_start,
                compacted_below,
            } => {
                // First, because it may free the space that the batches need.
                local.mirror().follow_log_start(source_start).await?;
                let Some(&(last, _)) = batches.last() else {
                    return Ok(());
                };
                let covers = |loss: &MirrorLoss| match *loss {
                    MirrorLoss::Compacted { partition: of, end } => {
                        of == partition && end >= last.next_offset()
                    }
                    _ => false,
                };
                if let Some(end) = compacted_below
                    && !losses.all().iter().any(covers)
                {
                    Box::pin(losses.record(MirrorLoss::Compacted { partition, end })).await?;
                }
                let data = batches.iter().filter(|(h, _)| !h.attributes.is_control());
                let records: u64 = data
                    .map(|(h, _)| u64::try_from(h.record_count).unwrap_or(0))
                    .sum();
                local.mirror().append(from, batches).await?;
                local.traffic().produced(records, bytes as u64);
                link.copied_bytes.fetch_add(bytes as u64, Relaxed);
                mirror
                    .progress
                    .lock()
                    .on_last_timestamp(last.max_timestamp, now_ms());
            }
            Self::Skip { offsets, missed } => {
                let (count, end) = ((missed.end - missed.start).max(0), missed.end);
                if count > 0 {
                    Box::pin(losses.record(MirrorLoss::Missed {
                        partition,
                        count,
                        end,
                    }))
                    .await?;
                    warn!(link = link.name, topic = local.topic(), partition, offsets = ?missed, "the source deleted records before they were mirrored");
                }
                local.mirror().skip_deleted(offsets).await?;
                link.missed_records.fetch_add(count.unsigned_abs(), Relaxed);
            }
        }
        Ok(())
    }
}
