//! Packs a shard's queued writes into record batches, in order. Pure.

use crate::shard::{Content, Encoded, Millis, Write};
use bytes::Bytes;
use logd_proto::record_batch::{BatchBuilder, BuildError, HEADER_BYTES};
use logd_replication::partition::WriteClass;
use std::collections::VecDeque;

/// Writes share a batch up to this size, so that one append stays quick.
const SHARED_BATCH_BYTES_MAX: usize = 512 << 10;

/// The most that lengths, deltas and flags add to a record's key and value.
const RECORD_OVERHEAD: usize = 32;

/// The writes of one append.
pub(super) struct PackedBatch<T> {
    /// Each write's token, and the offset of its first record relative to the batch.
    pub tokens: Vec<(T, i64)>,
    /// The number of offsets that the batch takes.
    pub records: i64,
    pub class: WriteClass,
    pub bytes: Result<Bytes, BuildError>,
}

/// Takes the first write, and those behind it that can share its batch.
pub(super) fn pop_batch<T>(
    queue: &mut VecDeque<Write<T>>,
    now: Millis,
    bytes_max: usize,
) -> Option<PackedBatch<T>> {
    let class = queue.front()?.class;
    let mut size = 0;
    let sharing = queue.iter().take_while(|write| {
        size += estimated_size(&write.content);
        let is_plain = matches!(write.content, Content::Plain(_));
        is_plain && write.class == class && size <= SHARED_BATCH_BYTES_MAX
    });
    let count = sharing.count().max(1);
    let writes: Vec<Write<T>> = queue.drain(..count).collect();
    let bytes = encode(&writes, now, bytes_max);
    let mut next_delta = 0;
    let tokens = writes.into_iter().map(|write| {
        let delta = next_delta;
        next_delta += records(&write.content).len() as i64;
        (write.token, delta)
    });
    Some(PackedBatch {
        tokens: tokens.collect(),
        // A marker is one record.
        records: next_delta.max(1),
        class,
        bytes,
    })
}

fn records(content: &Content) -> &[Encoded] {
    match content {
        Content::Plain(records) | Content::Transactional(_, records) => records,
        Content::Marker(..) => &[],
    }
}

fn estimated_size(content: &Content) -> usize {
    let size =
        |(key, value): &Encoded| RECORD_OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len);
    records(content).iter().map(size).sum()
}

fn encode<T>(writes: &[Write<T>], now: Millis, bytes_max: usize) -> Result<Bytes, BuildError> {
    let size: usize = writes.iter().map(|w| estimated_size(&w.content)).sum();
    let mut batch = BatchBuilder::with_buffer(Vec::with_capacity(HEADER_BYTES + size));
    match writes.first().map(|write| &write.content) {
        Some(Content::Marker(producer, marker)) => return marker.batch(*producer, now),
        Some(Content::Transactional((id, epoch), _)) => {
            batch = batch.producer(*id, *epoch, -1).transactional();
        }
        Some(Content::Plain(_)) | None => {}
    }
    for (key, value) in writes.iter().flat_map(|write| records(&write.content)) {
        batch.push(now, Some(key), value.as_deref(), &[])?;
    }
    let bytes = batch.build()?;
    if bytes.len() > bytes_max {
        return Err(BuildError::TooLarge);
    }
    Ok(bytes)
}
