//! The write rate of topics and the lag of groups. A sum with an unknown part is unknown.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::{Duration, Instant};

use logctl_common::output::{LAYOUT, Layout, Table, or_dash};
use logd_client_core::{Admin, OffsetAt};
use logd_client_tools::inspect::survey::{self, GroupOverview};
use serde::Serialize;

/// Rows per table. With three brokers, the display fits 24 lines.
const ROWS_MAX: usize = 6;

/// By topic and partition; `None` if the leader did not respond.
type EndOffsets = HashMap<(String, i32), Option<i64>>;

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Activity {
    pub topics: Vec<TopicActivity>,
    groups: Vec<GroupActivity>,
    /// Why topics or groups are missing.
    pub incomplete: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct TopicActivity {
    topic: String,
    partitions: usize,
    records_per_second: Option<u64>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct GroupActivity {
    group: String,
    state: String,
    members: Option<usize>,
    lag: Option<i64>,
}

impl GroupActivity {
    fn new(group: GroupOverview, ends: &EndOffsets) -> GroupActivity {
        // The broker omits the offsets of a topic that this user may not describe, but the members' assignments name it.
        let members = group.details.iter().flat_map(|details| &details.members);
        let has_hidden_topic = members
            .flat_map(|member| &member.assigned)
            .any(|assigned| !ends.contains_key(assigned));
        let committed = group
            .offsets
            .ok()
            .filter(|offsets| !offsets.is_empty() && !has_hidden_topic);
        let lag = committed.and_then(|offsets| {
            // A deleted topic has no entry, and no lag.
            let lags = offsets.into_iter().filter_map(|at| {
                let end = ends.get(&(at.topic, at.partition))?;
                Some(end.map(|end| (end - at.offset).max(0)))
            });
            lags.sum::<Option<i64>>()
        });
        GroupActivity {
            group: group.listing.id,
            state: group.listing.state,
            members: group.details.ok().map(|details| details.members.len()),
            lag,
        }
    }
}

/// Keeps the previous sample, from which rates are computed.
#[derive(Default)]
pub(super) struct Sampler(Option<(Instant, EndOffsets)>);

impl Sampler {
    pub async fn sample(&mut self, admin: &Admin, timeout: Duration) -> Activity {
        let failed = |why| Activity {
            incomplete: Some(why),
            ..Activity::default()
        };
        let topics = match tokio::time::timeout(timeout, admin.list_topics()).await {
            Ok(Ok(topics)) => topics,
            Ok(Err(error)) => return failed(error.to_string()),
            Err(_) => return failed(format!("no metadata within {timeout:?}")),
        };
        let partitions = topics
            .iter()
            .flat_map(|t| t.partitions.iter().map(|p| (t.name.clone(), p.index)));
        let partitions: Vec<_> = partitions.collect();
        let now = Instant::now();
        let ends = survey::offsets(admin, &topics, &partitions, OffsetAt::End, false, timeout);
        let (ends, groups) = tokio::join!(ends, survey::groups(admin, timeout));
        let ends: EndOffsets = ends
            .into_iter()
            .map(|(key, end)| (key, end.ok().flatten()))
            .collect();
        let topics = topics
            .into_iter()
            .filter(|t| !t.internal)
            .map(|t| TopicActivity {
                records_per_second: self.rate(&t.name, t.partitions.len(), now, &ends),
                partitions: t.partitions.len(),
                topic: t.name,
            });
        let mut topics: Vec<_> = topics.collect();
        topics.sort_by_cached_key(|t| (Reverse(t.records_per_second), t.topic.clone()));
        let incomplete = groups.failures.first().map(|(_, error)| error.to_string());
        let mut groups: Vec<_> = groups
            .items
            .into_iter()
            .map(|g| GroupActivity::new(g, &ends))
            .collect();
        groups.sort_by_cached_key(|g| (Reverse(g.lag), g.group.clone()));
        self.0 = Some((now, ends));
        Activity {
            topics,
            groups,
            incomplete,
        }
    }

    fn rate(&self, topic: &str, partitions: usize, now: Instant, ends: &EndOffsets) -> Option<u64> {
        let (then, earlier) = self.0.as_ref()?;
        let mut records = 0;
        for partition in (0..).take(partitions) {
            let key = (topic.to_owned(), partition);
            records += ((*ends.get(&key)?)? - (*earlier.get(&key)?)?).max(0);
        }
        Some((records as f64 / (now - *then).as_secs_f64()).round() as u64)
    }
}

impl Activity {
    pub fn tables(&self) -> String {
        let topics = self.topics.iter().map(|t| {
            [
                t.topic.clone(),
                t.partitions.to_string(),
                or_dash(t.records_per_second),
            ]
        });
        let groups = self.groups.iter().map(|g| {
            [
                g.group.clone(),
                g.state.clone(),
                or_dash(g.members),
                or_dash(g.lag),
            ]
        });
        section(["TOPIC", ">PARTITIONS", ">RECORDS/S"], topics)
            + &section(["GROUP", "STATE", ">MEMBERS", ">LAG"], groups)
    }
}

fn section<const N: usize>(
    headers: [&'static str; N],
    mut rows: impl Iterator<Item = [String; N]>,
) -> String {
    let limit = match LAYOUT.get() {
        Some(Layout::Wide) => usize::MAX,
        _ => ROWS_MAX,
    };
    let mut table = Table::new(&headers);
    rows.by_ref().take(limit).for_each(|row| table.row(row));
    match rows.count() {
        _ if table.is_empty() => String::new(),
        0 => format!("\n{}", table.render()),
        more => format!("\n{}and {more} more (-o wide)\n", table.render()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_two_samples_of_every_partition() {
        let ends = |a, b| EndOffsets::from([(("t".into(), 0), a), (("t".into(), 1), b)]);
        let then = Instant::now();
        let now = then + Duration::from_secs(2);
        let sampler = Sampler(Some((then, ends(Some(10), Some(0)))));
        assert_eq!(sampler.rate("t", 2, now, &ends(Some(16), Some(8))), Some(7));
        assert_eq!(sampler.rate("t", 2, now, &ends(Some(16), None)), None);
    }
}
