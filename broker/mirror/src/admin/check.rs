//! Examines a source for what a link would not carry over.

use super::check_schemas::{check_new_link, check_new_patterns};
use super::check_security::check_security;
use crate::context::MirrorContext;
use crate::error::{MirrorError, Result};
use crate::fetch::describe_unreadable;
use crate::filter::LinkFilter;
use crate::source::{
    FetchLimits, FetchPosition, Source, SourceConnection, SourceTopic, SourceTopics,
};
use crate::status::cluster_status;
use crate::sync::{TopicSync, finding, is_share_group};
use logd_base::config::topic::TopicConfig;
use logd_client_core::{Admin, OffsetAt};
use logd_cluster::{Coverage, LinkOptions, StoredKind};
use logd_proto::completeness::mirror::{ObstacleKind, link_obstacles};
use logd_proto::record_batch::batches;
use logd_proto::rpc::mirror::{CheckResponse, Finding};
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

const SIZES_TIMEOUT: Duration = Duration::from_secs(20);

/// A first copy, or an outage, can easily last this long.
const SHORT_TOMBSTONE_RETENTION_MS: i64 = 3_600_000;
const TOMBSTONE_RETENTION_MS_MIN: i64 = 60_000;

pub async fn check(
    context: &MirrorContext,
    link: &str,
    options: &LinkOptions,
    accepts_other_schemas: bool,
) -> Result<CheckResponse> {
    let (source, filter) = (
        context.connect(link, None).await?,
        LinkFilter::new(options)?,
    );
    let status = cluster_status(context, link).await;
    let mut response = CheckResponse {
        source_cluster_id: source.cluster_id.clone(),
        free_bytes: status.free_bytes,
        ..CheckResponse::default()
    };
    let sync = TopicSync {
        context,
        link,
        source: &source,
    };
    let replicas = Box::pin(check_topics(&sync, options, &filter, &mut response)).await?;
    let view = context.cluster.view();
    if !accepts_other_schemas {
        let checked = match view.mirrors.by_name.get(link) {
            Some(stored) => Box::pin(check_new_patterns(context, link, stored, &filter)).await,
            None => Box::pin(check_new_link(context, &source, &filter)).await,
        };
        let blocker = checked.err().map(|why| finding(true, "schemas", why));
        response.findings.extend(blocker);
    }
    Box::pin(check_space(
        &source.client.admin(),
        &replicas,
        options,
        &mut response,
    ))
    .await?;
    for group in Box::pin(source.client.admin().list_groups()).await? {
        let why = match group.protocol_type.as_str() {
            _ if !filter.has_group(&group.id) => continue,
            _ if is_share_group(&group) => Some(
                "a share group's state is not copied: drain it, and set its start offsets here",
            ),
            "streams" => Some(
                "logd has no streams rebalance protocol: set group.protocol=classic; the offsets are copied",
            ),
            _ => None,
        };
        response.groups += u32::from(!is_share_group(&group));
        response
            .findings
            .extend(why.map(|why| finding(false, format!("group {}", group.id), why)));
    }
    response
        .findings
        .extend(Box::pin(check_security(context, &source)).await);
    response
        .findings
        .extend(Box::pin(check_old_clients(&source)).await);
    response.findings.push(unexamined_kinds());
    // The link may exist already. Name conflicts were examined above, with the new patterns.
    for obstacle in status.links.iter().flat_map(link_obstacles) {
        if obstacle.kind != ObstacleKind::Blocked
            && obstacle.topic().is_none_or(|topic| filter.has_topic(topic))
        {
            let is_blocker =
                obstacle.kind.needs_attention() && obstacle.kind.blocks_promotion(false);
            response
                .findings
                .push(finding(is_blocker, format!("link {link}"), obstacle));
        }
    }
    Ok(response)
}

/// Names what works on a source before Kafka 4, and not here.
async fn check_old_clients(source: &Source) -> Vec<Finding> {
    const SUBJECT: &str = "old clients";
    const VERSIONS: &str = "the source serves Produce 0-2, Fetch 0-3, OffsetCommit 0 and OffsetFetch 0, which logd does not: \
        upgrade the clients that use them. In recent releases of Kafka 3, the metric DeprecatedRequestsPerSec shows them";
    const OFFSETS_TOPIC: &str = "programs that read __consumer_offsets must understand value version 4, as Burrow does from 1.9.5";
    match source
        .open_any()
        .await
        .map(|connection| connection.serves_old_clients())
    {
        Ok(true) => [VERSIONS, OFFSETS_TOPIC]
            .map(|why| finding(false, SUBJECT, why))
            .into(),
        Ok(false) => Vec::new(),
        Err(error) => vec![finding(false, SUBJECT, format!("not examined: {error}"))],
    }
}

/// Names what a link leaves behind, and this check does not look for on the source.
fn unexamined_kinds() -> Finding {
    use StoredKind::{Acls, OtherInternalTopics, Quotas, ShareGroups, Users};
    let names: Vec<_> = StoredKind::ALL
        .into_iter()
        .filter(|kind| kind.in_mirror() == Coverage::LeftBehind)
        .filter(|kind| {
            !matches!(
                kind,
                ShareGroups | Acls | Users | Quotas | OtherInternalTopics
            )
        })
        .map(StoredKind::name)
        .collect();
    let why = format!(
        "a link does not copy these, if the source has any: {}",
        names.join(", ")
    );
    finding(false, "other state", why)
}

/// Returns how many new replicas each topic would get.
async fn check_topics(
    sync: &TopicSync<'_>,
    options: &LinkOptions,
    filter: &LinkFilter,
    response: &mut CheckResponse,
) -> Result<BTreeMap<String, u64>> {
    let (view, mut replicas, mut connections) = (
        sync.context.cluster.view(),
        BTreeMap::new(),
        BTreeMap::new(),
    );
    let (SourceTopics(mut found), doubt) = sync.source.survey_topics().await?;
    response
        .findings
        .extend(doubt.map(|why| finding(true, "source", why)));
    for name in found.keys() {
        response.findings.extend(
            filter
                .omission(name)
                .map(|why| finding(false, format!("topic {name}"), why)),
        );
    }
    found.retain(|name, _| filter.has_topic(name));
    if found.is_empty() {
        response.findings.push(finding(
            false,
            "topics",
            "none matches, or the link's user may not describe any",
        ));
    }
    for (name, topic) in found {
        let (subject, findings) = (format!("topic {name}"), &mut response.findings);
        response.topics += 1;
        response.partitions += topic.as_ref().map_or(0, |topic| topic.leaders.len() as u32);
        let checked = async {
            match view.topic(&name) {
                Some(local)
                    if local
                        .mirror
                        .as_ref()
                        .is_some_and(|mirror| mirror.link == sync.link) =>
                {
                    return Ok(0);
                }
                Some(_) => {
                    return Err(MirrorError::retriable(
                        "a topic of that name exists here: delete or exclude it",
                    ));
                }
                None => {}
            }
            let record = sync.plan(&name, &topic, options, None, findings).await?;
            let config = TopicConfig::parse(&record.overrides).map_err(MirrorError::retriable)?;
            if config.is_compacted() && config.delete_retention_ms() < SHORT_TOMBSTONE_RETENTION_MS
            {
                let ms = config.delete_retention_ms();
                let why = format!(
                    "delete.retention.ms is {ms}, and a longer lag can fail the mirror: raise it on the source"
                );
                findings.push(finding(ms < TOMBSTONE_RETENTION_MS_MIN, &subject, why));
            }
            let from = options.from_timestamp.filter(|_| !config.is_compacted());
            let start = from.map_or(OffsetAt::Start, OffsetAt::Timestamp);
            read_first_batches(sync.source, &mut connections, &name, &topic?, start).await?;
            Ok(record.partitions.first().map_or(0, Vec::len) as u64)
        };
        match checked.await {
            Ok(count) => drop(replicas.insert(name, count)),
            Err(error) => {
                findings.push(finding(true, subject, error));
                connections.clear();
                // Ends the check if the source is gone.
                sync.source.topics(Some(&[])).await?;
            }
        }
    }
    Ok(replicas)
}

/// Shows that the link's user may read, and that the oldest records have the current message format.
async fn read_first_batches(
    source: &Source,
    connections: &mut BTreeMap<i32, SourceConnection>,
    name: &str,
    topic: &SourceTopic,
    start: OffsetAt,
) -> Result<()> {
    for &index in topic.leaders.keys() {
        let (leader, name) = (topic.leader(index)?, (name.into(), index));
        let connection = match connections.entry(leader.broker) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(entry) => entry.insert(source.open(leader.broker).await?),
        };
        let wanted = [(name, leader.epoch)];
        let offset = connection
            .offsets(&wanted, start)
            .await?
            .get(&wanted[0].0)?;
        let at = FetchPosition {
            topic_id: topic.id,
            leader_epoch: leader.epoch,
            offset,
        };
        let records = connection
            .read(
                &wanted[0].0,
                at,
                FetchLimits {
                    bytes: 1,
                    wait: Duration::ZERO,
                },
            )
            .await?;
        if let Some(Err(error)) = batches(records.unwrap_or_default()).next() {
            return Err(MirrorError::Retriable(format!(
                "partition {index}: {}",
                describe_unreadable(offset, error)
            )));
        }
    }
    Ok(())
}

async fn check_space(
    admin: &Admin,
    replicas: &BTreeMap<String, u64>,
    options: &LinkOptions,
    response: &mut CheckResponse,
) -> Result<()> {
    let mut topics = admin.list_topics().await?;
    topics.retain(|topic| replicas.contains_key(&topic.name));
    let mut largest = BTreeMap::<_, u64>::new();
    for size in admin.replica_sizes(&topics, SIZES_TIMEOUT).await.sizes {
        let bytes = largest.entry((size.topic, size.partition)).or_default();
        *bytes = size.bytes.max(*bytes);
    }
    if largest.len() < topics.iter().map(|topic| topic.partitions.len()).sum() {
        response.findings.push(finding(
            false,
            "disk",
            "the source does not tell its topics' sizes: allow Describe on the cluster",
        ));
        return Ok(());
    }
    let needed = largest
        .iter()
        .map(|((topic, _), bytes)| bytes.saturating_mul(replicas[topic]))
        .fold(0, u64::saturating_add);
    (response.source_bytes, response.needed_bytes) = (
        Some(largest.into_values().fold(0, u64::saturating_add)),
        Some(needed),
    );
    if needed > response.free_bytes {
        let why = "all the records need more space than the brokers have: add disks, or select fewer topics";
        response
            .findings
            .push(finding(options.from_timestamp.is_none(), "disk", why));
    }
    Ok(())
}
