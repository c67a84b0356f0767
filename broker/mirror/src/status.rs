//! Collects the state of links: each broker reports the partitions that it leads, and the controller its last copies.

use crate::context::{MirrorContext, find_link};
use crate::link::Link;
use crate::losses::{TopicLosses, describe_loss};
use logd_base::metrics::MirrorSample;
use logd_cluster::{ClusterState, MirrorLink, MirrorLoss, MirrorState, QueryError, Topic};
use logd_proto::rpc::mirror::{self as api, LinkStatus, PartitionStatus, TopicState, TopicStatus};
use logd_replication::partition::{MirrorPhase, Partition};
use logd_service::now_ms;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tonic::Status;

const PEER_TIMEOUT: Duration = Duration::from_secs(3);

pub fn led_partitions<'a>(
    context: &'a MirrorContext,
    topic: &'a Topic,
) -> impl Iterator<Item = Arc<Partition>> {
    local_replicas(context, topic).filter(|partition| partition.raft().is_serving())
}

pub fn local_replicas<'a>(
    context: &'a MirrorContext,
    topic: &'a Topic,
) -> impl Iterator<Item = Arc<Partition>> {
    (0..topic.partitions.len() as i32).filter_map(|index| context.registry.get(&topic.id, index))
}

/// What this broker knows of one link, or of all for an empty name.
pub fn local_status(context: &MirrorContext, name: &str) -> api::StatusResponse {
    let view = context.cluster.view();
    let links = view
        .mirrors
        .by_name
        .iter()
        .filter(|(link, _)| name.is_empty() || *link == name);
    let is_witness = view.witnesses.contains(&context.cluster.node_id());
    let is_applied = |topic: &Arc<Topic>| {
        let phase = topic.mirror.as_ref().map(|mirror| mirror.state.phase());
        let is_promoted = phase == Some(MirrorPhase::Promoted);
        let follows = |p: Arc<Partition>| {
            p.mirror().phase() == phase && (!is_promoted || p.mirror().is_writable())
        };
        topic
            .mirror
            .as_ref()
            .is_none_or(|mirror| mirror.link != name)
            || led_partitions(context, topic).all(follows)
    };
    api::StatusResponse {
        applied_index: if view.topics.values().all(is_applied) {
            view.applied
        } else {
            0
        },
        links: links
            .map(|(name, link)| local_link_status(context, &view, name, link))
            .collect(),
        free_bytes: if is_witness {
            0
        } else {
            context.disk.space().free_bytes
        },
    }
}

fn local_link_status(
    context: &MirrorContext,
    view: &ClusterState,
    name: &str,
    stored: &MirrorLink,
) -> LinkStatus {
    let link = context.link(name);
    let (fetched, now_ms) = (link.partitions(), now_ms());
    let report = link.topic_report.lock().clone();
    let offsets = link.offset_report.lock().clone();
    let mut findings = [report.findings, offsets.findings].concat();
    let topics = view.mirrors_of(name).map(|(topic, mirror)| {
        let unknown = |partition| PartitionStatus {
            partition,
            ..PartitionStatus::default()
        };
        let mut partitions: Vec<_> = (0..topic.partitions.len() as i32).map(unknown).collect();
        let topic_name = Arc::<str>::from(topic.name.as_str());
        for local in led_partitions(context, topic) {
            let fetched = fetched.get(&(topic_name.clone(), local.index()));
            let fetched = fetched
                .filter(|p| Arc::ptr_eq(&p.local, &local) && mirror.state != MirrorState::Promoted);
            let end = local.mirror().end_offset();
            partitions[local.index() as usize] = PartitionStatus {
                partition: local.index(),
                end_offset: Some(end),
                start_offset: local.offsets().log_start,
                has_open_transaction: local
                    .first_open()
                    .is_some_and(|open| open.first_offset < end),
                ..fetched
                    .map(|partition| partition.status(now_ms))
                    .unwrap_or_default()
            };
        }
        // After the ends were read, because a loss is recorded before the log passes it.
        for loss in TopicLosses::new(context, &link, topic.id).all() {
            match loss {
                MirrorLoss::Missed {
                    partition, count, ..
                } => {
                    if let Some(status) = partitions.get_mut(partition as usize) {
                        status.missed_records = count;
                    }
                }
                _ => findings.push(describe_loss(&topic.name, &mirror.state, &loss)),
            }
        }
        let (state, error) = match &mirror.state {
            MirrorState::Mirroring => (TopicState::Mirroring, ""),
            MirrorState::Paused => (TopicState::Paused, ""),
            MirrorState::Prepared => (TopicState::Prepared, ""),
            MirrorState::Failed(why) => (TopicState::Failed, why.as_str()),
            MirrorState::Resyncing => (TopicState::Resyncing, ""),
            MirrorState::Promoted => (TopicState::Promoted, ""),
        };
        TopicStatus {
            name: topic.name.clone(),
            state: state.into(),
            error: error.to_owned(),
            partitions,
            stranded_records: report
                .stranded_records
                .get(&topic.name)
                .copied()
                .unwrap_or(0),
        }
    });
    let mut topics: Vec<_> = topics.collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let mut errors = report.errors;
    errors.extend(offsets.error);
    errors.extend(link.key_comparison_error.lock().clone());
    findings.dedup();
    errors.dedup();
    let options = stored.options.clone();
    LinkStatus {
        spec: Some(api::LinkSpec {
            name: name.to_owned(),
            topics: options.topics,
            exclude_topics: options.exclude_topics,
            groups: options.groups,
            bytes_per_second: options.bytes_per_second,
            from_timestamp: options.from_timestamp,
            replication_factor: options
                .replication_factor
                .unwrap_or(0)
                .unsigned_abs()
                .into(),
            accept_other_schemas: false,
        }),
        source_cluster_id: stored.source_cluster.clone(),
        topics,
        groups: offsets.groups,
        findings,
        errors,
        offsets_age_ms: offsets
            .copied_at
            .filter(|_| report.is_known)
            .map(|at| at.elapsed().as_millis() as i64),
        adds_topics: stored.adds_topics,
        unreported_brokers: Vec::new(),
    }
}

/// As [`local_status`], for the whole cluster.
pub async fn cluster_status(context: &MirrorContext, name: &str) -> api::StatusResponse {
    cluster_status_within(context, name, PEER_TIMEOUT).await
}

/// A live broker that does not respond within `peer_timeout` is named in each link's errors.
pub async fn cluster_status_within(
    context: &MirrorContext,
    name: &str,
    peer_timeout: Duration,
) -> api::StatusResponse {
    let request = api::StatusRequest {
        link: name.to_owned(),
        local: true,
    };
    let reports = context.cluster.query_others(request, peer_timeout).await;
    let mut all = local_status(context, name);
    let name_of = |link: &LinkStatus| link.spec.as_ref().map(|spec| spec.name.clone());
    for (node, report) in reports {
        match report {
            Ok(report) => {
                all.free_bytes += report.free_bytes;
                all.applied_index = all.applied_index.min(report.applied_index);
                for part in report.links {
                    if let Some(link) = all
                        .links
                        .iter_mut()
                        .find(|link| name_of(link) == name_of(&part))
                    {
                        merge(link, part);
                    }
                }
            }
            // Only the controller knows of offset conflicts.
            Err(QueryError::Dead) if context.cluster.metadata.controller_id() != Some(node) => {}
            Err(error) => {
                for link in &mut all.links {
                    link.errors.push(error.of_broker(node).to_string());
                    link.unreported_brokers.push(node);
                }
            }
        }
    }
    for link in &mut all.links {
        // Every broker reports the losses in the metadata.
        let mut seen = BTreeSet::new();
        link.findings
            .retain(|finding| seen.insert((finding.subject.clone(), finding.message.clone())));
    }
    all
}

pub async fn link_status(context: &MirrorContext, name: &str) -> Result<LinkStatus, Status> {
    let status = Box::pin(cluster_status(context, name)).await.links.pop();
    find_link(&context.cluster.view(), name)?;
    Ok(status.unwrap_or_default())
}

fn merge(link: &mut LinkStatus, part: LinkStatus) {
    link.errors.extend(part.errors);
    link.findings.extend(part.findings);
    link.groups.extend(part.groups);
    link.offsets_age_ms = link.offsets_age_ms.or(part.offsets_age_ms);
    for reported in part.topics {
        let Ok(at) = link
            .topics
            .binary_search_by(|topic| topic.name.cmp(&reported.name))
        else {
            continue;
        };
        let topic = &mut link.topics[at];
        // That broker still has the topic which a resync has replaced.
        if reported.state() == TopicState::Resyncing && topic.state != reported.state {
            continue;
        }
        topic.stranded_records += reported.stranded_records;
        for (known, reported) in topic.partitions.iter_mut().zip(reported.partitions) {
            let missed = known.missed_records.max(reported.missed_records);
            if reported.end_offset > known.end_offset {
                *known = reported;
            }
            known.missed_records = missed;
        }
    }
}

/// This broker's metrics of a link, and one of the errors that are being retried.
pub fn sample(view: &ClusterState, link: &Link) -> (MirrorSample, Option<String>) {
    let (topics, offsets, now_ms) = (
        link.topic_report.lock(),
        link.offset_report.lock(),
        now_ms(),
    );
    let group_errors = offsets
        .groups
        .iter()
        .map(|group| &group.error)
        .filter(|error| !error.is_empty());
    let key_error = link.key_comparison_error.lock().clone();
    let mut errors = topics
        .errors
        .iter()
        .chain(&offsets.error)
        .chain(&key_error)
        .chain(group_errors);
    let mut sample = MirrorSample {
        sync_errors: errors.clone().count()
            + topics.findings.iter().filter(|f| f.is_blocker).count(),
        stranded_records: topics.stranded_records.values().sum(),
        copied_bytes: link.copied_bytes.swap(0, Relaxed),
        missed_records: link.missed_records.swap(0, Relaxed),
        refused_records: link.refused_records.swap(0, Relaxed),
        ..MirrorSample::default()
    };
    let mut error = errors.next().cloned();
    for ((topic, index), partition) in link.partitions().iter() {
        let status = partition.status(now_ms);
        let lag = status.source_end_offset.unwrap_or(0) - partition.local.mirror().end_offset();
        sample.lag_records = sample.lag_records.saturating_add(lag.max(0));
        match view
            .topic(topic)
            .and_then(|topic| Some(&topic.mirror.as_ref()?.state))
        {
            Some(MirrorState::Paused) => continue,
            Some(MirrorState::Failed(_)) => sample.failing_partitions += 1,
            _ if status.error.is_empty() => {}
            _ => {
                sample.failing_partitions += 1;
                error.get_or_insert_with(|| format!("{topic}-{index}: {}", status.error));
            }
        }
        sample.lag_ms = sample.lag_ms.max(status.lag_ms);
    }
    (sample, error)
}
