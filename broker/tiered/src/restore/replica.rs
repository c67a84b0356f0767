//! Writes the first replica of a restored partition. A tiered topic's objects are copied, and any other's are downloaded.

use super::import::LogImport;
use super::offsets::OffsetClamp;
use crate::context::{TaskState, TieredContext};
use crate::error::{RemoteError, Result};
use crate::format::{Catalog, Entry};
use crate::remote_partition::{DATA, RemotePartition, log_key};
use futures_util::{StreamExt, TryStreamExt, stream};
use logd_proto::Uuid;
use logd_replication::cluster::{RemoteCommand, TopicId};
use logd_replication::partition::{Manifest, ObjectId, RestoredLog};
use logd_replication::raft::off_the_loop;
use logd_service::now_ms;
use logd_storage::LogKey;
use std::collections::HashSet;
use std::sync::Arc;

const CONCURRENT_SERVER_COPIES: usize = 8;

/// Can be repeated after a failure or a crash at any point.
pub async fn restore_partition(
    context: &TieredContext,
    key: LogKey,
    task: &TaskState,
) -> Result<()> {
    let turn = context.bulk_reads.acquire().await;
    let (view, id, index) = (
        context.cluster.view(),
        Uuid::from_bytes(key.topic),
        key.partition as i32,
    );
    let restore = view
        .remote
        .restores
        .get(&TopicId(id))
        .filter(|restore| restore.copying.contains(&index));
    let Some((topic, restore)) = view.topic_by_id(&id).zip(restore) else {
        return Ok(());
    };
    let (disk, options) = (
        context.disk.clone(),
        topic
            .config
            .over(&context.settings.snapshot().topics)
            .log_options(),
    );
    let log = blocking(move || disk.open_log(key, options).map_err(RemoteError::failed)).await?;
    if log.bounds().last.is_none() {
        task.progress.lock().copied_bytes = 0;
        let cluster = context
            .open(&restore.source_url.parse().map_err(RemoteError::failed)?)
            .await?;
        let source = RemotePartition::new(&cluster, log_key(restore.source_topic.0, index));
        let manifest = restore
            .manifests
            .get(index as usize)
            .copied()
            .unwrap_or_default();
        let catalog = source.catalog_of(&manifest).await?;
        let objects = source.objects(&catalog, 0, usize::MAX).await?;
        let transfer = Transfer {
            context,
            task,
            source,
            objects,
        };
        let restored = if topic.config.remote().is_tiered && manifest.catalog.is_some() {
            let first = Manifest {
                generation: topic.generation(index),
                metadata_generation: view.generation,
                metadata_index: view.applied,
                uploaded_ms: now_ms(),
                revision: 1,
                ..manifest
            };
            let catalog = Catalog {
                manifest: first,
                epochs: catalog.epochs,
                ..Catalog::default()
            };
            RestoredLog::remote(transfer.copy(key, catalog).await?)
        } else {
            let clamp = OffsetClamp::for_topic(&topic.name, &view);
            transfer
                .download(LogImport::new(&log, &manifest, clamp))
                .await?
        };
        restored
            .install(&log, context.cluster.disk())
            .await
            .map_err(RemoteError::failed)?;
    } else {
        // An earlier attempt has installed the log, but may not have seen it become durable.
        let disk = context.disk.clone();
        blocking(move || disk.checkpoint().map_err(RemoteError::failed)).await?;
    }
    drop(turn);
    context
        .propose(RemoteCommand::Copied {
            topic: TopicId(id),
            partition: index,
        })
        .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    off_the_loop(work).await.map_err(RemoteError::failed)?
}

struct Transfer<'a> {
    context: &'a TieredContext,
    task: &'a TaskState,
    source: RemotePartition,
    objects: Vec<Entry>,
}

impl Transfer<'_> {
    /// Copies the objects into this cluster's directory, and writes their catalog there.
    async fn copy(&self, key: LogKey, mut catalog: Catalog) -> Result<Manifest> {
        self.context
            .directory
            .check_probe(self.context.probe()?)
            .await?;
        let target = &RemotePartition::new(&self.context.directory, key);
        let is_same_bucket = Arc::ptr_eq(&self.source.0.bucket, &target.0.bucket);
        let listed = target.list(DATA).await?.into_iter();
        let present = &listed
            .map(|(id, object)| (id, object.bytes))
            .collect::<HashSet<_>>();
        let copies = stream::iter(self.objects.clone()).map(|object| async move {
            // The nonce stays: checksums cover it, and a later attempt finds the copy by it.
            let copy = Entry {
                object: ObjectId {
                    generation: 0,
                    revision: 0,
                    ..object.object
                },
                ..object
            };
            if !present.contains(&(copy.object, copy.end_position())) {
                let (bucket, path) = (&target.0.bucket, target.path(DATA, copy.object));
                self.source.check_index(&object).await?;
                // A directory copies by hard link, which fails across file systems. Azure can respond before it has copied.
                if !is_same_bucket
                    || bucket
                        .copy(&self.source.path(DATA, object.object), &path)
                        .await
                        .is_err()
                    || target.check_index(&copy).await.is_err()
                {
                    let _slot = self.context.limits.objects.acquire().await;
                    bucket
                        .put(&path, vec![self.source.read_object(&object).await?.bytes])
                        .await?;
                }
            }
            self.task.progress.lock().copied_bytes += object.records.bytes;
            Ok::<_, RemoteError>(copy)
        });
        catalog.objects = copies
            .buffered(CONCURRENT_SERVER_COPIES)
            .try_collect()
            .await?;
        let offsets = catalog.manifest.remote.start..catalog.manifest.remote.end;
        target.write_catalog(catalog, offsets).await
    }

    async fn download(&self, mut import: LogImport) -> Result<RestoredLog> {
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
            let blocks = self.source.read_object(object).await?.blocks;
            import = blocking(move || import.add(blocks).map(|()| import)).await?;
            left -= object.records.bytes;
            self.task.progress.lock().copied_bytes += object.records.bytes;
        }
        blocking(move || import.finish()).await
    }
}
