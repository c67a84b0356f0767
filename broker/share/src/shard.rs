//! The share groups of one partition of `__share_group_state`.
//!
//! Changed records are written in rounds, each with their latest values, so any number of acknowledgements share one append. A
//! response waits for the round that covers the state it was computed from. A failed round is repeated, not rolled back.

use crate::context::ShareHost;
use crate::error::ShareError;
use crate::format::{self, Key, Operation, Response};
use crate::group::{RecordKey, RequestContext, ShareGroup};
use crate::{Name, PartitionId};
use futures_util::future::BoxFuture;
use logd_coordinator::{
    Content, Lease, LogPosition, LogRecord, Millis, Responder, Shard, ShardFactory, Timers,
    TopicIndex, Write, WriteClass, WriteError,
};
use logd_proto::{ErrorCode, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const WRITE_RETRY_MS: Millis = 100;
const BARRIER_RETRY: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub id: Name,
    pub members: usize,
}

/// A group's progress in one partition: its lag is the high watermark minus `offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPosition {
    pub group: Name,
    pub partition: PartitionId,
    pub offset: i64,
}

pub enum Message {
    Request(Name, Option<Operation>, Responder<Response>),
    List(Responder<Vec<ListedGroup>>),
    /// At most so many.
    Positions(usize, Responder<Vec<GroupPosition>>),
    TopicsDeleted(BTreeSet<Uuid>),
}

type Waiting = Vec<(Responder<Response>, Response)>;

/// The writes in flight.
struct WriteRound {
    remaining: usize,
    failure: Option<WriteError>,
    waiting: Waiting,
}

pub struct ShareShard {
    host: Arc<dyn ShareHost>,
    groups: BTreeMap<Name, ShareGroup>,
    /// The groups that have state of each topic.
    topic_index: TopicIndex,
    timers: Timers<Name>,
    /// The records of the next round, and the responses that wait for it.
    changed: BTreeSet<(Name, RecordKey)>,
    waiting: Waiting,
    round: Option<WriteRound>,
    retry_at: Option<Millis>,
    /// Topics with loaded state that this broker's metadata lacks.
    missing_topics: BTreeSet<Uuid>,
}

pub struct ShareShardFactory(pub Arc<dyn ShareHost>);

impl ShardFactory for ShareShardFactory {
    type Shard = ShareShard;

    fn create(&self) -> ShareShard {
        ShareShard {
            host: self.0.clone(),
            groups: BTreeMap::new(),
            topic_index: TopicIndex::default(),
            timers: Timers::default(),
            changed: BTreeSet::new(),
            waiting: Vec::new(),
            round: None,
            retry_at: None,
            missing_topics: BTreeSet::new(),
        }
    }

    fn activate(&mut self, shard: &mut ShareShard, _epoch: i32) {
        for id in shard.groups.keys().cloned().collect::<Vec<_>>() {
            shard.step(&id, ShareGroup::activate);
        }
        for group in shard.groups.values() {
            let missing = group.topic_ids().filter(|id| self.0.lacks_topic(id));
            shard.missing_topics.extend(missing);
        }
    }

    fn take_tasks(&self, shard: &mut ShareShard, _: &Lease) -> Vec<BoxFuture<'static, Message>> {
        Vec::from_iter(shard.take_deletion_check())
    }
}

impl ShareShard {
    /// Finds the topics that were deleted while no shard was active. Only a read barrier tells them from topics that are newer
    /// than this broker's metadata.
    pub(crate) fn take_deletion_check(&mut self) -> Option<BoxFuture<'static, Message>> {
        if self.missing_topics.is_empty() {
            return None;
        }
        let (host, mut topics) = (self.host.clone(), std::mem::take(&mut self.missing_topics));
        Some(Box::pin(async move {
            while let Err(error) = host.read_barrier().await {
                tracing::debug!(%error, "cannot check share groups for deleted topics yet");
                tokio::time::sleep(BARRIER_RETRY).await;
            }
            topics.retain(|id| host.lacks_topic(id));
            Message::TopicsDeleted(topics)
        }))
    }

    fn step<T>(
        &mut self,
        id: &Name,
        step: impl FnOnce(&mut ShareGroup, &RequestContext<'_>) -> T,
    ) -> T {
        let context = RequestContext {
            now: self.host.now(),
            settings: &self.host.settings(id),
            topic: &|name| self.host.topic(name),
            random: self.host.random(),
        };
        let group = self.groups.entry(id.clone()).or_default();
        let output = step(group, &context);
        for key in group.take_changed() {
            if let Some(topic) = key.topic() {
                self.topic_index
                    .set(topic.to_bytes(), id, group.has_topic(topic));
            }
            self.changed.insert((id.clone(), key));
        }
        if let Some(deadline) = group.next_deadline() {
            self.timers.wake(id, deadline);
        }
        if !group.exists() {
            self.groups.remove(id);
        }
        output
    }

    fn respond(&mut self, responder: Responder<Response>, response: Response) {
        match &mut self.round {
            _ if !self.changed.is_empty() => self.waiting.push((responder, response)),
            Some(round) => round.waiting.push((responder, response)),
            None => drop(responder.send(response)),
        }
    }
}

impl Shard for ShareShard {
    type Message = Message;
    type Token = (Name, RecordKey);

    fn replay(&mut self, record: LogRecord) -> Result<(), String> {
        let key: Key = format::decode(record.key)?;
        let selected = match (key.member, key.topic, key.partition) {
            (None, None, None) => RecordKey::Group,
            (Some(member), None, None) => RecordKey::Member(member.into()),
            (None, Some(topic), None) => RecordKey::Topic(topic.into()),
            (None, Some(topic), Some(index)) => RecordKey::Partition((topic.into(), index)),
            _ => return Err("a share group's record has an unknown kind of key".into()),
        };
        let (id, topic) = (Name::from(key.group), selected.topic());
        let group = self.groups.entry(id.clone()).or_default();
        group.replay(selected, record.value)?;
        if let Some(topic) = topic {
            self.topic_index
                .set(topic.to_bytes(), &id, group.has_topic(topic));
        }
        Ok(())
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Request(id, operation, responder) => {
                let response = match operation {
                    Some(operation) => self.step(&id, |group, cx| group.handle(operation, cx)),
                    None => Err(ErrorCode::UnsupportedVersion.into()),
                };
                self.respond(responder, response.unwrap_or_else(failure));
            }
            Message::List(responder) => {
                let listed = self.groups.iter().map(|(id, group)| ListedGroup {
                    id: id.clone(),
                    members: group.member_count(),
                });
                drop(responder.send(listed.collect()));
            }
            Message::Positions(limit, responder) => {
                let positions = self.groups.iter().flat_map(|(id, group)| {
                    group
                        .snapshots()
                        .map(|(partition, snapshot)| GroupPosition {
                            group: id.clone(),
                            partition,
                            offset: snapshot.position(),
                        })
                });
                drop(responder.send(positions.take(limit).collect()));
            }
            Message::TopicsDeleted(topics) => {
                let deleted = topics.iter().map(|topic| topic.to_bytes());
                for id in self.topic_index.groups_of(deleted).into_keys() {
                    self.step(&id, |group, _| {
                        group.forget_topics(|topic| topics.contains(topic))
                    });
                }
            }
        }
    }

    fn take_writes(&mut self) -> Vec<Write<Self::Token>> {
        if self.round.is_some() || self.retry_at.is_some() || self.changed.is_empty() {
            return Vec::new();
        }
        self.round = Some(WriteRound {
            remaining: self.changed.len(),
            failure: None,
            waiting: std::mem::take(&mut self.waiting),
        });
        let writes = std::mem::take(&mut self.changed)
            .into_iter()
            .map(|(id, key)| {
                let value = self.groups.get(&id).and_then(|group| group.record(&key));
                Write {
                    content: Content::Plain(vec![(format::encode(&stored_key(&id, &key)), value)]),
                    token: (id, key),
                    class: WriteClass::Essential,
                }
            });
        writes.collect()
    }

    fn on_written(&mut self, token: Self::Token, outcome: Result<LogPosition, WriteError>) {
        let Some(round) = &mut self.round else { return };
        round.remaining -= 1;
        if let Err(error) = outcome {
            round.failure = Some(error);
            self.changed.insert(token);
            self.retry_at = Some(self.host.now() + WRITE_RETRY_MS);
        }
        let Some(round) = self.round.take_if(|round| round.remaining == 0) else {
            return;
        };
        let failed = round.failure.map(|error| {
            let why = format!("the group's state could not be written: {error}");
            failure(ShareError::new(ErrorCode::CoordinatorNotAvailable, why))
        });
        for (responder, response) in round.waiting {
            drop(responder.send(failed.clone().unwrap_or(response)));
        }
    }

    fn until_deadline(&self) -> Millis {
        let next = self.timers.next().min(self.retry_at.unwrap_or(Millis::MAX));
        next.saturating_sub(self.host.now())
    }

    fn on_deadline(&mut self) {
        let now = self.host.now();
        self.retry_at.take_if(|at| *at <= now);
        while let Some(id) = self.timers.due(now) {
            for member in self.step(&id, |group, cx| group.expire(cx.now)) {
                tracing::info!(group = ?id, ?member, "a share group member's session expired");
            }
        }
    }
}

fn stored_key(group: &str, key: &RecordKey) -> Key {
    let (member, topic, partition) = match key {
        RecordKey::Group => (None, None, None),
        RecordKey::Member(id) => (Some(id.to_string()), None, None),
        RecordKey::Topic(id) => (None, Some(*id), None),
        RecordKey::Partition((id, index)) => (None, Some(*id), Some(*index)),
    };
    Key {
        group: group.to_owned(),
        member,
        topic: topic.map(Into::into),
        partition,
    }
}

fn failure(error: ShareError) -> Response {
    Response {
        error_code: error.code.code().into(),
        error_message: error.message.into_owned(),
        ..Response::default()
    }
}
