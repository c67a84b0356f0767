//! Kafka's own load generator, which `kafka-producer-perf-test.sh` starts.
//!
//! It sends payloads from a file without a stamp. So verification counts the stored records and looks each value up
//! among the payloads, but cannot check their order.

use super::{LoadContext, stored};
use crate::compare::cluster::kafka::KafkaTools;
use crate::compare::cluster::process::Process;
use crate::compare::results::{Batches, LoadStats};
use crate::compare::wait::TIMEOUT;
use crate::compare::workload::ProducerPerformance;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use logd_proto::record_batch::Records;
use std::collections::HashSet;
use std::time::Duration;
use tempfile::TempDir;

const MAIN_CLASS: &str = "org.apache.kafka.tools.ProducerPerformance";
const PAYLOAD_FILE: &str = "payloads";
const BATCH_BYTES_MAX: usize = 50 << 20;
/// A run fails if it takes this many times its nominal duration, plus the usual timeout.
const SLOWDOWN_MAX: u32 = 20;

pub struct JavaLoad<'a> {
    context: &'a LoadContext,
    tools: &'a KafkaTools,
    settings: ProducerPerformance,
    directory: TempDir,
    sent: u64,
}

impl<'a> JavaLoad<'a> {
    pub fn new(
        context: &'a LoadContext,
        tools: &'a KafkaTools,
        settings: ProducerPerformance,
    ) -> Result<Self> {
        let directory = TempDir::with_prefix("logd-bench-")?;
        let path = directory.path().join(PAYLOAD_FILE);
        std::fs::write(&path, context.payloads.values().join(&b'\n'))
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self {
            context,
            tools,
            settings,
            directory,
            sent: 0,
        })
    }

    /// Starts a JVM that sends the records of `duration`. The rate is the one that it prints.
    pub async fn run(&mut self, duration: Duration) -> Result<LoadStats> {
        let (settings, topics) = (self.settings, &self.context.topics);
        let records = (duration.as_secs_f64() * f64::from(settings.rate)).round() as u64;
        if records == 0 {
            return Ok(LoadStats::default());
        }
        let offered_rate = settings.throttle.then_some(settings.rate);
        let throughput = offered_rate.map_or(-1, i64::from);
        let mut command = self.tools.command(MAIN_CLASS);
        command
            .current_dir(&self.directory)
            .args(["--topic", &topics.names[0], "--payload-file", PAYLOAD_FILE])
            .args(["--num-records", &records.to_string()])
            .args(["--throughput", &throughput.to_string()])
            // Releases before 4.2 lack the successor of this flag.
            .args(["--producer-props", "acks=all"])
            .arg(format!("bootstrap.servers={}", topics.endpoint.bootstrap))
            .arg(format!("compression.type={}", settings.compression.name()));
        let log = self.directory.path().join("output");
        Process::spawn("ProducerPerformance", command, &log)?
            .wait_for_success(duration * SLOWDOWN_MAX + TIMEOUT)
            .await?;
        let output = std::fs::read_to_string(&log)?;
        let records_per_second = parse_rate(&output, records).with_context(|| {
            let excerpt: Vec<_> = output.lines().take(10).collect();
            let excerpt = excerpt.join("\n    ");
            format!("ProducerPerformance has not sent {records} records:\n    {excerpt}")
        })?;
        self.sent += records;
        Ok(LoadStats {
            offered_rate,
            records_per_second,
            acknowledged: records,
            ..LoadStats::default()
        })
    }

    /// Verifies the records of all runs. Returns their number.
    pub async fn finish(self) -> Result<u64> {
        let context = self.context;
        let values = context.payloads.values().iter();
        let payloads: HashSet<_> = values.map(Vec::as_slice).collect();
        let mut check = |batch: &Bytes| {
            for record in &Records::open(batch, BATCH_BYTES_MAX)? {
                let record = record?;
                ensure!(
                    record.value.is_some_and(|value| payloads.contains(value)),
                    "verification failed: corrupt record at offset {}",
                    record.offset
                );
            }
            Ok(())
        };
        let Batches { records, .. } =
            stored::scan(&context.topics, &context.start_offsets, &mut check).await?;
        ensure!(
            records == self.sent,
            "verification failed: {} records were acknowledged, but {records} are stored",
            self.sent
        );
        Ok(records)
    }
}

/// The rate in the summary, which is the last line with percentiles, if that counts all `records`.
fn parse_rate(output: &str, records: u64) -> Option<f64> {
    let summary = output.lines().rfind(|line| line.contains("99.9th"))?;
    let rest = summary.strip_prefix(&format!("{records} records sent, "))?;
    rest.split_once(" records/sec")?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::parse_rate;

    #[test]
    fn the_rate_comes_from_a_summary_of_all_records() {
        let progress = "900 records sent, 180.0 records/sec (0.05 MB/sec), 9.0 ms avg latency, 31.0 ms max latency.\n";
        let summary = "1000 records sent, 199.5 records/sec (0.06 MB/sec), 8.00 ms avg latency, \
             31.00 ms max latency, 7 ms 50th, 9 ms 95th, 20 ms 99th, 31 ms 99.9th.\n";
        let output = format!("{progress}{summary}");
        assert_eq!(parse_rate(&output, 1_000), Some(199.5));
        assert_eq!(parse_rate(&output, 1_001), None);
        assert_eq!(parse_rate(progress, 900), None);
    }
}
