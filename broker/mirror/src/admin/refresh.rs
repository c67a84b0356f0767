//! Brings a link's status up to date with the source, for the commands that act on its completeness.

use crate::context::{MirrorContext, find_link};
use crate::error::{MirrorError, Result};
use crate::filter::LinkFilter;
use crate::source::{Source, SourceTopics};
use crate::status::link_status;
use crate::sync::{
    OffsetSync, RoundPurpose, TopicSync, absence, finding, missing_prefixes, source_ends,
    stranded_records,
};
use futures_util::future::join_all;
use logd_cluster::MirrorState;
use logd_proto::collect::CollectBTree;
use logd_proto::completeness::mirror::{Obstacle, ObstacleKind, link_obstacles, topic_obstacles};
use logd_proto::rpc::mirror::{FindingCause, LinkStatus, PartitionStatus, TopicState, TopicStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A mirror that needs longer for what its source has now would keep moved producers waiting too long.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const CONCURRENT_TOPICS: usize = 32;

type SourceEnds = BTreeMap<(String, i32), i64>;

pub struct StatusRefresh<'a> {
    pub context: &'a MirrorContext,
    pub link: &'a str,
    pub topics: BTreeSet<String>,
    /// Topics that the link selects and that are not among `topics` count as missing.
    pub is_whole_link: bool,
    /// Producers move next. The command also ends a pause.
    pub prepares: bool,
}

impl StatusRefresh<'_> {
    /// What the partitions' leaders report. The controller's part may be stale, and is left out.
    pub async fn leaders_status(&self) -> Result<LinkStatus> {
        let mut status = link_status(self.context, self.link).await?;
        status
            .topics
            .retain(|topic| self.topics.contains(&topic.name));
        for topic in &mut status.topics {
            if self.prepares && topic.state() == TopicState::Paused {
                topic.set_state(TopicState::Mirroring);
            }
        }
        status
            .findings
            .retain(|finding| finding.outlasts_refresh(&self.topics));
        // Only the controller knows of offset conflicts.
        let controller = self.context.cluster.metadata.controller_id();
        let needed = status
            .unreported_brokers
            .iter()
            .filter(|node| Some(**node) == controller);
        status.errors = needed
            .map(|node| format!("broker {node}: its status is unknown"))
            .chain(
                controller
                    .is_none()
                    .then(|| "the cluster has no controller".into()),
            )
            .collect();
        Ok(LinkStatus {
            groups: Vec::new(),
            offsets_age_ms: Some(0),
            ..status
        })
    }

    /// While producers run: the status against what the source had when the call began.
    pub async fn catch_up(&self) -> Result<LinkStatus> {
        let before = self.leaders_status().await?;
        let (source, found) = self.connect().await?;
        let ends = self.ends(&source, &found, &before.topics).await?;
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let mut open = open_transactions(&before.topics);
        loop {
            let mut status = self.leaders_status().await?;
            let mut judged = status.clone();
            set_source_ends(&mut judged.topics, &before.topics, &ends);
            // A busy partition may always have some open transaction, which matters only once producers move.
            let still_open = open_transactions(&status.topics);
            open.retain(|name, end| {
                still_open
                    .get(name)
                    .is_some_and(|now| self.prepares || *now == *end)
            });
            let is_pending = |obstacle: &Obstacle| obstacle.kind.blocks_preparation(true);
            let view = self.context.cluster.view();
            let mut is_hopeless = false;
            for topic in &judged.topics {
                let state = view
                    .topic(&topic.name)
                    .and_then(|topic| Some(&topic.mirror.as_ref()?.state));
                let advances = state.is_some_and(|state| state.fetches())
                    && ends.contains_key(&(topic.name.clone(), 0));
                if !advances && topic_obstacles(topic).iter().any(is_pending) {
                    is_hopeless = true;
                    if self.prepares && state == Some(&MirrorState::Paused) {
                        status
                            .errors
                            .push(format!("topic {} is paused: resume it first", topic.name));
                    }
                }
            }
            let is_settled = open.is_empty() && !link_obstacles(&judged).iter().any(is_pending);
            if is_settled || is_hopeless || Instant::now() >= deadline {
                Box::pin(self.sync(&source, &found, &mut status, RoundPurpose::Verification))
                    .await?;
                for (topic, judged) in status.topics.iter_mut().zip(judged.topics) {
                    topic.partitions = judged.partitions;
                }
                for (topic, partition) in open.keys() {
                    let why = format!("an open transaction in partition {partition} has not ended");
                    let finding = ObstacleKind::Waiting.finding(format!("topic {topic}"), why);
                    status.findings.push(finding.with_cause(
                        FindingCause::OpenTransaction,
                        topic,
                        Some(*partition),
                    ));
                }
                return Ok(status);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// For a promotion: the leaders' status against what the source has when the call ends.
    pub async fn finish(&self, mut status: LinkStatus) -> Result<LinkStatus> {
        let (source, found) = self.connect().await?;
        Box::pin(self.sync(&source, &found, &mut status, RoundPurpose::Promotion)).await?;
        let before = status.topics.clone();
        let ends = self.ends(&source, &found, &before).await?;
        set_source_ends(&mut status.topics, &before, &ends);
        // An end counts only if its broker still led the partition after it gave it.
        let after = source.confirmed_topics().await?;
        for topic in before.iter().filter(|topic| fetches(topic)) {
            if found.0.get(&topic.name) != after.0.get(&topic.name) {
                let why = "its leaders or partitions on the source have just changed";
                let subject = format!("topic {}", topic.name);
                status
                    .findings
                    .push(ObstacleKind::Waiting.finding(subject, why));
            }
        }
        Ok(status)
    }

    async fn connect(&self) -> Result<(Source, SourceTopics)> {
        let view = self.context.cluster.view();
        let source = self
            .context
            .connect(
                self.link,
                Some(&find_link(&view, self.link)?.source_cluster),
            )
            .await?;
        let found = source.confirmed_topics().await?;
        Ok((source, found))
    }

    async fn ends(
        &self,
        source: &Source,
        found: &SourceTopics,
        topics: &[TopicStatus],
    ) -> Result<SourceEnds> {
        let names = topics
            .iter()
            .filter(|topic| fetches(topic))
            .map(|topic| topic.name.as_str())
            .collect();
        source_ends(source, &self.context.cluster.view(), found, names).await
    }

    /// Does the controller's work once, except for creating topics, and adds its report.
    async fn sync(
        &self,
        source: &Source,
        found: &SourceTopics,
        status: &mut LinkStatus,
        purpose: RoundPurpose,
    ) -> Result<()> {
        let (context, view) = (self.context, self.context.cluster.view());
        let link = find_link(&view, self.link)?;
        let filter = LinkFilter::new(&link.options)?;
        let mut mirrors = BTreeMap::new();
        for (topic, mirror) in view.mirrors_of(self.link) {
            mirrors.insert(&topic.name, (topic, mirror));
        }
        for name in found.0.keys() {
            if self.is_whole_link && !self.topics.contains(name) {
                status.findings.extend(match mirrors.get(name) {
                    None => absence(&view, link, &filter, name).finding(name),
                    Some((_, mirror)) => mirror.state.fetches().then(|| {
                        ObstacleKind::Waiting
                            .finding(format!("topic {name}"), "has just been added")
                            .with_cause(FindingCause::Other, name, None)
                    }),
                });
            }
        }
        let sync = &TopicSync {
            context,
            link: self.link,
            source,
        };
        for chunk in status.topics.chunks(CONCURRENT_TOPICS) {
            let mut updates = Vec::new();
            for known in chunk {
                if let Some(&(topic, mirror)) = mirrors.get(&known.name).filter(|_| fetches(known))
                {
                    updates.push(async move {
                        let error = sync
                            .update(topic, mirror, found, &mut Vec::new())
                            .await
                            .err()?;
                        Some(format!("topic {}: {error}", topic.name))
                    });
                }
            }
            status
                .errors
                .extend(join_all(updates).await.into_iter().flatten());
            if !status.errors.is_empty() {
                break;
            }
        }
        status
            .findings
            .extend(missing_prefixes(source, &view, found, &link.options, &status.topics).await?);
        let mut stranded = stranded_records(source, &view, found, &status.topics).await?;
        for topic in &mut status.topics {
            topic.stranded_records = stranded.remove(&topic.name).unwrap_or(0);
            if topic.state() == TopicState::Promoted && !found.0.contains_key(&topic.name) {
                let why = "is promoted and no longer on the source, so it cannot be compared";
                status
                    .findings
                    .push(finding(false, format!("topic {}", topic.name), why));
            }
        }
        let offsets = OffsetSync::default()
            .round(context, self.link, source, &status.topics, purpose)
            .await?;
        status.findings.extend(offsets.findings);
        status.groups = offsets.groups;
        Ok(())
    }
}

fn fetches(topic: &TopicStatus) -> bool {
    matches!(topic.state(), TopicState::Mirroring | TopicState::Prepared)
}

/// The ends of the partitions that have one.
fn open_transactions(topics: &[TopicStatus]) -> BTreeMap<(String, i32), Option<i64>> {
    let open = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter().filter(|p| p.has_open_transaction);
        partitions.map(move |p| ((topic.name.clone(), p.partition), p.end_offset))
    });
    open.collect_btree()
}

/// Replaces the leaders' last known ends of the source. `before` is a status from before `ends` were read.
fn set_source_ends(topics: &mut [TopicStatus], before: &[TopicStatus], ends: &SourceEnds) {
    let before: BTreeMap<_, _> = before
        .iter()
        .map(|topic| (&topic.name, &topic.partitions))
        .collect_btree();
    for topic in topics.iter_mut().filter(|topic| fetches(topic)) {
        let source_end = |index| ends.get(&(topic.name.clone(), index)).copied();
        let partition = topic.partitions.len() as i32;
        if source_end(partition).is_some() {
            topic.partitions.push(PartitionStatus {
                partition,
                ..PartitionStatus::default()
            });
        }
        for p in &mut topic.partitions {
            let copied = before
                .get(&topic.name)
                .and_then(|partitions| partitions.get(p.partition as usize)?.end_offset);
            (p.source_end_offset, p.lag_ms) = (source_end(p.partition), 0);
            match p.source_end_offset {
                _ if !p.error.is_empty() => {}
                None => p.error = MirrorError::missing().to_string(),
                Some(end) if Some(end) < copied => {
                    p.error = format!("the source's log ends at offset {end}, before the mirror's")
                }
                Some(_) => {}
            }
        }
    }
}
