//! Computes a target assignment from a snapshot of a group: resolves subscriptions, then runs the assignor.

use super::topic_regex::compile_regex;
use crate::catalog::{Catalog, Requester};
use crate::record::Name;
use logd_proto::Uuid;
use logd_proto::assignor::{Assignor, TopicPool};
use logd_proto::consumer_group_records::{MemberMetadata, Partitions};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Up to this many members, subscribed topics and partitions in total, a job runs in the coordinator's task.
const CHEAP_JOB_SIZE: usize = 512;

/// Limits the record of one member's assignment: 50,000 partitions of a few topics, or 12,800 topics.
const ASSIGNMENT_BYTES_MAX: usize = 400 << 10;
const PARTITION_BYTES: usize = 8;
const TOPIC_BYTES: usize = 24;

/// Equal only to its clones, so that a group that was deleted and recreated ignores old results.
#[derive(Clone, Debug, Default)]
pub(super) struct JobId(Arc<()>);

impl PartialEq for JobId {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[derive(Debug)]
pub(super) struct JobMember {
    pub id: Name,
    pub metadata: Arc<MemberMetadata>,
    pub requester: Option<Requester>,
    pub target: Arc<Partitions>,
}

#[derive(Debug)]
pub(crate) struct AssignmentJob {
    pub(super) id: JobId,
    pub(super) group_epoch: i32,
    pub(super) assignor: Assignor,
    pub(super) members: Vec<JobMember>,
    pub(super) catalog: Catalog,
}

#[derive(Debug)]
pub struct AssignmentResult {
    pub(super) id: JobId,
    pub(super) group_epoch: i32,
    /// The members that have a new target.
    pub(super) changed: Vec<JobMember>,
    pub(super) unassigned: usize,
}

impl AssignmentJob {
    pub(super) fn is_cheap(&self) -> bool {
        let members = self.members.iter().map(|member| &member.metadata);
        let size: usize = members.clone().map(|member| 1 + member.topics.len()).sum();
        if size > CHEAP_JOB_SIZE || members.clone().any(|member| member.regex.is_some()) {
            return false;
        }
        let names: BTreeSet<&Name> = members.flat_map(|member| member.topics.iter()).collect();
        let topics = names
            .into_iter()
            .filter_map(|name| self.catalog.topic(name));
        size + topics
            .map(|(_, partitions)| partitions as usize)
            .sum::<usize>()
            <= CHEAP_JOB_SIZE
    }

    pub fn run(mut self) -> AssignmentResult {
        // Static members keep their position, and so their ranges, across restarts.
        self.members.sort_by_cached_key(|m| {
            (
                m.metadata.instance_id.is_none(),
                m.metadata.instance_id.clone(),
            )
        });
        let previous: Vec<&Partitions> =
            self.members.iter().map(|member| &*member.target).collect();
        let targets = self.assignor.assign(&self.pools(), &previous);
        let (mut changed, mut unassigned) = (Vec::new(), 0);
        for (mut member, mut target) in self.members.into_iter().zip(targets) {
            unassigned += truncate(&mut target);
            if *member.target != target {
                member.target = Arc::new(target);
                changed.push(member);
            }
        }
        AssignmentResult {
            id: self.id,
            group_epoch: self.group_epoch,
            changed,
            unassigned,
        }
    }

    fn pools(&self) -> Vec<TopicPool<Uuid>> {
        let mut subscriptions: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (index, member) in self.members.iter().enumerate() {
            // Until its principal is known again, a member's pattern keeps the topics that it has and gets no others.
            let is_unknown = member.metadata.regex.is_some() && member.requester.is_none();
            let kept: BTreeSet<Uuid> = member
                .target
                .iter()
                .take_while(|_| is_unknown)
                .map(|(topic, _)| *topic)
                .collect();
            let key = (
                &member.metadata.topics,
                &member.metadata.regex,
                &member.requester,
                kept,
            );
            subscriptions.entry(key).or_default().push(index);
        }
        let mut matches: BTreeMap<&Name, Vec<&str>> = BTreeMap::new();
        let mut subscribers: BTreeMap<&str, Vec<&[usize]>> = BTreeMap::new();
        for ((topics, regex, requester, kept), members) in &subscriptions {
            let mut names: BTreeSet<&str> = topics.iter().map(|name| &**name).collect();
            if let Some(regex) = regex {
                let matched = matches.entry(regex).or_insert_with(|| self.matching(regex));
                names.extend(matched.iter().filter(|name| {
                    match requester {
                        Some(requester) => self.catalog.may_describe(requester, name),
                        None => self
                            .catalog
                            .topic(name)
                            .is_some_and(|(id, _)| kept.contains(&id)),
                    }
                }));
            }
            for name in names {
                subscribers.entry(name).or_default().push(members);
            }
        }
        let mut pools: BTreeMap<_, Vec<(Uuid, i32)>> = BTreeMap::new();
        for (name, members) in subscribers {
            pools
                .entry(members)
                .or_default()
                .extend(self.catalog.topic(name));
        }
        let pools = pools.into_iter().map(|(members, topics)| TopicPool {
            topics,
            members: members.concat().into_iter().collect(),
        });
        pools.collect()
    }

    fn matching(&self, regex: &str) -> Vec<&str> {
        let (regex, mut names) = (compile_regex(regex), self.catalog.names());
        names.retain(|name| {
            regex
                .as_ref()
                .is_ok_and(|regex| regex.is_match(name.as_bytes()))
        });
        names
    }
}

/// Returns the number of partitions that had to be removed.
pub(super) fn truncate(target: &mut Partitions) -> usize {
    let (mut bytes, mut last_topic) = (0, None);
    let excess = target.iter().copied().find(|(topic, _)| {
        let is_new_topic = last_topic.replace(*topic) != Some(*topic);
        bytes += PARTITION_BYTES + usize::from(is_new_topic) * TOPIC_BYTES;
        bytes > ASSIGNMENT_BYTES_MAX
    });
    excess.map_or(0, |first| target.split_off(&first).len())
}
