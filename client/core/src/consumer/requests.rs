//! Tracks a consumer's requests in flight: fetches, offset lookups, epoch validations and metadata
//! refreshes.
//!
//! Each request runs in a task, so it continues when a poll is cancelled, and even short polls make
//! progress. The tasks end with the consumer. At most one request per key is in flight.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::task::{Id, JoinSet};

use super::fetch::FetchResult;
use super::seek::OffsetLookupResult;
use super::validation::EpochEnd;
use crate::cluster::TopicInfo;
use crate::error::MetadataError;

/// Identifies a request by its kind, and by its broker or topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum RequestKey {
    Fetch(i32),
    ListOffsets(i32),
    Validate(i32),
    Refresh(Arc<str>),
    RefreshLeaders,
}

#[derive(Debug)]
pub(super) enum Completion {
    Fetched(FetchResult),
    OffsetsListed(Vec<OffsetLookupResult>),
    Validated(Vec<EpochEnd>),
    Refreshed(Arc<str>, Result<Arc<TopicInfo>, MetadataError>),
    LeadersRefreshed,
}

#[derive(Debug, Default)]
pub(super) struct InFlightRequests {
    tasks: JoinSet<Completion>,
    in_flight: HashMap<RequestKey, Id>,
}

impl InFlightRequests {
    pub fn contains(&self, key: &RequestKey) -> bool {
        self.in_flight.contains_key(key)
    }

    pub fn spawn(
        &mut self,
        key: RequestKey,
        task: impl Future<Output = Completion> + Send + 'static,
    ) {
        let id = self.tasks.spawn(task).id();
        self.in_flight.insert(key, id);
    }

    /// Waits for the next request to complete, and returns `None` if its task panicked. Waits
    /// forever if none is in flight.
    ///
    /// # Cancel safety
    /// Cancel safe: a completed request is kept for the next call.
    pub async fn next(&mut self) -> Option<Completion> {
        let (id, completion) = match self.tasks.join_next_with_id().await {
            Some(Ok((id, completion))) => (id, Some(completion)),
            // The task has panicked. Its request must not stay in flight forever.
            Some(Err(error)) => (error.id(), None),
            None => std::future::pending().await,
        };
        self.in_flight.retain(|_, task| *task != id);
        completion
    }
}
