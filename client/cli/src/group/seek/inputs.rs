//! Fetches the inputs of a seek plan: the selected partitions, their log offsets, and the group's
//! committed offsets.

use std::collections::BTreeSet;

use logctl_common::failure::Failure;
use logctl_common::lookup;
use logd_client_core::error::{ConsumeError, MetadataError};
use logd_client_core::{Admin, OffsetAt};
use logd_client_tools::inspect::destination::Destination;
use logd_client_tools::inspect::reset::{OffsetRange, PartitionReset, ResetTarget};

use super::super::partition_filter::PartitionFilter;
use super::super::query;
use super::offsets_file::Offsets;

type Partitions = BTreeSet<(String, i32)>;

/// One destination for all partitions, or an offset for each.
pub enum SeekTarget {
    Uniform(Destination),
    PerPartition(Offsets),
}

impl SeekTarget {
    fn for_partition(&self, key: &(String, i32), since: &Offsets) -> ResetTarget {
        match self {
            SeekTarget::Uniform(destination) => {
                ResetTarget::new(*destination, since.get(key).copied())
            }
            // Only partitions that have an offset are selected, so the default is never used.
            SeekTarget::PerPartition(offsets) => offsets
                .get(key)
                .map_or(ResetTarget::Shift(0), |at| ResetTarget::Offset(*at)),
        }
    }
}

pub async fn committed(admin: &Admin, group: &str) -> Result<Offsets, Failure> {
    let committed = admin.list_group_offsets(group).await?.into_iter();
    let committed = committed.map(|at| ((at.topic, at.partition), at.offset));
    Ok(committed.collect())
}

/// Like [`committed`], but fails if the group has no committed offsets.
pub async fn require_committed(admin: &Admin, group: &str) -> Result<Offsets, Failure> {
    let offsets = committed(admin, group).await?;
    match offsets.is_empty() {
        true => Err(no_offsets_failure(admin, group).await?),
        false => Ok(offsets),
    }
}

async fn no_offsets_failure(admin: &Admin, group: &str) -> Result<Failure, Failure> {
    if admin.describe_group(group).await?.state == "Dead" {
        return Ok(query::unknown_group(admin, group).await);
    }
    let message = format!("group {group:?} has no committed offsets");
    Ok(Failure::not_found(message).hint("select the topics to set offsets for with --topic TOPIC"))
}

/// Returns the selected partitions. A named topic includes all its partitions, even those without a
/// committed offset. Without a filter, only partitions with a committed offset are selected.
pub async fn partitions(
    admin: &Admin,
    group: &str,
    filter: &PartitionFilter,
    committed: &Offsets,
    target: &SeekTarget,
) -> Result<Partitions, Failure> {
    match target {
        SeekTarget::PerPartition(offsets) => Ok(filter_offsets(offsets.clone(), filter)?
            .into_keys()
            .collect()),
        SeekTarget::Uniform(_) if !filter.selects_all() => named_partitions(admin, filter).await,
        SeekTarget::Uniform(_) if committed.is_empty() => {
            Err(no_offsets_failure(admin, group).await?)
        }
        SeekTarget::Uniform(_) => Ok(committed.keys().cloned().collect()),
    }
}

/// Keeps the offsets that the filter selects. Fails if it names a topic or partition without one,
/// which is probably a typo.
pub fn filter_offsets(mut offsets: Offsets, filter: &PartitionFilter) -> Result<Offsets, Failure> {
    if let Some(missing) = filter.first_missing(offsets.keys()) {
        let message = format!("there is no offset for {missing}");
        return Err(Failure::not_found(message));
    }
    offsets.retain(|(topic, partition), _| filter.selects(topic, *partition));
    Ok(offsets)
}

async fn named_partitions(admin: &Admin, filter: &PartitionFilter) -> Result<Partitions, Failure> {
    let mut named = Partitions::new();
    for name in &filter.topics {
        let topic = lookup::topic(admin, name).await?;
        named.extend(topic.partitions.iter().map(|at| (name.clone(), at.index)));
    }
    for name in &filter.partitions {
        let topic = lookup::topic(admin, &name.topic).await?;
        lookup::partition(&topic, name.partition)?;
        named.insert((name.topic.clone(), name.partition));
    }
    Ok(named)
}

/// Builds one plan row for each selected partition.
pub async fn rows(
    admin: &Admin,
    selected: Partitions,
    committed: &Offsets,
    target: &SeekTarget,
) -> Result<Vec<PartitionReset>, Failure> {
    let topics = admin.list_topics().await?;
    let existing = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|at| (topic.name.clone(), at.index))
    });
    let existing: Vec<(String, i32)> = existing.filter(|key| selected.contains(key)).collect();
    // The end offsets are fetched first, so that a record that arrives meanwhile is not skipped.
    let ends = offsets(admin, &existing, OffsetAt::End).await?;
    if let SeekTarget::Uniform(destination) = target {
        let checked = destination.check(ends.values().copied());
        checked.map_err(Failure::usage)?;
    }
    let starts = offsets(admin, &existing, OffsetAt::Start).await?;
    let since = match target {
        SeekTarget::Uniform(Destination::Time(at)) => {
            offsets(admin, &existing, OffsetAt::Timestamp(*at)).await?
        }
        _ => Offsets::new(),
    };
    let row = |key: (String, i32)| {
        let log = starts.get(&key).zip(ends.get(&key));
        let log = log.map(|(start, end)| OffsetRange {
            start: *start,
            // Since the end was fetched, deletions may have moved the start beyond it.
            end: *end.max(start),
        });
        let committed = committed.get(&key).copied();
        let reset_target = target.for_partition(&key, &since);
        PartitionReset::new(key, committed, log, reset_target)
    };
    Ok(selected.into_iter().map(row).collect())
}

async fn offsets(
    admin: &Admin,
    partitions: &[(String, i32)],
    at: OffsetAt,
) -> Result<Offsets, Failure> {
    let found = match admin.list_offsets(partitions, at).await {
        Err(ConsumeError::Metadata(error @ MetadataError::NoLeader { .. })) => {
            let failure = Failure::from(error);
            return Err(failure
                .hint("use --topic or --partition to reset only the partitions that are online"));
        }
        found => found?.into_iter(),
    };
    let found = found.filter_map(|at| Some(((at.topic, at.partition), at.offset?)));
    Ok(found.collect())
}
