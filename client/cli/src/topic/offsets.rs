//! `logctl topic offsets`: shows the start and end offsets of partitions, and the offset at a given
//! time.
//!
//! An offset that cannot be fetched is shown as absent, and the command fails.

use std::collections::HashMap;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::lookup;
use logctl_common::output::{Format, Printable, Table, or_dash};
use logd_client_core::error::{ConsumeError, MetadataError};
use logd_client_core::{Admin, OffsetAt, TopicInfo};
use logd_client_tools::inspect::times;
use serde::Serialize;

#[derive(Debug, Args)]
pub struct Options {
    /// Topic names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Also show the first offset at or after this time, such as -1h, 2026-12-17 or '2026-12-17 10:00'
    #[arg(long, value_name = "TIME", value_parser = times::milliseconds, allow_hyphen_values = true)]
    at: Option<i64>,
    /// Only this partition; may be repeated
    #[arg(short, long = "partition", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
}

#[derive(Debug, Serialize)]
struct OffsetRow {
    topic: String,
    partition: i32,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    /// The number of offsets in use. Compaction leaves gaps, so there may be fewer records.
    records: Option<i64>,
    /// The first offset at or after the `--at` time. Absent if there is none, or without `--at`.
    offset_at: Option<i64>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct OffsetRows {
    rows: Vec<OffsetRow>,
    #[serde(skip)]
    has_time: bool,
}

impl Printable for OffsetRows {
    fn table(&self) -> String {
        let headers = [
            "TOPIC",
            ">PARTITION",
            ">START",
            ">END",
            ">RECORDS",
            ">AT-TIME",
        ];
        let columns = headers.len() - usize::from(!self.has_time);
        let mut table = Table::new(&headers[..columns]);
        for row in &self.rows {
            let cells = [
                row.topic.clone(),
                row.partition.to_string(),
                or_dash(row.start_offset),
                or_dash(row.end_offset),
                or_dash(row.records),
                or_dash(row.offset_at),
            ];
            table.row(cells.into_iter().take(columns));
        }
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let admin = context.connect().await?.admin();
    let mut tally = ExitSummary::default();
    let mut rows = Vec::new();
    for name in &options.names {
        match append_topic_rows(&admin, name, &options, &mut rows).await {
            Ok(()) => tally.record_success(),
            Err(failure) => tally.record_failure(context.out.fail(&failure)),
        }
    }
    let rows = OffsetRows {
        rows,
        has_time: options.at.is_some(),
    };
    if context.out.format == Format::Json || !rows.rows.is_empty() {
        context.out.show(&rows)?;
    }
    if let Some(at) = options.at {
        let at = times::format_local(at);
        context.out.note(&format!(
            "AT-TIME is the first offset from {at} on; - if there is none"
        ));
    }
    Ok(tally.exit())
}

/// Appends a topic's rows, including incomplete ones.
async fn append_topic_rows(
    admin: &Admin,
    name: &str,
    options: &Options,
    rows: &mut Vec<OffsetRow>,
) -> Result<(), Failure> {
    let info = select_partitions(lookup::topic(admin, name).await?, &options.partitions)?;
    let online = online_partitions(&info);
    let at = async {
        match options.at {
            Some(at) => fetch_offsets(admin, &online, OffsetAt::Timestamp(at)).await,
            None => Ok(HashMap::new()),
        }
    };
    let (starts, ends, ats) = tokio::join!(
        fetch_offsets(admin, &online, OffsetAt::Start),
        fetch_offsets(admin, &online, OffsetAt::End),
        at,
    );
    let found = |all: &Result<HashMap<i32, i64>, ConsumeError>, index: i32| {
        all.as_ref().ok()?.get(&index).copied()
    };
    rows.extend(info.partitions.iter().map(|partition_info| {
        let start = found(&starts, partition_info.index);
        let end = found(&ends, partition_info.index);
        OffsetRow {
            topic: name.to_owned(),
            partition: partition_info.index,
            start_offset: start,
            end_offset: end,
            records: start.zip(end).map(|(start, end)| (end - start).max(0)),
            offset_at: found(&ats, partition_info.index),
        }
    }));
    starts.and(ends).and(ats)?;
    match info
        .partitions
        .iter()
        .find(|partition_info| partition_info.leader.is_none())
    {
        Some(partition_info) => Err(Failure::from(MetadataError::NoLeader {
            topic: name.to_owned(),
            partition: partition_info.index,
        })),
        None => Ok(()),
    }
}

/// Keeps only the given partitions of a topic, or all of them if none is given.
pub(super) fn select_partitions(
    mut info: TopicInfo,
    partitions: &[i32],
) -> Result<TopicInfo, Failure> {
    for partition in partitions {
        lookup::partition(&info, *partition)?;
    }
    let is_selected = |index: i32| partitions.is_empty() || partitions.contains(&index);
    info.partitions.retain(|place| is_selected(place.index));
    Ok(info)
}

/// The partitions that have a leader. Only a leader can report offsets.
pub(super) fn online_partitions(info: &TopicInfo) -> Vec<(String, i32)> {
    let led = info.partitions.iter().filter(|p| p.leader.is_some());
    led.map(|p| (info.name.clone(), p.index)).collect()
}

/// Fetches offsets by partition. Partitions without such an offset are omitted.
pub(super) async fn fetch_offsets(
    admin: &Admin,
    partitions: &[(String, i32)],
    at: OffsetAt,
) -> Result<HashMap<i32, i64>, ConsumeError> {
    let found = admin.list_offsets(partitions, at).await?.into_iter();
    Ok(found
        .filter_map(|found| Some((found.partition, found.offset?)))
        .collect())
}
