//! The links' part of the cluster's health report.

use crate::context::MirrorContext;
use crate::status::cluster_status_within;
use logd_proto::completeness::mirror::{Obstacle, ObstacleKind, link_obstacles};
use logd_proto::health::FindingKind::{MirrorFailing, MirrorIncomplete};
use logd_proto::rpc::admin::MirrorHealth;
use logd_proto::rpc::mirror::{LinkStatus, TopicStatus};
use logd_service::{HealthSource, ServiceHealth};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

const REMEDY: &str = "the mirror may lack records of its source until this is resolved";

pub fn source(context: &Arc<MirrorContext>) -> HealthSource {
    let context = Arc::downgrade(context);
    Arc::new(move |peer_timeout| {
        let has_links = |c: &Arc<MirrorContext>| !c.cluster.view().mirrors.by_name.is_empty();
        let context = context.upgrade().filter(has_links);
        Box::pin(async move {
            let Some(context) = context else {
                return ServiceHealth::default();
            };
            let status = cluster_status_within(&context, "", peer_timeout).await;
            report(status.links.iter().flat_map(warnings).collect())
        })
    })
}

fn report(warnings: Vec<(ObstacleKind, String)>) -> ServiceHealth {
    let texts = |is_failure| {
        let all = warnings.iter();
        let selected = all.filter(|(kind, _)| (*kind == ObstacleKind::Failure) == is_failure);
        selected.map(|(_, text)| text.clone()).collect()
    };
    let findings = [
        MirrorFailing.finding("Mirroring is failing", texts(true), REMEDY),
        MirrorIncomplete.finding("Mirroring needs attention", texts(false), REMEDY),
    ];
    let findings = findings.into_iter().flatten();
    let warnings = warnings.into_iter().map(|(_, text)| text).collect();
    ServiceHealth {
        findings: Vec::from_iter(findings.map(|finding| finding.with_command("mirror status"))),
        remote: None,
        mirrors: Some(MirrorHealth { warnings }),
    }
}

/// One partition stands for all those of its topic that have the same kind of obstacle.
fn warnings(link: &LinkStatus) -> Vec<(ObstacleKind, String)> {
    let mut reported = BTreeSet::new();
    let mut obstacles = link_obstacles(link);
    obstacles.retain(|obstacle| {
        obstacle.kind.needs_attention()
            && (obstacle.partition.is_none()
                || reported.insert((obstacle.subject.clone(), obstacle.kind)))
    });
    let topics: HashMap<_, _> = link.topics.iter().map(|t| (t.name.as_str(), t)).collect();
    let warnings = obstacles.iter().map(|obstacle| {
        let topic = obstacle.topic().and_then(|name| topics.get(name).copied());
        (obstacle.kind, describe(link, topic, obstacle))
    });
    warnings.collect()
}

fn describe(link: &LinkStatus, topic: Option<&TopicStatus>, obstacle: &Obstacle) -> String {
    let text = match topic {
        Some(topic) => {
            let (name, state) = (&topic.name, topic.state_name());
            format!("topic {name} ({state}): {}", obstacle.detail())
        }
        None if obstacle.subject == "link" => obstacle.message.clone(),
        None => obstacle.to_string(),
    };
    format!("link {}: {text}", link.name())
}
