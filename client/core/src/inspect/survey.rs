//! Groups, transactions and offsets of the whole cluster, with a fixed number of requests per broker.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use logd_proto::messages::offset_fetch_request::OffsetFetchRequestGroup;
use logd_proto::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, OffsetFetchRequest,
};
use logd_proto::{ErrorCode, StrBytes, message};

use crate::admin::coordinators::{self, GROUPS_PER_REQUEST};
use crate::admin::group_descriptions::{
    GroupDescription, GroupListing, GroupType, classic_details, consumer_details,
};
use crate::admin::share_groups::SHARE;
use crate::admin::transactions::TransactionListing;
use crate::admin::{Admin, CommittedOffset};
use crate::cluster::{BrokerInfo, Purpose, TopicInfo, max_version};
use crate::error::{AdminError, MetadataError, RequestError};
use crate::offsets::{OffsetAt, list_offsets_on_leader};

/// The results from the brokers that responded.
#[derive(Debug)]
pub struct PartialResults<T> {
    pub items: Vec<T>,
    /// The errors of the other brokers, by broker ID.
    pub failures: Vec<(i32, AdminError)>,
}

/// A group with its offsets and members.
#[derive(Debug)]
pub struct GroupOverview {
    pub listing: GroupListing,
    pub coordinator: i32,
    pub offsets: Result<Vec<CommittedOffset>, ErrorCode>,
    pub details: Result<GroupDescription, ErrorCode>,
}

/// Offsets by topic and partition. `None` means that all records are older than the requested time.
pub type Offsets = HashMap<(String, i32), Result<Option<i64>, AdminError>>;

/// Applies a timeout to a request to one broker.
pub(super) async fn with_timeout<T, E: From<RequestError>>(
    broker: i32,
    api: &'static str,
    after: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let result = tokio::time::timeout(after, Box::pin(request)).await;
    result.unwrap_or_else(|_| {
        let addr = format!("broker {broker}").into();
        Err(RequestError::Timeout { addr, api, after }.into())
    })
}

async fn query_all_brokers<T, F: Future<Output = Result<Vec<T>, AdminError>>>(
    admin: &Admin,
    api: &'static str,
    timeout: Duration,
    query: impl Fn(BrokerInfo) -> F,
) -> PartialResults<T> {
    let brokers = admin.cluster.brokers();
    let mut requests = Vec::new();
    for broker in &brokers {
        requests.push(with_timeout(broker.id, api, timeout, query(broker.clone())));
    }
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    for (result, broker) in join_all(requests).await.into_iter().zip(brokers) {
        match result {
            Ok(found) => items.extend(found),
            Err(error) => failures.push((broker.id, error)),
        }
    }
    PartialResults { items, failures }
}

/// Lists the transactional ids on the brokers of the last metadata response.
pub async fn transactions(admin: &Admin, timeout: Duration) -> PartialResults<TransactionListing> {
    let query = |broker| async move { admin.list_transactions_on_broker(&broker).await };
    query_all_brokers(admin, "ListTransactions", timeout, query).await
}

/// Lists the groups on the brokers of the last metadata response.
pub async fn groups(admin: &Admin, timeout: Duration) -> PartialResults<GroupOverview> {
    query_all_brokers(admin, "ListGroups", timeout, |broker| {
        groups_on_broker(admin, broker)
    })
    .await
}

async fn groups_on_broker(
    admin: &Admin,
    broker: BrokerInfo,
) -> Result<Vec<GroupOverview>, AdminError> {
    let listed = admin.list_groups_on_broker(&broker).await?;
    if listed.is_empty() {
        return Ok(Vec::new());
    }
    let mut offsets = committed_offsets(admin, broker.id, &listed).await?;
    let mut details = members(admin, broker.id, &listed).await?;
    let mut share_groups = Vec::new();
    for group in listed.iter().filter(|group| group.protocol_type == SHARE) {
        share_groups.push(group.id.clone());
    }
    for ids in share_groups.chunks(GROUPS_PER_REQUEST) {
        let connection = admin.cluster.connection(broker.id, Purpose::General);
        let connection = connection.await?;
        let starts = admin.share_start_offsets(&connection, ids).await;
        let described = admin.describe_share_groups(&connection, ids).await;
        for id in ids {
            offsets.insert(id.clone(), share_result(&starts, id));
            details.insert(id.clone(), share_result(&described, id));
        }
    }
    let groups = listed.into_iter().map(|listing| GroupOverview {
        coordinator: broker.id,
        offsets: (offsets.remove(&listing.id)).unwrap_or(Ok(Vec::new())),
        details: (details.remove(&listing.id)).unwrap_or(Ok(GroupDescription::default())),
        listing,
    });
    Ok(groups.collect())
}

type ByGroup<T> = HashMap<String, Result<T, ErrorCode>>;

/// What a request about share groups says about one of them.
fn share_result<T: Clone + Default>(
    response: &Result<coordinators::ByGroup<T>, RequestError>,
    id: &str,
) -> Result<T, ErrorCode> {
    let code = match response.as_ref().map(|results| results.get(id)) {
        Ok(None) => return Ok(T::default()),
        Ok(Some(Ok(found))) => return Ok(found.clone()),
        Ok(Some(Err(error))) => error.kafka_code(),
        Err(error) => error.kafka_code(),
    };
    Err(code.unwrap_or(ErrorCode::NetworkException))
}

fn check(code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(code),
    }
}

async fn committed_offsets(
    admin: &Admin,
    broker: i32,
    listed: &[GroupListing],
) -> Result<ByGroup<Vec<CommittedOffset>>, RequestError> {
    let groups = listed.iter().map(|group| {
        message!(OffsetFetchRequestGroup {
            group_id: group.id.as_str().into(),
            member_epoch: -1,
            topics: None,
        })
    });
    let request = message!(OffsetFetchRequest {
        groups: groups.collect()
    });
    let connection = admin.cluster.connection(broker, Purpose::General).await?;
    let timeout = admin.cluster.settings.request_timeout;
    let response = connection.call(&request, max_version::OFFSET_FETCH_MANY, timeout);
    let groups = response.await?.groups.into_iter().map(|group| {
        let (mut offsets, mut result) = (Vec::new(), check(group.error_code));
        for topic in &group.topics {
            for partition in &topic.partitions {
                result = result.and(check(partition.error_code));
                if partition.committed_offset >= 0 {
                    offsets.push(CommittedOffset {
                        topic: topic.name.to_string(),
                        partition: partition.partition_index,
                        offset: partition.committed_offset,
                        metadata: String::new(),
                    });
                }
            }
        }
        (group.group_id.into_string(), result.map(|()| offsets))
    });
    Ok(groups.collect())
}

/// Describes the groups that are not empty.
async fn members(
    admin: &Admin,
    broker: i32,
    listed: &[GroupListing],
) -> Result<ByGroup<GroupDescription>, RequestError> {
    let (mut classic, mut consumer) = (Vec::<StrBytes>::new(), Vec::<StrBytes>::new());
    for group in listed.iter().filter(|group| group.state != "Empty") {
        match group.group_type {
            GroupType::Consumer => consumer.push(group.id.as_str().into()),
            _ => classic.push(group.id.as_str().into()),
        }
    }
    let connection = admin.cluster.connection(broker, Purpose::General).await?;
    let timeout = admin.cluster.settings.request_timeout;
    let mut found = HashMap::new();
    if !classic.is_empty() {
        let request = message!(DescribeGroupsRequest { groups: classic });
        let response = connection
            .call(&request, max_version::NEWEST, timeout)
            .await?;
        for group in response.groups {
            let id = group.group_id.to_string();
            found.insert(id, check(group.error_code).map(|()| classic_details(group)));
        }
    }
    if !consumer.is_empty() {
        let request = message!(ConsumerGroupDescribeRequest {
            group_ids: consumer
        });
        let response = connection
            .call(&request, max_version::NEWEST, timeout)
            .await?;
        for group in response.groups {
            let id = group.group_id.to_string();
            found.insert(
                id,
                check(group.error_code).map(|()| consumer_details(group)),
            );
        }
    }
    Ok(found)
}

/// Looks up an offset in each of `partitions`. Partitions that are not in `topics` get no entry.
pub async fn offsets(
    admin: &Admin,
    topics: &[TopicInfo],
    partitions: &[(String, i32)],
    at: OffsetAt,
    read_committed: bool,
    timeout: Duration,
) -> Offsets {
    let topics: HashMap<&str, &TopicInfo> = topics.iter().map(|t| (t.name.as_str(), t)).collect();
    let mut found = Offsets::new();
    let mut by_leader: BTreeMap<i32, Vec<(&str, i32, OffsetAt)>> = BTreeMap::new();
    for (topic, partition) in partitions {
        match topics.get(&**topic).map(|info| info.leader_of(*partition)) {
            None | Some(Err(MetadataError::UnknownPartition { .. })) => {}
            Some(Ok(leader)) => {
                let queries = by_leader.entry(leader).or_default();
                queries.push((topic, *partition, at));
            }
            Some(Err(error)) => {
                found.insert((topic.clone(), *partition), Err(error.into()));
            }
        }
    }
    let mut requests = Vec::new();
    for (leader, queries) in &by_leader {
        let queries = queries.clone().into_iter();
        let request = list_offsets_on_leader(&admin.cluster, *leader, queries, read_committed);
        requests.push(with_timeout(*leader, "ListOffsets", timeout, request));
    }
    for (result, queries) in join_all(requests).await.into_iter().zip(by_leader.values()) {
        match result {
            Ok(results) => found.extend(results.into_iter().map(|listed| {
                let offset = listed.offset.map_err(|code| AdminError::Refused {
                    subject: format!("{}/{}", listed.topic, listed.partition),
                    code,
                    message: None,
                });
                ((listed.topic, listed.partition), offset)
            })),
            Err(error) => found.extend(queries.iter().map(|(topic, partition, _)| {
                (((*topic).to_owned(), *partition), Err(error.clone().into()))
            })),
        }
    }
    found
}
