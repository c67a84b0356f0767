//! `logctl topic trim`.
//!
//! Nothing is deleted until the user has seen how many records it affects and confirmed, or has
//! passed `--yes`. No more is deleted than was shown.

use std::collections::BTreeMap;
use std::str::FromStr;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::{Printable, Table, count, or_dash};
use logctl_common::{confirm, lookup};
use logd_client_core::error::MetadataError;
use logd_client_core::{Admin, ErrorCode, OffsetAt, TopicInfo};
use logd_client_tools::inspect::times;
use serde::Serialize;

use super::create::ErrorDetails;
use super::offsets::{fetch_offsets, online_partitions, select_partitions};
use crate::interrupt::Interruptible;

/// The hint for a topic whose cleanup policy is only `compact`.
const ONLY_COMPACTED: &str = "a compact-only topic keeps the latest record of each key; set \
     cleanup.policy=compact,delete to allow deletion";

#[derive(Debug, Args)]
pub struct Options {
    /// Topic name
    #[arg(value_name = "NAME")]
    name: String,
    /// Delete records before this point: an offset, end, or a time such as -7d, 2026-12-17 or '2026-12-17 10:00'
    #[arg(long, value_name = "OFFSET|TIME|end", allow_hyphen_values = true)]
    before: TrimPoint,
    /// Only this partition; may be repeated
    #[arg(short, long = "partition", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Only show what would be deleted
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

/// The position of the first record to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TrimPoint {
    End,
    Offset(i64),
    /// In milliseconds since 1970.
    Time(i64),
}

impl FromStr for TrimPoint {
    type Err = String;

    fn from_str(text: &str) -> Result<TrimPoint, String> {
        if matches!(text, "end" | "latest") {
            return Ok(TrimPoint::End);
        }
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            let offset = text.parse().map(TrimPoint::Offset);
            return offset.map_err(|_| format!("{text} is too large for an offset"));
        }
        let at = times::milliseconds(text).map(TrimPoint::Time);
        at.map_err(|why| format!("expected an offset, end, or a time: {why}"))
    }
}

impl TrimPoint {
    /// Resolves the first offset to keep in a partition that holds `start..end`. `at_time` is the
    /// first offset that is not older than the requested time.
    fn resolve(self, start: i64, end: i64, at_time: Option<i64>) -> Result<i64, String> {
        match self {
            TrimPoint::Offset(offset) if offset > end => {
                times::check_offset(offset, end)?;
                Err(format!("offset {offset} is beyond the end offset, {end}"))
            }
            TrimPoint::Offset(offset) => Ok(offset.max(start)),
            TrimPoint::End => Ok(end),
            // Records that arrived after the end offset was fetched were not shown to the user, and
            // must stay.
            TrimPoint::Time(_) => Ok(at_time.unwrap_or(end).min(end).max(start)),
        }
    }
}

/// One partition's state after the deletion, actual or planned.
#[derive(Debug, Serialize)]
struct TrimResult {
    topic: String,
    partition: i32,
    /// The number of offsets deleted, or to be deleted. Compaction leaves gaps, so there may be
    /// fewer records.
    records: Option<i64>,
    start_offset: Option<i64>,
    end_offset: i64,
    /// `trimmed`, `unchanged`, `valid` (after a dry run), `kept` (if the user declined) or
    /// `failed`.
    status: &'static str,
    error: Option<ErrorDetails>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct TrimResults(Vec<TrimResult>);

impl Printable for TrimResults {
    fn table(&self) -> String {
        let headers = [
            "TOPIC",
            ">PARTITION",
            ">RECORDS",
            ">START",
            ">END",
            "STATUS",
        ];
        let mut table = Table::new(&headers);
        for trimmed in &self.0 {
            let status = match trimmed.status {
                "valid" => "would be deleted",
                "trimmed" => "deleted",
                status => status,
            };
            table.row([
                trimmed.topic.clone(),
                trimmed.partition.to_string(),
                or_dash(trimmed.records),
                or_dash(trimmed.start_offset),
                trimmed.end_offset.to_string(),
                status.to_owned(),
            ]);
        }
        table.render()
    }
}

/// The planned deletion in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PartitionTrim {
    partition: i32,
    start: i64,
    /// The first offset that stays.
    before: i64,
    end: i64,
}

impl PartitionTrim {
    fn to_result(self, topic: &str, status: &'static str) -> TrimResult {
        // If the user declined, the start offset is unchanged.
        let start = if status == "kept" {
            self.start
        } else {
            self.before
        };
        TrimResult {
            topic: topic.to_owned(),
            partition: self.partition,
            records: Some(start - self.start),
            start_offset: Some(start),
            end_offset: self.end,
            status: if self.before == self.start {
                "unchanged"
            } else {
                status
            },
            error: None,
        }
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let can_prompt =
        confirm::require_terminal_or_yes(options.yes || options.dry_run, "deleting records");
    can_prompt.map_err(|failure| {
        failure.hint("pass --yes to confirm, or --dry-run to see what would be deleted")
    })?;
    let admin = context.connect().await?.admin();
    let topic = &options.name;
    let info = lookup::topic(&admin, topic).await?;
    check_trimmable(&admin, &info).await?;
    let cuts = plan_trims(
        &admin,
        &select_partitions(info, &options.partitions)?,
        options.before,
    )
    .await?;
    let all = |status| {
        TrimResults(
            cuts.iter()
                .map(|cut| cut.to_result(topic, status))
                .collect(),
        )
    };
    if let TrimPoint::Time(at) = options.before {
        let at = times::format_local(at);
        context
            .out
            .note(&format!("selecting records older than {at}"));
    }
    let records: i64 = cuts.iter().map(|cut| cut.before - cut.start).sum();
    if options.dry_run || records == 0 {
        context.out.show(&all("valid"))?;
        if records == 0 {
            context.out.note("there is nothing to delete");
        }
        return Ok(Exit::Done);
    }
    if !options.yes && !confirm::prompt(&all("valid").table(), confirm::DELETE)? {
        context.out.show(&all("kept"))?;
        context.out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    let what = format!("records of topic {topic:?}");
    let offsets_command = format!("logctl topic offsets {topic}");
    let trimmed = trim(context, &admin, topic, &cuts);
    Interruptible::new()
        .run(&what, &offsets_command, trimmed)
        .await
}

/// Rejects internal and compact-only topics. Brokers refuse both without an explanation, and the
/// user should know before confirming.
async fn check_trimmable(admin: &Admin, info: &TopicInfo) -> Result<(), Failure> {
    if info.internal {
        let message = format!(
            "topic {:?} is internal: brokers need its records",
            info.name
        );
        return Err(Failure::new(Exit::Failed, message));
    }
    // If the settings cannot be read, the deletion may still be allowed.
    let settings = admin
        .describe_topic_configs(&info.name)
        .await
        .unwrap_or_default();
    let policy = settings.iter().find(|s| s.name == "cleanup.policy");
    match policy.and_then(|policy| policy.value.as_deref()) {
        Some("compact") => {
            let message = format!("topic {:?} does not delete records", info.name);
            Err(Failure::new(Exit::Failed, message).hint(ONLY_COMPACTED))
        }
        _ => Ok(()),
    }
}

async fn plan_trims(
    admin: &Admin,
    info: &TopicInfo,
    before: TrimPoint,
) -> Result<Vec<PartitionTrim>, Failure> {
    if let (TrimPoint::Offset(_), 2..) = (before, info.partitions.len()) {
        let has = count(info.partitions.len() as u64, "partition");
        let message = format!(
            "an offset means one partition, and {:?} has {has}",
            info.name
        );
        return Err(Failure::usage(message).hint("select the partition with -p N"));
    }
    let led = online_partitions(info);
    // The end offsets are fetched first, so that records that arrive later are kept.
    let ends = fetch_offsets(admin, &led, OffsetAt::End).await?;
    let starts = fetch_offsets(admin, &led, OffsetAt::Start).await?;
    let at_time = match before {
        TrimPoint::Time(at) => fetch_offsets(admin, &led, OffsetAt::Timestamp(at)).await?,
        _ => BTreeMap::new().into_iter().collect(),
    };
    let cut = |partition: i32| {
        let (start, end) = match (starts.get(&partition), ends.get(&partition)) {
            (Some(start), Some(end)) => (*start, *end),
            _ => {
                let topic = info.name.clone();
                return Err(Failure::from(MetadataError::NoLeader { topic, partition }));
            }
        };
        let before = before.resolve(start, end.max(start), at_time.get(&partition).copied());
        let name = &info.name;
        Ok(PartitionTrim {
            partition,
            start,
            before: before
                .map_err(|why| Failure::not_found(format!("{name}/{partition}: {why}")))?,
            end: end.max(start),
        })
    };
    info.partitions
        .iter()
        .map(|partition_info| cut(partition_info.index))
        .collect()
}

async fn trim(
    context: &Context,
    admin: &Admin,
    topic: &str,
    cuts: &[PartitionTrim],
) -> Result<Exit, Failure> {
    let non_empty = cuts.iter().filter(|cut| cut.before > cut.start);
    let before = non_empty.map(|cut| (cut.partition, cut.before)).collect();
    let deleted = admin.delete_records(topic, &before).await?;
    let mut deleted: BTreeMap<_, _> = deleted
        .into_iter()
        .map(|d| (d.partition, d.start))
        .collect();
    let mut tally = ExitSummary::default();
    let mut all = Vec::new();
    for cut in cuts {
        let shown = cut.to_result(topic, "trimmed");
        let failure = match deleted.remove(&cut.partition) {
            Some(Err(error)) if error.kafka_code() == Some(ErrorCode::PolicyViolation) => {
                Failure::from(error).hint(ONLY_COMPACTED)
            }
            Some(Err(error)) => error.into(),
            // Others may have deleted more meanwhile.
            Some(Ok(start)) => {
                tally.record_success();
                all.push(TrimResult {
                    start_offset: Some(start),
                    ..shown
                });
                continue;
            }
            None => {
                all.push(shown);
                continue;
            }
        };
        tally.record_failure(context.out.fail(&failure));
        all.push(TrimResult {
            records: None,
            start_offset: None,
            status: "failed",
            error: ErrorDetails::from_failure(&failure),
            ..shown
        });
    }
    context.out.show(&TrimResults(all))?;
    Ok(tally.exit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_an_offset_a_time_or_the_end() {
        let seen = |text: &str| text.parse::<TrimPoint>();
        assert_eq!(seen("end"), Ok(TrimPoint::End));
        assert_eq!(seen("42"), Ok(TrimPoint::Offset(42)));
        assert_eq!(seen("@1700000000"), Ok(TrimPoint::Time(1_700_000_000_000)));
        assert!(matches!(seen("-7d"), Ok(TrimPoint::Time(_))));
        for wrong in ["", "-5", "start", "soon", "99999999999999999999"] {
            assert!(seen(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_declined_trim_keeps_the_start_offset() {
        let cut = PartitionTrim {
            partition: 0,
            start: 10,
            before: 15,
            end: 20,
        };
        let seen = |status| {
            let shown = cut.to_result("t", status);
            (shown.records, shown.start_offset, shown.status)
        };
        assert_eq!(seen("valid"), (Some(5), Some(15), "valid"));
        assert_eq!(seen("kept"), (Some(0), Some(10), "kept"));
    }

    #[test]
    fn no_more_is_deleted_than_was_shown() {
        let seen = |before: TrimPoint, at_time| before.resolve(10, 20, at_time);
        assert_eq!(seen(TrimPoint::End, None), Ok(20));
        assert_eq!(seen(TrimPoint::Offset(15), None), Ok(15));
        assert_eq!(seen(TrimPoint::Offset(3), None), Ok(10));
        assert!(
            seen(TrimPoint::Offset(21), None)
                .unwrap_err()
                .contains("20")
        );
        assert_eq!(seen(TrimPoint::Time(0), Some(12)), Ok(12));
        assert_eq!(seen(TrimPoint::Time(0), None), Ok(20));
        assert_eq!(seen(TrimPoint::Time(0), Some(25)), Ok(20));
    }
}
