//! Tracks a consumer's requests in flight: fetches, offset lookups, epoch validations and metadata
//! refreshes.
//!
//! Each request runs in a task, so it continues when a poll is cancelled, and even short polls make
//! progress. The tasks end with the consumer. At most one request per key is in flight.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::task::{Id, JoinSet};

use super::fetch::Fetched;
use super::seek::Found;
use super::validation::EpochEnd;
use crate::cluster::TopicInfo;
use crate::error::MetadataError;

/// Identifies a request by its kind, and by its broker or topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Errand {
    Fetch(i32),
    LookUp(i32),
    Validate(i32),
    Refresh(Arc<str>),
    Renew,
}

#[derive(Debug)]
pub(super) enum Done {
    Fetched(Fetched),
    LookedUp(Vec<Found>),
    Validated(Vec<EpochEnd>),
    Refreshed(Arc<str>, Result<Arc<TopicInfo>, MetadataError>),
    Renewed,
}

#[derive(Debug, Default)]
pub(super) struct Errands {
    tasks: JoinSet<Done>,
    under_way: HashMap<Errand, Id>,
}

impl Errands {
    pub fn has(&self, errand: &Errand) -> bool {
        self.under_way.contains_key(errand)
    }

    pub fn begin(&mut self, errand: Errand, task: impl Future<Output = Done> + Send + 'static) {
        let id = self.tasks.spawn(task).id();
        self.under_way.insert(errand, id);
    }

    /// Waits for the next request to complete, and returns `None` if its task panicked. Waits
    /// forever if none is in flight.
    ///
    /// # Cancel safety
    /// Cancel safe: a completed request is kept for the next call.
    pub async fn next(&mut self) -> Option<Done> {
        let (id, done) = match self.tasks.join_next_with_id().await {
            Some(Ok((id, done))) => (id, Some(done)),
            // The task has panicked. Its request must not stay in flight forever.
            Some(Err(error)) => (error.id(), None),
            None => std::future::pending().await,
        };
        self.under_way.retain(|_, task| *task != id);
        done
    }
}
