//! Brings one partition's objects from the source into this cluster's bucket, or onto the disk.

use super::disk::DiskWork;
use super::import::LogImport;
use super::markers::MarkerRepair;
use crate::context::{TaskState, TieredContext};
use crate::error::{RemoteError, Result};
use crate::format::{Catalog, Entry, ObjectBuilder};
use crate::remote_partition::{DATA, DataObject, RemotePartition};
use futures_util::{StreamExt, stream};
use logd_base::backoff::Backoff;
use logd_replication::partition::{Manifest, ObjectId, RestoredLog};
use logd_storage::LogKey;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CONCURRENT_SERVER_COPIES: usize = 8;

/// Each holds its object in memory.
const CONCURRENT_VERIFIED_COPIES: usize = 2;

/// A transfer that fails for this long gives its turn to other partitions, and later starts over.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Precedes every version that the restored partition writes.
const RESTORED_VERSION: (u32, u64) = (0, 0);

/// What the attempts to restore one partition pass on to each other.
#[derive(Default)]
pub struct Attempts {
    pub(super) disk: DiskWork,
    pub(super) markers: MarkerRepair,
    /// The object at which the last attempt failed. Nothing else is downloaded until it can be read.
    failed_at: Option<Entry>,
}

pub struct Transfer<'a> {
    context: &'a TieredContext,
    task: &'a TaskState,
    source: RemotePartition,
    manifest: Manifest,
    objects: Vec<Entry>,
    skips_damaged: bool,
}

fn with_remedy(error: RemoteError) -> RemoteError {
    match error.is_data_loss() {
        true => RemoteError::Failed(format!(
            "{error}; put it back, or restore the rest with `logctl backup skip-damaged --accept-data-loss`"
        )),
        false => error,
    }
}

impl<'a> Transfer<'a> {
    pub async fn new(
        context: &'a TieredContext,
        task: &'a TaskState,
        source: RemotePartition,
        catalog: &Catalog,
        skips_damaged: bool,
        attempts: &mut Attempts,
    ) -> Result<Self> {
        let (mut objects, lost_pages) = source.reachable_objects(catalog).await?;
        for page in lost_pages {
            match source.read_page(&page).await {
                // The page takes the place of its objects, as one that is missing.
                Err(error) if error.is_data_loss() && skips_damaged => objects.push(page),
                listed => objects.extend(listed.map_err(with_remedy)?),
            }
        }
        objects.sort_by_key(|object| object.records.start);
        let transfer = Self {
            context,
            task,
            source,
            manifest: catalog.manifest,
            objects,
            skips_damaged,
        };
        if let Some(object) = &attempts.failed_at {
            transfer.read(object).await.map_err(with_remedy)?;
        }
        attempts.failed_at = None;
        attempts.markers.restart(catalog.manifest.remote.start);
        Ok(transfer)
    }

    /// Repeats one step while the bucket fails, so that the steps before it are kept. The status shows the error meanwhile.
    pub async fn retry<T, F: Future<Output = Result<T>>>(&self, step: impl Fn() -> F) -> Result<T> {
        let mut result = Box::pin(step()).await;
        let deadline = Instant::now() + STALL_TIMEOUT;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        while let Err(error) = &result
            && !error.is_data_loss()
            && Instant::now() < deadline
        {
            if self
                .task
                .progress
                .lock()
                .error
                .replace(error.clone())
                .is_none()
            {
                tracing::warn!(%error, "a restore cannot use the bucket; retrying");
            }
            sleep(backoff.advance()).await;
            // The directory may have been unmounted.
            result = match self
                .context
                .directory
                .check_probe(self.context.probe()?)
                .await
            {
                Ok(()) => Box::pin(step()).await,
                Err(error) => Err(error),
            };
            if result.is_ok() {
                self.task.progress.lock().error = None;
            }
        }
        result.map_err(with_remedy)
    }

    /// The result has damaged blocks only if they may be skipped.
    async fn read(&self, object: &Entry) -> Result<DataObject> {
        let mut data = self
            .source
            .read_object(object, self.manifest.remote.start)
            .await?;
        if self.skips_damaged && data.check().is_err() {
            // Neither an unmounted directory nor one bad download may cost records.
            self.source.catalog_of(&self.manifest).await?;
            data = self
                .source
                .read_object(object, self.manifest.remote.start)
                .await?;
        }
        match data.check().inspect_err(RemoteError::count) {
            Err(error) if !self.skips_damaged => Err(error),
            _ => Ok(data),
        }
    }

    /// Copies the objects into this cluster's directory, and writes their catalog there.
    pub async fn copy(
        &self,
        key: LogKey,
        mut catalog: Catalog,
        attempts: &mut Attempts,
    ) -> Result<Manifest> {
        self.context
            .directory
            .check_probe(self.context.probe()?)
            .await?;
        let target = &RemotePartition::new(&self.context.directory, key);
        let listed = target.list(DATA).await?.into_iter();
        let present = &listed.map(|(id, _)| id).collect::<HashSet<_>>();
        let verifies = self
            .context
            .settings
            .snapshot()
            .config
            .remote
            .verify_before_delete;
        // Without the catalog's list, only the batches show which markers are missing.
        let unfinished = catalog
            .unfinished
            .replace(Default::default())
            .filter(|_| !verifies && !self.skips_damaged);
        let reads_all = unfinished.is_none();
        attempts.markers.unfinished = unfinished.unwrap_or_default();
        let mut copies = stream::iter(self.objects.clone())
            .map(|object| async move {
                (
                    object,
                    self.retry(|| self.copy_object(object, target, present, reads_all))
                        .await,
                )
            })
            .buffered(if reads_all {
                CONCURRENT_VERIFIED_COPIES
            } else {
                CONCURRENT_SERVER_COPIES
            });
        while let Some((object, copied)) = copies.next().await {
            let (copy, data) = copied.inspect_err(|_| attempts.failed_at = Some(object))?;
            let blocks = attempts.markers.add(
                data.map(|data| data.blocks).unwrap_or_default(),
                object.records.end,
            )?;
            if copy.is_none() && !blocks.is_empty() {
                let (repaired, mut entry) =
                    ObjectBuilder::from_blocks(RESTORED_VERSION, blocks, object.uploaded_ms);
                self.retry(|| target.put(DATA, repaired.clone())).await?;
                entry.records.end = entry.records.end.min(object.records.end);
                catalog.objects.push(entry);
            }
            catalog.objects.extend(copy);
            self.task.progress.lock().copied_bytes += object.records.bytes;
        }
        let mut offsets = self.manifest.remote.start..self.manifest.remote.end;
        if let Some(markers) = attempts.markers.finish(&self.manifest)? {
            let (object, entry) = ObjectBuilder::from_blocks(
                RESTORED_VERSION,
                vec![markers],
                catalog.manifest.uploaded_ms,
            );
            self.retry(|| target.put(DATA, object.clone())).await?;
            catalog.objects.push(entry);
            offsets.end = entry.records.end;
        }
        self.retry(|| target.write_catalog(catalog.clone(), offsets.clone()))
            .await
    }

    /// Returns the copy's entry unless the object is damaged, and with `reads_all` its contents.
    async fn copy_object(
        &self,
        object: Entry,
        target: &RemotePartition,
        present: &HashSet<ObjectId>,
        reads_all: bool,
    ) -> Result<(Option<Entry>, Option<DataObject>)> {
        // The nonce stays: checksums cover it, and a later attempt finds the copy by it.
        let mut copy = object;
        (copy.object.generation, copy.object.revision) = RESTORED_VERSION;
        let (bucket, from, to) = (
            &target.0.bucket,
            self.source.path(DATA, object.object),
            target.path(DATA, copy.object),
        );
        // A directory copies by hard link, which fails across file systems. Azure can respond before it has copied.
        if present.contains(&copy.object)
            || (Arc::ptr_eq(&self.source.0.bucket, bucket) && bucket.copy(&from, &to).await.is_ok())
        {
            let checked = match reads_all {
                true => target
                    .read_object(&copy, self.manifest.remote.start)
                    .await
                    .and_then(|data| data.check().map(|()| Some(data))),
                false => target.check_blocks(&copy, 0..0).await.map(|()| None),
            };
            if let Ok(data) = checked {
                return Ok((Some(copy), data));
            }
        }
        let _slot = self.context.limits.objects.acquire().await;
        let data = self.read(&object).await?;
        let is_intact = data.check().is_ok();
        if is_intact {
            bucket.put(&to, vec![data.bytes.clone()]).await?;
        }
        Ok((is_intact.then_some(copy), reads_all.then_some(data)))
    }

    pub async fn download(
        &self,
        mut import: LogImport,
        attempts: &mut Attempts,
    ) -> Result<RestoredLog> {
        let reserve = self
            .context
            .settings
            .snapshot()
            .config
            .storage
            .reserve_bytes;
        let mut left: u64 = self.objects.iter().map(|object| object.records.bytes).sum();
        for object in &self.objects {
            if self.context.disk.space().free_bytes < left.saturating_add(reserve) {
                let node = self.context.cluster.node_id();
                return Err(RemoteError::Failed(format!(
                    "broker {node} lacks the disk space for {left} more bytes"
                )));
            }
            let data = self
                .retry(|| self.read(object))
                .await
                .inspect_err(|_| attempts.failed_at = Some(*object))?;
            let blocks = attempts.markers.add(data.blocks, object.records.end)?;
            import = attempts
                .disk
                .blocking(move || import.add(blocks).map(|()| import))
                .await?;
            left -= object.records.bytes;
            self.task.progress.lock().copied_bytes += object.records.bytes;
        }
        let markers = Vec::from_iter(attempts.markers.finish(&self.manifest)?);
        attempts
            .disk
            .blocking(move || import.add(markers).and_then(|()| import.finish()))
            .await
    }
}
