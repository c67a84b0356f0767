//! What the tasks of one broker share.

use crate::archiver::UploadLimits;
use crate::bucket::{BucketUrl, Directory, StoreBucket};
use crate::error::{RemoteError, Result};
use crate::reader::RemoteReader;
use futures_util::future::BoxFuture;
use logd_base::config::live::DynamicConfig;
use logd_base::config::replication::{OFFSETS_TOPIC, SCHEMAS_TOPIC, SHARE_STATE_TOPIC};
use logd_base::config::topic::TopicConfig;
use logd_cluster::{Cluster, Command, CommandError, RemoteCommand, Topic};
use logd_proto::rpc::backup::{MetadataStatus, UploadMode};
use logd_replication::partition::PartitionRegistry;
use logd_replication::raft::Throttle;
use logd_storage::{Disk, LogKey};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};

/// The internal topics that are backed up.
pub const BACKED_UP_INTERNAL_TOPICS: [&str; 3] = [OFFSETS_TOPIC, SCHEMAS_TOPIC, SHARE_STATE_TOPIC];

pub const PEER_TIMEOUT: Duration = Duration::from_secs(4);

/// Whether this cluster's own S3 service has an object, by bucket and key.
pub type LocalObjectLookup =
    Arc<dyn Fn(String, String) -> BoxFuture<'static, Result<bool, String>> + Send + Sync>;

/// `config` includes the brokers' defaults.
pub fn upload_mode(topic: &Topic, config: &TopicConfig) -> UploadMode {
    let policy = config.remote();
    match (topic.internal, policy.is_tiered) {
        (true, _) if BACKED_UP_INTERNAL_TOPICS.contains(&topic.name.as_str()) => UploadMode::Backup,
        (false, true) if !policy.is_copy_disabled => UploadMode::Tiered,
        (false, false) if policy.is_backed_up => UploadMode::Backup,
        _ => UploadMode::Stopped,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskId {
    /// With the leader epoch.
    Archive(LogKey, i32),
    Restore(LogKey),
    BackUpMetadata,
    PurgeTopics,
}

/// What a task reports, and what an operator asks of it.
#[derive(Debug, Clone, Default)]
pub struct TaskProgress {
    pub error: Option<RemoteError>,
    /// The offset or metadata index up to which an operator waits for the upload.
    pub requested: Option<i64>,
    /// An offset that is not uploaded yet, and when it was first seen.
    pub waiting_since: Option<(i64, i64)>,
    /// First offsets of objects that a verification has found damaged.
    pub damaged: Vec<i64>,
    pub copied_bytes: u64,
    pub metadata: MetadataStatus,
    pub unknown_prefixes: Vec<String>,
}

#[derive(Debug, Default)]
pub struct TaskState {
    pub progress: Mutex<TaskProgress>,
    pub wake: Notify,
}

pub struct TieredContext {
    pub url: BucketUrl,
    /// `remote.url`, then the cluster's ID.
    pub directory: Directory,
    pub reader: Arc<RemoteReader>,
    pub fetch_throttle: Throttle,
    pub limits: UploadLimits,
    /// Each restore and each verification holds a whole object in memory. A restore keeps its permit while it waits for an
    /// object, so verifications have their own.
    pub restores: Semaphore,
    pub verifications: Semaphore,
    pub cluster: Arc<Cluster>,
    pub registry: Arc<PartitionRegistry>,
    pub disk: Disk,
    pub settings: DynamicConfig,
    /// Only the supervisor adds and removes them.
    pub tasks: Mutex<BTreeMap<TaskId, Arc<TaskState>>>,
}

impl TieredContext {
    pub fn cluster_url(&self) -> String {
        format!("{}/{}", self.url, self.cluster.cluster_id())
    }

    /// The pinned probe, if this broker may write to the bucket.
    pub fn probe(&self) -> Result<u64> {
        let view = self.cluster.view();
        match &view.remote.bucket {
            Some(pinned) if pinned.url == self.url.to_string() => Ok(pinned.probe),
            Some(pinned) => Err(RemoteError::Failed(format!(
                "remote.url is {}, but the cluster's records are in {}",
                self.url, pinned.url
            ))),
            None => Err(RemoteError::failed(
                "not every broker has confirmed its access to the bucket yet",
            )),
        }
    }

    /// Opens another URL with this broker's endpoint and credentials.
    pub async fn open(&self, url: &BucketUrl) -> Result<Directory> {
        let bucket = match (url.provider, &url.bucket) == (self.url.provider, &self.url.bucket) {
            true => self.directory.bucket.clone(),
            false => {
                // The source is only read, and may be of another provider.
                let mut config = self.settings.snapshot().config.remote.clone();
                (config.encryption, config.kms_key_id) = (None, None);
                config.virtual_hosted &= url.provider == self.url.provider;
                Arc::new(StoreBucket::open(url, &config).await?)
            }
        };
        Ok(Directory {
            bucket,
            path: url.prefix.clone(),
        })
    }

    pub async fn propose(&self, command: RemoteCommand) -> Result<()> {
        match self
            .cluster
            .metadata
            .propose(Command::Remote(command))
            .await
        {
            Err(CommandError::Refused(why)) => Err(RemoteError::failed(why)),
            Ok(()) => Ok(()),
            Err(error) => Err(RemoteError::Failed(format!("the controller: {error}"))),
        }
    }
}
