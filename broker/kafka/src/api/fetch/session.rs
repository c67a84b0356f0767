//! One fetch session (KIP-227): which partitions its client wants, and what the client knows of each.
//!
//! An incremental response omits a partition only if it has no records and no changes, so the
//! client knows as much as it would from a full response. Partitions that returned records move to
//! the end of the order, so none starves when responses are full.
//!
//! A request reads only the partitions that are *due*. A partition stops being due when a response
//! finds it idle. It is due again when the client names it, when its replica reports a change, or
//! in a full scan. This module is pure. `cache` limits the number of sessions.

use logd_proto::fetch::{
    FetchPartition, FetchPartitionResponse, FetchRequest, FetchTopicResponse, ForgottenTopic,
};
use logd_proto::{ErrorCode, StrBytes, Uuid};
use logd_replication::partition::{ReadConditions, ReadyQueue, ScanSchedule};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

/// How a client names topics. A session keeps to one way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicNaming {
    Names,
    Ids,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Topic {
    Name(StrBytes),
    Id(Uuid),
}

impl Topic {
    fn of(naming: TopicNaming, name: &StrBytes, id: Uuid) -> Self {
        match naming {
            TopicNaming::Names => Topic::Name(name.clone()),
            TopicNaming::Ids => Topic::Id(id),
        }
    }

    /// Copies the name, because a name in a request is a slice that keeps the whole frame in
    /// memory.
    fn detached(&self) -> Self {
        match self {
            Topic::Name(name) => Topic::Name(StrBytes::from(&**name)),
            Topic::Id(id) => Topic::Id(*id),
        }
    }
}

/// A partition to be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedPartition {
    /// Stands for the partition in the reader's [`ReadyQueue`].
    pub token: u64,
    pub topic: Topic,
    pub partition: FetchPartition,
}

/// The result of reading a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionResult {
    pub topic: Topic,
    pub partition: FetchPartitionResponse,
    /// Another read would find the same, until the replica reports a change or the [`ReadConditions`] change.
    pub is_idle: bool,
}

/// The request's partitions, one by one.
pub fn requested_partitions(
    request: &FetchRequest,
    naming: TopicNaming,
) -> Vec<RequestedPartition> {
    let count = request.topics.iter().map(|t| t.partitions.len()).sum();
    let mut all = Vec::with_capacity(count);
    for topic in &request.topics {
        let name = Topic::of(naming, &topic.name, topic.topic_id);
        for partition in &topic.partitions {
            all.push(RequestedPartition {
                token: all.len() as u64,
                topic: name.clone(),
                partition: partition.clone(),
            });
        }
    }
    all
}

/// Groups partitions for a response. Adjacent partitions of a topic share an entry.
pub fn by_topic(found: Vec<PartitionResult>) -> Vec<FetchTopicResponse> {
    let mut last = None;
    let mut topics: Vec<FetchTopicResponse> = Vec::new();
    for PartitionResult {
        topic, partition, ..
    } in found
    {
        match topics.last_mut() {
            Some(same) if last.as_ref() == Some(&topic) => same.partitions.push(partition),
            _ => {
                let (name, topic_id) = match &topic {
                    Topic::Name(name) => (name.clone(), Uuid::ZERO),
                    Topic::Id(id) => (StrBytes::default(), *id),
                };
                topics.push(FetchTopicResponse {
                    name,
                    topic_id,
                    partitions: vec![partition],
                });
                last = Some(topic);
            }
        }
    }
    topics
}

/// The offsets of a partition that were last sent to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReportedOffsets {
    high_watermark: i64,
    log_start: i64,
}

impl ReportedOffsets {
    /// No partition has these offsets, so the next response includes the partition.
    const NONE: ReportedOffsets = ReportedOffsets {
        high_watermark: -1,
        log_start: -1,
    };

    /// What the client knows after this response.
    fn from_response(response: &FetchPartitionResponse) -> Self {
        if response.error.is_none() && response.diverging_epoch.is_none() {
            ReportedOffsets {
                high_watermark: response.high_watermark,
                log_start: response.log_start_offset,
            }
        } else {
            // The client assumes that an omitted partition has no error, so the end of this error
            // must be reported.
            ReportedOffsets::NONE
        }
    }

    /// Whether the response has anything that the client does not know.
    fn is_outdated_by(self, response: &FetchPartitionResponse) -> bool {
        response.record_bytes() > 0
            || !response.error.is_none()
            || response.diverging_epoch.is_some()
            || response.preferred_read_replica >= 0
            || response.high_watermark != self.high_watermark
            || response.log_start_offset != self.log_start
    }
}

#[derive(Debug)]
struct SessionPartition {
    requested: RequestedPartition,
    reported: ReportedOffsets,
    /// Members are read in this order.
    position: u64,
}

/// The session as the broker keeps it.
#[derive(Debug)]
pub struct FetchSession {
    naming: TopicNaming,
    /// The epoch that the next request must have.
    epoch: i32,
    /// By token.
    members: HashMap<u64, SessionPartition>,
    tokens: HashMap<(Topic, i32), u64>,
    /// The tokens of the members that the next request reads, by position.
    due: BTreeMap<u64, u64>,
    ready: Arc<ReadyQueue>,
    scans: ScanSchedule,
    /// A new member's position is also its token.
    last_position: u64,
}

/// Epochs wrap around to 1, because 0 opens a session.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

impl FetchSession {
    /// Opens a session from a full request and its results. All its partitions are due.
    pub fn open(
        naming: TopicNaming,
        requested: &[RequestedPartition],
        results: &[PartitionResult],
    ) -> Self {
        let mut session = Self {
            naming,
            epoch: next_epoch(0),
            members: HashMap::new(),
            tokens: HashMap::new(),
            due: BTreeMap::new(),
            ready: ReadyQueue::new(),
            scans: ScanSchedule::default(),
            last_position: 0,
        };
        session.add_partitions(requested);
        for found in results {
            let token = session.token_of(found);
            if let Some(member) = token.and_then(|token| session.members.get_mut(&token)) {
                member.reported = ReportedOffsets::from_response(&found.partition);
            }
        }
        session
    }

    #[cfg(test)]
    pub fn set_epoch(&mut self, epoch: i32) {
        self.epoch = epoch;
    }

    /// Partitions it holds.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// The queue that every read for this session must subscribe first.
    pub fn ready(&self) -> &Arc<ReadyQueue> {
        &self.ready
    }

    /// Applies the session's next request and returns the partitions to read, in order. Pass the
    /// results to [`FetchSession::filter_results`] with the same epoch.
    ///
    /// # Errors
    /// If the request has the wrong epoch, or switches between topic names and IDs.
    pub fn advance(
        &mut self,
        epoch: i32,
        naming: TopicNaming,
        request: &FetchRequest,
        (conditions, now): (ReadConditions, Instant),
    ) -> Result<Vec<RequestedPartition>, ErrorCode> {
        if epoch != self.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if naming != self.naming {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        self.add_partitions(&requested_partitions(request, naming));
        self.forget(&request.forgotten_topics);
        self.epoch = next_epoch(epoch);
        if self.scans.begin_if_due(conditions, self.members.len(), now) {
            let all = self.members.iter();
            self.due
                .extend(all.map(|(token, member)| (member.position, *token)));
        }
        self.collect_ready(epoch).map(|(requested, _)| requested)
    }

    /// Makes the partitions that have changed due. Returns all that are due, in order, and the tokens of the changed ones.
    /// The request `epoch` must read those again before it responds.
    ///
    /// # Errors
    /// If another request of the session has come meanwhile, which would miss the changes.
    pub fn collect_ready(
        &mut self,
        epoch: i32,
    ) -> Result<(Vec<RequestedPartition>, BTreeSet<u64>), ErrorCode> {
        self.check_current(epoch)?;
        let changed = self.ready.take();
        for token in &changed {
            if let Some(member) = self.members.get(token) {
                self.due.insert(member.position, *token);
            }
        }
        let due = self
            .due
            .values()
            .filter_map(|token| self.members.get(token));
        Ok((
            due.map(|member| member.requested.clone()).collect(),
            changed,
        ))
    }

    fn check_current(&self, epoch: i32) -> Result<(), ErrorCode> {
        match next_epoch(epoch) == self.epoch {
            true => Ok(()),
            false => Err(ErrorCode::InvalidFetchSessionEpoch),
        }
    }

    fn add_partitions(&mut self, requested: &[RequestedPartition]) {
        // The partitions of a topic are adjacent, and share one copy of its name.
        let mut name: Option<(&Topic, Topic)> = None;
        for RequestedPartition {
            topic, partition, ..
        } in requested
        {
            let kept = match &name {
                Some((of, kept)) if *of == topic => kept.clone(),
                _ => name.insert((topic, topic.detached())).1.clone(),
            };
            let key = (kept.clone(), partition.partition);
            let token = *self.tokens.entry(key).or_insert_with(|| {
                self.last_position += 1;
                self.last_position
            });
            let member = self
                .members
                .entry(token)
                .or_insert_with(|| SessionPartition {
                    requested: RequestedPartition {
                        token,
                        topic: kept,
                        partition: partition.clone(),
                    },
                    reported: ReportedOffsets::NONE,
                    position: token,
                });
            member.requested.partition = partition.clone();
            self.due.insert(member.position, token);
        }
    }

    fn forget(&mut self, topics: &[ForgottenTopic]) {
        for topic in topics {
            let name = Topic::of(self.naming, &topic.name, topic.topic_id);
            for index in &topic.partitions {
                let token = self.tokens.remove(&(name.clone(), *index));
                if let Some(member) = token.and_then(|token| self.members.remove(&token)) {
                    self.due.remove(&member.position);
                }
            }
        }
    }

    fn token_of(&self, found: &PartitionResult) -> Option<u64> {
        let key = (found.topic.clone(), found.partition.partition);
        self.tokens.get(&key).copied()
    }

    /// Returns the results of the request `epoch` that are new to the client, and records them as
    /// sent.
    ///
    /// # Errors
    /// If another request of the session has come meanwhile.
    pub fn filter_results(
        &mut self,
        epoch: i32,
        found: Vec<PartitionResult>,
    ) -> Result<Vec<PartitionResult>, ErrorCode> {
        self.check_current(epoch)?;
        let mut updates = Vec::new();
        for found in found {
            let token = self.token_of(&found);
            let Some(member) = token.and_then(|token| self.members.get_mut(&token)) else {
                continue;
            };
            if found.is_idle {
                self.due.remove(&member.position);
            } else if found.partition.record_bytes() > 0 {
                self.due.remove(&member.position);
                self.last_position += 1;
                member.position = self.last_position;
                self.due.insert(member.position, member.requested.token);
            }
            if member.reported.is_outdated_by(&found.partition) {
                member.reported = ReportedOffsets::from_response(&found.partition);
                updates.push(found);
            }
        }
        Ok(updates)
    }
}
