//! Allocates producer IDs from blocks that this broker reserves in the metadata.

use super::metadata_client::MetadataClient;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// How long an allocation may take, which is less than any client waits for it.
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot allocate a producer id: {0}")]
pub struct ProducerIdError(String);

/// Hands out IDs that are unique in the cluster.
pub struct ProducerIdAllocator {
    pub(super) metadata: Arc<MetadataClient>,
    /// The unused IDs of this broker's block.
    pub(super) block: Mutex<std::ops::Range<i64>>,
    /// Held by the one caller that reserves the next block.
    pub(super) refill: Arc<tokio::sync::Mutex<()>>,
}

impl ProducerIdAllocator {
    /// An ID that no other producer has. Concurrent callers wait for the same block, each with its own timeout.
    ///
    /// # Errors
    /// If the metadata group does not answer.
    pub fn next_producer_id(self: &Arc<Self>) -> BoxFuture<'_, Result<i64, ProducerIdError>> {
        Box::pin(async move {
            let id = tokio::time::timeout(ALLOCATION_TIMEOUT, self.take_producer_id()).await;
            id.unwrap_or_else(|_| Err(ProducerIdError("there is no active controller".into())))
        })
    }

    async fn take_producer_id(self: &Arc<Self>) -> Result<i64, ProducerIdError> {
        loop {
            let view = self.metadata.view();
            let first = crate::metadata::producer_ids::first_tracked_id(&view)
                .unwrap_or(view.mirrors.first_producer_id);
            if let Some(id) = self.block.lock().find(|id| *id >= first) {
                return Ok(id);
            }
            let guard = self.refill.clone().lock_owned().await;
            if !self.block.lock().is_empty() {
                continue;
            }
            // Spawned, so that a block that arrives after this caller's timeout still serves the next callers.
            let allocator = self.clone();
            let refilled = tokio::spawn(async move {
                let _guard = guard;
                allocator.refill_producer_ids().await
            });
            refilled
                .await
                .map_err(|e| ProducerIdError(e.to_string()))??;
        }
    }

    async fn refill_producer_ids(&self) -> Result<(), ProducerIdError> {
        let block = self.metadata.allocate_producer_ids().await;
        *self.block.lock() = block.map_err(|e| ProducerIdError(e.to_string()))?;
        Ok(())
    }
}
