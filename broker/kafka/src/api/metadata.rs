//! Metadata: brokers, topics and leaders, with the advertised addresses for the request's listener.

use super::leader_probe::probe_leaders;
use super::leaders::LeaderLookup;
use super::{RequestContext, Services, errors, operations};
use futures_util::future::join;
use logd_base::access::{Operation, Resource};
use logd_cluster::{Claim, ClusterState, CreateTopicError, NewTopic, Topic};
use logd_proto::collect::CollectBTree;
use logd_proto::messages::metadata_request::MetadataRequestTopic;
use logd_proto::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use logd_proto::messages::{MetadataRequest, MetadataResponse};
use logd_proto::{ErrorCode, StrBytes, Uuid, message};
use logd_replication::partition::TopicReplicas;
use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// In version 0 an empty list means all topics; later that is null.
const NULL_MEANS_ALL: i16 = 1;

/// From this version on, topics may be identified by ID (KIP-516). The two versions before have the
/// field, but ignore it.
const TOPIC_IDS_SINCE: i16 = 12;

/// Bounds automatic topic creation, however many topics are missing. The client is waiting for the
/// leaders of other topics, and will ask again anyway.
const AUTO_CREATE_DEADLINE: Duration = Duration::from_secs(5);

/// The part of that time in which the partitions of new topics may begin to serve.
const SERVE_DEADLINE: Duration = Duration::from_secs(4);

/// How long librdkafka is still told of a lost broker that has a replica of a requested topic. If one response names a
/// successor and omits the old leader, it detaches the partition from both, until it asks again a second later.
/// Other clients must not be told: sarama keeps the list for minutes, and asks every listed broker for its groups.
const LOST_BROKER_LISTED_FOR: Duration = Duration::from_secs(5);

pub async fn handle(
    services: Arc<Services>,
    context: RequestContext,
    request: MetadataRequest,
) -> MetadataResponse {
    let all = asks_for_all(&request, context.version);
    let requested = LazyLock::new(|| requested_topic_ids(&services, &context, &request));
    let cluster = &services.cluster;
    let initial = cluster.view();
    if context.quirks.backs_off_after_stale_leader && initial.brokers.len() > 1 {
        Box::pin(probe_leaders(cluster, &requested)).await;
    }
    let new = match all {
        true => new_topics(&services, &context, initial.topics.values()),
        false => new_topics(
            &services,
            &context,
            named_topics(&initial, context.version, &request),
        ),
    };
    // Wait concurrently, so that the two waits do not add up.
    let elections = cluster.leadership.wait_for_elections(|| requested.to_vec());
    join(
        elections,
        cluster.leadership.wait_for_first_leaders(&initial, new),
    )
    .await;
    // A topic that has appeared since the request's start was not waited for, and need not be known yet.
    let is_hidden = |topic: &Topic| {
        initial.topic_by_id(&topic.id).is_none() && cluster.leadership.lacks_first_leader(topic)
    };
    let (mut topics, mut missing) = (Vec::new(), Vec::new());
    let lookup = LeaderLookup::new(&services);
    if all {
        let shown = lookup.view.topics.values().filter(|t| {
            let topic = Resource::topic(&t.name);
            !is_hidden(t) && services.may_see(&context, Operation::Describe, topic)
        });
        topics.extend(shown.map(|t| describe(&lookup, t)));
    } else {
        let mut seen = HashSet::new();
        for entry in request.topics.iter().flatten() {
            let named = RequestedTopic::parse(entry, context.version);
            // Describe each topic once, even if the request repeats it.
            if seen.insert(named.clone()) {
                let allow_create = request.allow_auto_topic_creation;
                match look_up_topic(&lookup, &context, named, allow_create, is_hidden) {
                    TopicLookupResult::Described(topic) => topics.push(topic),
                    TopicLookupResult::Missing(name) => missing.push(name),
                }
            }
        }
    }
    let mut unreachable = lookup.unreachable;
    if context.quirks.detaches_from_unlisted_leader && !all && !unreachable.is_empty() {
        let liveness = &services.cluster.liveness;
        let lost = liveness.recently_disconnected(LOST_BROKER_LISTED_FOR);
        unreachable.retain(|node| !(lost.contains(node) && has_replica(&topics, *node)));
    }
    if !missing.is_empty() {
        let mut new = Vec::new();
        for name in missing {
            match services.reservation(&name).await {
                Some(_) => topics.push(failed(
                    Some(name),
                    Uuid::ZERO,
                    ErrorCode::UnknownTopicOrPartition,
                )),
                None => new.push(name),
            }
        }
        topics.extend(create(&services, &context, new).await);
    }
    let include_operations = request.include_topic_authorized_operations;
    for topic in topics.iter_mut().filter(|topic| topic.error_code == 0) {
        let name = topic.name.clone().unwrap_or_default();
        topic.topic_authorized_operations = operations::authorized(
            &services,
            &context,
            include_operations,
            Resource::topic(&name),
        );
    }
    let state = services.cluster.view();
    let brokers = omit_unreachable(brokers(&state, &context.listener), &unreachable, &topics);
    if context.version == 0 {
        let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions.for_each(omit_offline_replicas);
    }
    // Every broker forwards admin requests, so this broker names itself as the controller.
    let controller_id = listed_controller(&services, services.cluster.node_id(), &brokers);
    message!(MetadataResponse {
        brokers,
        cluster_id: Some(services.cluster.cluster_id().into()),
        controller_id,
        topics,
        cluster_authorized_operations: operations::authorized_on_cluster(
            &services,
            &context,
            request.include_cluster_authorized_operations,
        ),
    })
}

fn asks_for_all(request: &MetadataRequest, version: i16) -> bool {
    match &request.topics {
        None => true,
        Some(topics) => topics.is_empty() && version < NULL_MEANS_ALL,
    }
}

/// The number of topics that a request names, plus their partitions. `None` if it asks for all topics.
pub(super) fn named_size(
    view: &ClusterState,
    version: i16,
    request: &MetadataRequest,
) -> Option<usize> {
    if asks_for_all(request, version) {
        return None;
    }
    let partitions = named_topics(view, version, request).map(|topic| topic.partitions.len());
    Some(request.topics.as_ref().map_or(0, Vec::len) + partitions.sum::<usize>())
}

fn named_topics<'a>(
    view: &'a ClusterState,
    version: i16,
    request: &MetadataRequest,
) -> impl Iterator<Item = &'a Arc<Topic>> {
    let topics = request.topics.iter().flatten();
    topics.filter_map(move |topic| match RequestedTopic::parse(topic, version) {
        RequestedTopic::Id(id) => view.topic_by_id(&id),
        RequestedTopic::Name(name) => view.topic(&name),
        RequestedTopic::Invalid(..) => None,
    })
}

/// Those of `topics` that lack a first leader, and that the client may describe.
pub(super) fn new_topics<'a>(
    services: &Services,
    context: &RequestContext,
    topics: impl Iterator<Item = &'a Arc<Topic>>,
) -> Vec<&'a Topic> {
    let new = topics.filter(|t| services.cluster.leadership.lacks_first_leader(t));
    let permitted =
        new.filter(|t| services.may_see(context, Operation::Describe, Resource::topic(&t.name)));
    permitted.map(|topic| &**topic).collect()
}

/// The topics that the request names and may describe. A request for all topics names none, so it waits for no failover.
fn requested_topic_ids(
    services: &Services,
    context: &RequestContext,
    request: &MetadataRequest,
) -> Vec<Uuid> {
    let view = services.cluster.view();
    let topics = named_topics(&view, context.version, request);
    let permitted =
        topics.filter(|t| services.may_see(context, Operation::Describe, Resource::topic(&t.name)));
    let ids: BTreeSet<Uuid> = permitted.map(|topic| topic.id).collect_btree();
    ids.into_iter().collect()
}

fn has_replica(topics: &[MetadataResponseTopic], node: i32) -> bool {
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.replica_nodes.contains(&node))
}

/// Clients of version 0 look each replica up among the brokers.
fn omit_offline_replicas(partition: &mut MetadataResponsePartition) {
    let (offline, leader) = (&partition.offline_replicas, partition.leader_id);
    let is_listed = |node: &i32| *node == leader || !offline.contains(node);
    if partition.error_code == 0 && !partition.replica_nodes.iter().all(is_listed) {
        partition.error_code = errors::to_wire(ErrorCode::ReplicaNotAvailable);
    }
    partition.replica_nodes.retain(is_listed);
    partition.isr_nodes.retain(is_listed);
}

/// The controller to report to clients. They must find it among `brokers`, so a live broker
/// replaces a witness.
pub fn listed_controller(
    services: &Services,
    controller: i32,
    brokers: &[MetadataResponseBroker],
) -> i32 {
    let cluster = &services.cluster;
    if !cluster.view().is_witness(controller) {
        return controller;
    }
    let listed = brokers.iter().map(|b| b.node_id);
    let substitute = listed.min_by_key(|node| !cluster.liveness.is_alive(*node));
    substitute.unwrap_or(-1)
}

/// Brokers with their addresses on this listener. A broker without it is left out, as in Kafka.
/// So are witnesses, like Kafka's controller-only nodes: tools would assign replicas to them.
pub fn brokers(state: &ClusterState, listener: &str) -> Vec<MetadataResponseBroker> {
    let address_of = |b| super::addresses::advertised(b, listener);
    let brokers = state
        .data_brokers()
        .filter_map(|b| Some((b, address_of(b)?)));
    brokers
        .map(|(b, (host, port))| {
            message!(MetadataResponseBroker {
                node_id: b.id,
                host: host.into(),
                port: i32::from(port),
                rack: b.rack.clone().map(StrBytes::from)
            })
        })
        .collect()
}

/// Omits unreachable brokers, except those that this response names as leaders: a client needs the
/// address of every leader in the response.
fn omit_unreachable(
    mut brokers: Vec<MetadataResponseBroker>,
    unreachable: &BTreeSet<i32>,
    topics: &[MetadataResponseTopic],
) -> Vec<MetadataResponseBroker> {
    if !unreachable.is_empty() {
        let partitions = topics.iter().flat_map(|t| &t.partitions);
        let leaders: BTreeSet<i32> = partitions.map(|p| p.leader_id).collect_btree();
        brokers.retain(|b| !unreachable.contains(&b.node_id) || leaders.contains(&b.node_id));
    }
    brokers
}

/// How a request identifies a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum RequestedTopic {
    Id(Uuid),
    Name(StrBytes),
    /// It has neither a name nor an ID, or has an ID in a version that does not support IDs.
    Invalid(Option<StrBytes>, Uuid),
}

impl RequestedTopic {
    /// If there is an id, the name does not matter: Java's client sends an empty one, others none.
    fn parse(entry: &MetadataRequestTopic, version: i16) -> Self {
        match (&entry.name, entry.topic_id) {
            (Some(name), Uuid::ZERO) => Self::Name(name.clone()),
            (_, id) if version >= TOPIC_IDS_SINCE && id != Uuid::ZERO => Self::Id(id),
            // In versions without IDs, the response needs a name.
            (name, id) if version < TOPIC_IDS_SINCE => {
                Self::Invalid(Some(name.clone().unwrap_or_default()), id)
            }
            (name, id) => Self::Invalid(name.clone(), id),
        }
    }
}

/// The result of looking up a requested topic.
enum TopicLookupResult {
    Described(MetadataResponseTopic),
    /// The topic must be created automatically.
    Missing(StrBytes),
}

fn look_up_topic(
    lookup: &LeaderLookup<'_>,
    context: &RequestContext,
    named: RequestedTopic,
    allow_create: bool,
    is_hidden: impl Fn(&Topic) -> bool,
) -> TopicLookupResult {
    let services = lookup.services;
    let name = match named {
        RequestedTopic::Id(id) => return TopicLookupResult::Described(by_id(lookup, context, id)),
        RequestedTopic::Invalid(name, id) => {
            return TopicLookupResult::Described(failed(name, id, ErrorCode::InvalidRequest));
        }
        RequestedTopic::Name(name) => name,
    };
    let refused = |name, code| TopicLookupResult::Described(failed(Some(name), Uuid::ZERO, code));
    if !services.may(context, Operation::Describe, Resource::topic(&name)) {
        return refused(name, ErrorCode::TopicAuthorizationFailed);
    }
    if let Some(topic) = lookup.view.topic(&name) {
        return match is_hidden(topic) {
            true => refused(name, ErrorCode::UnknownTopicOrPartition),
            false => TopicLookupResult::Described(describe(lookup, topic)),
        };
    }
    let auto_create = allow_create && services.settings.snapshot().config.topics.auto_create;
    if !auto_create {
        let code = if is_legal_topic_name(&name) {
            ErrorCode::UnknownTopicOrPartition
        } else {
            ErrorCode::InvalidTopic
        };
        return refused(name, code);
    }
    let any_of = [Resource::CLUSTER, Resource::topic(&name)].map(|r| (Operation::Create, r));
    match services.may_by_any(context, &any_of) {
        true if services.pending_topics.lock().contains(name.as_str()) => {
            refused(name, ErrorCode::LeaderNotAvailable)
        }
        true => TopicLookupResult::Missing(name),
        false => refused(name, ErrorCode::TopicAuthorizationFailed),
    }
}

/// Creates the topics together and describes them. Those that take too long get a retriable error.
async fn create(
    services: &Services,
    context: &RequestContext,
    names: Vec<StrBytes>,
) -> Vec<MetadataResponseTopic> {
    let new = |name: &StrBytes| match services.readable_spec(name) {
        // A Metadata request for a coordinator's topic must not create it with other settings.
        Some(spec) => spec.new_topic(&services.settings.snapshot().config),
        None => NewTopic {
            name: name.to_string(),
            ..NewTopic::default()
        },
    };
    let admit = |partitions| services.mutation_quota(context).admit(partitions);
    let new_topics_requested = names.iter().map(new).collect();
    let creating = services.cluster.topics.create_topics_within(
        &admit,
        new_topics_requested,
        false,
        SERVE_DEADLINE,
    );
    // Without a controller, creation would take longer than any client waits.
    let created = tokio::time::timeout(AUTO_CREATE_DEADLINE, creating).await;
    let created = created.unwrap_or_default();
    // The creation waits only for the topics that it has created itself.
    let view = services.cluster.view();
    let existing = names.iter().zip(&created).filter_map(|(name, outcome)| {
        view.topic(name)
            .filter(|_| matches!(outcome, Err(CreateTopicError::Exists(_))))
    });
    let new = new_topics(services, context, existing);
    services
        .cluster
        .leadership
        .wait_for_first_leaders(&view, new)
        .await;
    let mut created = created.into_iter();
    let lookup = LeaderLookup::new(services);
    let encode = |name: StrBytes| {
        let code = match created.next() {
            // If two clients create the topic at once, the loser gets the winner's topic.
            Some(Ok(_) | Err(CreateTopicError::Exists(_))) => match lookup.view.topic(&name) {
                Some(topic) => return describe(&lookup, topic),
                None => ErrorCode::LeaderNotAvailable,
            },
            None
            | Some(Err(
                CreateTopicError::TimedOut { .. }
                | CreateTopicError::Unavailable(_)
                | CreateTopicError::Quota(_)
                | CreateTopicError::TooManyPartitions(_),
            )) => ErrorCode::LeaderNotAvailable,
            Some(Err(error)) => errors::create_topic(&error),
        };
        failed(Some(name), Uuid::ZERO, code)
    };
    names.into_iter().map(encode).collect()
}

pub(super) fn is_legal_topic_name(name: &str) -> bool {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    !name.is_empty() && name.len() <= 249 && name != "." && name != ".." && name.chars().all(legal)
}

fn by_id(lookup: &LeaderLookup<'_>, context: &RequestContext, id: Uuid) -> MetadataResponseTopic {
    let services = lookup.services;
    let Some(topic) = lookup.view.topic_by_id(&id) else {
        return failed(None, id, ErrorCode::UnknownTopicId);
    };
    match services.may(context, Operation::Describe, Resource::topic(&topic.name)) {
        true => describe(lookup, topic),
        false => failed(None, id, ErrorCode::TopicAuthorizationFailed),
    }
}

fn failed(name: Option<StrBytes>, topic_id: Uuid, code: ErrorCode) -> MetadataResponseTopic {
    message!(MetadataResponseTopic {
        error_code: errors::to_wire(code),
        name,
        topic_id,
        topic_authorized_operations: operations::UNKNOWN
    })
}

fn describe(lookup: &LeaderLookup<'_>, topic: &Topic) -> MetadataResponseTopic {
    let local = lookup.services.partitions.of_topic(&topic.id);
    let claims = lookup
        .services
        .cluster
        .leaders
        .of_topic(&topic.id, topic.partitions.len());
    let partitions = claims
        .into_iter()
        .zip(0..)
        .map(|(claim, index)| partition(lookup, topic, index, &local, claim))
        .collect();
    message!(MetadataResponseTopic {
        name: Some(topic.name.as_str().into()),
        topic_id: topic.id,
        is_internal: topic.internal,
        partitions,
        topic_authorized_operations: operations::UNKNOWN,
    })
}

pub(super) fn partition(
    lookup: &LeaderLookup<'_>,
    topic: &Topic,
    index: i32,
    local: &TopicReplicas,
    claim: Option<Arc<Claim>>,
) -> MetadataResponsePartition {
    let replicas = topic.replicas(index);
    let known = lookup.partition(topic, index, local.get(index), claim);
    let (leader, leader_epoch) = lookup.announced(&known);
    // Without a claim from the leader, only the leader itself is known to keep up.
    let keeps_up = |node: &i32| leader == Some(*node) || lookup.is_in_sync(&known, *node);
    let code = if leader.is_some() {
        ErrorCode::None
    } else {
        ErrorCode::LeaderNotAvailable
    };
    message!(MetadataResponsePartition {
        error_code: errors::to_wire(code),
        partition_index: index,
        leader_id: leader.unwrap_or(-1),
        leader_epoch,
        isr_nodes: replicas.iter().copied().filter(keeps_up).collect(),
        offline_replicas: replicas
            .iter()
            .copied()
            .filter(|n| lookup.unreachable.contains(n))
            .collect(),
        replica_nodes: replicas,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_replication::partition::Leadership;

    #[test]
    fn version_0_lists_only_live_replicas() {
        let mut partition = message!(MetadataResponsePartition {
            leader_id: 1,
            replica_nodes: vec![1, 2, 3],
            isr_nodes: vec![1, 2, 3],
            offline_replicas: vec![2],
        });
        omit_offline_replicas(&mut partition);
        assert_eq!(partition.error_code, ErrorCode::ReplicaNotAvailable.code());
        assert_eq!(
            [partition.replica_nodes, partition.isr_nodes],
            [[1, 3], [1, 3]]
        );
    }

    #[test]
    fn brokers_name_one_leader_per_epoch_during_a_transfer() {
        let view = |leader, expected, epoch| Leadership {
            leader,
            expected,
            term: 0,
            epoch,
            serving: false,
        };
        let transferring = view(Some(1), Some(2), 4);
        assert_eq!(transferring.announced(1), (Some(2), 5));
        assert_eq!(transferring.announced(3), (Some(1), 4));
        assert_eq!(view(Some(1), Some(1), 4).announced(1), (Some(1), 4));
        assert_eq!(view(None, Some(2), 5).announced(3), (Some(2), 5));
    }
    use logd_cluster::BrokerInfo;
    use std::collections::BTreeMap;

    #[test]
    fn clients_get_the_addresses_of_their_listener() {
        let listener = |name: &str, host: &str, port| (name.to_owned(), (host.to_owned(), port));
        let mut state = ClusterState::default();
        for (id, listeners) in [
            (
                1,
                vec![listener("in", "a", 1), listener("out", "a.example.org", 2)],
            ),
            (2, vec![listener("in", "b", 3)]),
        ] {
            let broker = BrokerInfo {
                id,
                replica: 7,
                start: 1,
                rack: None,
                listeners: BTreeMap::from_iter(listeners),
                rpc: "a:9".into(),
                features: logd_cluster::FeatureLevel::FIRST,
            };
            state.brokers.insert(id, broker);
        }
        let seen = |listener| {
            let brokers = brokers(&state, listener).into_iter();
            let ends = brokers.map(|b| (b.node_id, b.host.to_string(), b.port));
            ends.collect::<Vec<_>>()
        };
        assert_eq!(seen("in"), [(1, "a".into(), 1), (2, "b".into(), 3)]);
        assert_eq!(seen("out"), [(1, "a.example.org".into(), 2)]);
    }

    #[test]
    fn a_topic_is_meant_by_its_id_whatever_its_name_says() {
        let by = |name: Option<&str>, topic_id, version| {
            let name = name.map(StrBytes::from);
            RequestedTopic::parse(&message!(MetadataRequestTopic { name, topic_id }), version)
        };
        let (id, none) = (Uuid::from_bytes([7; 16]), Uuid::ZERO);
        for name in [None, Some(""), Some("a")] {
            assert_eq!(by(name, id, 12), RequestedTopic::Id(id), "{name:?}");
            let badly = RequestedTopic::Invalid(Some(name.unwrap_or("").into()), id);
            assert_eq!(by(name, id, 11), badly, "{name:?}");
        }
        assert_eq!(by(Some("a"), none, 13), RequestedTopic::Name("a".into()));
        assert_eq!(by(None, none, 13), RequestedTopic::Invalid(None, none));
        assert_eq!(
            by(None, none, 10),
            RequestedTopic::Invalid(Some("".into()), none)
        );
    }

    #[test]
    fn an_unreachable_broker_is_listed_only_if_it_is_named_as_a_leader() {
        let brokers = || {
            (1..=3)
                .map(|node_id| message!(MetadataResponseBroker { node_id }))
                .collect()
        };
        let topic = |leader_id| {
            let partitions = vec![message!(MetadataResponsePartition { leader_id })];
            message!(MetadataResponseTopic { partitions })
        };
        let listed = |unreachable: &[i32], topics: &[MetadataResponseTopic]| {
            let listed =
                omit_unreachable(brokers(), &unreachable.iter().copied().collect(), topics);
            listed.iter().map(|b| b.node_id).collect::<Vec<_>>()
        };
        assert_eq!(listed(&[], &[topic(1)]), [1, 2, 3]);
        assert_eq!(listed(&[3], &[]), [1, 2]);
        assert_eq!(listed(&[2, 3], &[topic(1), topic(-1)]), [1]);
        assert_eq!(listed(&[2, 3], &[topic(1), topic(3)]), [1, 3]);
    }
}
