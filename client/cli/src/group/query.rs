//! Reads the members, the committed offsets and the partitions' offsets of many groups together.
//!
//! Each group has its own result, which no failure of another group changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use logctl_common::failure::Failure;
use logctl_common::lookup;
use logd_client_core::error::{AdminError, ConsumeError, MetadataError};
use logd_client_core::inspect::survey;
use logd_client_core::{Admin, CommittedOffset, ErrorCode, GroupDescription, OffsetAt, TopicInfo};

/// How many groups a command reads together. It bounds the memory, and the time between the
/// requests about one group.
pub(super) const GROUPS_AT_ONCE: usize = 500;

/// Older commits are read again before the end offsets. Otherwise, what a group consumes while
/// another one waits for its coordinator would count as lag.
const COMMIT_AGE_MAX: Duration = Duration::from_secs(1);

/// A topic and an index.
pub(super) type Partition = (String, i32);

pub(super) type Offsets = BTreeMap<Partition, i64>;

/// What the brokers say about one group.
#[derive(Default)]
pub(super) struct GroupState {
    pub description: GroupDescription,
    pub committed: Offsets,
    /// Those that are assigned or have a committed offset.
    pub partitions: BTreeSet<Partition>,
    /// Those of `partitions` that have a leader.
    online: Vec<Partition>,
    /// Those of `partitions` that exist and have no leader.
    pub offline: BTreeSet<Partition>,
    pub starts: Offsets,
    pub ends: Offsets,
    /// The topics that the group may read and this user may not describe, as a phrase.
    pub hidden: Option<String>,
}

type GroupResult = Result<GroupState, Failure>;

/// Returns a result for each id, in order. `timeout` limits the wait for one partition leader.
pub(super) async fn read(admin: &Admin, ids: &[String], timeout: Duration) -> Vec<GroupResult> {
    let started = Instant::now();
    let mut groups = read_from_coordinators(admin, ids).await;
    if groups.iter().all(Result::is_err) {
        return groups;
    }
    let topics = match admin.list_topics().await {
        Ok(topics) => topics,
        Err(error) => {
            for result in groups.iter_mut().filter(|result| result.is_ok()) {
                *result = Err(error.clone().into());
            }
            return groups;
        }
    };
    for group in groups.iter_mut().flatten() {
        for partition in &group.partitions {
            match has_leader(&topics, partition) {
                Some(true) => group.online.push(partition.clone()),
                Some(false) => {
                    group.offline.insert(partition.clone());
                }
                None => {}
            }
        }
    }
    add_offsets(admin, &topics, &mut groups, OffsetAt::Start, timeout).await;
    renew_commits(admin, &mut groups, started.elapsed() > COMMIT_AGE_MAX).await;
    add_offsets(admin, &topics, &mut groups, OffsetAt::End, timeout).await;
    let mut checked = BTreeMap::new();
    for result in &mut groups {
        let Ok(group) = result else { continue };
        let hidden = hidden_topics(admin, group, &topics, &mut checked).await;
        match hidden {
            Ok(hidden) => group.hidden = hidden,
            Err(failure) => *result = Err(failure),
        }
    }
    groups
}

async fn read_from_coordinators(admin: &Admin, ids: &[String]) -> Vec<GroupResult> {
    let descriptions = admin.describe_groups(ids);
    let mut responses = descriptions.zip(admin.list_offsets_of_groups(ids));
    let mut groups = Vec::with_capacity(ids.len());
    while let Some(response) = responses.next().await {
        groups.push(match response {
            (Ok(description), Ok(committed)) => existing_group(admin, description, committed).await,
            (Err(error), _) | (_, Err(error)) => Err(error.into()),
        });
    }
    groups
}

async fn existing_group(
    admin: &Admin,
    description: GroupDescription,
    committed: Vec<CommittedOffset>,
) -> GroupResult {
    if description.state == "Dead" && description.members.is_empty() && committed.is_empty() {
        return Err(unknown_group(admin, &description.id).await);
    }
    let committed = by_partition(committed);
    let members = description.members.iter();
    let assigned = members.flat_map(|member| &member.assigned);
    let partitions = assigned.chain(committed.keys()).cloned().collect();
    Ok(GroupState {
        description,
        committed,
        partitions,
        ..GroupState::default()
    })
}

/// The failure for a group that does not exist.
pub(super) async fn unknown_group(admin: &Admin, id: &str) -> Failure {
    let groups = admin.list_groups().await.unwrap_or_default();
    let failure = Failure::not_found(format!("group {id:?} does not exist"));
    match lookup::likely_intended(id, groups.iter().map(|group| group.id.as_str())) {
        Some(suggestion) => failure.hint(format!("did you mean {suggestion:?}?")),
        None => failure.hint("list groups with `logctl group list`"),
    }
}

fn by_partition(committed: Vec<CommittedOffset>) -> Offsets {
    let all = committed.into_iter();
    all.map(|at| ((at.topic, at.partition), at.offset))
        .collect()
}

/// `topics` are sorted by name.
fn find_topic<'a>(topics: &'a [TopicInfo], name: &str) -> Option<&'a TopicInfo> {
    let at = topics.binary_search_by(|topic| topic.name.as_str().cmp(name));
    topics.get(at.ok()?)
}

/// `None` if there is no such partition. `topics` are sorted by name.
pub(super) fn has_leader(topics: &[TopicInfo], (topic, index): &Partition) -> Option<bool> {
    let partitions = &find_topic(topics, topic)?.partitions;
    let at = partitions.binary_search_by_key(index, |partition| partition.index);
    Some(partitions.get(at.ok()?)?.leader.is_some())
}

/// Looks up the start or end offsets of all groups' partitions at once. A group for which that
/// leaves a gap gets a lookup of its own, with retries.
async fn add_offsets(
    admin: &Admin,
    topics: &[TopicInfo],
    groups: &mut [GroupResult],
    at: OffsetAt,
    timeout: Duration,
) {
    let online = groups.iter().flatten().flat_map(|group| &group.online);
    let all: Vec<Partition> = BTreeSet::from_iter(online).into_iter().cloned().collect();
    let listed = survey::offsets(admin, topics, &all, at, false, timeout).await;
    for result in groups {
        let Ok(group) = result else { continue };
        let found = match select(&listed, &group.online) {
            Some(found) => Ok(found),
            None => list_offsets(admin, &group.online, at).await,
        };
        match found {
            Ok(found) if at == OffsetAt::Start => group.starts = found,
            Ok(found) => group.ends = found,
            Err(failure) => *result = Err(failure),
        }
    }
}

/// `None` if the lookup of one of the partitions has failed.
fn select(listed: &survey::Offsets, partitions: &[Partition]) -> Option<Offsets> {
    let mut found = Offsets::new();
    for partition in partitions {
        let offset = *listed.get(partition)?.as_ref().ok()?;
        found.extend(offset.map(|offset| (partition.clone(), offset)));
    }
    Some(found)
}

async fn list_offsets(
    admin: &Admin,
    partitions: &[Partition],
    at: OffsetAt,
) -> Result<Offsets, Failure> {
    let found = match admin.list_offsets(partitions, at).await {
        // The topic was deleted after it was listed.
        Err(ConsumeError::Metadata(MetadataError::UnknownTopic { .. })) => Vec::new(),
        result => result?,
    };
    let found = found.into_iter();
    Ok(found
        .filter_map(|found| Some(((found.topic, found.partition), found.offset?)))
        .collect())
}

/// Reads the commits again if they are old, or below a log start. Kafka Streams deletes records
/// right after it commits them, so only a commit read after the log start proves a loss.
async fn renew_commits(admin: &Admin, groups: &mut [GroupResult], are_old: bool) {
    let (mut ids, mut results) = (Vec::new(), Vec::new());
    for result in groups {
        let Ok(group) = &*result else { continue };
        let mut committed = group.committed.iter();
        if are_old || committed.any(|(key, at)| Some(at) < group.starts.get(key)) {
            ids.push(group.description.id.clone());
            results.push(result);
        }
    }
    let renewed: Vec<_> = admin.list_offsets_of_groups(&ids).collect().await;
    for (result, renewed) in results.into_iter().zip(renewed) {
        let Ok(group) = result else { continue };
        match renewed {
            Ok(committed) => group.committed = by_partition(committed),
            Err(error) => *result = Err(error.into()),
        }
    }
}

/// Brokers omit the topics that a user may not describe, and their offsets, as if they had been deleted.
/// `checked` remembers which of the omitted topics are hidden.
async fn hidden_topics(
    admin: &Admin,
    group: &GroupState,
    topics: &[TopicInfo],
    checked: &mut BTreeMap<String, bool>,
) -> Result<Option<String>, Failure> {
    let is_listed = |name: &str| find_topic(topics, name).is_some();
    // Without assignments, a group's topics are known only from its committed offsets. A principal with Describe on all
    // topics also sees __consumer_offsets, so its absence means that offsets may be hidden.
    let protocol_type = group.description.protocol_type.as_str();
    let reads_topics = matches!(protocol_type, "" | "consumer" | "share");
    let has_assignments = group.description.state == "Stable";
    if group.partitions.is_empty()
        && reads_topics
        && !has_assignments
        && !is_listed("__consumer_offsets")
    {
        return Ok(Some("the topics that it may read".into()));
    }
    let partitions = group.partitions.iter();
    let names: BTreeSet<&str> = partitions.map(|(topic, _)| topic.as_str()).collect();
    let mut hidden = Vec::new();
    for name in names.into_iter().filter(|name| !is_listed(name)) {
        let is_denied = match checked.get(name).copied() {
            Some(is_denied) => is_denied,
            None => is_describe_denied(admin, name).await?,
        };
        checked.insert(name.to_owned(), is_denied);
        if is_denied {
            hidden.push(format!("topic {name:?}"));
        }
    }
    Ok(super::non_empty(hidden.join(", ")))
}

async fn is_describe_denied(admin: &Admin, topic: &str) -> Result<bool, Failure> {
    match admin.describe_topic(topic).await {
        Ok(_) | Err(AdminError::Metadata(MetadataError::UnknownTopic { .. })) => Ok(false),
        Err(error) if error.kafka_code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(true),
        Err(error) => Err(error.into()),
    }
}
