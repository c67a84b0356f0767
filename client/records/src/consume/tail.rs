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

use super::ends::Until;
use super::format::Template;
use super::last::{Counting, starts_of_last};
use super::led;
use super::look::Look;
use super::open_transactions::{TransactionWait, stable_offsets};
use super::reading::Reading;
use super::source::{self, Key, Source};
use super::topics;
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
    let look = Look::new(context, options.format, options.raw, &options.schemas).await?;
    let client = context.connect().await?;
    let topics = topics(&client, &options.topics).await?;
    let mut partitions = source::wanted(&topics, &options.partitions)?;
    let leaderless = match options.until_end {
        true => led::take_leaderless(&client, &mut partitions).await?,
        false => Vec::new(),
    };
    let mut reading = Reading::new(&client, look, context.out);
    if options.partitions.is_empty() {
        reading.watch_for_partitions(&partitions);
    }
    let counting = Counting {
        committed: !options.uncommitted,
        timeout: context.timeout(),
    };
    let mut signals = Signals::listen();
    let end = tokio::select! {
        end = follow(&mut reading, &partitions, options.count, counting, options.until_end) => end,
        exit = signals.next() => Ok(exit),
        () = reader_gone() => Err(Failure::ClosedPipe),
    };
    if !matches!(end, Err(Failure::ClosedPipe)) {
        context
            .out
            .note(&format!("read {}", count(reading.look.printed, "record")));
    }
    let exit = end?;
    led::not_read(&leaderless)?;
    Ok(exit)
}

async fn follow(
    reading: &mut Reading<'_>,
    partitions: &[Key],
    count: u32,
    counting: Counting,
    until_end: bool,
) -> Result<Exit, Failure> {
    reading.begin()?;
    let client = reading.client;
    let (starts, mut ends) = source::bounds(client, partitions).await?;
    if counting.committed && !until_end {
        // The records from an open transaction on are printed when it has ended.
        ends.extend(stable_offsets(client, partitions).await?);
    }
    let starts = starts_of_last(client, (&starts, &ends), count.into(), counting).await?;
    let mut newest = Newest::new(count as usize);
    let read = read_last(client, (&starts, &ends), counting, &mut newest).await;
    let records = Vec::from_iter(newest.records.into_values());
    reading.look.print(&records).await?;
    drop(records);
    read?;
    if until_end {
        return Ok(Exit::Done);
    }
    let mut source = Source::at(client, &ends, counting);
    let until = Until {
        at: None,
        end: false,
        counting,
        transaction_timeout: counting.timeout,
    };
    reading.all(&mut source, None, until, partitions).await
}

async fn read_last(
    client: &Client,
    (starts, ends): (&BTreeMap<Key, i64>, &BTreeMap<Key, i64>),
    counting: Counting,
    newest: &mut Newest,
) -> Result<(), Failure> {
    let mut source = Source::at(client, starts, counting);
    let mut wait = TransactionWait::start(counting.timeout);
    while !source.is_behind(ends) {
        if counting.committed {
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
struct Newest {
    count: usize,
    /// Ordered by the highest timestamp so far in the record's partition, so that a wrong clock
    /// cannot reorder a partition's records.
    records: BTreeMap<(i64, Key, i64), ConsumedRecord>,
    times: BTreeMap<Key, i64>,
}

impl Newest {
    fn new(count: usize) -> Newest {
        Newest {
            count,
            records: BTreeMap::new(),
            times: BTreeMap::new(),
        }
    }

    fn add(&mut self, key: Key, record: ConsumedRecord) {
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
        let mut newest = Newest::new(4);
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
