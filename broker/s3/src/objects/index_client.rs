//! Sends requests to the index, on whichever broker leads the bucket's partition.

use super::index_shard::IndexMessage;
use super::topics::INDEX_TOPIC;
use crate::index::messages::{Operation, ReferenceQuery, Request, Response};
use crate::index::{GarbageSet, Position};
use crate::store::{StoreError, StoreResult};
use logd_coordinator::{CoordinatorError, Service};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Covers a failover, and is far shorter than the index keeps its receipts.
const TIMEOUT: Duration = Duration::from_secs(20);

const RETRY_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub struct IndexClient(pub Arc<Service<IndexMessage>>);

impl IndexClient {
    pub async fn call(&self, request: Request) -> StoreResult<Response> {
        Ok(self.call_noting_doubt(request).await?.0)
    }

    /// Also returns whether an earlier attempt may have taken effect.
    pub async fn call_noting_doubt(&self, request: Request) -> StoreResult<(Response, bool)> {
        let call = self.0.host().unless_isolated(self.retry(request));
        call.await.map_err(|why| unavailable(&why.to_string()))?
    }

    async fn retry(&self, request: Request) -> StoreResult<(Response, bool)> {
        let (deadline, mut is_in_doubt) = (Instant::now() + TIMEOUT, false);
        loop {
            let why = match self.0.call(&request.bucket, &request, deadline).await {
                Ok(response) if response.retry => {
                    "the write was refused; check min.insync.replicas and free disk space".into()
                }
                Ok(response) => return Ok((response.into_result()?, is_in_doubt)),
                Err(error @ CoordinatorError::OutcomeUnknown) => {
                    is_in_doubt = true;
                    error.to_string()
                }
                Err(CoordinatorError::NotCoordinator) => {
                    return Err(unavailable(
                        "the partition has no leader, or its leader was built without the object store",
                    ));
                }
                Err(error) => return Err(unavailable(&error.to_string())),
            };
            if Instant::now() + RETRY_BACKOFF >= deadline {
                return Err(unavailable(&why));
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// One request for each partition. The runtime routes by key, so each gets a bucket name that
    /// hashes to its partition.
    pub fn to_every_partition(&self, operation: &Operation) -> StoreResult<Vec<Request>> {
        let missing = || unavailable("the topic does not exist");
        let request = |partition| {
            let mut names = (0..u16::MAX).map(|number| number.to_string());
            Some(Request {
                bucket: names.find(|name| self.0.partition_of(name) == Some(partition))?,
                operation: Some(operation.clone()),
                ..Request::default()
            })
        };
        let partitions = 0..self.0.topic().ok_or_else(missing)?.partitions;
        let requests: Option<Vec<_>> = partitions.map(request).collect();
        requests.ok_or_else(missing)
    }

    /// The garbage of a data partition whose committed chunks end at `end`.
    pub async fn garbage(&self, partition: i32, end: Position) -> StoreResult<GarbageSet> {
        let query = |from| {
            Operation::References(ReferenceQuery {
                partition,
                end,
                from,
            })
        };
        let mut garbage = GarbageSet::default();
        for mut request in self.to_every_partition(&query(Position::default()))? {
            loop {
                let page = self.call(request.clone()).await?.references;
                let page = page.ok_or_else(|| unavailable("a response lacks its references"))?;
                garbage.add(&page);
                let Some(next) = page.next else { break };
                request.operation = Some(query(next));
            }
        }
        Ok(garbage)
    }
}

fn unavailable(why: &str) -> StoreError {
    StoreError::Unavailable(format!("{INDEX_TOPIC}: {why}"))
}
