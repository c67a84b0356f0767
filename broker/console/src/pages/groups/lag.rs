//! Consumer lag in records and in time, counted as by `logctl group lag`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use logd_client_core::{CommittedOffset, GroupDescription, OffsetAt, TopicInfo};
use logd_client_core::{Operation, ResourceKind};
use logd_client_tools::inspect::survey::{self, Offsets};
use logd_proto::rpc::admin::LogPosition;
use serde::Serialize;

use super::super::records::reader_permit;
use crate::render::{Notices, SOURCE_TIMEOUT, SourceError};
use crate::{Viewer, format};

/// How many timestamps one page asks the brokers for.
const LOOKUPS_MAX: usize = 10_000;

/// A viewer without Describe on the cluster has to fetch a record for each timestamp.
const FETCHES_MAX: usize = 500;

/// A topic, a partition and an offset.
type Position = (String, i32, i64);

/// `None` is unknown, except for `committed` and `member`.
#[derive(Debug, Default, Serialize)]
pub(super) struct PartitionLag {
    pub topic: String,
    pub partition: i32,
    pub committed: Option<i64>,
    pub end: Option<i64>,
    pub lag: Option<i64>,
    /// The part of the lag that is known to be below the log start offset.
    pub deleted: i64,
    /// The timestamp of the oldest unread record, and its age.
    pub since: Option<i64>,
    pub lag_ms: Option<i64>,
    /// The client id of the member to which it is assigned.
    pub member: Option<String>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct TotalLag {
    /// The sum over the partitions whose lag is known.
    pub records: Option<i64>,
    pub partitions: usize,
    pub unknown_partitions: usize,
    pub since: Option<i64>,
    pub lag_ms: Option<i64>,
}

/// The partitions for which a group has committed or that its members have.
pub(super) fn partitions(
    offsets: &[CommittedOffset],
    details: Option<&GroupDescription>,
) -> Vec<PartitionLag> {
    let mut rows = BTreeMap::<(&str, i32), (Option<i64>, Option<&str>)>::new();
    for at in offsets {
        rows.entry((&at.topic, at.partition)).or_default().0 = Some(at.offset);
    }
    for member in details.iter().flat_map(|group| &group.members) {
        for (topic, partition) in &member.assigned {
            rows.entry((topic, *partition)).or_default().1 = Some(&member.client_id);
        }
    }
    let rows = rows
        .into_iter()
        .map(|((topic, partition), (committed, member))| PartitionLag {
            topic: topic.to_owned(),
            partition,
            committed,
            member: member.map(str::to_owned),
            ..PartitionLag::default()
        });
    rows.collect()
}

impl PartitionLag {
    fn key(&self) -> (String, i32) {
        (self.topic.clone(), self.partition)
    }

    /// Returns false if the partition does not exist. Without a commit, all its records count.
    fn count(&mut self, starts: &Offsets, ends: &Offsets) -> bool {
        let key = self.key();
        let known = |offsets: &Offsets| *offsets.get(&key)?.as_ref().ok()?;
        self.end = known(ends);
        let position = self.committed.or_else(|| known(starts));
        self.lag = self.end.zip(position).map(|(end, at)| (end - at).max(0));
        self.deleted = known(starts)
            .zip(position)
            .map_or(0, |(start, at)| (start - at).max(0));
        self.lag_ms = self.lag.filter(|lag| *lag == 0);
        ends.contains_key(&key)
    }

    fn oldest_unread(&self) -> Option<Position> {
        let lag = self.lag.filter(|lag| *lag > 0)?;
        Some((self.topic.clone(), self.partition, self.end? - lag))
    }
}

pub(super) fn total(partitions: &[PartitionLag]) -> TotalLag {
    let ages: Option<Vec<i64>> = partitions.iter().map(|at| at.lag_ms).collect();
    let lag_ms = ages.and_then(|ages| ages.into_iter().max());
    TotalLag {
        records: partitions
            .iter()
            .filter_map(|at| at.lag)
            .reduce(i64::saturating_add),
        partitions: partitions.len(),
        unknown_partitions: partitions.iter().filter(|at| at.lag.is_none()).count(),
        since: lag_ms.and(partitions.iter().filter_map(|at| at.since).min()),
        lag_ms,
    }
}

/// Fills in the lag in records, and removes partitions that no longer exist.
pub(super) async fn count_records(
    viewer: &Viewer,
    notices: &Notices,
    topics: &[TopicInfo],
    mut groups: Vec<&mut Vec<PartitionLag>>,
) {
    let mut all = BTreeSet::new();
    for group in &groups {
        all.extend(group.iter().map(PartitionLag::key));
    }
    let all = Vec::from_iter(all);
    let admin = viewer.client().admin();
    let (starts, ends) = tokio::join!(
        survey::offsets(&admin, topics, &all, OffsetAt::Start, false, SOURCE_TIMEOUT),
        survey::offsets(&admin, topics, &all, OffsetAt::End, false, SOURCE_TIMEOUT),
    );
    let mut errors = all.iter().filter_map(|key| ends.get(key)?.as_ref().err());
    if let Some(error) = errors.next() {
        let partitions = format::count(1 + errors.count(), "partition");
        notices.warn(format!("The lag in {partitions} is unknown: {error}."));
    }
    for group in &mut groups {
        // Brokers omit a topic that the viewer may not describe, as if it had been deleted.
        group.retain_mut(|at| {
            at.count(&starts, &ends)
                || !viewer.permits(Operation::Describe, ResourceKind::Topic, &at.topic)
        });
    }
}

/// Fills in the lag in time.
pub(super) async fn add_ages(
    viewer: &Viewer,
    notices: &Notices,
    topics: &[TopicInfo],
    partitions: Vec<&mut PartitionLag>,
) {
    let mut seen = BTreeSet::new();
    let positions = partitions.iter().filter_map(|at| at.oldest_unread());
    let positions = positions.filter(|position| seen.insert(position.clone()));
    let positions: Vec<_> = positions.take(LOOKUPS_MAX).collect();
    if positions.is_empty() {
        return;
    }
    let found = match viewer.permits(Operation::Describe, ResourceKind::Cluster, "kafka-cluster") {
        true => look_up_timestamps(viewer, notices, topics, &positions).await,
        false => fetch_timestamps(viewer, notices, positions).await,
    };
    let now = jiff::Timestamp::now().as_millisecond();
    for at in partitions {
        match at.oldest_unread().and_then(|position| found.get(&position)) {
            // Only transaction markers follow.
            Some(None) => at.lag_ms = Some(0),
            Some(Some(timestamp @ 0..)) => {
                at.since = Some(*timestamp);
                at.lag_ms = Some((now - timestamp).max(0) / 1000 * 1000);
            }
            _ => {}
        }
    }
}

async fn look_up_timestamps(
    viewer: &Viewer,
    notices: &Notices,
    topics: &[TopicInfo],
    positions: &[Position],
) -> HashMap<Position, Option<i64>> {
    let ids: HashMap<_, _> = topics.iter().map(|topic| (&topic.name, topic.id)).collect();
    let request = positions
        .iter()
        .map(|(topic, partition, offset)| LogPosition {
            topic_id: ids.get(topic).copied().unwrap_or_default().to_vec().into(),
            partition: *partition,
            offset: *offset,
        });
    let response = viewer.record_timestamps(request.collect());
    let response = notices.load("the lag in time", response).await;
    let found = response
        .into_iter()
        .flat_map(|response| response.timestamps);
    let found = found.filter_map(|at| {
        Some((
            positions.get(at.position as usize)?.clone(),
            at.timestamp_ms,
        ))
    });
    found.collect()
}

async fn fetch_timestamps(
    viewer: &Viewer,
    notices: &Notices,
    mut positions: Vec<Position>,
) -> HashMap<Position, Option<i64>> {
    let wanted = positions.len();
    // A page that updates itself must not fill the audit log with denials.
    positions.retain(|(topic, ..)| viewer.permits(Operation::Read, ResourceKind::Topic, topic));
    if positions.len() < wanted {
        notices.denied(
            "The lag in time is unknown for topics that you do not have permission to read.",
        );
    }
    positions.truncate(FETCHES_MAX);
    let fetch = async {
        let _permit = reader_permit().await?;
        Some(viewer.client().admin().record_timestamps(&positions).await)
    };
    let Ok(Some(results)) = tokio::time::timeout(SOURCE_TIMEOUT, fetch).await else {
        notices
            .warn("The lag in time is unknown: reading the oldest unread records took too long.");
        return HashMap::new();
    };
    let mut errors = results.iter().filter_map(|result| result.as_ref().err());
    if let Some(error) = errors.find(|error| !error.is_denied()) {
        notices.warn(format!("The lag in time is partly unknown: {error}."));
    }
    let found = positions.into_iter().zip(results);
    found
        .filter_map(|(position, result)| Some((position, result.ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(lag: Option<i64>, since: Option<i64>) -> PartitionLag {
        let lag_ms = since.map(|since| 10_000 - since);
        PartitionLag {
            lag,
            since,
            lag_ms: lag_ms.or(lag.filter(|lag| *lag == 0)),
            ..PartitionLag::default()
        }
    }

    #[test]
    fn an_unknown_partition_makes_the_sum_a_minimum_and_the_age_unknown() {
        let mut all = vec![partition(Some(0), None), partition(Some(7), Some(4000))];
        let known = total(&all);
        assert_eq!(
            (known.records, known.lag_ms, known.since),
            (Some(7), Some(6000), Some(4000))
        );
        all.push(partition(None, None));
        let partial = total(&all);
        assert_eq!((partial.records, partial.unknown_partitions), (Some(7), 1));
        assert_eq!((partial.lag_ms, partial.since), (None, None));
        assert_eq!(total(&all[2..]).records, None);
    }
}
