//! `logctl group describe`.
//!
//! Lag is never negative. It is absent where a group has never committed, because zero would mean
//! that the group has read everything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::{Format, Printable, Table, count, joined, or_dash};
use logd_client_core::{Admin, GroupDescription, GroupMember};
use logd_client_tools::inspect::times;
use serde::Serialize;

use super::non_empty;
use super::query::{self, GROUPS_AT_ONCE, GroupState, Offsets, Partition};
use super::time_lag::{self, Position, TimeLag, TimeLags};
use crate::watch::print_changes;

#[derive(Debug, Args)]
pub struct Options {
    /// Consumer group ids
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Print the groups on every change, until interrupted
    #[arg(long)]
    watch: bool,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct GroupReport {
    pub group: String,
    pub state: String,
    pub protocol_type: Option<String>,
    /// The assignor.
    pub protocol: Option<String>,
    pub group_type: String,
    pub group_epoch: Option<i32>,
    pub assignment_epoch: Option<i32>,
    pub coordinator: String,
    /// Over all partitions with a commit. `None` instead of zero if some topics are hidden.
    pub lag: Option<i64>,
    /// The topics that the group may read and this user may not describe, as a phrase.
    #[serde(skip)]
    pub hidden: Option<String>,
    /// The maximum over the partitions with a committed offset.
    pub lag_seconds: TimeLag,
    /// Why the timestamp of a record could not be read.
    #[serde(skip)]
    pub timestamp_error: Option<String>,
    pub members: Vec<MemberReport>,
    pub partitions: Vec<PartitionReport>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct MemberReport {
    member: String,
    client_id: String,
    host: String,
    assigned: Vec<AssignedPartition>,
    instance_id: Option<String>,
    member_epoch: Option<i32>,
    /// Null in a classic group.
    target_assignment: Option<Vec<AssignedPartition>>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct AssignedPartition {
    topic: String,
    partition: i32,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct PartitionReport {
    pub topic: String,
    pub partition: i32,
    pub committed_offset: Option<i64>,
    pub end_offset: Option<i64>,
    pub lag: Option<i64>,
    pub lag_seconds: TimeLag,
    pub member: Option<String>,
    /// The part of `lag` that is below the log start offset.
    pub deleted_unread: Option<i64>,
}

impl PartitionReport {
    /// The committed position, if records follow it.
    fn first_unread(&self) -> Option<Position> {
        let offset = self.committed_offset.filter(|_| self.lag > Some(0))?;
        Some((self.topic.clone(), self.partition, offset))
    }
}

/// A group's report, with what `group lag` also needs.
pub(super) struct DescribedGroup {
    pub report: GroupReport,
    /// The log start offsets of its partitions.
    pub starts: Offsets,
    offline: BTreeSet<Partition>,
}

impl DescribedGroup {
    fn new(state: GroupState) -> DescribedGroup {
        let mut report = build_report(
            state.description,
            &state.committed,
            &state.partitions,
            &state.starts,
            &state.ends,
        );
        report.hidden = state.hidden;
        if report.hidden.is_some() {
            report.lag.take_if(|lag| *lag == 0);
        }
        DescribedGroup {
            report,
            starts: state.starts,
            offline: state.offline,
        }
    }
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
struct GroupReports(Vec<GroupReport>);

impl Printable for GroupReports {
    fn table(&self) -> String {
        let sections = self.0.iter().map(GroupReport::sections);
        sections.collect::<Vec<_>>().join("\n")
    }
}

impl GroupReport {
    /// The total lag, unless it is unknown for every partition.
    fn known_lag(&self) -> Option<i64> {
        let is_known =
            self.partitions.is_empty() || self.partitions.iter().any(|at| at.lag.is_some());
        self.lag.filter(|_| is_known)
    }

    /// A warning if the total omits partitions that may hold unread records.
    fn lag_warning(&self) -> Option<String> {
        if let Some(topics) = &self.hidden {
            return Some(format!(
                "the lag of group {:?} is unknown without the Describe permission on {topics}",
                self.group
            ));
        }
        let omitted = self
            .partitions
            .iter()
            .filter(|at| at.lag.is_none() && at.end_offset != Some(0))
            .count();
        (omitted > 0).then(|| format!(
            "the lag of group {:?} omits {} without a committed offset or a leader; see `logctl group lag`",
            self.group, count(omitted as u64, "partition")
        ))
    }

    pub fn deleted_unread(&self) -> u64 {
        let known = self.partitions.iter().filter_map(|at| at.deleted_unread);
        known.map(i64::unsigned_abs).sum()
    }

    /// Renders the tables of the group, its members and its partitions. Empty tables are omitted.
    fn sections(&self) -> String {
        let group = table_of(&[self.columns()]).wide_only(&["ASSIGNMENT-EPOCH"]);
        let members: Vec<_> = self.members.iter().map(MemberReport::columns).collect();
        let members = table_of(&members);
        let has_deleted = self.deleted_unread() > 0;
        let mut headers = vec![
            "TOPIC",
            ">PARTITION",
            ">COMMITTED",
            ">END",
            ">LAG",
            "MEMBER",
            ">LAG-SECONDS",
        ];
        headers.extend(has_deleted.then_some(">DELETED"));
        let mut partitions = Table::new(&headers).wide_only(&["MEMBER"]);
        for partition in &self.partitions {
            let cells = [
                partition.topic.clone(),
                partition.partition.to_string(),
                or_dash(partition.committed_offset),
                or_dash(partition.end_offset),
                or_dash(partition.lag),
                or_dash(partition.member.as_ref()),
                partition.lag_seconds.to_string(),
            ];
            let deleted = has_deleted.then(|| or_dash(partition.deleted_unread));
            partitions.row(cells.into_iter().chain(deleted));
        }
        let tables = [group, members, partitions].into_iter();
        let filled = tables.filter(|table| !table.is_empty());
        filled.map(Table::render).collect::<Vec<_>>().join("\n")
    }

    fn columns(&self) -> Vec<Column> {
        let text = |epoch: Option<i32>| epoch.map(|epoch| epoch.to_string());
        vec![
            ("GROUP", Some(self.group.clone())),
            ("STATE", Some(self.state.clone())),
            ("PROTOCOL", Some(or_dash(self.protocol.as_ref()))),
            ("COORDINATOR", Some(self.coordinator.clone())),
            (">MEMBERS", Some(self.members.len().to_string())),
            (">LAG", Some(or_dash(self.known_lag()))),
            (">LAG-SECONDS", Some(self.lag_seconds.to_string())),
            ("GROUP-TYPE", Some(self.group_type.clone())),
            (">EPOCH", text(self.group_epoch)),
            (">ASSIGNMENT-EPOCH", text(self.assignment_epoch)),
        ]
    }

    /// Fills in the lag in seconds. `offline` are the partitions without a leader.
    fn add_time_lags(&mut self, lags: &TimeLags, offline: &BTreeSet<Partition>) {
        for at in &mut self.partitions {
            if let Some(position) = at.first_unread() {
                at.lag_seconds = lags.at(&position, &mut self.timestamp_error);
            }
        }
        if self.known_lag().is_some() && self.hidden.is_none() {
            let counts = |at: &&PartitionReport| {
                at.lag.is_some() || offline.contains(&(at.topic.clone(), at.partition))
            };
            let counted = self.partitions.iter().filter(counts);
            self.lag_seconds = TimeLag::largest(counted.map(|at| at.lag_seconds));
        }
    }
}

/// A header, and a cell if the column applies to the row.
type Column = (&'static str, Option<String>);

/// Omits the columns that apply to no row.
fn table_of(rows: &[Vec<Column>]) -> Table {
    let is_used = |index: &usize| rows.iter().any(|row| row[*index].1.is_some());
    let width = rows.first().map_or(0, Vec::len);
    let used: Vec<usize> = (0..width).filter(is_used).collect();
    let headers: Vec<&str> = used.iter().map(|index| rows[0][*index].0).collect();
    let mut table = Table::new(&headers);
    for row in rows {
        table.row(used.iter().map(|index| or_dash(row[*index].1.as_ref())));
    }
    table
}

impl MemberReport {
    fn new(member: &GroupMember) -> MemberReport {
        let assigned = |partitions: &Vec<(String, i32)>| {
            let partitions = partitions.iter().cloned();
            partitions
                .map(|(topic, partition)| AssignedPartition { topic, partition })
                .collect()
        };
        MemberReport {
            member: member.id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            assigned: assigned(&member.assigned),
            instance_id: member.instance_id.clone(),
            member_epoch: member.epoch,
            target_assignment: member.target.as_ref().map(assigned),
        }
    }

    fn columns(&self) -> Vec<Column> {
        let target = self.target_assignment.as_ref();
        let target = target.filter(|target| **target != self.assigned);
        let target =
            target.map(|target| non_empty(partition_list(target)).unwrap_or("none".into()));
        vec![
            ("MEMBER", Some(self.member.clone())),
            ("CLIENT", Some(self.client_id.clone())),
            ("HOST", Some(self.host.clone())),
            ("PARTITIONS", Some(partition_list(&self.assigned))),
            (">EPOCH", self.member_epoch.map(|epoch| epoch.to_string())),
            ("INSTANCE", self.instance_id.clone()),
            ("TARGET", target),
        ]
    }
}

/// Formats partitions as `orders:0,1 payments:4`.
fn partition_list(partitions: &[AssignedPartition]) -> String {
    let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for assigned in partitions {
        let of_topic = by_topic.entry(&assigned.topic).or_default();
        of_topic.push(assigned.partition);
    }
    let texts = by_topic.into_iter().map(|(topic, mut partitions)| {
        partitions.sort_unstable();
        format!("{topic}:{}", joined(&partitions))
    });
    texts.collect::<Vec<_>>().join(" ")
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let admin = context.connect().await?.admin();
    if options.watch {
        return watch(context, &admin, &options.groups).await;
    }
    let mut tally = ExitSummary::default();
    let mut all = Vec::new();
    for result in describe_all(&admin, &options.groups, context.timeout()).await {
        match result {
            Ok(described) => {
                let id = &described.group;
                if let Some(warning) = described.lag_warning() {
                    context.out.warn(&warning);
                }
                warn_of_deleted(context, id, described.deleted_unread());
                if let Some(reason) = &described.timestamp_error {
                    context.out.warn(&time_lag::warning(id, reason));
                }
                tally.record_success();
                all.push(described);
            }
            Err(failure) => tally.record_failure(context.out.fail(&failure)),
        }
    }
    if context.out.format == Format::Json || !all.is_empty() {
        context.out.show(&GroupReports(all))?;
    }
    Ok(tally.exit())
}

pub(super) fn warn_of_deleted(context: &Context, group: &str, records: u64) {
    if records > 0 {
        let records = count(records, "record");
        context.out.warn(&format!(
            "the lag of group {group:?} includes {records} deleted before the group committed them"
        ));
    }
}

async fn watch(context: &Context, admin: &Admin, groups: &[String]) -> Result<Exit, Failure> {
    let mut gap = "";
    let show = |all: &GroupReports| {
        let now = times::format_local(Timestamp::now().as_second() * 1000);
        let gap = std::mem::replace(&mut gap, "\n");
        context.out.note(&format!("{gap}{now}"));
        context.out.show(all)
    };
    let describe = async || -> Result<GroupReports, Failure> {
        let results = describe_all(admin, groups, context.timeout()).await;
        let reports: Result<Vec<GroupReport>, Failure> = results.into_iter().collect();
        reports.map(GroupReports)
    };
    print_changes(context.out, describe, show).await
}

async fn describe_all(
    admin: &Admin,
    ids: &[String],
    timeout: Duration,
) -> Vec<Result<GroupReport, Failure>> {
    let mut all = Vec::with_capacity(ids.len());
    for ids in ids.chunks(GROUPS_AT_ONCE) {
        for result in describe_together(admin, ids, timeout).await {
            all.push(result.map(|group| group.report));
        }
    }
    all
}

/// Returns a result for each of up to [`GROUPS_AT_ONCE`] ids, in order.
pub(super) async fn describe_together(
    admin: &Admin,
    ids: &[String],
    timeout: Duration,
) -> Vec<Result<DescribedGroup, Failure>> {
    let mut groups = Vec::with_capacity(ids.len());
    for state in query::read(admin, ids, timeout).await {
        groups.push(state.map(DescribedGroup::new));
    }
    let mut positions = BTreeSet::new();
    for group in groups.iter().flatten() {
        let partitions = group.report.partitions.iter();
        positions.extend(partitions.filter_map(PartitionReport::first_unread));
    }
    let lags = TimeLags::look_up(admin, positions).await;
    for group in groups.iter_mut().flatten() {
        group.report.add_time_lags(&lags, &group.offline);
    }
    groups
}

/// Combines the responses into a report. Pure.
fn build_report(
    group: GroupDescription,
    committed: &BTreeMap<(String, i32), i64>,
    group_partitions: &BTreeSet<(String, i32)>,
    starts: &BTreeMap<(String, i32), i64>,
    ends: &BTreeMap<(String, i32), i64>,
) -> GroupReport {
    let owner = |key: &(String, i32)| {
        let mut members = group.members.iter();
        let owner = members.find(|member| member.assigned.contains(key));
        owner.map(|member| member.id.clone())
    };
    let partitions = group_partitions.iter().map(|key| {
        let (committed, end) = (committed.get(key).copied(), ends.get(key).copied());
        // The end offset was fetched after the commit, but possibly from a broker that lags behind.
        let lag = committed
            .zip(end)
            .map(|(committed, end)| (end - committed).max(0));
        PartitionReport {
            topic: key.0.clone(),
            partition: key.1,
            committed_offset: committed,
            end_offset: end,
            lag,
            lag_seconds: match lag {
                Some(0) => TimeLag::CaughtUp,
                _ => TimeLag::Unknown,
            },
            member: owner(key),
            deleted_unread: committed
                .zip(starts.get(key))
                .map(|(committed, start)| (start - committed).max(0)),
        }
    });
    let partitions: Vec<PartitionReport> = partitions.collect();
    let members = group.members.iter().map(MemberReport::new);
    GroupReport {
        lag: Some(partitions.iter().filter_map(|at| at.lag).sum()),
        hidden: None,
        members: members.collect(),
        partitions,
        group: group.id,
        state: group.state,
        protocol_type: non_empty(group.protocol_type),
        protocol: non_empty(group.assignor),
        group_type: group.group_type.to_string(),
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        lag_seconds: TimeLag::Unknown,
        timestamp_error: None,
        coordinator: group.coordinator,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logctl_common::output::json;

    fn at(topic: &str, partition: i32) -> (String, i32) {
        (topic.to_owned(), partition)
    }

    /// Two partitions assigned, one of them never committed; one committed of a topic since deleted.
    fn readers() -> GroupReport {
        let mut member = GroupMember::default();
        member.id = "logctl-1".into();
        member.client_id = "logctl".into();
        member.host = "/127.0.0.1".into();
        member.assigned = vec![at("orders", 1), at("orders", 0)];
        let mut group = GroupDescription::default();
        group.id = "readers".into();
        group.state = "Stable".into();
        group.protocol_type = "consumer".into();
        group.assignor = "range".into();
        group.coordinator = "127.0.0.1:9092".into();
        group.members = vec![member];
        let committed = BTreeMap::from([(at("orders", 0), 40), (at("gone", 0), 7)]);
        let group_partitions = BTreeSet::from([at("orders", 0), at("orders", 1), at("gone", 0)]);
        let ends = BTreeMap::from([(at("orders", 0), 42), (at("orders", 1), 5)]);
        build_report(
            group,
            &committed,
            &group_partitions,
            &BTreeMap::new(),
            &ends,
        )
    }

    #[test]
    fn what_was_never_committed_or_is_gone_has_no_lag() {
        let expected = "\
GROUP    STATE   PROTOCOL  COORDINATOR     MEMBERS  LAG  LAG-SECONDS  GROUP-TYPE
readers  Stable  range     127.0.0.1:9092        1    2            -  classic

MEMBER    CLIENT  HOST        PARTITIONS
logctl-1  logctl  /127.0.0.1  orders:0,1

TOPIC   PARTITION  COMMITTED  END  LAG  LAG-SECONDS
gone            0          7    -    -            -
orders          0         40   42    2            -
orders          1          -    5    -            -
";
        assert_eq!(GroupReports(vec![readers()]).table(), expected);
    }

    #[test]
    fn a_group_without_commits_is_not_shown_as_caught_up() {
        let mut group = readers();
        group.partitions.retain(|at| at.committed_offset.is_none());
        assert!(group.sections().contains("1    -            -  classic"));
        assert!(group.lag_warning().unwrap().contains("omits 1 partition "));
    }

    #[test]
    fn in_json_what_is_absent_is_null() {
        let text = json(&GroupReports(vec![readers()])).unwrap();
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value[0]["lag"], 2);
        assert_eq!(
            value[0]["partitions"][2]["committed_offset"],
            serde_json::Value::Null
        );
        assert_eq!(value[0]["partitions"][1]["member"], "logctl-1");
        assert_eq!(value[0]["members"][0]["assigned"][0]["partition"], 1);
    }

    #[test]
    fn a_commit_beyond_the_end_is_no_negative_lag() {
        let mut group = readers();
        assert!(group.partitions.iter().all(|at| at.lag.unwrap_or(0) >= 0));
        group.partitions.clear();
        group.members.clear();
        assert_eq!(group.sections().lines().count(), 2, "only the group itself");
    }
}
