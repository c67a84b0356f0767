//! The controller's work on the bucket: it pins the URL, backs up the metadata and removes deleted topics.

use crate::bucket::{DELETION_MARKERS, OWNERS, Provider};
use crate::context::{LocalObjectLookup, PEER_TIMEOUT, TaskState, TieredContext};
use crate::defaults::RecordDefaults;
use crate::error::{RemoteError, Result};
use crate::metadata_backup;
use crate::ownership::Ownership;
use bytes::Bytes;
use logd_base::config::replication::SCHEMAS_TOPIC;
use logd_cluster::{PinnedBucket, QueryError, RemoteCommand, TopicId, finished_restores};
use logd_proto::rpc::backup::CheckBucketRequest;
use logd_service::now_ms;
use std::collections::{BTreeMap, BTreeSet};
use tracing::info;

const METADATA_INTERVAL_MS_MAX: i64 = 60_000;

/// Far below the default delete delay. These are the only requests of an idle cluster.
const OWNERSHIP_INTERVAL_MS: i64 = 600_000;

/// A deleted topic without objects is forgotten after this long. Its last upload has ended by then.
const EMPTY_TOPIC_DELAY_MS: i64 = 600_000;

pub struct MetadataUploader {
    local_objects: Option<LocalObjectLookup>,
    /// For a cluster that has none yet.
    new_probe: u64,
    needs_pruning: bool,
    /// Whether the last upload has the schema registry's topic, without which a restore brings no schemas.
    has_schemas: bool,
    ownership: Ownership,
    /// `None` after a failure.
    ownership_checked_ms: Option<i64>,
}

impl MetadataUploader {
    pub fn new(local_objects: Option<LocalObjectLookup>) -> Self {
        Self {
            local_objects,
            new_probe: rand::random(),
            needs_pruning: false,
            has_schemas: false,
            ownership: Ownership::default(),
            ownership_checked_ms: None,
        }
    }

    pub async fn round(&mut self, context: &TieredContext, task: &TaskState) -> Result<()> {
        if !finished_restores(&context.cluster.view()).is_empty() {
            context.propose(RemoteCommand::EndRestores).await?;
        }
        if context.probe().is_err() {
            self.pin(context).await?;
        }
        let (is_requested, now) = (task.progress.lock().requested.take().is_some(), now_ms());
        let checked_ms = self
            .ownership_checked_ms
            .take()
            .filter(|at| !is_requested && (now - at).abs() < OWNERSHIP_INTERVAL_MS);
        if checked_ms.is_none() {
            self.ownership.check(context).await?;
        }
        self.ownership_checked_ms = checked_ms.or(Some(now));
        let (view, settings) = (context.cluster.view(), context.settings.snapshot());
        let (config, known) = (&settings.config.remote, task.progress.lock().clone());
        let is_time = (now - known.metadata.uploaded_ms).abs()
            >= config.upload_interval_ms.min(METADATA_INTERVAL_MS_MAX);

        let has_schemas = view
            .topic(SCHEMAS_TOPIC)
            .is_some_and(|topic| topic.internal);
        let is_due = is_time || is_requested || has_schemas != self.has_schemas;
        if view.applied > known.metadata.uploaded_index && is_due {
            context.directory.check_probe(context.probe()?).await?;
            let defaults = RecordDefaults::of_cluster(context, &view).await;
            metadata_backup::write(&context.directory, &view, defaults).await?;
            let status = &mut task.progress.lock().metadata;
            (status.uploaded_index, status.uploaded_ms) = (view.applied, now);
            (self.needs_pruning, self.has_schemas) = (true, has_schemas);
        }
        if self.needs_pruning {
            let unknown = unknown_prefixes(context).await?;
            let has_forgotten_topics = !unknown.is_empty();
            task.progress.lock().unknown_prefixes = unknown;
            let pruned = metadata_backup::prune(
                &context.directory,
                now - config.delete_delay_ms,
                has_forgotten_topics,
            );
            pruned.await.map_err(RemoteError::in_deletion)?;
            self.needs_pruning = false;
        }
        Ok(())
    }

    /// Records the URL once every live broker has read the probe there. Another URL replaces it only if the operator has
    /// copied the objects, and the probe with them.
    async fn pin(&self, context: &TieredContext) -> Result<()> {
        let pinned = context.cluster.view().remote.bucket.clone();
        let probe = pinned
            .as_ref()
            .map_or(self.new_probe, |pinned| pinned.probe);
        if pinned.is_none() {
            context.directory.write_probe(probe).await?;
        }
        context.directory.check_probe(probe).await?;
        if let Some(lookup) = self
            .local_objects
            .as_ref()
            .filter(|_| context.url.provider == Provider::S3)
        {
            let is_local = lookup(
                context.url.bucket.clone(),
                context.directory.probe_path(probe),
            );
            if is_local.await.map_err(RemoteError::Failed)? {
                return Err(RemoteError::failed(
                    "remote.endpoint is this cluster's own S3 endpoint, which shares its disks; use another store",
                ));
            }
        }
        let url = context.url.to_string();
        let request = CheckBucketRequest {
            url: url.clone(),
            probe,
        };
        let responses = context.cluster.query_others(request, PEER_TIMEOUT);
        for (node, response) in responses.await {
            match response {
                Ok(_) | Err(QueryError::Dead) => {}
                Err(error) => return Err(RemoteError::failed(error.of_broker(node))),
            }
        }
        context
            .propose(RemoteCommand::PinBucket(PinnedBucket { url, probe }))
            .await?;
        info!(
            url = context.cluster_url(),
            "all brokers can use the bucket"
        );
        Ok(())
    }
}

/// A forced recovery of the metadata can forget topics.
async fn unknown_prefixes(context: &TieredContext) -> Result<Vec<String>> {
    let before = context.cluster.view();
    let mut names = context
        .directory
        .bucket
        .subdirectories(&context.directory.path)
        .await?;
    let mut known = BTreeSet::from([
        metadata_backup::DIRECTORY.to_owned(),
        OWNERS.to_owned(),
        "probe".to_owned(),
    ]);
    for view in [before, context.cluster.view()] {
        known.extend(view.topics.keys().map(|id| TopicId(*id).to_string()));
        known.extend(view.remote.deleted.iter().map(|topic| topic.id.to_string()));
    }
    names.retain(|name| !known.contains(name));
    context.directory.with_objects(names).await
}

/// Empties the directories of deleted topics after the delete delay.
#[derive(Default)]
pub struct TopicPurger {
    deletions: BTreeMap<TopicId, Deletion>,
}

#[derive(Clone, Copy)]
struct Deletion {
    at_ms: i64,
    has_objects: bool,
}

impl TopicPurger {
    pub async fn round(&mut self, context: &TieredContext) -> Result<()> {
        let delay_ms = context.settings.snapshot().config.remote.delete_delay_ms;
        for topic in &context.cluster.view().remote.deleted {
            let deletion = match self.deletions.get(&topic.id) {
                Some(known) => *known,
                None => mark_deleted(context, topic.id).await?,
            };
            self.deletions.insert(topic.id, deletion);
            let delay_ms = if deletion.has_objects {
                delay_ms
            } else {
                delay_ms.min(EMPTY_TOPIC_DELAY_MS)
            };
            let is_source = context.cluster.view().remote.is_source(topic.id.0);
            if now_ms() - deletion.at_ms < delay_ms || is_source {
                continue;
            }
            context.directory.check_probe(context.probe()?).await?;
            let (bucket, directory) = (&context.directory.bucket, context.directory.join(topic.id));
            let mut names = bucket.subdirectories(&directory.path).await?;
            // The marker comes after the partitions' numbers.
            names.sort();
            for name in names {
                let objects = directory.join(name).list().await?;
                bucket
                    .delete(objects.into_iter().map(|object| object.path).collect())
                    .await?;
            }
            context
                .propose(RemoteCommand::Purged(vec![topic.id]))
                .await?;
            self.deletions.remove(&topic.id);
        }
        Ok(())
    }
}

/// The time of a marker object tells later controllers when the delay began.
async fn mark_deleted(context: &TieredContext, topic: TopicId) -> Result<Deletion> {
    context.directory.check_probe(context.probe()?).await?;
    let directory = context.directory.join(topic);
    let mut deletion = Deletion {
        at_ms: now_ms(),
        has_objects: !directory
            .bucket
            .subdirectories(&directory.path)
            .await?
            .is_empty(),
    };
    if deletion.has_objects {
        let markers = directory.join(DELETION_MARKERS);
        match markers.list().await?.first() {
            Some(marker) => deletion.at_ms = marker.modified_ms,
            None => {
                markers
                    .bucket
                    .put(&markers.path_of("marker"), vec![Bytes::from_static(b"\n")])
                    .await?
            }
        }
    }
    Ok(deletion)
}
