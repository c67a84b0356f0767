//! Replays a partition into a shard, up to the high watermark.

use super::log::{Lease, ReadError};
use super::shard::{LogPosition, LogRecord, Shard};
use super::spec::CorruptionPolicy;
use bytes::Bytes;
use logd_proto::record_batch::{BatchHeader, Marker, Records, verify_checksum};

/// How far one compressed batch may expand. The runtime does not compress, but other writers may.
const BATCH_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("replay stopped at offset {reached}, below the high watermark {high_watermark}")]
    Incomplete { reached: i64, high_watermark: i64 },
    #[error("the record at offset {offset} is unreadable: {why}")]
    Corrupt { offset: i64, why: String },
}

pub(super) async fn load<S: Shard>(
    lease: &Lease,
    mut shard: S,
    policy: CorruptionPolicy,
) -> Result<S, LoadError> {
    if !lease.is_held().await {
        return Err(ReadError::NotLeader.into());
    }
    let range = lease.log.settled_range().await?;
    let (mut reached, high_watermark) = (range.start, range.end);
    while reached < high_watermark {
        let chunk = lease.log.read(reached).await?;
        if chunk.next_offset <= reached {
            return Err(LoadError::Incomplete {
                reached,
                high_watermark,
            });
        }
        for (header, batch) in &chunk.batches {
            replay_batch(&mut shard, header, batch, policy)?;
        }
        reached = chunk.next_offset;
        // Reads from the page cache never wait, and a long load must not delay heartbeats.
        tokio::task::yield_now().await;
    }
    Ok(shard)
}

/// The policy applies to single records. A batch whose framing is broken always fails the load.
fn replay_batch(
    shard: &mut impl Shard,
    header: &BatchHeader,
    batch: &Bytes,
    policy: CorruptionPolicy,
) -> Result<(), LoadError> {
    let unreadable = |offset, why: String| match policy {
        CorruptionPolicy::RefuseToLoad => Err(LoadError::Corrupt { offset, why }),
        CorruptionPolicy::Skip => {
            tracing::warn!(offset, why, "skipped an unreadable record");
            Ok(())
        }
    };
    let offset = header.base_offset;
    let broken = |why: String| LoadError::Corrupt { offset, why };
    if policy == CorruptionPolicy::RefuseToLoad {
        verify_checksum(batch, header).map_err(|why| broken(why.to_string()))?;
    }
    if header.attributes.is_control() {
        let Some(marker) = Marker::read(batch) else {
            return unreadable(offset, "it is not a transaction marker".into());
        };
        shard.replay_marker(header.producer_id, marker.commits);
        return Ok(());
    }
    let producer = (header.producer_id, header.producer_epoch);
    let records = Records::open(batch, BATCH_BYTES_MAX).map_err(|why| broken(why.to_string()))?;
    for record in &records {
        let record = record.map_err(|why| broken(why.to_string()))?;
        let replayed = match record.key {
            None => Err("it has no key".into()),
            Some(key) => shard.replay(LogRecord {
                key: Bytes::copy_from_slice(key),
                value: record.value.map(Bytes::copy_from_slice),
                position: LogPosition {
                    offset: record.offset,
                    leader_epoch: header.partition_leader_epoch,
                },
                transaction: header.attributes.is_transactional().then_some(producer),
            }),
        };
        replayed.or_else(|why| unreadable(record.offset, why))?;
    }
    Ok(())
}
