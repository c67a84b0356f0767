//! Turns downloaded blocks into segment files. Batches keep their bytes. Blocks on the disk.

use super::offsets::OffsetClamp;
use crate::error::{RemoteError, Result};
use crate::format::{Entry, decode_block};
use bytes::Bytes;
use logd_proto::record_batch::{BatchHeader, HEADER_BYTES, patched_header};
use logd_replication::partition::{Manifest, RestoredLog};
use logd_storage::{Importer, Log};
use std::ops::Range;

pub struct LogImport {
    importer: Importer,
    offsets: Range<i64>,
    last_epoch: i32,
    has_transactions: bool,
    /// After a repair, an object can overlap the next one.
    next_offset: i64,
    clamp: Option<OffsetClamp>,
}

impl LogImport {
    pub fn new(log: &Log, manifest: &Manifest, clamp: Option<OffsetClamp>) -> Self {
        Self {
            importer: log.importer(manifest.remote.start),
            offsets: manifest.remote.start..manifest.remote.end,
            last_epoch: manifest.last_epoch.unwrap_or(0),
            has_transactions: false,
            next_offset: manifest.remote.start,
            clamp,
        }
    }

    pub fn add(&mut self, blocks: Vec<(Entry, Bytes)>) -> Result<()> {
        for batch in blocks
            .into_iter()
            .flat_map(|(block, payload)| decode_block(&block, payload))
        {
            let batch = batch.map_err(RemoteError::failed)?;
            let header = batch.header;
            if header.next_offset() <= self.next_offset {
                continue;
            }
            self.next_offset = header.next_offset();
            self.offsets.end = self.offsets.end.max(self.next_offset);
            self.has_transactions |= header.attributes.is_transactional();
            if let Some(clamp) = &mut self.clamp {
                clamp.observe(&batch);
            }
            self.push(&batch.bytes)?;
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<RestoredLog> {
        for correction in self
            .clamp
            .take()
            .into_iter()
            .flat_map(OffsetClamp::corrections)
        {
            self.append(&correction.map_err(RemoteError::failed)?)?;
        }
        let Range { start, end } = self.offsets;
        let files = self.importer.finish(end).map_err(RemoteError::failed)?;
        Ok(RestoredLog {
            offsets: if files.is_some() {
                start..end
            } else {
                end..end
            },
            manifest: None,
            files,
            has_transactions: self.has_transactions,
        })
    }

    /// Adds a new batch of one record at the end.
    fn append(&mut self, batch: &Bytes) -> Result<()> {
        let header =
            patched_header(batch, self.offsets.end, self.last_epoch).expect("a whole batch");
        self.offsets.end += 1;
        self.push(&[&header[..], &batch[HEADER_BYTES..]].concat())
    }

    fn push(&mut self, batch: &[u8]) -> Result<()> {
        let header = BatchHeader::parse(batch).map_err(RemoteError::failed)?;
        let term = u64::try_from(header.partition_leader_epoch).unwrap_or(0);
        let pushed = self.importer.push(
            term,
            header.base_offset..header.next_offset(),
            // A batch that compaction has emptied keeps the timestamp of a removed record.
            if header.record_count == 0 {
                -1
            } else {
                header.max_timestamp
            },
            batch,
        );
        pushed.map_err(|error| {
            RemoteError::Failed(format!(
                "writing the batch at offset {}: {error}",
                header.base_offset
            ))
        })
    }
}
