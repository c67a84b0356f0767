//! Maintains a partition's copy in the bucket, during one leader epoch.
//!
//! Data objects are written first, then a catalog, and then its manifest goes through the Raft log. Replicas drop only records
//! that a committed manifest covers. Any step can fail or be cancelled: the next round starts from the committed manifest.

mod garbage;
mod policy;
mod publish;
mod repair;
mod segment_ages;
#[cfg(test)]
mod tests;
mod upload;

pub use policy::ArchiveInputs;
pub use upload::UploadLimits;

use crate::bucket::Directory;
use crate::error::{RemoteError, Result};
use crate::format::Entry;
use crate::remote_partition::{PAGE_ENTRIES, RemotePartition};
use logd_proto::rpc::backup::UploadMode;
use logd_replication::partition::{Manifest, Partition};
use logd_storage::SegmentInfo;
use policy::{TierState, evictable_segments, expired_objects};
use segment_ages::SegmentAges;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use tracing::info;
use upload::UploadedRange;

/// How long local retention waits for a live follower, which needs a snapshot afterwards.
const FOLLOWER_WAIT_MS: i64 = 600_000;

/// More than a round uploads, so that local retention keeps up.
const VERIFIED_OBJECTS_PER_ROUND: usize = 16;

const COLLECTION_INTERVAL_MS_MAX: i64 = 3_600_000;

pub struct Archiver {
    partition: Arc<Partition>,
    leader_epoch: i32,
    cluster: Directory,
    remote: RemotePartition,
    limits: UploadLimits,
    /// No other cluster had written to the directory when it was last listed.
    is_sole_writer: bool,
    follower_lags_since_ms: Option<i64>,
    segment_ages: SegmentAges,
    due_end: i64,
    /// Data objects whose catalog has failed. The next round does not send them again.
    uploaded: Option<UploadedRange>,
    /// Data objects of failed rounds, which no catalog names.
    orphans: Vec<Entry>,
    /// Offsets in objects that were reported as damaged, and are not inspected yet.
    suspects: BTreeSet<i64>,
    /// Damaged offsets that have no local copy, until the caller has recorded them.
    pub(crate) lost: Vec<Range<i64>>,
    /// The first damaged offset that is still local.
    damaged_from: Option<i64>,
    /// The version of the catalog up to which garbage is deleted, and the time of the last attempt.
    collected: Option<(u32, u64)>,
    collected_at_ms: Option<i64>,
}

impl Archiver {
    /// For a partition that leads and serves.
    pub fn new(partition: Arc<Partition>, cluster: Directory, limits: UploadLimits) -> Self {
        Self {
            leader_epoch: partition.leadership().epoch,
            remote: RemotePartition::new(&cluster, partition.key()),
            partition,
            cluster,
            limits,
            is_sole_writer: false,
            follower_lags_since_ms: None,
            segment_ages: SegmentAges::default(),
            due_end: 0,
            uploaded: None,
            orphans: Vec::new(),
            suspects: BTreeSet::new(),
            lost: Vec::new(),
            damaged_from: None,
            collected: None,
            collected_at_ms: None,
        }
    }

    /// Does what is due, and sends no request otherwise. True if it wrote a catalog, so that more may be due.
    ///
    /// # Errors
    /// The first failure. Retention goes on while uploads fail, and the other way round.
    pub async fn round(&mut self, inputs: &ArchiveInputs) -> Result<bool> {
        self.prefetch_index().await;
        let inspected = Box::pin(self.inspect_damage(inputs)).await;
        let expired = self.expire(inputs).await;
        let published = Box::pin(self.publish(inputs)).await;
        let evicted = self.evict_local(inputs).await;
        let result =
            published.and_then(|published| inspected.and(expired).and(evicted).map(|()| published));
        if result.as_ref().is_err_and(RemoteError::is_data_loss) {
            self.report_damage(repair::CATALOG_OR_PAGE);
        }
        result
    }

    /// Deletes unused objects; `None` if that is not due.
    pub async fn collect_garbage(&mut self, inputs: &ArchiveInputs) -> Option<Result<()>> {
        let manifest = self.partition.tier().manifest()?;
        let waited_ms = inputs.now_ms - *self.collected_at_ms.get_or_insert(inputs.now_ms);
        if self.collected == Some(manifest.catalog?.version())
            || waited_ms.abs() < COLLECTION_INTERVAL_MS_MAX.min(inputs.delete_delay_ms / 2)
        {
            return None;
        }
        self.collected_at_ms = Some(inputs.now_ms);
        let _turn = self.limits.rounds.acquire().await;
        if let Err(error) = self.cluster.check_probe(inputs.probe).await {
            return Some(Err(error));
        }
        let before_ms = inputs.now_ms - inputs.delete_delay_ms;
        let collected = garbage::collect(
            &self.remote,
            self.partition.generation(),
            &manifest,
            before_ms,
            self.collected,
        )
        .await;
        self.is_sole_writer = collected.is_ok();
        Some(collected.map(|version| self.collected = version))
    }

    /// Loads the index rows that `state` reads.
    async fn prefetch_index(&self) {
        let (tier, offsets) = (self.partition.tier(), self.partition.offsets());
        let uploaded = tier.manifest().unwrap_or_default().remote.end;
        for offset in [uploaded.max(offsets.log_start), offsets.last_stable] {
            if offset < offsets.log_end {
                tier.prefetch_index(offset).await;
            }
        }
    }

    fn state(&self) -> TierState {
        let (tier, offsets) = (self.partition.tier(), self.partition.offsets());
        let manifest = tier.manifest().unwrap_or_default();
        let from = manifest.remote.end.max(offsets.log_start);
        TierState {
            manifest,
            generation: self.partition.generation(),
            offsets,
            local_start: manifest.local_start.max(offsets.log_start),
            local_bytes: self.partition.size_bytes(),
            waiting_bytes: tier
                .bytes_from(from)
                .saturating_sub(tier.bytes_from(offsets.last_stable)),
            uncompacted_start: tier.uncompacted_start(),
            due_end: self.due_end,
        }
    }

    /// Moves the log start offset. While all records are local, the partition's own retention does that.
    async fn expire(&self, inputs: &ArchiveInputs) -> Result<()> {
        let (state, tier) = (self.state(), self.partition.tier());
        if !state.has_remote_tier() {
            return Ok(());
        }
        let policy = inputs.config.retention_policy().unwrap_or_default();
        let total_bytes = state.manifest.remote.bytes + tier.bytes_from(state.manifest.remote.end);
        let start = if state.is_discarded(inputs) {
            Some(state.local_start)
        } else if self.partition.mirror().is_mirroring() {
            // A mirror follows its source's log start.
            None
        } else if expired_objects(state.manifest.oldest, total_bytes, policy, inputs.now_ms)
            .is_some()
        {
            let _turn = self.limits.rounds.acquire().await;
            let catalog = self.remote.catalog_of(&state.manifest).await?;
            let oldest = self.remote.objects(&catalog, 0, PAGE_ENTRIES).await?;
            expired_objects(
                oldest.iter().map(Entry::for_retention),
                total_bytes,
                policy,
                inputs.now_ms,
            )
        } else {
            None
        };
        let log_start = start.unwrap_or(0).min(state.offsets.high_watermark);
        if log_start > state.offsets.log_start {
            tier.move_log_start(log_start)
                .await
                .map_err(RemoteError::failed)?;
            info!(
                topic = self.partition.topic(),
                partition = self.partition.index(),
                log_start,
                "tiered records expired"
            );
        }
        Ok(())
    }

    /// Applies `local.retention.*`. Each replica drops its files at its next retention check.
    async fn evict_local(&mut self, inputs: &ArchiveInputs) -> Result<()> {
        if inputs.mode != UploadMode::Tiered {
            return Ok(());
        }
        let (state, policy) = (self.state(), inputs.config.remote().local_retention());
        let mut segments = self.partition.tier().segments();
        if policy.max_age_ms.is_some() {
            self.look_up_upload_times(&segments, &state, inputs.now_ms)
                .await?;
            self.segment_ages.limit_timestamps(&mut segments);
        }
        segments = evictable_segments(segments, &state, policy, inputs.now_ms);
        #[cfg(feature = "mutants")]
        if logd_replication::raft::TieredMutant::DropBeforeCommit.is_injected() {
            let (mut uploaded, all) = (state, self.partition.tier().segments());
            uploaded.manifest.remote.end = state.offsets.last_stable;
            segments = evictable_segments(all, &uploaded, policy, inputs.now_ms);
        }
        if segments.is_empty()
            || state.may_have_diverged()
            || self.damaged_from.is_some()
            || !self.suspects.is_empty()
        {
            self.follower_lags_since_ms = None;
            return Ok(());
        }
        if inputs.now_ms - *self.follower_lags_since_ms.get_or_insert(inputs.now_ms)
            < FOLLOWER_WAIT_MS
        {
            let replicated = self.partition.cleaner().replicated_index();
            segments.retain(|segment| segment.last.index <= replicated);
        }
        let Some(last) = segments.last() else {
            return Ok(());
        };
        let _turn = self.limits.rounds.clone().acquire_owned().await;
        self.check_bucket(&state, inputs).await?;
        let local_start = self
            .verify_objects(&state, last.next_offset, inputs)
            .await?;
        self.follower_lags_since_ms = None;
        self.commit(&Manifest {
            local_start,
            ..next_manifest(&state, inputs)
        })
        .await
    }

    /// Sends no request unless a newly uploaded segment has a timestamp in the future.
    async fn look_up_upload_times(
        &mut self,
        segments: &[SegmentInfo],
        state: &TierState,
        now_ms: i64,
    ) -> Result<()> {
        let uploaded = state.local_start..state.manifest.remote.end;
        let ends = self.segment_ages.unknown(segments, uploaded, now_ms);
        let Some(first) = ends.first() else {
            return Ok(());
        };
        let _turn = self.limits.rounds.acquire().await;
        let catalog = self.remote.catalog_of(&state.manifest).await?;
        let objects = self
            .remote
            .objects(&catalog, first - 1, PAGE_ENTRIES)
            .await?;
        self.segment_ages.record(&ends, &objects, now_ms);
        Ok(())
    }

    /// Checks the blocks that are about to become the only copy, and returns how far it got. They may be days old.
    async fn verify_objects(
        &mut self,
        state: &TierState,
        end: i64,
        inputs: &ArchiveInputs,
    ) -> Result<i64> {
        let catalog = self.remote.catalog_of(&state.manifest).await?;
        let objects = self
            .remote
            .objects(&catalog, state.local_start, VERIFIED_OBJECTS_PER_ROUND)
            .await?;
        for object in objects
            .iter()
            .take_while(|object| object.records.start < end)
        {
            let checked = if inputs.verifies_objects {
                let _slot = self.limits.objects.acquire().await;
                self.remote
                    .check_blocks(object, state.local_start..end.min(object.records.end))
                    .await
            } else {
                self.remote.check_blocks(object, 0..0).await
            };
            if checked.as_ref().is_err_and(RemoteError::is_data_loss) {
                self.report_damage(object.records.start);
            }
            checked.inspect_err(RemoteError::count)?;
        }
        Ok(objects
            .get(VERIFIED_OBJECTS_PER_ROUND - 1)
            .map_or(end, |last| end.min(last.records.end)))
    }

    async fn check_bucket(&mut self, state: &TierState, inputs: &ArchiveInputs) -> Result<()> {
        self.cluster.check_probe(inputs.probe).await?;
        if !self.is_sole_writer {
            garbage::list_own_catalogs(&self.remote, state.generation, &state.manifest).await?;
            self.is_sole_writer = true;
        }
        Ok(())
    }

    async fn commit(&self, manifest: &Manifest) -> Result<()> {
        let proposed = self.partition.tier().propose(manifest).await;
        proposed.map_err(|error| {
            RemoteError::Failed(format!("the upload cannot be committed: {error}"))
        })
    }
}

fn next_manifest(state: &TierState, inputs: &ArchiveInputs) -> Manifest {
    let known = (
        state.manifest.metadata_generation,
        state.manifest.metadata_index,
    );
    let (metadata_generation, metadata_index) = match state.is_enabled(inputs) {
        true => known.max(inputs.metadata),
        false => known,
    };
    Manifest {
        generation: state.generation,
        revision: state.manifest.revision + 1,
        metadata_generation,
        metadata_index,
        ..state.manifest
    }
}
