//! An untiered copy of a partition, taken as its records commit. Replicas, fetches and the bucket are compared with it.

use super::bucket::SimBucket;
use super::{CACHE_BYTES, topic_settings};
use crate::harness::observer;
use crate::harness::topics::partition_key;
use crate::invariants::one_piece;
use crate::scenarios::transactions::TransactionWorkload;
use anyhow::{Context, Error, Result, ensure};
use bytes::Bytes;
use logd::config::topic::TopicConfig;
use logd::partition::{Manifest, Partition, RemoteLog, RemoteRead, RemoteStorage};
use logd::raft::Throttle;
use logd_proto::fetch::AbortedTransaction;
use logd_proto::record_batch::{BatchHeader, batches};
use logd_storage::Log;
use logd_tiered::RemoteReader;
use std::collections::{BTreeMap, BTreeSet};

/// The broker sets the base offset and the leader epoch, which precede this position.
const MAGIC_POSITION: usize = 16;

#[derive(Default)]
pub struct PartitionModel {
    pub index: u32,
    pub log_start: i64,
    pub end: i64,
    batches: BTreeMap<i64, (BatchHeader, Bytes)>,
    /// As the producers sent them.
    pub acknowledged: Vec<(i64, Bytes)>,
    /// By revision.
    manifests: BTreeMap<u64, Manifest>,
}

impl PartitionModel {
    pub fn new(index: u32) -> Self {
        Self {
            index,
            ..Self::default()
        }
    }

    pub fn manifest(&self) -> Manifest {
        self.manifests
            .values()
            .next_back()
            .copied()
            .unwrap_or_default()
    }

    pub fn bytes_from(&self, offset: i64) -> u64 {
        self.batches
            .range(offset..)
            .map(|(_, (_, bytes))| bytes.len() as u64)
            .sum()
    }

    /// Takes what a replica has newly committed, and checks what it has deleted.
    pub fn observe(&mut self, replica: &Partition, log: &Log, now_ms: i64) -> Result<()> {
        let offsets = replica.offsets();
        if offsets.high_watermark > self.end {
            let read = observer::read(log, self.index, self.end, offsets.high_watermark);
            for batch in batches(read.map_err(Error::msg)?.unwrap_or_default().1) {
                let (header, bytes) = batch?;
                ensure!(header.base_offset == self.end, "a gap at {}", self.end);
                self.end = header.next_offset();
                self.batches
                    .insert(header.base_offset, (header, Bytes::copy_from_slice(&bytes)));
            }
        }
        self.observe_log_start(offsets.log_start, now_ms)?;

        let manifest = replica.tier().manifest().unwrap_or_default();
        let known = *self.manifests.entry(manifest.revision).or_insert(manifest);
        ensure!(
            known == manifest,
            "two manifests of one revision: {known:?} and {manifest:?}"
        );
        let (local_start, first_on_disk) =
            (replica.tier().local_start(), log.bounds().start_offset);
        ensure!(
            local_start <= manifest.remote.end.max(offsets.log_start),
            "the local start is beyond the committed uploads: {manifest:?}"
        );
        // A snapshot replaces the log before the state.
        let is_installing = offsets.high_watermark < first_on_disk;
        ensure!(
            first_on_disk <= local_start || is_installing,
            "the disk starts at {first_on_disk}, beyond the local start: {offsets:?}, {manifest:?}"
        );
        Ok(())
    }

    fn observe_log_start(&mut self, start: i64, now_ms: i64) -> Result<()> {
        if start <= self.log_start {
            return Ok(());
        }
        let policy = TopicConfig::parse(&topic_settings(self.index))?
            .retention_policy()
            .unwrap_or_default();
        let deleted = self.batches.range(self.log_start..start);
        let age_ms = deleted
            .map(|(_, (header, _))| now_ms - header.max_timestamp)
            .min();
        let left = self.bytes_from(start);
        ensure!(
            policy.max_bytes.is_some_and(|max| left >= max)
                || policy.max_age_ms.is_some_and(|max| age_ms > Some(max)),
            "retention deleted too much: up to {start}, aged {age_ms:?} ms, leaving {left} bytes"
        );
        self.log_start = start;
        Ok(())
    }

    /// Checks the batches read from `offset`, and returns the offset after them. `aborted` is set for `read_committed`.
    pub fn check_read(
        &self,
        mut offset: i64,
        slices: Vec<Bytes>,
        aborted: Option<&[AbortedTransaction]>,
        transactions: &TransactionWorkload,
    ) -> Result<i64> {
        let (mut pending, mut aborting) = (aborted.unwrap_or_default().to_vec(), BTreeSet::new());
        for batch in batches(one_piece(slices)) {
            let (header, bytes) = batch?;
            let (base, producer) = (header.base_offset, header.producer_id);
            ensure!(
                (base..header.next_offset()).contains(&offset),
                "a read skipped from {offset} to {base}"
            );
            ensure!(
                self.batches
                    .get(&base)
                    .is_some_and(|(_, committed)| *committed == bytes),
                "the batch at {base} is not the committed one"
            );
            offset = header.next_offset();
            let begun = pending.extract_if(.., |abort| abort.first_offset < offset);
            aborting.extend(begun.map(|abort| abort.producer_id));
            if header.attributes.is_control() {
                aborting.remove(&producer);
            } else if header.attributes.is_transactional() && aborted.is_some() {
                let commits = transactions.commits((producer, header.producer_epoch));
                match commits.with_context(|| format!("the transaction at {base} is open"))? {
                    true => ensure!(
                        !aborting.contains(&producer),
                        "a committed record is hidden at {base}"
                    ),
                    false => ensure!(
                        aborting.contains(&producer),
                        "an aborted record is visible at {base}"
                    ),
                }
            }
        }
        Ok(offset)
    }

    /// Reads all that the newest manifest covers, with an empty cache.
    pub async fn check_bucket(
        &self,
        bucket: &SimBucket,
        transactions: &TransactionWorkload,
    ) -> Result<()> {
        let (key, manifest) = (partition_key(self.index), self.manifest());
        if manifest.catalog.is_none() {
            return Ok(());
        }
        let reader = RemoteReader::new(bucket.directory(), CACHE_BYTES, Throttle::new(0));
        let mut offsets = manifest.remote.start..manifest.remote.end;
        loop {
            let read = RemoteRead {
                offsets: offsets.clone(),
                max_bytes: 1 << 20,
                at_least_one: true,
            };
            let found = reader.read(RemoteLog { key, manifest }, read).await;
            let Some(found) = found.map_err(Error::msg)?.filter(|f| !f.slices.is_empty()) else {
                ensure!(offsets.is_empty(), "the bucket lacks {offsets:?}");
                return Ok(());
            };
            offsets.start = self.check_read(
                offsets.start,
                found.slices,
                Some(&found.aborted),
                transactions,
            )?;
        }
    }

    pub fn check_acknowledged(&self) -> Result<()> {
        for (offset, sent) in &self.acknowledged {
            let stored = self
                .batches
                .get(offset)
                .map(|(_, bytes)| &bytes[MAGIC_POSITION..]);
            ensure!(
                stored == Some(&sent[MAGIC_POSITION..]),
                "p{} lost the acknowledged batch at {offset}",
                self.index
            );
        }
        Ok(())
    }
}
