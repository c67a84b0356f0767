//! What a consumer has asked brokers for: records, where partitions begin or end, and who leads them.
//!
//! Promise: a question goes on when the caller stops waiting, so that short waits get an answer, too; it ends with the
//! consumer. One of a kind is under way at a time.
//!
//! Not here: what to ask, and what the answers mean ([`super::Consumer`]).

use std::collections::HashMap;
use std::sync::Arc;

use tokio::task::{Id, JoinSet};

use super::fetch::Fetched;
use super::seek::Found;
use super::validation::EpochEnd;
use crate::cluster::TopicInfo;
use crate::error::MetadataError;

/// What is asked, and of which leader or about which topic.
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

    /// The next that is done; none if it panicked. Waits for ever if nothing is under way.
    ///
    /// # Cancel safety
    /// Safe: what is done is kept for the next call.
    pub async fn next(&mut self) -> Option<Done> {
        let (id, done) = match self.tasks.join_next_with_id().await {
            Some(Ok((id, done))) => (id, Some(done)),
            // That is a bug; what was asked must not count as under way for ever.
            Some(Err(error)) => (error.id(), None),
            None => std::future::pending().await,
        };
        self.under_way.retain(|_, task| *task != id);
        done
    }
}
