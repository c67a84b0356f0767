//! OffsetCommit and OffsetFetch.
//!
//! Offsets are kept by topic name, as Kafka keeps them, with the id the topic had. An offset of a
//! topic that was deleted and created again is not the new topic's offset, so it is not served.

use super::super::errors::{for_version, to_wire};
use super::super::permission::AuthorizationCheck;
use super::super::{RequestContext, Services};
use super::{await_reply, await_reply_or_code, code, instance, name, result_code, to_wire_name};
use futures_util::future::join_all;
use logd_base::access::{Kind, Operation, Resource};
use logd_cluster::{COPIED_OFFSET_EPOCH, ClusterState, MIRROR_CLIENT_ID};
use logd_groups::{
    CommitRequest, CommittedOffset, Event, FetchedOffset, FetchedOffsets, GroupError, ItemResults,
    Name, OffsetSelection, OffsetToCommit, PendingReply,
};
use logd_proto::api::served::ApiKey;
use logd_proto::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use logd_proto::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use logd_proto::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use logd_proto::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use logd_proto::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use logd_proto::{ErrorCode, StrBytes, Uuid, message};
use std::future::Future;
use std::sync::Arc;

/// From this version on, topics are identified by ID (KIP-848).
const TOPIC_IDS_SINCE: i16 = 10;
/// From this version on a commit can carry a member epoch (KIP-848).
const MEMBER_EPOCH_SINCE: i16 = 9;
/// From this version on, one OffsetFetch can name several groups (KIP-709).
const SEVERAL_GROUPS_SINCE: i16 = 8;
/// From this version on, OffsetFetch has a top-level error code.
const FETCH_ERROR_SINCE: i16 = 2;

/// The topic lookups that offset requests need.
pub(super) trait TopicLookup {
    fn id_of(&self, name: &str) -> Option<Uuid>;
    fn name_of(&self, id: &Uuid) -> Option<Name>;
    fn has_partition(&self, id: &Uuid, index: i32) -> bool;
}

impl TopicLookup for ClusterState {
    fn id_of(&self, name: &str) -> Option<Uuid> {
        self.topic(name).map(|topic| topic.id)
    }

    fn name_of(&self, id: &Uuid) -> Option<Name> {
        self.topic_by_id(id).map(|topic| topic.name.as_str().into())
    }

    fn has_partition(&self, id: &Uuid, index: i32) -> bool {
        let topic = self.topic_by_id(id);
        topic.is_some_and(|topic| topic.target(index).is_some())
    }
}

/// A commit's response, until the group has decided about the offsets that passed validation.
pub(super) struct PendingCommit {
    commit_topics: Vec<CommitTopic>,
}

impl PendingCommit {
    /// Also returns what the group is to commit. `by_id`: the request names topics by their ids.
    pub fn validate(
        topics: &impl TopicLookup,
        mut readable: AuthorizationCheck<'_>,
        request: OffsetCommitRequest,
        by_id: bool,
    ) -> (Self, CommitRequest) {
        let known: Vec<ResolvedTopic> = request
            .topics
            .iter()
            .map(|topic| {
                let known = resolve(topics, &topic.name, &topic.topic_id, by_id);
                match by_id {
                    true => known.and_then(|known| readable.check(&known.0).map(|()| known)),
                    false => readable.check(&topic.name).and(known),
                }
            })
            .collect();
        let refusal = |known: &ResolvedTopic, index| match known {
            Err(code) => Some(*code),
            Ok((_, id)) => {
                (!topics.has_partition(id, index)).then_some(ErrorCode::UnknownTopicOrPartition)
            }
        };
        let commit = commit_event(&request, &known, refusal);
        let commit_topics = validate_partitions(request.topics, known, refusal);
        (Self { commit_topics }, commit)
    }

    pub fn into_response(self, results: ItemResults) -> OffsetCommitResponse {
        commit_response(self.commit_topics, results)
    }
}

pub async fn commit(
    services: &Services,
    context: &RequestContext,
    request: OffsetCommitRequest,
) -> impl Future<Output = OffsetCommitResponse> + use<> {
    let topics = services.cluster.view();
    let readable = services.authorization_check(context, Operation::Read, Kind::Topic);
    let (group, by_id) = (request.group_id.clone(), context.version >= TOPIC_IDS_SINCE);
    let (pending, mut commit) = PendingCommit::validate(&*topics, readable, request, by_id);
    commit.supports_member_epoch = context.version >= MEMBER_EPOCH_SINCE;
    let submitted = if commit.offsets.is_empty() {
        None
    } else {
        let event = |ticket| Event::Commit(ticket, commit);
        Some(services.groups.submit(&group, event).await)
    };
    async move {
        let results = match submitted {
            Some(submitted) => await_reply(submitted).await,
            None => Ok(Vec::new()),
        };
        pending.into_response(results)
    }
}

/// The name and ID of a topic, or the error for all its partitions.
type ResolvedTopic = Result<(Name, Uuid), ErrorCode>;

fn resolve(topics: &impl TopicLookup, by_name: &StrBytes, id: &Uuid, by_id: bool) -> ResolvedTopic {
    if by_id {
        let name = topics.name_of(id).ok_or(ErrorCode::UnknownTopicId)?;
        Ok((name, *id))
    } else {
        let id = topics.id_of(by_name);
        let id = id.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok((name(by_name), id))
    }
}

fn commit_event(
    request: &OffsetCommitRequest,
    known: &[ResolvedTopic],
    refusal: impl Fn(&ResolvedTopic, i32) -> Option<ErrorCode>,
) -> CommitRequest {
    let requested = request.topics.iter().zip(known);
    let count =
        requested.map(|(topic, known)| known.as_ref().map_or(0, |_| topic.partitions.len()));
    let mut offsets = Vec::with_capacity(count.sum());
    for (topic, known) in request.topics.iter().zip(known) {
        let Ok((name, id)) = known else { continue };
        let valid = topic.partitions.iter();
        let valid = valid.filter(|at| refusal(known, at.partition_index).is_none());
        offsets.extend(valid.map(|at| offset(name, id, at)));
    }
    CommitRequest {
        member_id: name(&request.member_id),
        generation: request.generation_id_or_member_epoch,
        instance_id: instance(request.group_instance_id.as_ref()),
        supports_member_epoch: true,
        retention: (request.retention_time_ms >= 0).then_some(request.retention_time_ms),
        offsets,
    }
}

fn offset(topic: &Name, id: &Uuid, at: &OffsetCommitRequestPartition) -> OffsetToCommit {
    // The default name allocates nothing.
    let metadata = at.committed_metadata.as_ref().filter(|m| !m.is_empty());
    OffsetToCommit {
        topic: topic.clone(),
        topic_id: id.to_bytes(),
        partition: at.partition_index,
        offset: at.committed_offset,
        leader_epoch: at.committed_leader_epoch,
        metadata: metadata.map(name).unwrap_or_default(),
    }
}

/// A topic's name, ID and partitions, for the response. A partition that failed validation has its
/// error.
type CommitTopic = (StrBytes, Uuid, Vec<(i32, Option<ErrorCode>)>);

fn validate_partitions(
    topics: Vec<OffsetCommitRequestTopic>,
    known: Vec<ResolvedTopic>,
    refusal: impl Fn(&ResolvedTopic, i32) -> Option<ErrorCode>,
) -> Vec<CommitTopic> {
    let commit_topics = topics.into_iter().zip(known);
    let commit_topics = commit_topics.map(|(topic, known)| {
        let indexes = topic.partitions.iter().map(|at| at.partition_index);
        let partitions = indexes.map(|index| (index, refusal(&known, index)));
        (topic.name, topic.topic_id, partitions.collect())
    });
    commit_topics.collect()
}

fn commit_response(commit_topics: Vec<CommitTopic>, results: ItemResults) -> OffsetCommitResponse {
    let (mut results, otherwise) = match results {
        Ok(results) => (results.into_iter(), Ok(())),
        Err(refusal) => (Vec::new().into_iter(), Err(refusal)),
    };
    let mut partition = |(partition_index, refused): (i32, Option<ErrorCode>)| {
        let error_code = match refused {
            Some(code) => to_wire(code),
            None => result_code(results.next().unwrap_or(otherwise)),
        };
        message!(OffsetCommitResponsePartition {
            partition_index,
            error_code,
        })
    };
    let topics = commit_topics
        .into_iter()
        .map(|(name, topic_id, partitions)| {
            let partitions = partitions.into_iter().map(&mut partition).collect();
            message!(OffsetCommitResponseTopic {
                name,
                topic_id,
                partitions,
            })
        })
        .collect();
    message!(OffsetCommitResponse { topics })
}

/// One group's part of an OffsetFetch request, while it waits for the group's reply.
struct PendingFetch {
    group: StrBytes,
    /// Requested topics that get an error instead of offsets.
    refused: Vec<(OffsetFetchRequestTopics, ErrorCode)>,
    /// The request names no topics, so it gets all that its client may describe.
    all: bool,
    /// The requested partitions. Old versions list them in the response even if the group fails.
    partitions: Vec<(Name, i32)>,
    /// The client does not want offsets that an open transaction may still change.
    stable: bool,
    submitted: Result<PendingReply<Result<FetchedOffsets, GroupError>>, ErrorCode>,
}

pub async fn fetch(
    services: &Arc<Services>,
    context: &RequestContext,
    request: OffsetFetchRequest,
) -> impl Future<Output = OffsetFetchResponse> + use<> {
    let (version, topics) = (context.version, services.cluster.view());
    let mut describable = services.authorization_check(context, Operation::Describe, Kind::Group);
    let (mut pending, stable) = (Vec::new(), request.require_stable);
    for group in requested(version, request) {
        let allowed = describable.check(&group.group_id);
        let submitted = begin(services, &*topics, context, allowed, group).await;
        pending.push(PendingFetch {
            stable,
            ..submitted
        });
    }
    let (services, context) = (services.clone(), context.clone());
    async move {
        let finish = |group| finish(&services, &*topics, &context, group);
        let mut groups = join_all(pending.into_iter().map(finish)).await;
        if context.client_id.as_deref() != Some(MIRROR_CLIENT_ID) {
            hide_mirror_marks(&mut groups);
        }
        if version >= SEVERAL_GROUPS_SINCE {
            message!(OffsetFetchResponse { groups })
        } else {
            to_single_group(version, groups.into_iter().next().unwrap_or_default())
        }
    }
}

/// A consumer would take the mark on a copied offset for a leader epoch.
fn hide_mirror_marks(groups: &mut [OffsetFetchResponseGroup]) {
    let topics = groups.iter_mut().flat_map(|group| &mut group.topics);
    for partition in topics.flat_map(|topic| &mut topic.partitions) {
        if partition.committed_leader_epoch == COPIED_OFFSET_EPOCH {
            partition.committed_leader_epoch = -1;
        }
    }
}

/// Older versions ask for one group in fields of its own.
fn requested(version: i16, request: OffsetFetchRequest) -> Vec<OffsetFetchRequestGroup> {
    if version >= SEVERAL_GROUPS_SINCE {
        return request.groups;
    }
    let topics = request.topics.map(|topics| {
        let newer = |topic: logd_proto::messages::offset_fetch_request::OffsetFetchRequestTopic| {
            message!(OffsetFetchRequestTopics {
                name: topic.name,
                partition_indexes: topic.partition_indexes,
            })
        };
        topics.into_iter().map(newer).collect()
    });
    vec![message!(OffsetFetchRequestGroup {
        group_id: request.group_id,
        topics,
    })]
}

async fn begin(
    services: &Services,
    topics: &impl TopicLookup,
    context: &RequestContext,
    allowed: Result<(), ErrorCode>,
    request: OffsetFetchRequestGroup,
) -> PendingFetch {
    let mut refused = Vec::new();
    let mut partitions = Vec::new();
    let all = request.topics.is_none();
    let mut describable = services.authorization_check(context, Operation::Describe, Kind::Topic);
    for topic in request.topics.unwrap_or_default() {
        let known = if context.version >= TOPIC_IDS_SINCE {
            let known = topics.name_of(&topic.topic_id);
            known.ok_or(ErrorCode::UnknownTopicId)
        } else {
            Ok(name(&topic.name))
        };
        // A client that may not describe the group gets no offsets, so its topics need no
        // authorization.
        let known = match allowed {
            Ok(()) => known.and_then(|name| describable.check(&name).map(|()| name)),
            Err(_) => known,
        };
        match known {
            Ok(name) => {
                partitions.extend(
                    topic
                        .partition_indexes
                        .iter()
                        .map(|index| (name.clone(), *index)),
                );
            }
            Err(code) => refused.push((topic, code)),
        }
    }
    let selection = if all {
        OffsetSelection::All
    } else {
        OffsetSelection::Partitions(partitions.clone())
    };
    let member_id = request.member_id.as_ref().map(name).unwrap_or_default();
    let member = (!member_id.is_empty() || request.member_epoch >= 0)
        .then_some((member_id, request.member_epoch));
    let event = |ticket| Event::FetchOffsets(ticket, selection, member);
    let submitted = match allowed {
        Ok(()) => {
            let submitted = services.groups.submit(&request.group_id, event);
            submitted.await.map_err(code)
        }
        Err(code) => Err(code),
    };
    PendingFetch {
        submitted,
        group: request.group_id,
        refused,
        all,
        partitions,
        stable: false,
    }
}

async fn finish(
    services: &Services,
    topics: &impl TopicLookup,
    context: &RequestContext,
    fetch: PendingFetch,
) -> OffsetFetchResponseGroup {
    let version = context.version;
    let mut read = await_reply_or_code(fetch.submitted).await;
    if let Ok(rows) = &mut read
        && fetch.all
    {
        let may_see =
            |name: &str| services.may_see(context, Operation::Describe, Resource::topic(name));
        rows.offsets.retain(|(topic, _, _)| may_see(topic));
        rows.unstable.retain(|(topic, _)| may_see(topic));
    }
    let (rows, failed) = match read {
        Ok(rows) => (mark_unstable(rows, fetch.stable), None),
        // Version 1 has no top-level error code, so each requested partition carries the error.
        Err(code) if version < FETCH_ERROR_SINCE => {
            let nothing = |(topic, index)| (topic, index, Ok(None));
            (
                fetch.partitions.into_iter().map(nothing).collect(),
                Some(code),
            )
        }
        Err(code) => (Vec::new(), Some(code)),
    };
    let mut response_topics = group_by_topic(topics, version, rows);
    if failed.is_none() || version < FETCH_ERROR_SINCE {
        response_topics.extend(fetch.refused.into_iter().map(refused_topic));
    }
    let error = failed.unwrap_or_default();
    message!(OffsetFetchResponseGroup {
        group_id: fetch.group,
        topics: response_topics,
        error_code: to_wire(for_version(ApiKey::OffsetFetch, version, error)),
    })
}

/// A topic, a partition, and its committed offset or error.
type OffsetEntry = (Name, i32, Result<Option<CommittedOffset>, ErrorCode>);

/// With `stable`, offsets that are pending in a transaction get a retriable error (KIP-447).
fn mark_unstable(fetched: FetchedOffsets, stable: bool) -> Vec<OffsetEntry> {
    let FetchedOffsets {
        mut offsets,
        mut unstable,
    } = fetched;
    if !stable {
        unstable.clear();
    }
    let is_unstable = |row: &FetchedOffset| unstable.contains(&(row.0.clone(), row.1));
    offsets.retain(|row| !is_unstable(row));
    let stable = offsets
        .into_iter()
        .map(|(t, index, offset)| (t, index, Ok(offset)));
    let again = Err(ErrorCode::UnstableOffsetCommit);
    let unstable = unstable
        .iter()
        .map(|(t, index)| (t.clone(), *index, again.clone()));
    let mut rows: Vec<OffsetEntry> = stable.chain(unstable).collect();
    rows.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
    rows
}

fn refused_topic(
    (topic, code): (OffsetFetchRequestTopics, ErrorCode),
) -> OffsetFetchResponseTopics {
    let indexes = topic.partition_indexes.into_iter();
    let partitions = indexes.map(|index| partition(index, None, code));
    message!(OffsetFetchResponseTopics {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    })
}

/// Groups the entries by topic. They arrive in request order, or sorted by topic.
fn group_by_topic(
    topics: &impl TopicLookup,
    version: i16,
    rows: Vec<OffsetEntry>,
) -> Vec<OffsetFetchResponseTopics> {
    let mut response_topics: Vec<OffsetFetchResponseTopics> = Vec::new();
    for (topic, index, offset) in rows {
        let id = topics.id_of(&topic);
        if version >= TOPIC_IDS_SINCE && id.is_none() {
            // The topic was deleted since, so there is no id to name it by.
            continue;
        }
        let (offset, code) = match offset {
            Ok(offset) => (offset, ErrorCode::None),
            Err(code) => (None, code),
        };
        let offset = offset.filter(|offset| matches_topic_id(offset, id));
        let row = partition(index, offset, code);
        match response_topics
            .last_mut()
            .filter(|last| last.name.as_str() == &*topic)
        {
            Some(last) => last.partitions.push(row),
            None => response_topics.push(message!(OffsetFetchResponseTopics {
                name: to_wire_name(&topic),
                topic_id: id.unwrap_or_default(),
                partitions: vec![row],
            })),
        }
    }
    response_topics
}

/// Whether the offset was committed for the topic that has the name now. Where either id is not
/// known there is nothing to compare.
fn matches_topic_id(offset: &CommittedOffset, id: Option<Uuid>) -> bool {
    let committed = Uuid::from_bytes(offset.topic_id);
    committed.is_zero() || id.is_none_or(|id| id == committed)
}

fn partition(
    partition_index: i32,
    offset: Option<CommittedOffset>,
    error: ErrorCode,
) -> OffsetFetchResponsePartitions {
    let error_code = to_wire(error);
    match offset {
        Some(offset) => message!(OffsetFetchResponsePartitions {
            partition_index,
            committed_offset: offset.offset,
            committed_leader_epoch: offset.leader_epoch,
            metadata: Some(to_wire_name(&offset.metadata)),
            error_code,
        }),
        None => message!(OffsetFetchResponsePartitions {
            partition_index,
            committed_offset: -1,
            committed_leader_epoch: -1,
            metadata: Some(StrBytes::default()),
            error_code,
        }),
    }
}

/// Converts the response to the single-group format of older versions.
fn to_single_group(version: i16, group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let group_error = group.error_code;
    let older = |topic: OffsetFetchResponseTopics| {
        let partitions = topic
            .partitions
            .into_iter()
            .map(|at| {
                message!(OffsetFetchResponsePartition {
                    partition_index: at.partition_index,
                    committed_offset: at.committed_offset,
                    committed_leader_epoch: at.committed_leader_epoch,
                    metadata: at.metadata,
                    error_code: if version < FETCH_ERROR_SINCE && group_error != 0 {
                        group_error
                    } else {
                        at.error_code
                    },
                })
            })
            .collect();
        message!(OffsetFetchResponseTopic {
            name: topic.name,
            partitions,
        })
    };
    message!(OffsetFetchResponse {
        topics: group.topics.into_iter().map(older).collect(),
        error_code: group_error,
    })
}
