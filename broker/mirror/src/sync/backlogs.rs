//! Finds records that a group has not read on the source, and would skip here.

use crate::error::Result;
use crate::source::Source;
use logd_client_core::{CommittedOffset, OffsetAt};
use logd_proto::rpc::mirror::{PartitionStatus, TopicState, TopicStatus};
use std::collections::BTreeMap;

pub const BEFORE_MIRROR: &str = "is before the mirror's start, so it would skip records that the source has: let it catch up there, or recreate the link with an earlier --from";

pub const SHARE_DRAINING: &str =
    "has a backlog, which the share group must drain on the source before the promotion";

/// Why a share group would not get its backlog here.
#[derive(Debug, Clone, Copy)]
pub enum ShareBacklog {
    NotStarted,
    /// Nothing shows whether the group has read those records here, or has skipped them.
    Passed,
}

impl ShareBacklog {
    pub fn remedy(self) -> &'static str {
        match self {
            Self::NotStarted => {
                "is not copied, because it is a share group, and it would skip its backlog: drain it on the source, or set share.auto.offset.reset=earliest with `logctl group config` before it starts here"
            }
            Self::Passed => {
                "is before the share group's start offset here, so it may have skipped its backlog: drain it on the source, reset it with `logctl group seek` or, if it has read those records here, take it out of --groups"
            }
        }
    }
}

/// A group's offsets on the source, and the mirror topics by name.
pub struct GroupBacklog<'a> {
    pub offsets: &'a [CommittedOffset],
    pub topics: &'a BTreeMap<&'a str, &'a TopicStatus>,
}

impl<'a> GroupBacklog<'a> {
    /// The offsets below a bound of their mirror partition, with that bound. A promotion has settled its topics.
    fn below(&self, bound: fn(&PartitionStatus) -> Option<i64>) -> Vec<(&'a CommittedOffset, i64)> {
        let below = self.offsets.iter().filter_map(|at| {
            let topic = self.topics.get(at.topic.as_str())?;
            let bound = bound(topic.partitions.get(at.partition as usize)?)?;
            (at.offset < bound && topic.state() != TopicState::Promoted).then_some((at, bound))
        });
        below.collect()
    }

    /// The offsets whose next records only the source has.
    pub async fn before_mirror(&self, source: &Source) -> Result<Vec<&'a CommittedOffset>> {
        let behind = self.below(|partition| Some(partition.start_offset));
        let name = |at: &CommittedOffset| (at.topic.clone(), at.partition);
        let partitions: Vec<_> = behind.iter().map(|(at, _)| name(at)).collect();
        let starts = source.offsets(&partitions, OffsetAt::Start).await?;
        let skips = behind
            .into_iter()
            .filter(|(at, start)| starts.get(&name(at)).is_none_or(|theirs| theirs < start));
        Ok(skips.map(|(at, _)| at).collect())
    }

    /// A share group's start offsets that have records after them, unless the group starts at or before them here.
    pub async fn of_share_group(
        &self,
        local: &Source,
        group: &str,
    ) -> Result<Vec<(&'a CommittedOffset, ShareBacklog)>> {
        let unread = self.below(|partition| {
            partition
                .end_offset
                .filter(|end| *end > partition.start_offset)
        });
        if unread.is_empty() {
            return Ok(Vec::new());
        }
        let admin = local.client.admin();
        let settings = Box::pin(admin.describe_group_configs(group)).await?;
        let starts_at_earliest = settings.iter().any(|setting| {
            setting.name == "share.auto.offset.reset"
                && setting.value.as_deref() == Some("earliest")
        });
        let started = Box::pin(admin.list_group_offsets(group)).await?;
        let skipped = unread.into_iter().filter_map(|(at, _)| {
            let here = started
                .iter()
                .find(|here| (here.partition, &here.topic) == (at.partition, &at.topic));
            match here {
                // The setting applies only to a partition in which the group has not started.
                Some(here) => (here.offset > at.offset).then_some((at, ShareBacklog::Passed)),
                None => (!starts_at_earliest).then_some((at, ShareBacklog::NotStarted)),
            }
        });
        Ok(skipped.collect())
    }
}
