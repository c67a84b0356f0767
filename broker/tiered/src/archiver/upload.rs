//! Copies a range of the local log into data objects.
//!
//! The batches come through the `read_committed` path, which verifies their checksums, and finds each transaction's outcome
//! while its marker is still local.

use super::policy::CatalogChange;
use crate::error::{RemoteError, Result};
use crate::format::{
    Catalog, Entry, EpochStart, ObjectBuilder, abort_tracker, batch_summary, new_object_id,
    summarize,
};
use crate::remote_partition::{DATA, RemotePartition};
use logd_replication::partition::{LogReader, Manifest};
use logd_replication::raft::Throttle;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The unit of downloads, and the default size of a fetch. A larger batch is a block of its own.
const BLOCK_BYTES: u64 = 1 << 20;

/// A block of more slices is joined. Batches that are still in memory come as two slices each.
const BLOCK_SLICES_MAX: usize = 8;

/// A read is empty while it searches for a distant transaction marker, and the next one continues the search.
const EMPTY_READS_MAX: usize = 64;

/// The pauses before a PUT is repeated, if its failure would void the whole upload.
const RETRY_PAUSES: [Duration; 3] = [
    Duration::from_millis(250),
    Duration::from_secs(1),
    Duration::from_secs(4),
];

/// Shared by a broker's partitions, which are served in the order of their arrival.
#[derive(Debug, Clone)]
pub struct UploadLimits {
    /// Data objects that are being read or sent.
    pub(crate) objects: Arc<Semaphore>,
    /// Partitions that are using the bucket.
    pub(super) rounds: Arc<Semaphore>,
    pub(crate) throttle: Throttle,
}

impl Default for UploadLimits {
    fn default() -> Self {
        Self {
            objects: Arc::new(Semaphore::new(4)),
            rounds: Arc::new(Semaphore::new(32)),
            throttle: Throttle::new(0),
        }
    }
}

/// A catalog whose data objects are all in the bucket.
pub struct UploadedRange {
    /// The manifest that it follows.
    pub base: Manifest,
    pub change: CatalogChange,
    pub catalog: Catalog,
    pub end: i64,
}

impl UploadedRange {
    pub fn serves(&self, base: &Manifest, change: CatalogChange) -> bool {
        use CatalogChange::Append;
        self.base == *base
            && (self.change == change
                || matches!((self.change, change), (Append(1..), Append(1..))))
    }
}

pub struct RangeUpload<'a> {
    pub reader: &'a LogReader,
    pub remote: &'a RemotePartition,
    pub limits: &'a UploadLimits,
    /// Gets the new objects and epochs. Its manifest has their version and time.
    pub catalog: &'a mut Catalog,
    /// What is left to upload. It ends at or below the last stable offset.
    pub offsets: Range<i64>,
    pub object_bytes: u64,
    /// Whether the objects before a failed one are of use.
    pub may_end_early: bool,
    /// Gets the objects that may have been written, but are not in the catalog.
    pub orphans: &'a mut Vec<Entry>,
}

impl RangeUpload<'_> {
    /// Uploads at most `objects`, and returns the offset after them once all are in the bucket.
    pub async fn run(mut self, objects: usize) -> Result<i64> {
        let (mut puts, mut results) = (JoinSet::new(), Vec::<(usize, Result<()>)>::new());
        let (known_objects, mut states_before) = (self.catalog.objects.len(), Vec::new());
        let pauses: &[Duration] = if self.may_end_early {
            &[]
        } else {
            &RETRY_PAUSES
        };
        for number in 0..objects {
            if self.offsets.is_empty() {
                break;
            }
            let slot = self.limits.objects.clone().acquire_owned().await;
            while let Some(done) = puts.try_join_next() {
                results.push(done.map_err(RemoteError::failed)?);
            }
            if results.iter().any(|(_, result)| result.is_err()) {
                break;
            }
            states_before.push((
                self.offsets.start,
                self.catalog.epochs.len(),
                self.catalog.unfinished.clone(),
            ));
            match self.read_object().await {
                Ok(Some(object)) => {
                    let remote = self.remote.clone();
                    puts.spawn(async move {
                        let _slot = slot;
                        (number, put(&remote, object, pauses).await)
                    });
                }
                Ok(None) => break,
                Err(error) => results.push((number, Err(error))),
            }
        }
        while let Some(done) = puts.join_next().await {
            results.push(done.map_err(RemoteError::failed)?);
        }
        let failures = results
            .into_iter()
            .filter_map(|(number, result)| Some((number, result.err()?)));
        let Some((failed, error)) = failures.min_by_key(|(number, _)| *number) else {
            return Ok(self.offsets.start);
        };
        let kept = if self.may_end_early { failed } else { 0 };
        self.orphans
            .extend(self.catalog.objects.drain(known_objects + kept..));
        if kept == 0 {
            return Err(error);
        }
        let (end, epochs, unfinished) = states_before.swap_remove(kept);
        self.catalog.epochs.truncate(epochs);
        self.catalog.unfinished = unfinished;
        Ok(end)
    }

    async fn read_object(&mut self) -> Result<Option<ObjectBuilder>> {
        let manifest = self.catalog.manifest;
        let mut object =
            ObjectBuilder::new(new_object_id((manifest.generation, manifest.revision)));
        let mut blocks = Vec::new();
        while object.bytes < self.object_bytes
            && let Some(block) = self.read_block(&mut object).await?
        {
            blocks.push(block);
            self.limits.throttle.take(block.length).await;
            tokio::task::yield_now().await;
        }
        if blocks.is_empty() {
            return Ok(None);
        }
        self.catalog.objects.push(Entry {
            uploaded_ms: manifest.uploaded_ms,
            ..object.push_list(blocks)
        });
        Ok(Some(object))
    }

    /// `None` at the end of the range.
    async fn read_block(&mut self, object: &mut ObjectBuilder) -> Result<Option<Entry>> {
        let max_bytes = BLOCK_BYTES.min(self.object_bytes - object.bytes) as usize;
        for _ in 0..EMPTY_READS_MAX {
            let read = self
                .reader
                .read_verified(self.offsets.clone(), max_bytes, true)
                .await;
            let (batches, aborted) = read.map_err(RemoteError::failed)?;
            #[cfg(feature = "mutants")]
            let aborted = match logd_replication::raft::TieredMutant::MissingAborts.is_injected() {
                true => Vec::new(),
                false => aborted,
            };
            let mut records = None;
            let mut is_aborted = abort_tracker(
                aborted
                    .iter()
                    .map(|a| (a.producer_id, a.first_offset))
                    .collect(),
            );
            for batch in batches.clone() {
                let (header, _) = batch.map_err(RemoteError::failed)?;
                self.catalog
                    .unfinished
                    .get_or_insert_default()
                    .observe(&header, is_aborted(&header));
                let (epoch, offset) = (header.partition_leader_epoch, header.base_offset);
                if self
                    .catalog
                    .epochs
                    .last()
                    .is_none_or(|last| last.epoch < epoch)
                {
                    self.catalog.epochs.push(EpochStart { epoch, offset });
                }
                records = summarize(records.into_iter().chain([batch_summary(&header)]));
            }
            if let Some(records) = records {
                let mut slices = batches.into_wire_slices();
                if slices.len() > BLOCK_SLICES_MAX {
                    slices = vec![slices.concat().into()];
                }
                self.offsets.start = records.end;
                return Ok(Some(object.push_block(slices, records, &aborted)));
            }
            if self.offsets.is_empty()
                || self
                    .reader
                    .is_gap(self.offsets.clone())
                    .map_err(RemoteError::failed)?
            {
                self.offsets.start = self.offsets.start.max(self.offsets.end);
                return Ok(None);
            }
        }
        Err(RemoteError::Failed(format!(
            "the outcome of the transaction at offset {} is not known yet",
            self.offsets.start
        )))
    }
}

/// Every attempt has the same name and bytes, so one that lands late does no harm.
async fn put(remote: &RemotePartition, object: ObjectBuilder, pauses: &[Duration]) -> Result<()> {
    for pause in pauses {
        if remote.put(DATA, object.clone()).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(*pause).await;
    }
    remote.put(DATA, object).await
}
