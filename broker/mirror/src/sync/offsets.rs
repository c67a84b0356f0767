//! Copies the committed offsets of consumer groups. The coordinator refuses them for a group that has members here.

use super::backlogs::{BEFORE_MIRROR, GroupBacklog, SHARE_DRAINING};
use super::bounds::source_of;
use super::ownership::{OffsetAction, OffsetFacts, OffsetOwner};
use super::topics::finding;
use crate::context::{MirrorContext, find_link};
use crate::error::{MirrorError, Result};
use crate::filter::LinkFilter;
use crate::link::OffsetReport;
use crate::source::{Source, SourceLeader, SourceTopics};
use futures_util::future::join_all;
use logd_client_core::{CommittedOffset, ErrorCode, GroupListing, raw};
use logd_cluster::{COPIED_OFFSET_EPOCH, ClusterState};
use logd_proto::collect::CollectBTree;
use logd_proto::completeness::mirror::ObstacleKind;
use logd_proto::rpc::mirror::{
    Finding, FindingCause, FindingKind, GroupStatus, TopicState, TopicStatus,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const CONCURRENT_GROUPS: usize = 16;
const OFFSETS_TOPIC: &str = "__consumer_offsets";

const OFFSET_CONFLICT: &str = "changed on the source after the group committed here: set it with `logctl group seek`, or delete the group here to copy it again";
const OFFSET_AHEAD: &str = "is ahead of the source: reset it with `logctl group seek` or, if it has moved, take it out of --groups";

/// Unchanged offsets are committed again, or they would expire here while their group is alive on the source.
const RECOMMIT_INTERVAL: Duration = Duration::from_secs(3_600);

pub fn is_share_group(group: &GroupListing) -> bool {
    group.protocol_type == "share"
}

fn has_members(group: &GroupListing) -> bool {
    // Brokers before Kafka 2.6 list no state.
    !["", "empty", "dead"].contains(&group.state.to_lowercase().as_str())
}

/// A group that only got commits from outside has no protocol.
fn had_members(group: &GroupListing) -> bool {
    !group.protocol_type.is_empty()
}

type Groups = BTreeMap<String, GroupListing>;
type LocalOffsets = BTreeMap<(String, i32), (CommittedOffset, OffsetOwner)>;

async fn list_groups(cluster: &Source) -> Result<Groups> {
    let groups = Box::pin(cluster.client.admin().list_groups()).await?;
    Ok(groups
        .into_iter()
        .map(|group| (group.id.clone(), group))
        .collect())
}

/// `None` if the link's user may not describe their topic.
fn coordinators(topics: &SourceTopics) -> Option<&BTreeMap<i32, SourceLeader>> {
    Some(&topics.0.get(OFFSETS_TOPIC)?.as_ref().ok()?.leaders)
}

/// A group's offsets in mirror topics.
async fn local_offsets(context: &MirrorContext, group: &str) -> Result<LocalOffsets> {
    let offsets = Box::pin(raw::group_offsets(&context.local.client, group)).await?;
    let view = context.cluster.view();
    let owned = offsets.into_iter().filter_map(|(at, epoch)| {
        let owner = OffsetOwner::of(epoch, view.topic(&at.topic)?.mirror.as_ref()?.marks_offsets);
        Some(((at.topic.clone(), at.partition), (at, owner)))
    });
    Ok(owned.collect())
}

/// Describes each group that has a position in these topics which the link could not copy again.
pub async fn local_positions(
    context: &MirrorContext,
    link: &str,
    topics: &BTreeSet<&str>,
) -> Result<Vec<String>> {
    let (link, mut kept, mut positions) = (context.link(link), None, Vec::new());
    for (name, group) in list_groups(&context.local).await? {
        let mut offsets = local_offsets(context, &name).await?;
        offsets.retain(|_, (at, owner)| {
            topics.contains(at.topic.as_str())
                && (*owner != OffsetOwner::Link || has_members(&group))
        });
        if !had_members(&group)
            && offsets
                .values()
                .any(|(_, owner)| *owner == OffsetOwner::Unknown)
        {
            let source = context.reconnect(&link, kept.take()).await?;
            for theirs in Box::pin(source.client.admin().list_group_offsets(&name)).await? {
                let key = (theirs.topic, theirs.partition);
                if offsets.get(&key).is_some_and(|(at, owner)| {
                    *owner == OffsetOwner::Unknown && at.offset <= theirs.offset
                }) {
                    offsets.remove(&key);
                }
            }
            kept = Some(source);
        }
        if let Some((at, _)) = offsets.values().next() {
            positions.push(format!(
                "group {name} is at offset {} of {}-{}",
                at.offset, at.topic, at.partition
            ));
        }
    }
    Ok(positions)
}

/// A partition's offsets in the previous round.
#[derive(Clone, Copy)]
struct SeenOffset {
    source: i64,
    clamped: i64,
    local: Option<i64>,
    /// The source's offset has changed since the local one last did.
    is_source_newer: bool,
}

#[derive(Default)]
struct GroupMemory {
    offsets: BTreeMap<(String, i32), SeenOffset>,
    recommit_at: Option<Instant>,
}

#[derive(Default)]
struct GroupReport {
    status: GroupStatus,
    has_offsets: bool,
    findings: Vec<Finding>,
}

/// Why a group's offset blocks a promotion.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OffsetObstacle {
    /// It is not copied yet.
    Pending,
    /// A share group is still working on its backlog on the source.
    Draining,
    /// The group would skip records.
    Loss,
    /// It has changed on both clusters.
    Conflict,
}

fn describe_offset(at: &CommittedOffset, why: &str) -> String {
    format!("its offset in {}-{} {why}", at.topic, at.partition)
}

impl GroupReport {
    fn add(&mut self, obstacle: OffsetObstacle, at: &CommittedOffset, why: &str) {
        let (kind, cause) = match obstacle {
            OffsetObstacle::Pending | OffsetObstacle::Draining => {
                (ObstacleKind::Waiting, FindingCause::Other)
            }
            OffsetObstacle::Loss => (ObstacleKind::Loss, FindingCause::Other),
            OffsetObstacle::Conflict => (ObstacleKind::Loss, FindingCause::OffsetConflict),
        };
        let message = describe_offset(at, why);
        let new = kind
            .finding(format!("group {}", self.status.name), message)
            .with_cause(cause, &at.topic, Some(at.partition));
        // One example of each kind is kept. A loss or a backlog blocks only its own topic, so each topic keeps one.
        let is_alike = |known: &Finding| {
            (known.kind, known.cause) == (new.kind, new.cause)
                && (obstacle == OffsetObstacle::Pending || known.topic == new.topic)
        };
        if !self.findings.iter().any(is_alike) {
            self.findings.push(new);
        }
    }

    /// Keeps one example.
    fn add_note(&mut self, at: &CommittedOffset, why: &str) {
        if self
            .findings
            .iter()
            .all(|known| known.kind() != FindingKind::Note)
        {
            let subject = format!("group {}", self.status.name);
            self.findings
                .push(finding(false, subject, describe_offset(at, why)));
        }
    }
}

/// What a round of copying offsets is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoundPurpose {
    /// The controller's regular round. Offsets in topics that the link has yet to create count too.
    Background,
    /// A verification or a preparation, during which applications still run on the source.
    Verification,
    Promotion,
}

#[derive(Default)]
pub struct OffsetSync(BTreeMap<String, GroupMemory>);

impl OffsetSync {
    /// Copies the offsets in `topics`, and reports the groups that have any.
    pub async fn round(
        &mut self,
        context: &MirrorContext,
        link: &str,
        source: &Source,
        topics: &[TopicStatus],
        purpose: RoundPurpose,
    ) -> Result<OffsetReport> {
        let view = context.cluster.view();
        let link = find_link(&view, link)?;
        let mut report = OffsetReport {
            copied_at: Some(Instant::now()),
            ..OffsetReport::default()
        };
        if link.options.groups.is_empty() || topics.is_empty() {
            return Ok(report);
        }
        let (found, filter) = (source.topics(None).await?, LinkFilter::new(&link.options)?);
        let mut selected: BTreeSet<&str> = found.0.keys().map(String::as_str).collect_btree();
        selected.retain(|name| {
            purpose == RoundPurpose::Background
                && filter.has_topic(name)
                && !link.deleted.contains(*name)
        });
        selected.extend(topics.iter().map(|topic| topic.name.as_str()));
        let followed = followed_topics(&view, &found, topics);
        let copier = GroupCopier {
            context,
            source,
            selected,
            followed,
            purpose,
            omits_old_records: link.options.from_timestamp.is_some(),
            source_groups: list_groups(source).await?,
            local_groups: list_groups(&context.local).await?,
        };
        // Kafka lists no error for the groups of a coordinator that is moving or offline.
        if let Some(before) = coordinators(&found) {
            let after = source.topics(Some(&[OFFSETS_TOPIC])).await?;
            if coordinators(&after) != Some(before)
                || before.values().any(|leader| leader.broker < 0)
            {
                let why =
                    "a coordinator of the source is moving or offline, so groups may be missing";
                report
                    .findings
                    .push(ObstacleKind::Unknown.finding("groups", why));
            }
        }
        // For the same reason, groups that were copied before are looked up by name.
        let mut groups: BTreeMap<_, _> = copier.local_groups.iter().collect_btree();
        groups.extend(&copier.source_groups);
        groups.retain(|name, group| {
            filter.has_group(name)
                && (!is_share_group(group) || copier.source_groups.contains_key(*name))
        });
        self.0.retain(|name, _| groups.contains_key(name));
        for chunk in Vec::from_iter(groups.into_keys()).chunks(CONCURRENT_GROUPS) {
            let copies: Vec<_> = chunk
                .iter()
                .map(|name| copier.run(name, self.0.remove(*name).unwrap_or_default()))
                .collect();
            let mut has_failed = false;
            for (
                GroupReport {
                    status,
                    has_offsets,
                    findings,
                },
                memory,
            ) in join_all(copies).await
            {
                has_failed |= !status.error.is_empty();
                self.0.insert(status.name.clone(), memory);
                if has_offsets || !findings.is_empty() || !status.error.is_empty() {
                    report.findings.extend(findings);
                    report.groups.push(status);
                }
            }
            if has_failed {
                // Ends the round if the source is gone.
                source.topics(Some(&[])).await?;
            }
        }
        Ok(report)
    }
}

/// The offsets in a recreated or diverged topic are those of other records.
fn followed_topics<'a>(
    view: &ClusterState,
    found: &SourceTopics,
    topics: &'a [TopicStatus],
) -> BTreeMap<&'a str, &'a TopicStatus> {
    use TopicState::{Mirroring, Prepared, Promoted};
    let followed = topics.iter().filter(|topic| {
        matches!(topic.state(), Mirroring | Prepared | Promoted)
            && source_of(view, found, &topic.name).is_some()
    });
    followed
        .map(|topic| (topic.name.as_str(), topic))
        .collect_btree()
}

struct GroupCopier<'a> {
    context: &'a MirrorContext,
    source: &'a Source,
    /// The topics whose offsets a group needs, and those of them whose offsets can be copied now.
    selected: BTreeSet<&'a str>,
    followed: BTreeMap<&'a str, &'a TopicStatus>,
    purpose: RoundPurpose,
    omits_old_records: bool,
    source_groups: Groups,
    local_groups: Groups,
}

impl GroupCopier<'_> {
    async fn run(&self, name: &str, mut memory: GroupMemory) -> (GroupReport, GroupMemory) {
        let status = GroupStatus {
            name: name.to_owned(),
            is_active_here: self.local_groups.get(name).is_some_and(has_members),
            is_active_on_source: self.source_groups.get(name).is_some_and(has_members),
            ..GroupStatus::default()
        };
        let mut report = GroupReport {
            status,
            ..GroupReport::default()
        };
        if let Err(error) = Box::pin(self.copy(name, &mut report, &mut memory)).await {
            report.status.error = error.to_string();
        }
        (report, memory)
    }

    async fn source_offsets(&self, name: &str) -> Result<Vec<CommittedOffset>> {
        let is_listed = self.source_groups.contains_key(name);
        if !is_listed {
            let local = local_offsets(self.context, name).await?;
            if !local.values().any(|(at, owner)| {
                *owner != OffsetOwner::Group && self.selected.contains(at.topic.as_str())
            }) {
                return Ok(Vec::new());
            }
        }
        let mut offsets = match self.source.client.admin().list_group_offsets(name).await {
            Err(error)
                if !is_listed
                    && error.kafka_code() == Some(ErrorCode::GroupAuthorizationFailed) =>
            {
                Vec::new()
            }
            result => result?,
        };
        offsets.retain(|at| self.selected.contains(at.topic.as_str()));
        Ok(offsets)
    }

    async fn copy(
        &self,
        name: &str,
        report: &mut GroupReport,
        memory: &mut GroupMemory,
    ) -> Result<()> {
        let offsets = self.source_offsets(name).await?;
        if offsets.is_empty() {
            return Ok(());
        }
        let backlog = GroupBacklog {
            offsets: &offsets,
            topics: &self.followed,
        };
        if self.omits_old_records {
            for at in backlog.before_mirror(self.source).await? {
                report.add(OffsetObstacle::Loss, at, BEFORE_MIRROR);
            }
        }
        if self.source_groups.get(name).is_some_and(is_share_group) {
            for (at, backlog) in backlog.of_share_group(&self.context.local, name).await? {
                // A group that is at work on the source always has some backlog. Only a promotion makes that final.
                match (self.purpose, report.status.is_active_on_source) {
                    (RoundPurpose::Background, true) => {
                        report.add(OffsetObstacle::Draining, at, SHARE_DRAINING)
                    }
                    (RoundPurpose::Verification, true) => report.add_note(at, SHARE_DRAINING),
                    (RoundPurpose::Promotion, _) | (_, false) => {
                        report.add(OffsetObstacle::Loss, at, backlog.remedy())
                    }
                }
            }
            return Ok(());
        }
        if self.local_groups.get(name).is_some_and(is_share_group) {
            return Err(MirrorError::retriable(
                "a share group of that name exists here",
            ));
        }
        let local = local_offsets(self.context, name).await?;
        if report.status.is_active_here {
            memory.offsets.clear();
            report.has_offsets = true;
            let is_missing = |at: &&CommittedOffset| {
                !local.contains_key(&(at.topic.clone(), at.partition))
                    && self
                        .followed
                        .get(at.topic.as_str())
                        .is_some_and(|topic| topic.state() != TopicState::Promoted)
            };
            return match offsets.iter().find(is_missing) {
                None => Ok(()),
                Some(at) => Err(MirrorError::Retriable(format!(
                    "its offset in {}-{} cannot be copied while it has members here: stop them for a moment",
                    at.topic, at.partition
                ))),
            };
        }
        let recommits = memory.recommit_at <= Some(Instant::now());
        let mut seen = memory.offsets.clone();
        let mut commits = self.plan(&offsets, &local, &mut seen, report);
        commits.retain(|wanted| {
            let known = local.get(&(wanted.topic.clone(), wanted.partition));
            recommits
                || known.is_none_or(|(at, owner)| at != wanted || *owner == OffsetOwner::Group)
        });
        if !commits.is_empty() {
            let client = &self.context.local.client;
            match raw::set_group_offsets(client, name, &commits, COPIED_OFFSET_EPOCH).await {
                Err(error) if error.kafka_code() == Some(ErrorCode::UnknownMemberId) => {
                    report.status.is_active_here = true;
                    report.add(
                        OffsetObstacle::Pending,
                        &commits[0],
                        "was not copied, because a member has just joined here",
                    );
                }
                result => result?,
            }
        }
        memory.offsets = seen;
        if recommits {
            memory.recommit_at = Some(Instant::now() + RECOMMIT_INTERVAL);
        }
        Ok(())
    }

    /// The offsets that the link owns, with the values that they should have. Updates `seen` to this round's.
    fn plan(
        &self,
        offsets: &[CommittedOffset],
        local: &LocalOffsets,
        seen: &mut BTreeMap<(String, i32), SeenOffset>,
        report: &mut GroupReport,
    ) -> Vec<CommittedOffset> {
        let here = |at: &CommittedOffset| local.get(&(at.topic.clone(), at.partition));
        // A consumer need not commit its idle partitions, so one commit takes over the whole topic.
        let moved = offsets
            .iter()
            .filter(|at| matches!(here(at), Some((_, OffsetOwner::Group))));
        let moved: BTreeSet<_> = moved.map(|at| &at.topic).collect_btree();
        let changed = offsets.iter().filter(|at| {
            seen.get(&(at.topic.clone(), at.partition))
                .is_some_and(|seen| seen.source != at.offset)
        });
        let changed: BTreeSet<_> = changed.map(|at| &at.topic).collect_btree();
        let mut commits = Vec::new();
        for source in offsets {
            let (topic, has_moved) = (
                self.followed.get(source.topic.as_str()),
                moved.contains(&source.topic),
            );
            let is_promoted = topic.is_some_and(|topic| topic.state() == TopicState::Promoted);
            let local = here(source).map(|(at, owner)| {
                (
                    at.offset,
                    if has_moved {
                        OffsetOwner::Group
                    } else {
                        *owner
                    },
                )
            });
            let mut position = local.map(|(offset, _)| offset);
            report.has_offsets |= topic.is_some();
            if let Some(partition) =
                topic.and_then(|topic| topic.partitions.get(source.partition as usize))
                && let Some(end) = partition.end_offset
            {
                // Outside the log, a consumer would apply `auto.offset.reset`, which by default skips everything.
                let offset = source.offset.max(partition.start_offset).min(end);
                let key = (source.topic.clone(), source.partition);
                let is_source_newer = seen.get(&key).is_some_and(|seen| {
                    seen.local == position && (seen.is_source_newer || seen.source != source.offset)
                });
                let previous = seen.insert(
                    key,
                    SeenOffset {
                        source: source.offset,
                        clamped: offset,
                        local: position,
                        is_source_newer,
                    },
                );
                let facts = OffsetFacts {
                    source: offset,
                    is_beyond_source: source.offset > partition.source_end_offset.unwrap_or(end),
                    local,
                    previous: previous.map(|seen| seen.clamped),
                    unclamped: source.offset,
                    has_moved_back: report.status.is_active_on_source
                        && changed.contains(&source.topic),
                    is_promoted,
                    is_active_on_source: report.status.is_active_on_source,
                    had_members_here: self
                        .local_groups
                        .get(&report.status.name)
                        .is_some_and(had_members),
                };
                match facts.action() {
                    OffsetAction::Copy => {
                        position = Some(offset);
                        commits.push(CommittedOffset {
                            offset,
                            ..source.clone()
                        });
                    }
                    OffsetAction::Keep
                        if has_moved
                            && is_source_newer
                            && !is_promoted
                            && position != Some(offset) =>
                    {
                        report.add(OffsetObstacle::Conflict, source, OFFSET_CONFLICT)
                    }
                    OffsetAction::Keep => {}
                    OffsetAction::Undecided => {
                        report.add(OffsetObstacle::Loss, source, OFFSET_AHEAD)
                    }
                }
            } else if !is_promoted
                && position.is_none_or(|offset| !has_moved && offset != source.offset)
            {
                report.add(
                    OffsetObstacle::Pending,
                    source,
                    "is not copied, because that partition is not being mirrored",
                );
            }
            let (ahead, status) = (position.unwrap_or(0) - source.offset, &mut report.status);
            if !is_promoted {
                status.ahead_records = status.ahead_records.saturating_add(ahead.max(0));
            }
            status.behind_records = status.behind_records.saturating_sub(ahead.min(0));
        }
        commits
    }
}
