//! Finds records in the bucket by offset or time: catalog, page, object index, block.

use crate::bucket::Directory;
use crate::cache::SectionCache;
use crate::error::{RemoteError, Result};
use crate::format::{Catalog, Entry, EntryList, Section, batch_summary, decode_block};
use crate::remote_partition::{DATA, PAGE, RemotePartition};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use logd_proto::fetch::AbortedTransaction;
use logd_proto::record_batch::{BatchError, BatchHeader};
use logd_replication::partition::{
    Manifest, RangeSummary, RemoteBatches, RemoteLog, RemoteRead, RemoteStorage, TimeQuery,
};
use logd_replication::raft::Throttle;
use logd_storage::LogKey;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

/// Blocks that are downloaded ahead of a reader: of one that has just arrived, and of a sequential one.
const READ_AHEAD_FIRST: usize = 1;
const READ_AHEAD_SEQUENTIAL: usize = 16;

pub struct RemoteReader {
    cluster: Directory,
    blocks: Arc<SectionCache>,
    /// Catalogs, pages and object indexes. If blocks could evict them, an overloaded reader would never reach its block.
    indexes: Arc<SectionCache>,
    /// The offset at which a read of each partition last found damage, for its archiver.
    damaged: Mutex<BTreeMap<LogKey, i64>>,
}

impl std::fmt::Debug for RemoteReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("RemoteReader").field(&self.cluster).finish()
    }
}

/// The entries that end after an offset.
fn from_offset(entries: &[Entry], offset: i64) -> &[Entry] {
    &entries[entries.partition_point(|entry| entry.records.end <= offset)..]
}

impl RemoteReader {
    /// An eighth of `cache_bytes` is left for the buffers of the HTTP connections.
    pub fn new(cluster: Directory, cache_bytes: usize, throttle: Throttle) -> Self {
        let cache = |bytes| SectionCache::new(cluster.bucket.clone(), bytes, throttle.clone());
        Self {
            blocks: cache(cache_bytes / 4 * 3),
            indexes: cache(cache_bytes / 8),
            damaged: Mutex::default(),
            cluster,
        }
    }

    pub(crate) fn cached_bytes(&self) -> usize {
        self.blocks.reserved_bytes() + self.indexes.reserved_bytes()
    }

    pub(crate) fn evict_idle(&self) {
        self.blocks.evict_idle();
        self.indexes.evict_idle();
    }

    async fn catalog(&self, log: &RemoteLog) -> Result<(RemotePartition, Catalog)> {
        let partition = RemotePartition::new(&self.cluster, log.key);
        let section = partition.catalog_section(
            log.manifest.catalog.unwrap_or_default(),
            log.manifest.catalog_bytes,
        );
        Ok((
            partition,
            section.decode(self.indexes.get(&section).await?)?,
        ))
    }

    async fn entries(&self, section: Section) -> Result<Vec<Entry>> {
        Ok(section
            .decode::<EntryList>(self.indexes.get(&section).await?)?
            .entries)
    }

    async fn read_batches(
        &self,
        log: RemoteLog,
        read: RemoteRead,
    ) -> Result<Option<RemoteBatches>> {
        let offset = read.offsets.start;
        let (partition, catalog) = self.catalog(&log).await?;
        let objects = match from_offset(&catalog.pages, offset).first() {
            Some(page) => self.entries(partition.section(PAGE, page)).await?,
            None => catalog.objects,
        };
        let Some(object) = from_offset(&objects, offset).first() else {
            return Ok(None);
        };
        let blocks = self.entries(partition.section(DATA, object)).await?;
        let mut collector = BatchCollector::new(read);
        for block in from_offset(&blocks, offset) {
            let section = partition.block_section(object, block);
            let payload = match collector.bytes {
                0 => self.blocks.get(&section).await?,
                // Only the first block is waited for.
                _ => match self
                    .blocks
                    .contains(&section)
                    .then(|| self.blocks.get(&section).now_or_never())
                {
                    Some(Some(Ok(payload))) => payload,
                    _ => break,
                },
            };
            if !collector
                .add(block, &payload)
                .map_err(|error| section.damaged(error))?
            {
                break;
            }
        }
        let is_before = |entry: &&Entry| entry.records.end <= offset;
        let is_sequential = match blocks.iter().rfind(is_before) {
            Some(block) => self
                .blocks
                .contains(&partition.block_section(object, block)),
            None => objects
                .iter()
                .rfind(is_before)
                .is_some_and(|object| self.indexes.contains(&partition.section(DATA, object))),
        };
        let ahead = match is_sequential {
            true => READ_AHEAD_SEQUENTIAL,
            false => READ_AHEAD_FIRST,
        };
        self.read_ahead(&partition, &objects, collector.found.next_offset, ahead);
        Ok(Some(collector.found))
    }

    pub(crate) fn take_damage(&self, key: LogKey) -> Option<i64> {
        self.damaged.lock().remove(&key)
    }

    /// Starts the downloads of the next blocks after an offset, or of the indexes that list them.
    fn read_ahead(
        &self,
        partition: &RemotePartition,
        objects: &[Entry],
        offset: i64,
        mut blocks: usize,
    ) {
        for object in from_offset(objects, offset) {
            let index = partition.section(DATA, object);
            if blocks == 0 || !self.indexes.read_ahead(&index) {
                return;
            }
            let Some(Ok(entries)) = self.entries(index).now_or_never() else {
                blocks /= 2;
                continue;
            };
            for block in from_offset(&entries, offset).iter().take(blocks) {
                if !self
                    .blocks
                    .read_ahead(&partition.block_section(object, block))
                {
                    return;
                }
                blocks -= 1;
            }
        }
    }
}

/// Collects the result of a read from consecutive blocks. Pure.
struct BatchCollector {
    read: RemoteRead,
    found: RemoteBatches,
    bytes: usize,
    /// The producers whose aborted transaction is listed, and has not ended.
    listed: HashSet<i64>,
}

impl BatchCollector {
    fn new(read: RemoteRead) -> Self {
        let found = RemoteBatches {
            next_offset: read.offsets.start,
            ..RemoteBatches::default()
        };
        Self {
            read,
            found,
            bytes: 0,
            listed: HashSet::new(),
        }
    }

    /// Returns whether the block was taken to its end.
    fn add(&mut self, block: &Entry, payload: &Bytes) -> Result<bool, BatchError> {
        let mut taken = 0..0;
        for batch in decode_block(block, payload.clone()) {
            let batch = batch?;
            let (header, size) = (batch.header, batch.bytes.len());
            if header.next_offset() <= self.read.offsets.start {
                taken = taken.end + size..taken.end + size;
                continue;
            }
            let fits = self.bytes + size <= self.read.max_bytes;
            let is_wanted = match self.bytes {
                0 => fits || self.read.at_least_one,
                _ => fits && header.base_offset < self.read.offsets.end,
            };
            if !is_wanted {
                break;
            }
            if header.attributes.is_control() {
                self.listed.remove(&header.producer_id);
            } else if batch.is_aborted && self.listed.insert(header.producer_id) {
                self.found.aborted.push(AbortedTransaction {
                    producer_id: header.producer_id,
                    first_offset: header.base_offset,
                });
            }
            taken.end += size;
            self.bytes += size;
            self.found.next_offset = header.next_offset();
        }
        if !taken.is_empty() {
            self.found.slices.push(payload.slice(taken));
        }
        Ok(self.found.next_offset >= block.records.end)
    }
}

/// A part of the log that a search by time has yet to look at.
enum Candidate {
    Page(Entry),
    Object(Entry),
    Block(Section, Entry),
    /// A copy, so that the search holds no part of the cache while it waits for another.
    Batch(BatchHeader, Bytes),
}

/// A best-first search. Nothing ranks higher than the range that contains it, so the first batch to come up is the answer.
struct TimeSearch {
    offsets: Range<i64>,
    query: TimeQuery,
    candidates: BTreeMap<(Reverse<i64>, i64), Candidate>,
}

impl TimeSearch {
    /// `None` if the range cannot have the answer.
    fn rank(&self, range: &RangeSummary) -> Option<(Reverse<i64>, i64)> {
        match self.query {
            _ if range.end <= self.offsets.start || range.start >= self.offsets.end => None,
            TimeQuery::At(ms) => (range.max_timestamp >= ms).then_some((Reverse(0), range.start)),
            TimeQuery::MaxTimestamp => Some((Reverse(range.max_timestamp), range.start)),
        }
    }

    fn add(&mut self, entries: Vec<Entry>, candidate: impl Fn(Entry) -> Candidate) {
        for entry in entries {
            if let Some(rank) = self.rank(&entry.records) {
                self.candidates.insert(rank, candidate(entry));
            }
        }
    }

    fn add_best_batch(&mut self, block: &Entry, payload: Bytes) -> Result<(), BatchError> {
        let batches = decode_block(block, payload).collect::<Result<Vec<_>, _>>()?;
        let with_records = batches.iter().filter(|batch| batch.header.record_count > 0);
        let ranked = with_records
            .filter_map(|batch| Some((self.rank(&batch_summary(&batch.header))?, batch)));
        if let Some((rank, best)) = ranked.min_by_key(|(rank, _)| *rank) {
            self.candidates.insert(
                rank,
                Candidate::Batch(best.header, Bytes::copy_from_slice(&best.bytes)),
            );
        }
        Ok(())
    }
}

#[async_trait]
impl RemoteStorage for RemoteReader {
    async fn read(
        &self,
        log: RemoteLog,
        read: RemoteRead,
    ) -> Result<Option<RemoteBatches>, String> {
        let offset = read.offsets.start;
        let result = self.read_batches(log, read).await;
        if result.as_ref().is_err_and(RemoteError::is_data_loss) {
            self.damaged.lock().insert(log.key, offset);
        }
        Ok(result?)
    }

    async fn find_batch(
        &self,
        log: RemoteLog,
        offsets: Range<i64>,
        query: TimeQuery,
    ) -> Result<Option<(BatchHeader, Bytes)>, String> {
        let mut search = TimeSearch {
            offsets,
            query,
            candidates: BTreeMap::new(),
        };
        if search.rank(&log.manifest.remote).is_none() {
            return Ok(None);
        }
        let (partition, catalog) = self.catalog(&log).await?;
        search.add(catalog.pages, Candidate::Page);
        search.add(catalog.objects, Candidate::Object);
        while let Some((_, best)) = search.candidates.pop_first() {
            match best {
                Candidate::Page(page) => search.add(
                    self.entries(partition.section(PAGE, &page)).await?,
                    Candidate::Object,
                ),
                Candidate::Object(object) => {
                    let blocks = self.entries(partition.section(DATA, &object)).await?;
                    search.add(blocks, |block| {
                        Candidate::Block(partition.block_section(&object, &block), block)
                    });
                }
                Candidate::Block(section, block) => {
                    let added = search.add_best_batch(&block, self.blocks.get(&section).await?);
                    added.map_err(|error| section.damaged(error))?;
                }
                Candidate::Batch(header, bytes) => return Ok(Some((header, bytes))),
            }
        }
        Ok(None)
    }

    async fn epoch_starts(&self, log: RemoteLog) -> Result<Vec<(i32, i64)>, String> {
        let (_, catalog) = self.catalog(&log).await?;
        Ok(catalog
            .epochs
            .iter()
            .map(|start| (start.epoch, start.offset))
            .collect())
    }

    async fn missing_markers(&self, log: RemoteLog) -> Result<Vec<Bytes>, String> {
        let (_, catalog) = self.catalog(&log).await?;
        let unfinished = catalog.unfinished.unwrap_or_default().by_producer;
        unfinished
            .iter()
            .map(|(id, last)| Ok(last.marker(*id)?))
            .collect()
    }

    async fn newest_manifest(&self, key: LogKey, probe: u64) -> Result<Option<Manifest>, String> {
        self.cluster.check_probe(probe).await?;
        let newest = RemotePartition::new(&self.cluster, key)
            .newest_catalog()
            .await?;
        Ok(newest.map(|catalog| catalog.manifest))
    }
}
