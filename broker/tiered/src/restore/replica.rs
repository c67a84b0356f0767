//! Writes the first replica of a restored partition. A tiered topic's objects are copied, and any other's are downloaded.

use super::import::LogImport;
use super::offsets::OffsetClamp;
use super::transfer::{Attempts, Transfer};
use crate::context::{TaskState, TieredContext};
use crate::error::{RemoteError, Result};
use crate::format::Catalog;
use crate::losses;
use crate::remote_partition::{RemotePartition, log_key};
use logd_cluster::{LossCause, RemoteCommand, TopicId};
use logd_proto::Uuid;
use logd_replication::partition::{Manifest, RestoredLog};
use logd_service::now_ms;
use logd_storage::LogKey;

/// Can be repeated after a failure or a crash at any point.
pub async fn restore_partition(
    context: &TieredContext,
    key: LogKey,
    task: &TaskState,
    attempts: &mut Attempts,
) -> Result<()> {
    let turn = context.restores.acquire().await;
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
    let log = attempts
        .disk
        .blocking(move || disk.open_log(key, options).map_err(RemoteError::failed))
        .await?;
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
        let transfer = Transfer::new(
            context,
            task,
            source,
            &catalog,
            restore.skips_damaged,
            attempts,
        )
        .await?;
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
                unfinished: catalog.unfinished,
                ..Catalog::default()
            };
            RestoredLog::remote(transfer.copy(key, catalog, attempts).await?)
        } else {
            let clamp = OffsetClamp::for_topic(&topic.name, &view);
            transfer
                .download(LogImport::new(&log, &manifest, clamp), attempts)
                .await?
        };
        // Before the installation, after which no attempt would find the losses again.
        let lost = &attempts.markers.lost;
        transfer
            .retry(|| losses::record(context, key, LossCause::NotRestored, lost))
            .await?;
        let disk = context.cluster.disk();
        let install = async move {
            restored
                .install(&log, disk)
                .await
                .map_err(RemoteError::failed)
        };
        attempts.disk.run(install).await?;
    } else {
        // An earlier attempt has installed the log, but may not have seen it become durable.
        let disk = context.disk.clone();
        attempts
            .disk
            .blocking(move || disk.checkpoint().map_err(RemoteError::failed))
            .await?;
    }
    drop(turn);
    context
        .propose(RemoteCommand::Copied {
            topic: TopicId(id),
            partition: index,
        })
        .await
}
