//! Takes over the `_schemas` topic of another registry. The partition's leader reviews the records, and then makes the topic
//! internal, which locks the other registry out.

mod review;

use crate::client::CoordinatorClient;
use crate::error::{ApiError, ErrorCode, Result};
use crate::limits::ADOPTION_TIMEOUT;
use crate::messages::Response;
use crate::shard::SPEC;
use futures_util::future::BoxFuture;
use logd_cluster::{Alteration, Command, ConfigChange, Topic, TopicId};
use logd_coordinator::{CoordinatorError, LogChunk, PeerCodec, ProtobufCodec, StateLog};
use logd_proto::record_batch::{Records, verify_checksum};
use logd_proto::rpc::peer::envelope::Body;
use review::{AdoptionReview, Severity};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

/// Names the handler in a peer's `ServiceRequest`.
pub const PEER_ROUTE: &str = "_schemas/adoption";

const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The topic keeps this setting, because adoption must not weaken durability.
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// A format between brokers, from feature level 17.
#[derive(Clone, Copy, prost::Message)]
pub struct AdoptionRequest {
    /// Otherwise it only reports.
    #[prost(bool, tag = "1")]
    pub execute: bool,
    #[prost(bool, tag = "2")]
    pub force: bool,
}

pub struct TopicAdopter {
    client: CoordinatorClient,
    /// A review holds all schemas in memory, so one runs at a time.
    turn: Arc<Semaphore>,
}

fn refused(why: &str) -> ApiError {
    ErrorCode::NotPermitted.with(format!("Cannot adopt _schemas: {why}."))
}

fn unreadable(why: &dyn std::fmt::Display) -> ApiError {
    ErrorCode::Store.with(format!("Cannot read _schemas: {why}."))
}

impl TopicAdopter {
    pub fn new(client: CoordinatorClient) -> Self {
        Self {
            client,
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns the report.
    pub async fn adopt(&self, request: AdoptionRequest) -> Result<Response> {
        let host = self.client.service.host();
        let leader = host
            .leader(self.topic().await?.id, 0)
            .ok_or(CoordinatorError::NotCoordinator)?;
        if leader.disk == host.disk() {
            return self.adopt_as_leader(request).await;
        }
        let body =
            <ProtobufCodec as PeerCodec<_, Response>>::encode_request(PEER_ROUTE, "", &request)?;
        let response = host.call_peer(leader.disk, body, ADOPTION_TIMEOUT).await;
        let response = response.map_err(|_| CoordinatorError::OutcomeUnknown)?;
        <ProtobufCodec as PeerCodec<AdoptionRequest, Response>>::decode_response(response)?
            .into_result()
    }

    pub fn serve_peer(self: Arc<Self>, body: Body) -> BoxFuture<'static, Body> {
        Box::pin(async move {
            let response = match <ProtobufCodec as PeerCodec<_, Response>>::decode_request(body) {
                Some((_, request)) => Ok(self
                    .adopt_as_leader(request)
                    .await
                    .unwrap_or_else(Response::failure)),
                None => Err(CoordinatorError::Unsupported),
            };
            <ProtobufCodec as PeerCodec<AdoptionRequest, _>>::encode_response(response)
        })
    }

    async fn topic(&self) -> Result<Topic> {
        self.client.refresh_metadata().await?;
        let view = self.client.cluster.view();
        let topic = view.topic(SPEC.topic).ok_or_else(|| {
            refused("there is no such topic, and the first registration creates it")
        })?;
        Ok(Topic::clone(topic))
    }

    async fn adopt_as_leader(&self, request: AdoptionRequest) -> Result<Response> {
        let (topic, deadline) = (self.topic().await?, Instant::now() + ADOPTION_TIMEOUT);
        let turn = self
            .turn
            .clone()
            .try_acquire_owned()
            .map_err(|_| refused("another adoption is running"))?;
        let log = self.client.service.host().replica(topic.id, 0);
        let log = log
            .filter(|log| log.leader_epoch().is_some())
            .ok_or(CoordinatorError::NotCoordinator)?;
        let mut review = AdoptionReview::default();
        // A mirror can be reviewed before its promotion, as far as it is copied.
        let end = match topic.adoption_obstacle() {
            Some(why) => {
                review.add_finding(
                    "topic",
                    Severity::Error,
                    &format!("the topic cannot be adopted now: {why}"),
                );
                log.committed_beyond(-1).await
            }
            None => log.settled_end().await.map_err(|why| unreadable(&why))?,
        };
        if topic
            .overrides
            .get("cleanup.policy")
            .is_none_or(|policy| policy != "compact")
        {
            let why =
                "the topic's cleanup.policy is not compact, so retention may have deleted schemas";
            review.add_finding("retention", Severity::NeedsForce, why);
        }
        replay(&*log, end, deadline, &mut review).await?;
        let finished = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            Some((review.finish(&|| Instant::now() > deadline)?, review))
        });
        let finished = finished.await.map_err(|why| unreadable(&why))?;
        let (worst, review) =
            finished.ok_or_else(|| refused("checking its schemas takes too long"))?;
        let tolerated = if request.force {
            Severity::NeedsForce
        } else {
            Severity::Warning
        };
        let adopts = request.execute && !topic.internal && worst <= tolerated;
        if adopts {
            if log.settled_end().await != Ok(end) {
                return Err(refused(
                    "it got records during the check; stop the previous registry, and try again",
                ));
            }
            let proposed = self.client.cluster.metadata.propose(command(&topic)).await;
            proposed.map_err(|why| {
                ErrorCode::Timeout.with(format!("The adoption was not confirmed; repeat it: {why}"))
            })?;
        }
        Ok(Response::of_report(&review.report(adopts, topic.internal)))
    }
}

async fn replay(
    log: &dyn StateLog,
    end: i64,
    deadline: Instant,
    review: &mut AdoptionReview,
) -> Result<()> {
    let mut offset = 0;
    while offset < end {
        let LogChunk {
            batches,
            next_offset,
        } = log.read(offset).await.map_err(|why| unreadable(&why))?;
        if next_offset <= offset || Instant::now() > deadline {
            return Err(unreadable(&format!(
                "the replay reached only offset {offset} of {end}"
            )));
        }
        for (header, batch) in batches
            .iter()
            .filter(|(header, _)| !header.attributes.is_control())
        {
            verify_checksum(batch, header).map_err(|why| unreadable(&why))?;
            for record in
                &Records::open(batch, DECOMPRESSED_BYTES_MAX).map_err(|why| unreadable(&why))?
            {
                let record = record.map_err(|why| unreadable(&why))?;
                review
                    .add_record(record.key, record.value)
                    .map_err(|why| refused(&why))?;
            }
        }
        offset = next_offset;
        tokio::task::yield_now().await;
    }
    Ok(())
}

fn command(topic: &Topic) -> Command {
    let mut settings = Alteration {
        replace: true,
        ..Alteration::default()
    };
    let kept = topic
        .overrides
        .get(MIN_INSYNC_REPLICAS)
        .map(|value| (MIN_INSYNC_REPLICAS, value.as_str()));
    for (name, value) in SPEC.topic_config.iter().copied().chain(kept) {
        settings
            .changes
            .insert(name.to_owned(), ConfigChange::Set(value.to_owned()));
    }
    Command::AdoptTopic {
        topic: TopicId(topic.id),
        settings,
    }
}
