//! Sends requests to the coordinator, on whichever broker leads `_schemas`.

use crate::error::{ErrorCode, Result};
use crate::limits::COORDINATOR_TIMEOUT;
use crate::messages::{GetVersion, Operation, Request, Response, Scan, SchemaVersion};
use crate::shard::{SPEC, ShardMessage, log_origin};
use crate::store::{RegistryState, decide};
use futures_util::future::BoxFuture;
use logd_cluster::Cluster;
use logd_coordinator::Service;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const METADATA_RETRY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct CoordinatorClient {
    pub cluster: Arc<Cluster>,
    pub service: Arc<Service<ShardMessage>>,
}

impl CoordinatorClient {
    pub fn call(
        &self,
        subject: Option<&str>,
        operation: Operation,
    ) -> BoxFuture<'_, Result<Response>> {
        let request = Request::new(subject, operation);
        Box::pin(async move {
            if self.service.topic().is_none()
                && let Some(response) = self.without_topic(&request).await?
            {
                return response.into_result();
            }
            let call = self
                .service
                .call("", &request, Instant::now() + COORDINATOR_TIMEOUT);
            let response = self.service.host().unless_isolated(call).await;
            response
                .map_err(|why| ErrorCode::Timeout.with(why.to_string()))??
                .into_result()
        })
    }

    /// Only the first change creates the topic, so that a new cluster can still restore or mirror it.
    async fn without_topic(&self, request: &Request) -> Result<Option<Response>> {
        self.refresh_metadata().await?;
        let view = self.cluster.view();
        match view.topic(SPEC.topic) {
            Some(topic) if topic.internal => return Ok(None),
            Some(topic) => {
                return Err(match topic.adoption_obstacle() {
                    Some(why) => ErrorCode::Unavailable.with(format!("The topic _schemas needs `logctl schema adopt`, but {why}.")),
                    None => ErrorCode::AwaitsAdoption.with("_schemas is the topic of another registry; take it over with `logctl schema adopt`."),
                });
            }
            None => {}
        }
        let decision = decide(&RegistryState::default(), &log_origin(&view, 0), request);
        if decision.writes.is_empty() {
            return Ok(Some(decision.response));
        }
        let created = self.service.ensure_topic().await;
        created
            .map(|_| None)
            .map_err(|why| ErrorCode::Unavailable.with(why))
    }

    /// Stale metadata could lack the topic, and the registry would look empty.
    pub async fn refresh_metadata(&self) -> Result<()> {
        let unavailable = |why: String| {
            ErrorCode::Unavailable.with(format!("The schema registry is not available: {why}"))
        };
        let deadline = Instant::now() + COORDINATOR_TIMEOUT;
        while let Err(why) = self.cluster.metadata.read_barrier().await {
            if Instant::now() >= deadline {
                return Err(unavailable(why));
            }
            sleep(METADATA_RETRY).await;
        }
        Ok(())
    }

    pub async fn version(
        &self,
        subject: &str,
        version: i32,
        with_deleted: bool,
    ) -> Result<SchemaVersion> {
        let get = Operation::Get(GetVersion {
            version,
            with_deleted,
        });
        self.call(Some(subject), get).await?.into_version()
    }

    pub fn scan<'a>(&'a self, subject: Option<&'a str>, scan: Scan) -> VersionCursor<'a> {
        VersionCursor {
            client: self,
            subject,
            next_page: Some(scan),
            page: Vec::new().into_iter(),
            subject_checksum: None,
        }
    }
}

/// Reads a scan page by page. Later pages may include later changes.
pub struct VersionCursor<'a> {
    client: &'a CoordinatorClient,
    subject: Option<&'a str>,
    next_page: Option<Scan>,
    page: std::vec::IntoIter<SchemaVersion>,
    /// [`Response::subject_checksum`] of the last page that was read.
    pub subject_checksum: Option<u64>,
}

impl VersionCursor<'_> {
    pub async fn next(&mut self) -> Result<Option<SchemaVersion>> {
        while self.page.len() == 0
            && let Some(scan) = self.next_page.take()
        {
            let page = self
                .client
                .call(self.subject, Operation::Scan(scan.clone()))
                .await?;
            self.next_page = page.next.map(|next| Scan {
                from: Some(next),
                ..scan
            });
            self.page = page.versions.into_iter();
            self.subject_checksum = page.subject_checksum;
        }
        Ok(self.page.next())
    }
}
