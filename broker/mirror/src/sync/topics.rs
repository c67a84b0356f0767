//! Creates mirror topics, and gives them their source's partitions and settings.

use super::bounds::{missing_prefixes, stranded_records};
use super::settings::{MirrorSettings, stored_while_applying};
use crate::context::{MirrorContext, find_link};
use crate::error::{MirrorError, Result};
use crate::filter::LinkFilter;
use crate::link::TopicReport;
use crate::source::{Source, SourceTopic, SourceTopics};
use crate::status::link_status;
use logd_base::config::topic::TopicConfig;
use logd_client_core::OffsetAt;
use logd_cluster::{
    ClusterState, LinkOptions, MirrorCommand, MirrorLink, MirrorState, MirrorTopic, NewPartitions,
    NewTopic, Topic, TopicId, TopicRecord,
};
use logd_proto::completeness::mirror::ObstacleKind;
use logd_proto::rpc::mirror::{Finding, FindingCause, FindingKind};
use logd_service::now_ms;
use std::collections::BTreeMap;
use std::time::Duration;
use tracing::info;

/// The elections that the source may still have. Clients ignore a leader whose epoch is lower than one they know.
const SOURCE_EPOCHS: i32 = 1 << 20;

/// Leaves room for this cluster's own elections, and for later topics.
const SOURCE_EPOCH_MAX: i32 = 1 << 30;

const GROW_TIMEOUT: Duration = Duration::from_secs(10);

pub fn finding(is_blocker: bool, subject: impl ToString, message: impl ToString) -> Finding {
    let kind = match is_blocker {
        true => FindingKind::Blocked,
        false => FindingKind::Note,
    };
    Finding {
        is_blocker,
        subject: subject.to_string(),
        message: message.to_string(),
        kind: kind.into(),
        ..Finding::default()
    }
}

/// Why a topic of the source has no mirror.
pub enum Absence {
    Unselected,
    Omitted(&'static str),
    NameTaken,
    LinkStopped,
    Due,
}

pub fn absence(view: &ClusterState, link: &MirrorLink, filter: &LinkFilter, name: &str) -> Absence {
    match filter.omission(name) {
        Some(why) => Absence::Omitted(why),
        None if !filter.has_topic(name) => Absence::Unselected,
        None if link.deleted.contains(name) => {
            Absence::Omitted("was deleted here; `logctl mirror resync` mirrors it again")
        }
        None if !link.adds_topics => Absence::LinkStopped,
        None if view.topic(name).is_some() => Absence::NameTaken,
        None => Absence::Due,
    }
}

impl Absence {
    pub fn finding(self, topic: &str) -> Option<Finding> {
        let subject = format!("topic {topic}");
        Some(match self {
            Self::Unselected => return None,
            Self::Omitted(why) => finding(false, subject, why),
            Self::NameTaken => finding(true, subject, "not mirrored, because a topic of that name exists here; delete or exclude it"),
            Self::LinkStopped => ObstacleKind::Unknown.finding(subject, "not mirrored, because the link adds no topics; resume the link, or exclude the topic"),
            Self::Due => ObstacleKind::Waiting.finding(subject, "not mirrored yet").with_cause(FindingCause::Other, topic, None),
        })
    }
}

pub struct TopicSync<'a> {
    pub context: &'a MirrorContext,
    pub link: &'a str,
    pub source: &'a Source,
}

impl TopicSync<'_> {
    pub async fn round(&self) -> Result<TopicReport> {
        let (found, doubt) = self.source.survey_topics().await?;
        let (view, mut report) = (self.context.cluster.view(), TopicReport::default());
        report.is_unconfirmed = doubt.is_some();
        report
            .findings
            .extend(doubt.map(|why| ObstacleKind::Unknown.finding("source", why)));
        let link = find_link(&view, self.link)?;
        let filter = LinkFilter::new(&link.options)?;
        for (name, source) in &found.0 {
            let local = view.topic(name);
            let mirror = local.and_then(|topic| {
                Some((
                    topic,
                    topic.mirror.as_deref().filter(|m| m.link == self.link)?,
                ))
            });
            let findings = &mut report.findings;
            let result = match mirror {
                Some((topic, mirror)) if mirror.state == MirrorState::Resyncing => {
                    self.create(name, source, &link.options, Some(topic), findings)
                        .await
                }
                Some((topic, mirror)) if mirror.state.fetches() => {
                    self.update(topic, mirror, &found, findings).await
                }
                Some(_) => continue,
                None => match absence(&view, link, &filter, name) {
                    Absence::Due => {
                        self.create(name, source, &link.options, None, findings)
                            .await
                    }
                    other => {
                        findings.extend(other.finding(name));
                        continue;
                    }
                },
            };
            if let Err(error) = result {
                report.errors.push(format!("topic {name}: {error}"));
                // Ends the round if the source is gone, instead of waiting for it once for each topic.
                self.source.topics(Some(&[])).await?;
            }
        }
        let topics = link_status(self.context, self.link).await?.topics;
        let compared = async {
            report.stranded_records = stranded_records(self.source, &view, &found, &topics).await?;
            missing_prefixes(self.source, &view, &found, &link.options, &topics).await
        };
        match compared.await {
            Ok(findings) => report.findings.extend(findings),
            Err(error) => report.errors.push(format!("the source's offsets: {error}")),
        }
        report.is_known = true;
        Ok(report)
    }

    async fn settings(&self, name: &str, findings: &mut Vec<Finding>) -> Result<MirrorSettings> {
        let source = Box::pin(self.source.client.admin().describe_topic_configs(name)).await?;
        let settings = MirrorSettings::of(source)?;
        if !settings.omitted.is_empty() {
            findings.push(finding(
                false,
                format!("topic {name}"),
                format!("not copied: {}", settings.omitted.join(", ")),
            ));
        }
        Ok(settings)
    }

    /// Validates and places a new mirror topic.
    pub async fn plan(
        &self,
        name: &str,
        source: &Result<SourceTopic>,
        options: &LinkOptions,
        replaces: Option<&Topic>,
        findings: &mut Vec<Finding>,
    ) -> Result<TopicRecord> {
        let source = source.as_ref().map_err(MirrorError::clone)?;
        let epoch = source
            .leaders
            .values()
            .fold(0, |highest, leader| leader.epoch.max(highest));
        if epoch > SOURCE_EPOCH_MAX {
            return Err(MirrorError::Retriable(format!(
                "its leader epoch {epoch} exceeds {SOURCE_EPOCH_MAX}"
            )));
        }
        let settings = self.settings(name, findings).await?;
        if settings.is_tiered {
            let why = "records in the source's bucket are copied too, and no size counts them: tier the mirror, or use --from";
            findings.push(finding(false, format!("topic {name}"), why));
        }
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(source.leaders.len() as i32),
            replication: options.replication_factor,
            config: settings.for_new_topic(replaces),
            ..NewTopic::default()
        };
        // An offline partition must not keep the others from being mirrored.
        let first_offsets = self
            .first_offsets(name, source, options, &settings)
            .await
            .unwrap_or_default();
        let mirror = MirrorTopic {
            link: self.link.to_owned(),
            source_id: TopicId(source.id),
            state: self.initial_state(),
            created_ms: now_ms(),
            settings: settings.copied,
            marks_offsets: true,
            first_offsets,
            losses: Vec::new(),
        };
        Ok(TopicRecord {
            epochs_after: epoch + SOURCE_EPOCHS,
            mirror: Some(Box::new(mirror)),
            ..self
                .context
                .cluster
                .topics
                .plan_mirror(topic, replaces.map(|old| TopicId(old.id)))
                .map_err(MirrorError::retriable)?
        })
    }

    async fn first_offsets(
        &self,
        name: &str,
        topic: &SourceTopic,
        options: &LinkOptions,
        settings: &MirrorSettings,
    ) -> Result<Vec<i64>> {
        let partitions: Vec<_> = topic
            .leaders
            .keys()
            .map(|index| (name.to_owned(), *index))
            .collect();
        let config = TopicConfig::parse(&settings.copied).map_err(MirrorError::retriable)?;
        let from = options.from_timestamp.filter(|_| !config.is_compacted());
        let mut offsets = self
            .source
            .offsets(&partitions, from.map_or(OffsetAt::Start, |_| OffsetAt::End))
            .await?;
        if let Some(from) = from {
            offsets.extend(
                self.source
                    .offsets(&partitions, OffsetAt::Timestamp(from))
                    .await?,
            );
        }
        partitions
            .iter()
            .map(|partition| offsets.remove(partition).ok_or_else(MirrorError::missing))
            .collect()
    }

    /// Once all of a link's topics are prepared, producers are moving, and a new topic must not fail them.
    fn initial_state(&self) -> MirrorState {
        let view = self.context.cluster.view();
        let has = |state| {
            view.mirrors_of(self.link)
                .any(|(_, mirror)| mirror.state == state)
        };
        match !has(MirrorState::Mirroring) && has(MirrorState::Prepared) {
            true => MirrorState::Prepared,
            false => MirrorState::Mirroring,
        }
    }

    async fn create(
        &self,
        name: &str,
        source: &Result<SourceTopic>,
        options: &LinkOptions,
        replaces: Option<&Topic>,
        findings: &mut Vec<Finding>,
    ) -> Result<()> {
        let record = Box::new(self.plan(name, source, options, replaces, findings).await?);
        let replaces = replaces.map(|old| {
            (
                TopicId(old.id),
                self.context.cluster.topics.highest_epoch(&old.id),
            )
        });
        self.context
            .propose(MirrorCommand::CreateTopic { record, replaces })
            .await?;
        info!(link = self.link, topic = name, "mirror topic created");
        Ok(())
    }

    /// Adds the source's new partitions, and copies its changed settings.
    pub async fn update(
        &self,
        topic: &Topic,
        mirror: &MirrorTopic,
        found: &SourceTopics,
        findings: &mut Vec<Finding>,
    ) -> Result<()> {
        let count = found.get(&topic.name, mirror.source_id.0)?.leaders.len();
        if count > topic.partitions.len() {
            let wanted = NewPartitions {
                topic: topic.name.clone(),
                count: count as i32,
                assignments: None,
                follows_source: true,
            };
            let grown = self.context.cluster.topics.create_partitions(
                &|_| true,
                vec![wanted],
                false,
                GROW_TIMEOUT,
            );
            grown
                .await
                .pop()
                .transpose()
                .map_err(MirrorError::retriable)?;
        }
        self.copy_settings(topic, mirror, findings).await
    }

    pub async fn copy_settings(
        &self,
        topic: &Topic,
        mirror: &MirrorTopic,
        findings: &mut Vec<Finding>,
    ) -> Result<()> {
        let settings = self.settings(&topic.name, findings).await?;
        let changes = settings.changes_since(&mirror.settings, &topic.overrides);
        let mut recorded = mirror.settings.clone();
        if !changes.is_empty() {
            // A shorter retention deletes records, so it must not be that of a topic which has just taken the name.
            self.source
                .topics(Some(&[&topic.name]))
                .await?
                .get(&topic.name, mirror.source_id.0)?;
            let admin = self.context.local.client.admin();
            // An unfinished copy holds a compacted mirror back, so one that this cluster refuses must not begin.
            Box::pin(admin.alter_topic_configs(&topic.name, &changes, true)).await?;
            recorded = stored_while_applying(&mirror.settings, &changes);
            self.store_settings(topic, &mirror.settings, &recorded)
                .await?;
            Box::pin(admin.alter_topic_configs(&topic.name, &changes, false)).await?;
        }
        self.store_settings(topic, &recorded, &settings.copied)
            .await
    }

    async fn store_settings(
        &self,
        topic: &Topic,
        before: &BTreeMap<String, String>,
        settings: &BTreeMap<String, String>,
    ) -> Result<()> {
        if settings != before {
            let command = MirrorCommand::SettingsCopied {
                topic: TopicId(topic.id),
                settings: settings.clone(),
            };
            self.context.propose(command).await?;
        }
        Ok(())
    }
}
