//! How a member gets into a generation of its group, and learns that it is over.
//!
//! Promise: the session is kept alive from the moment the member has its partitions, whatever else has to be asked. The
//! group's leader notices when a topic has got more partitions than it gave away.
//!
//! Not here: the requests ([`super::membership`]), the rule of assignment ([`crate::assignment`]), and reading
//! ([`super::group`]).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use logd_proto::ErrorCode;
use logd_proto::messages::JoinGroupResponse;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::membership::{Coordinator, Member};
use crate::assignment;
use crate::cluster::Cluster;
use crate::error::{ConsumeError, MetadataError};

/// A member beats this often within its session.
const BEATS_PER_SESSION: u32 = 5;

/// How many partitions each topic has that somebody in the group reads.
type Counts = BTreeMap<String, usize>;

/// A member's place in a generation.
#[derive(Debug)]
pub(super) struct Entered {
    pub member: Member,
    pub mine: Vec<(String, i32)>,
    /// Where the group has got to in them.
    pub committed: BTreeMap<(String, i32), i64>,
    pub heartbeat: Heartbeat,
}

/// Whoever wants to be a member.
#[derive(Clone, Debug)]
pub(super) struct Joiner {
    pub coordinator: Coordinator,
    pub topics: Vec<String>,
    /// Empty without one. Once there is one the group waits for us, also in the middle of a join.
    id: Arc<Mutex<String>>,
}

impl Joiner {
    pub fn new(coordinator: Coordinator, topics: Vec<String>) -> Joiner {
        Joiner {
            coordinator,
            topics,
            id: Arc::default(),
        }
    }

    pub fn id(&self) -> MutexGuard<'_, String> {
        self.id.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn enter(self) -> Result<Entered, ConsumeError> {
        let deadline = Instant::now() + self.coordinator.rebalance_timeout * 2;
        let retry = self.coordinator.cluster.retry;
        let mut silent_since = None;
        let mut failures = 0;
        loop {
            let error = match self.join(deadline).await {
                Ok(entered) => return Ok(entered),
                Err(error) => error,
            };
            match error.kafka_code() {
                Some(ErrorCode::UnknownMemberId) => self.id().clear(),
                // A newer generation begins already, or the coordinator has just given us an id.
                Some(
                    ErrorCode::IllegalGeneration
                    | ErrorCode::RebalanceInProgress
                    | ErrorCode::MemberIdRequired,
                ) => {}
                _ if error.is_retriable() => {}
                _ => return Err(error),
            }
            // A group may take long to come together; a coordinator that does not answer at all gets
            // the time that every question gets.
            let silent = error.kafka_code().is_none();
            silent_since = silent.then(|| silent_since.unwrap_or_else(Instant::now));
            failures += 1;
            let wait = retry.backoff(failures);
            let given_up = silent_since.map_or(deadline, |since| since + retry.give_up_after);
            if Instant::now() + wait >= given_up.min(deadline) {
                return Err(error);
            }
            if error.kafka_code() != Some(ErrorCode::MemberIdRequired) {
                tokio::time::sleep(wait).await;
            }
        }
    }

    async fn join(&self, deadline: Instant) -> Result<Entered, ConsumeError> {
        let coordinator = &self.coordinator;
        let subscription = assignment::encode_subscription(&self.topics);
        let subscription = subscription.map_err(|what| self.protocol_error(what))?;
        let id = self.id().clone();
        let joined = coordinator.join(&id, subscription).await?;
        // A refusal has an id, too: the coordinator wants us to join again with it.
        if !joined.member_id.is_empty() {
            *self.id() = joined.member_id.to_string();
        }
        match ErrorCode::from_code(joined.error_code) {
            ErrorCode::None => {}
            code => return Err(coordinator.refused(code)),
        }
        let member = Member {
            id: joined.member_id.to_string(),
            generation: joined.generation_id,
        };
        let (assignments, counts) = match joined.leader == joined.member_id {
            true => self.assign(joined).await?,
            false => Default::default(),
        };
        let mine = coordinator.sync(&member, assignments).await?;
        let mine =
            assignment::decode_assignment(&mine).map_err(|what| self.protocol_error(what))?;
        let mut heartbeat = Heartbeat::start(coordinator, &member, counts);
        let committed = tokio::select! {
            biased;
            code = heartbeat.ended() => Err(coordinator.refused(code)),
            committed = self.committed(&mine, deadline) => committed,
        };
        Ok(Entered {
            member,
            mine,
            committed: committed?,
            heartbeat,
        })
    }

    /// Waits for open transactions that have offsets of these partitions: to join again would not end them.
    async fn committed(
        &self,
        mine: &[(String, i32)],
        deadline: Instant,
    ) -> Result<BTreeMap<(String, i32), i64>, ConsumeError> {
        loop {
            let committed = self.coordinator.committed(mine).await;
            let code = committed.as_ref().err().and_then(ConsumeError::kafka_code);
            if code != Some(ErrorCode::UnstableOffsetCommit) || Instant::now() >= deadline {
                return committed;
            }
            tokio::time::sleep(self.coordinator.cluster.retry.backoff(1)).await;
        }
    }

    /// The leader's work: everybody's partitions.
    async fn assign(
        &self,
        joined: JoinGroupResponse,
    ) -> Result<(BTreeMap<String, Bytes>, Counts), ConsumeError> {
        let mut members = BTreeMap::new();
        for member in joined.members {
            let topics = assignment::decode_subscription(&member.metadata);
            let topics = topics.map_err(|what| self.protocol_error(what))?;
            members.insert(member.member_id.into_string(), topics);
        }
        let mut counts = Counts::new();
        for topic in members.values().flatten() {
            if !counts.contains_key(topic) {
                let cluster = &self.coordinator.cluster;
                let count = cluster.retrying(|| partition_count(cluster, topic)).await?;
                counts.insert(topic.clone(), count);
            }
        }
        let assignments = assignment::range(&members, &counts).into_iter();
        let assignments = assignments.map(|(member, mine)| {
            let encoded = assignment::encode_assignment(&mine);
            Ok((member, encoded.map_err(|what| self.protocol_error(what))?))
        });
        Ok((assignments.collect::<Result<_, ConsumeError>>()?, counts))
    }

    fn protocol_error(&self, what: String) -> ConsumeError {
        let group = Arc::clone(&self.coordinator.group);
        ConsumeError::GroupProtocol { group, what }
    }
}

/// None if there is no such topic: another member may subscribe to it, and that must not stop the group. Any other
/// error says nothing about the partitions, and taking it for "none" would leave them to nobody.
async fn partition_count(cluster: &Cluster, topic: &str) -> Result<usize, MetadataError> {
    match cluster.topic_now(topic).await {
        Ok(info) => Ok(info.partitions.len()),
        Err(error) => match error.kafka_code() {
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopic) => Ok(0),
            _ => Err(error),
        },
    }
}

/// Keeps a session alive. Dropping it ends that.
#[derive(Debug)]
pub(super) struct Heartbeat {
    _tasks: JoinSet<()>,
    /// Why the generation is over, once it is.
    over: watch::Receiver<Option<ErrorCode>>,
}

impl Heartbeat {
    /// `assigned`: of the group's leader.
    fn start(coordinator: &Coordinator, member: &Member, assigned: Counts) -> Heartbeat {
        let (end, over) = watch::channel(None);
        let mut tasks = JoinSet::new();
        if !assigned.is_empty() {
            let cluster = Arc::clone(&coordinator.cluster);
            tasks.spawn(watch_topics(cluster, assigned, end.clone()));
        }
        tasks.spawn(beat(coordinator.clone(), member.clone(), end));
        Heartbeat {
            _tasks: tasks,
            over,
        }
    }

    /// Resolves when the generation is over.
    pub async fn ended(&mut self) -> ErrorCode {
        match self.over.wait_for(Option::is_some).await {
            Ok(code) => code.unwrap_or(ErrorCode::UnknownMemberId),
            // The task ended, which it does when the membership is lost.
            Err(_) => ErrorCode::UnknownMemberId,
        }
    }
}

async fn beat(coordinator: Coordinator, member: Member, end: watch::Sender<Option<ErrorCode>>) {
    let interval = coordinator.session_timeout / BEATS_PER_SESSION;
    let interval = interval.min(Duration::from_secs(3));
    let mut last_success = Instant::now();
    loop {
        tokio::time::sleep(interval).await;
        match coordinator.beat(&member).await {
            Ok(()) => last_success = Instant::now(),
            Err(error) => match error.kafka_code() {
                // The others wait for us; the session must not end before the caller comes back.
                Some(ErrorCode::RebalanceInProgress) => {
                    last_success = Instant::now();
                    end.send_replace(Some(ErrorCode::RebalanceInProgress));
                }
                Some(code) if !code.is_retriable() => {
                    end.send_replace(Some(code));
                    return;
                }
                _ if last_success.elapsed() > coordinator.session_timeout => {
                    end.send_replace(Some(ErrorCode::UnknownMemberId));
                    return;
                }
                _ => tracing::debug!(%error, "heartbeat"),
            },
        }
    }
}

/// Ends the generation when a topic has another number of partitions than were given away: the leader then joins again, and
/// everybody with it.
async fn watch_topics(
    cluster: Arc<Cluster>,
    assigned: Counts,
    end: watch::Sender<Option<ErrorCode>>,
) {
    loop {
        tokio::time::sleep(cluster.metadata_age_max).await;
        for (topic, count) in &assigned {
            match partition_count(&cluster, topic).await {
                Ok(now) if now != *count => {
                    tracing::debug!(topic, count, now, "its partitions will be reassigned");
                    end.send_replace(Some(ErrorCode::RebalanceInProgress));
                    return;
                }
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "looking for new partitions"),
            }
        }
    }
}
