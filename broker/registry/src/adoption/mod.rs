//! Takes over the `_schemas` topic of another registry. The partition's leader reviews the records, and then makes the topic
//! internal, which locks the other registry out.
//!
//! A large topic takes several requests. Each continues the review that the leader keeps, so an interrupted command resumes.

mod review;
mod worker;

use crate::client::CoordinatorClient;
use crate::definition::object;
use crate::error::{ErrorCode, Result};
use crate::limits::ADOPTION_TIMEOUT;
use crate::messages::Response;
use crate::shard::SPEC;
use crate::spellings::SpellingCache;
use futures_util::future::BoxFuture;
use logd_cluster::{Alteration, Command, ConfigChange, Topic, TopicId};
use logd_coordinator::{CoordinatorError, PeerCodec, ProtobufCodec, StateLog};
use logd_proto::rpc::peer::envelope::Body;
use review::{Findings, Severity};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use worker::{ReviewSlot, ReviewWorker, refused, unreadable};

/// Names the handler in a peer's `ServiceRequest`.
pub const PEER_ROUTE: &str = "_schemas/adoption";

/// How long a request works on the review, if its client reports the progress and if not.
const STEP_TIME: Duration = Duration::from_secs(2);
const WORK_TIME_MAX: Duration = ADOPTION_TIMEOUT.saturating_sub(Duration::from_secs(20));

/// The topic keeps this setting, because adoption must not weaken durability.
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// A format between brokers.
#[derive(Clone, Copy, prost::Message)]
pub struct AdoptionRequest {
    /// Otherwise it only reports.
    #[prost(bool, tag = "1")]
    pub execute: bool,
    #[prost(bool, tag = "2")]
    pub force: bool,
    /// Whether an unfinished review is answered with its progress instead of an error.
    #[prost(bool, tag = "3")]
    pub reports_progress: bool,
}

pub struct TopicAdopter {
    client: CoordinatorClient,
    /// A review holds all schemas in memory, so one runs at a time.
    review: ReviewSlot,
    spellings: Arc<SpellingCache>,
}

impl TopicAdopter {
    pub fn new(client: CoordinatorClient) -> Self {
        Self {
            client,
            review: ReviewSlot::default(),
            spellings: Arc::default(),
        }
    }

    /// A review fills it, so that this broker's lookups need not parse those versions again.
    pub fn spellings(&self) -> Arc<SpellingCache> {
        self.spellings.clone()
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
        let limit = if request.reports_progress {
            STEP_TIME
        } else {
            WORK_TIME_MAX
        };
        let turn = timeout_at(Instant::now() + WORK_TIME_MAX, self.review.lock()).await;
        let turn = turn.map_err(|_| refused("another adoption is running"))?;
        let (topic, deadline) = (self.topic().await?, Instant::now() + limit);
        let log = self.client.service.host().replica(topic.id, 0);
        let led = log.and_then(|log| Some((log.leader_epoch()?, log)));
        let (epoch, log) = led.ok_or(CoordinatorError::NotCoordinator)?;
        let mut worker = ReviewWorker::resume(turn, TopicId(topic.id), epoch);
        // A mirror can be reviewed before its promotion, as far as it is copied.
        let end = match topic.adoption_obstacle() {
            Some(_) => log.committed_beyond(-1).await,
            None => log.settled_end().await.map_err(|why| unreadable(&why))?,
        };
        let is_done = worker.replay(&*log, end, deadline).await?
            && (topic.internal || worker.parse_versions(&self.spellings, deadline).await?);
        if is_done {
            return self.conclude(request, &topic, (&*log, end), worker).await;
        }
        let progress = worker.run(|review| review.progress()).await?;
        match request.reports_progress {
            true => Ok(Response::of_report(&object(vec![("progress", progress)]))),
            false => Err(ErrorCode::Unavailable.with(format!(
                "The review of _schemas has checked {} of {} versions; repeat the request to continue it.",
                progress["checked_versions"], progress["versions"]
            ))),
        }
    }

    /// Reports the findings of a review that has reached `end`, and adopts the topic if they and the request allow it.
    async fn conclude(
        &self,
        request: AdoptionRequest,
        topic: &Topic,
        (log, end): (&dyn StateLog, i64),
        mut worker: ReviewWorker,
    ) -> Result<Response> {
        let was_adopted = topic.internal;
        let mut findings = Findings::default();
        if !was_adopted {
            findings = topic_findings(topic);
            let reviewed = worker.run(move |review| {
                review.find(&mut findings);
                findings
            });
            findings = reviewed.await?;
        }
        let tolerated = if request.force {
            Severity::NeedsForce
        } else {
            Severity::Warning
        };
        let adopts = request.execute && !was_adopted && findings.worst <= tolerated;
        let report = worker
            .run(move |review| review.report(findings, adopts, was_adopted))
            .await?;
        if adopts {
            if log.settled_end().await != Ok(end) {
                return Err(refused(
                    "it got records during the check; stop the previous registry, and try again",
                ));
            }
            let proposed = self.client.cluster.metadata.propose(command(topic)).await;
            proposed.map_err(|why| {
                ErrorCode::Timeout.with(format!("The adoption was not confirmed; repeat it: {why}"))
            })?;
        }
        if adopts || was_adopted {
            worker.discard();
        }
        Ok(Response::of_report(&report))
    }
}

fn topic_findings(topic: &Topic) -> Findings {
    let mut findings = Findings::default();
    if let Some(why) = topic.adoption_obstacle() {
        let why = format!("the topic cannot be adopted now: {why}");
        findings.add("topic", Severity::Error, &why);
    }
    let policy = topic.overrides.get("cleanup.policy");
    if policy.is_none_or(|policy| policy != "compact") {
        let why =
            "the topic's cleanup.policy is not compact, so retention may have deleted schemas";
        findings.add("retention", Severity::NeedsForce, why);
    }
    findings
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
