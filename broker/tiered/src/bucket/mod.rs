//! What tiered storage needs of an object store. Conditional writes are not among it.

mod deadline;
mod providers;
mod store;
mod url;

pub use store::StoreBucket;
pub use url::{BucketUrl, Provider};

use crate::error::{RemoteError, Result};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// The directory of the controllers' tokens.
pub(crate) const OWNERS: &str = "owner";

/// In the directory of a deleted topic.
pub(crate) const DELETION_MARKERS: &str = "deleted";

const CONCURRENT_LISTINGS_MAX: usize = 16;

/// The text of a blocked probe. Its first byte counts.
const CONFLICT: &[u8] = b"! Two clusters have used this prefix.\n";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedObject {
    pub path: String,
    pub bytes: u64,
    /// By the store's clock.
    pub modified_ms: i64,
}

/// Paths have no leading or trailing slash. Every call has a deadline. A write that fails may still happen later.
#[async_trait]
pub trait Bucket: std::fmt::Debug + Send + Sync {
    /// Atomic, and durable on return.
    async fn put(&self, path: &str, parts: Vec<Bytes>) -> Result<()>;

    /// A range that is not empty. [`RemoteError::Damaged`] if the object ends before it does.
    async fn get(&self, path: &str, range: Range<u64>) -> Result<Bytes>;

    /// All objects below a directory, at any depth and in any order.
    async fn list(&self, directory: &str) -> Result<Vec<ListedObject>>;

    /// Whether any object is below a directory.
    async fn has_objects(&self, directory: &str) -> Result<bool> {
        Ok(!self.list(directory).await?.is_empty())
    }

    /// The names of a directory's subdirectories. Some stores keep listing those that have become empty.
    async fn subdirectories(&self, directory: &str) -> Result<Vec<String>>;

    async fn copy(&self, from: &str, to: &str) -> Result<()>;

    /// A missing object is no error.
    async fn delete(&self, paths: Vec<String>) -> Result<()>;
}

/// A prefix in a bucket.
#[derive(Debug, Clone)]
pub struct Directory {
    pub bucket: Arc<dyn Bucket>,
    pub path: String,
}

impl Directory {
    pub fn path_of(&self, name: impl std::fmt::Display) -> String {
        match self.path.is_empty() {
            true => name.to_string(),
            false => format!("{}/{name}", self.path),
        }
    }

    #[must_use]
    pub fn join(&self, name: impl std::fmt::Display) -> Self {
        Self {
            bucket: self.bucket.clone(),
            path: self.path_of(name),
        }
    }

    pub(crate) async fn list(&self) -> Result<Vec<ListedObject>> {
        self.bucket.list(&self.path).await
    }

    /// Those of these subdirectories that have objects.
    pub(crate) async fn with_objects(&self, names: Vec<String>) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for names in names.chunks(CONCURRENT_LISTINGS_MAX) {
            let paths: Vec<_> = names.iter().map(|name| self.path_of(name)).collect();
            let checks: Vec<_> = paths
                .iter()
                .map(|path| self.bucket.has_objects(path))
                .collect();
            let results = futures_util::future::try_join_all(checks).await?;
            found.extend(
                names
                    .iter()
                    .zip(results)
                    .filter(|(_, has_objects)| *has_objects)
                    .map(|(name, _)| name.clone()),
            );
        }
        Ok(found)
    }

    pub(crate) fn probe_path(&self, probe: u64) -> String {
        self.path_of(format_args!("probe/{probe:016x}"))
    }

    pub async fn write_probe(&self, probe: u64) -> Result<()> {
        let text = Bytes::from_static(b"logd uploads only while this object exists.\n");
        self.bucket.put(&self.probe_path(probe), vec![text]).await
    }

    /// Makes [`Self::check_probe`] fail in every cluster that uses this directory.
    pub(crate) async fn block_probe(&self, probe: u64) -> Result<()> {
        self.bucket
            .put(&self.probe_path(probe), vec![Bytes::from_static(CONFLICT)])
            .await
    }

    /// Fails unless this is the cluster's directory, and not an unmounted or emptied one of the same name.
    pub(crate) async fn is_probe_blocked(&self, probe: u64) -> Result<bool> {
        match self.bucket.get(&self.probe_path(probe), 0..1).await {
            Err(error) if error.is_data_loss() => Err(RemoteError::Failed(format!(
                "{error}: the bucket is gone, or remote.url does not lead to the same place on all brokers"
            ))),
            first => Ok(CONFLICT.starts_with(&first?)),
        }
    }

    /// Precedes every upload and every deletion, local or remote.
    pub(crate) async fn check_probe(&self, probe: u64) -> Result<()> {
        match self.is_probe_blocked(probe).await? {
            false => Ok(()),
            true => Err(RemoteError::Failed(format!(
                "another cluster with the same ID has used this prefix, so uploads and deletions have stopped. Stop the \
                 one that runs on copied data directories, then delete the objects in {}",
                self.path_of(OWNERS)
            ))),
        }
    }
}
