//! `logctl tail`: prints the latest records of a topic, and then follows it.
//!
//! The latest records are selected across all partitions by timestamp. The records of one partition
//! stay in order.

use std::collections::BTreeMap;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::count;
use logctl_common::signals::{Signals, reader_gone};
use logd_client_core::{Client, ConsumedRecord};

use super::describe_topics;
use super::ends::StopCondition;
use super::format::Template;
use super::last::{ReadOptions, starts_of_last};
use super::leaderless;
use super::open_transactions::{TransactionWait, stable_offsets};
use super::printer::RecordPrinter;
use super::reader::RecordReader;
use super::source::{self, RecordSource, TopicPartition};
use crate::schemas::SchemaOptions;

/// The number of records requested at a time.
const BATCH_RECORDS: usize = 10_000;

#[derive(Debug, Args)]
pub struct Options {
    /// Topics to consume
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of latest records to print first
    #[arg(
        short = 'n',
        long = "count",
        value_name = "COUNT",
        default_value_t = 10
    )]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=100_000))]
    count: u32,
    /// Record format; see `logctl consume --help`
    #[arg(
        short,
        long,
        value_name = "FORMAT",
        default_value = "%v\\n",
        hide_default_value = true
    )]
    #[arg(allow_hyphen_values = true, value_parser = format)]
    format: Template,
    /// Only this partition; may be repeated
    #[arg(short, long = "partition", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Exit after the latest records instead of following the topic
    #[arg(short = 'e', long)]
    until_end: bool,
    /// Also print the records of aborted and open transactions (isolation.level=read_uncommitted)
    #[arg(long)]
    uncommitted: bool,
    /// Do not escape control characters when printing to a terminal
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    schemas: SchemaOptions,
}

/// Parses `--format`. Users of `tail -f` tend to write `logctl tail -f TOPIC`, so that gets its own
/// message.
fn format(text: &str) -> Result<Template, String> {
    let template = text.parse::<Template>();
    template.map_err(|why| match text.contains('%') {
        true => why,
        false => format!("`logctl tail {text}` follows by itself; -f is for a format: {why}"),
    })
}

pub(crate) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let printer =
        RecordPrinter::new(context, options.format, options.raw, &options.schemas).await?;
    let client = context.connect().await?;
    let topics = describe_topics(&client, &options.topics).await?;
    let mut partitions = source::select_partitions(&topics, &options.partitions)?;
    let leaderless = match options.until_end {
        true => leaderless::take_leaderless(&client, &mut partitions).await?,
        false => Vec::new(),
    };
    let mut reader = RecordReader::new(&client, printer, context.out);
    if options.partitions.is_empty() {
        reader.watch_for_partitions(&partitions);
    }
    let read_options = ReadOptions {
        committed: !options.uncommitted,
        timeout: context.timeout(),
    };
    let mut signals = Signals::listen();
    let end = tokio::select! {
        end = follow(&mut reader, &partitions, options.count, read_options, options.until_end) => end,
        exit = signals.next() => Ok(exit),
        () = reader_gone() => Err(Failure::ClosedPipe),
    };
    if !matches!(end, Err(Failure::ClosedPipe)) {
        context
            .out
            .note(&format!("read {}", count(reader.printer.printed, "record")));
    }
    let exit = end?;
    leaderless::fail_if_skipped(&leaderless)?;
    Ok(exit)
}

async fn follow(
    reader: &mut RecordReader<'_>,
    partitions: &[TopicPartition],
    count: u32,
    read_options: ReadOptions,
    until_end: bool,
) -> Result<Exit, Failure> {
    reader.print_header()?;
    let client = reader.client;
    let (starts, mut ends) = source::bounds(client, partitions).await?;
    if read_options.committed && !until_end {
        // The records from an open transaction on are printed when it has ended.
        ends.extend(stable_offsets(client, partitions).await?);
    }
    let starts = starts_of_last(client, (&starts, &ends), count.into(), read_options).await?;
    let mut newest = NewestRecords::new(count as usize);
    let read = read_last(client, (&starts, &ends), read_options, &mut newest).await;
    let records = Vec::from_iter(newest.records.into_values());
    reader.printer.print(&records).await?;
    drop(records);
    read?;
    if until_end {
        return Ok(Exit::Done);
    }
    let mut source = RecordSource::from_offsets(client, &ends, read_options);
    let until = StopCondition {
        at: None,
        end: false,
        counting: read_options,
        transaction_timeout: read_options.timeout,
    };
    reader.read_all(&mut source, None, until, partitions).await
}

async fn read_last(
    client: &Client,
    (starts, ends): (
        &BTreeMap<TopicPartition, i64>,
        &BTreeMap<TopicPartition, i64>,
    ),
    read_options: ReadOptions,
    newest: &mut NewestRecords,
) -> Result<(), Failure> {
    let mut source = RecordSource::from_offsets(client, starts, read_options);
    let mut wait = TransactionWait::start(read_options.timeout);
    while !source.has_reached(ends) {
        if read_options.committed {
            wait.check(client, &source, ends).await?;
        }
        for record in source.next(BATCH_RECORDS).await? {
            let key = (record.topic.to_string(), record.partition);
            if ends.get(&key).is_some_and(|end| record.offset < *end) {
                newest.add(key, record);
            }
        }
    }
    Ok(())
}

/// Keeps only the newest `count` records.
struct NewestRecords {
    count: usize,
    /// Ordered by the highest timestamp so far in the record's partition, so that a wrong clock
    /// cannot reorder a partition's records.
    records: BTreeMap<(i64, TopicPartition, i64), ConsumedRecord>,
    times: BTreeMap<TopicPartition, i64>,
}

impl NewestRecords {
    fn new(count: usize) -> NewestRecords {
        NewestRecords {
            count,
            records: BTreeMap::new(),
            times: BTreeMap::new(),
        }
    }

    fn add(&mut self, key: TopicPartition, record: ConsumedRecord) {
        let time = self.times.entry(key.clone()).or_insert(record.timestamp);
        *time = record.timestamp.max(*time);
        self.records.insert((*time, key, record.offset), record);
        if self.records.len() > self.count {
            self.records.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_of_all_partitions_in_their_order() {
        let mut newest = NewestRecords::new(4);
        let stored = [
            (0, 0, 50),
            (0, 1, 10),
            (0, 2, 60),
            (1, 0, 20),
            (1, 1, 55),
            (1, 2, 70),
        ];
        for (partition, offset, timestamp) in stored {
            let record = ConsumedRecord {
                topic: "orders".into(),
                partition,
                offset,
                timestamp,
                key: None,
                value: None,
                headers: vec![],
            };
            newest.add(("orders".to_owned(), partition), record);
        }
        let seen = newest
            .records
            .values()
            .map(|record| (record.partition, record.offset));
        assert_eq!(seen.collect::<Vec<_>>(), [(0, 1), (1, 1), (0, 2), (1, 2)]);
    }
}
