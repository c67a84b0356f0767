//! DescribeTopicPartitions: topics partition by partition, in pages (KIP-966).
//!
//! A pure function of the topics' sizes decides what is on a page. The rest is as in Metadata.

use super::leaders::LeaderLookup;
use super::metadata::{self, is_legal_topic_name};
use super::{RequestContext, Services, errors, operations};
use logd_base::access::{Operation, Resource};
use logd_cluster::{ClusterState, Topic};
use logd_proto::collect::CollectBTree;
use logd_proto::messages::describe_topic_partitions_request::Cursor;
use logd_proto::messages::describe_topic_partitions_response::{
    Cursor as NextCursor, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use logd_proto::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use logd_proto::{ErrorCode, StrBytes, message};
use logd_replication::partition::TopicReplicas;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The most partitions in one response, like Kafka's `max.request.partition.size.limit`.
const PARTITIONS_MAX: usize = 2_000;

/// A topic and the range of its partitions that is on the page.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PageEntry<T> {
    topic: T,
    partitions: Range<usize>,
}

/// Where the next page begins.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PageCursor<T> {
    topic: T,
    partition: usize,
}

/// Takes topics in order until the page is full. A topic that has no partitions or does not exist
/// uses no capacity, but is not added to a full page.
fn page<T: Clone>(
    topics: impl Iterator<Item = (T, usize)>,
    first_partition: usize,
    capacity: usize,
) -> (Vec<PageEntry<T>>, Option<PageCursor<T>>) {
    let (mut entries, mut capacity, mut first) = (Vec::new(), capacity, first_partition);
    for (topic, count) in topics {
        let partition = first.min(count);
        if capacity == 0 {
            return (entries, Some(PageCursor { topic, partition }));
        }
        let end = count.min(partition + capacity);
        capacity -= end - partition;
        entries.push(PageEntry {
            topic: topic.clone(),
            partitions: partition..end,
        });
        if end < count {
            let partition = end;
            return (entries, Some(PageCursor { topic, partition }));
        }
        first = 0;
    }
    (entries, None)
}

pub async fn describe(
    services: Arc<Services>,
    context: RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let view = services.cluster.view();
    let named = request.topics.iter().filter_map(|t| view.topic(&t.name));
    let new = metadata::new_topics(&services, &context, named);
    services
        .cluster
        .leadership
        .wait_for_first_leaders(&view, new)
        .await;
    describe_page(&services, &context, &request)
}

fn describe_page(
    services: &Services,
    context: &RequestContext,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let view = services.cluster.view();
    let cursor = request.cursor.as_ref();
    let mut names = names(&view, request);
    let wants_all = request.topics.is_empty();
    let may = |name: &str| match wants_all {
        true => services.may_see(context, Operation::Describe, Resource::topic(name)),
        false => services.may(context, Operation::Describe, Resource::topic(name)),
    };
    let denied = names.iter().filter(|name| !may(name)).cloned();
    let denied: BTreeSet<StrBytes> = denied.collect_btree();
    // A topic that the client named gets an authorization error. A listing of all topics omits it.
    names.retain(|name| !wants_all || !denied.contains(name));
    let known = |name: &StrBytes| view.topic(name).filter(|_| !denied.contains(name));
    let sized = names.iter().map(|name| {
        let partitions = known(name).map_or(0, |t| t.partitions.len());
        (name.clone(), partitions)
    });
    let starts_at_cursor = |c: &&Cursor| names.first().is_some_and(|name| *name == c.topic_name);
    let first = cursor.filter(starts_at_cursor).map(|c| c.partition_index);
    let first = usize::try_from(first.unwrap_or(0)).unwrap_or(0);
    let capacity = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let capacity = capacity.clamp(1, PARTITIONS_MAX);
    let (entries, next) = page(sized, first, capacity);
    let topics = entries.into_iter().map(|s| match known(&s.topic) {
        Some(topic) => describe_topic(services, context, topic, s.partitions),
        None if denied.contains(&s.topic) => failed(s.topic, ErrorCode::TopicAuthorizationFailed),
        None if is_legal_topic_name(&s.topic) => {
            failed(s.topic, ErrorCode::UnknownTopicOrPartition)
        }
        None => failed(s.topic, ErrorCode::InvalidTopic),
    });
    let next_cursor = next.map(|next| {
        message!(NextCursor {
            topic_name: next.topic,
            partition_index: next.partition as i32
        })
    });
    message!(DescribeTopicPartitionsResponse {
        topics: topics.collect(),
        next_cursor
    })
}

/// The names that were asked for, in order, from the cursor on. The cursor's topic may be gone by
/// now.
fn names(view: &ClusterState, request: &DescribeTopicPartitionsRequest) -> Vec<StrBytes> {
    let mut names: Vec<StrBytes> = if request.topics.is_empty() {
        let all = view.topics.values();
        all.map(|t| StrBytes::from(t.name.as_str())).collect()
    } else {
        request.topics.iter().map(|t| t.name.clone()).collect()
    };
    names.sort();
    names.dedup();
    if let Some(cursor) = &request.cursor {
        names.retain(|name| *name >= cursor.topic_name);
    }
    names
}

fn failed(name: StrBytes, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    message!(DescribeTopicPartitionsResponseTopic {
        error_code: errors::to_wire(code),
        name: Some(name),
    })
}

fn describe_topic(
    services: &Services,
    context: &RequestContext,
    topic: &Topic,
    indexes: Range<usize>,
) -> DescribeTopicPartitionsResponseTopic {
    let (lookup, replicas) = (
        LeaderLookup::new(services),
        services.partitions.of_topic(&topic.id),
    );
    let partitions = indexes.map(|index| partition(&lookup, topic, index as i32, &replicas));
    message!(DescribeTopicPartitionsResponseTopic {
        name: Some(topic.name.as_str().into()),
        topic_id: topic.id,
        topic_authorized_operations: operations::authorized(
            services,
            context,
            true,
            Resource::topic(&topic.name),
        ),
        is_internal: topic.internal,
        partitions: partitions.collect(),
    })
}

fn partition(
    lookup: &LeaderLookup<'_>,
    topic: &Topic,
    index: i32,
    replicas: &TopicReplicas,
) -> DescribeTopicPartitionsResponsePartition {
    let claim = lookup.services.cluster.leaders.get_shared(&topic.id, index);
    let known = metadata::partition(lookup, topic, index, replicas, claim);
    message!(DescribeTopicPartitionsResponsePartition {
        error_code: known.error_code,
        partition_index: index,
        leader_id: known.leader_id,
        leader_epoch: known.leader_epoch,
        offline_replicas: known.offline_replicas,
        replica_nodes: known.replica_nodes,
        isr_nodes: known.isr_nodes,
        // Raft's votes decide who may lead, so no replica has to become eligible again.
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPICS: [(&str, usize); 3] = [("a", 3), ("b", 0), ("c", 2)];

    type Page = (
        Vec<(&'static str, Range<usize>)>,
        Option<(&'static str, usize)>,
    );

    fn of(topics: &[(&'static str, usize)], first: usize, capacity: usize) -> Page {
        let (entries, next) = page(topics.iter().copied(), first, capacity);
        let entries = entries.into_iter().map(|s| (s.topic, s.partitions));
        (entries.collect(), next.map(|n| (n.topic, n.partition)))
    }

    #[test]
    fn everything_fits_on_a_page_that_is_large_enough() {
        let all = vec![("a", 0..3), ("b", 0..0), ("c", 0..2)];
        assert_eq!(of(&TOPICS, 0, 5), (all, None));
    }

    #[test]
    fn pages_follow_one_another_without_a_gap_or_a_repetition() {
        for capacity in 1..6 {
            let (mut from, mut first, mut seen) = (0, 0, Vec::new());
            loop {
                let (entries, next) = of(&TOPICS[from..], first, capacity);
                seen.extend(
                    entries
                        .into_iter()
                        .flat_map(|(t, p)| p.map(move |p| (t, p))),
                );
                let Some((topic, partition)) = next else {
                    break;
                };
                from = TOPICS.iter().position(|(t, _)| *t == topic).unwrap();
                first = partition;
            }
            let all = [("a", 0), ("a", 1), ("a", 2), ("c", 0), ("c", 1)];
            assert_eq!(seen, all, "room for {capacity}");
        }
    }

    #[test]
    fn a_cursor_behind_the_last_partition_shows_none_of_the_topic() {
        assert_eq!(of(&TOPICS[..1], 9, 5), (vec![("a", 3..3)], None));
    }
}
