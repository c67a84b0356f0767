//! Numbers and workloads in words.

use crate::compare::workload::{
    Codec, KeyDistributor, Operation, Payload, Rate, Traffic, Workload,
};

/// A non-negative number with thousands separators, and with decimals only below 100.
pub fn number(value: f64) -> String {
    if !value.is_finite() {
        return "-".into();
    }
    if value < 100.0 && value.fract() != 0.0 {
        return format!("{value:.*}", if value < 10.0 { 2 } else { 1 });
    }
    let mut text = format!("{value:.0}");
    for position in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}

pub fn count(value: impl Into<f64>, noun: &str) -> String {
    let value = value.into();
    let plural = if value == 1.0 { "" } else { "s" };
    format!("{} {noun}{plural}", number(value))
}

pub fn setup(workload: &Workload) -> String {
    format!(
        "{}, RF {}, {} B records",
        count(workload.brokers, "broker"),
        workload.replication_factor(),
        number(workload.message_size as f64)
    )
}

pub fn describe(workload: &Workload) -> String {
    let mut parts = vec![setup(workload), count(workload.partitions(), "partition")];
    parts.extend(workload.secured.then(|| "with TLS, SCRAM and ACLs".into()));
    parts.extend((workload.payload == Payload::Events).then(|| "JSON events".into()));
    match &workload.traffic {
        Traffic::Saturating(shape) => parts.extend([
            count(shape.records_per_batch.get(), "record") + " per batch",
            count(shape.connections_per_broker.get(), "connection") + " per broker",
            "saturated".into(),
        ]),
        Traffic::Paced { clients, rate } => {
            parts.extend((clients.keys != KeyDistributor::NoKey).then(|| "keyed".into()));
            parts.push(count(
                workload.topics * clients.producers_per_topic,
                "librdkafka producer",
            ));
            parts.extend(
                clients
                    .producer_config
                    .iter()
                    .map(|(key, value)| format!("{key}={value}")),
            );
            let consumers =
                workload.topics * clients.groups_per_topic * clients.consumers_per_group;
            parts.extend(
                workload
                    .queue
                    .is_none()
                    .then(|| count(consumers, "consumer")),
            );
            parts.push(match rate {
                Rate::Fixed { rate, .. } => count(*rate, "record") + "/s",
                Rate::Sweep(_) => "each rate".into(),
            });
        }
        Traffic::Stream(stream) => {
            let producer = if stream.keyed {
                "keyed producer"
            } else {
                "producer"
            };
            parts.push(count(stream.producers, producer));
            parts.extend(compression(stream.compression));
            parts.extend([
                format!("linger.ms={}", stream.linger_ms),
                count(stream.readers, "consumer")
                    + match (stream.readers, stream.fetch_sessions) {
                        (0, _) => "",
                        (_, true) => " with fetch sessions",
                        (_, false) => " without fetch sessions",
                    },
                stream
                    .rate
                    .map_or("saturated".into(), |rate| count(rate, "record") + "/s"),
            ]);
        }
        Traffic::ProducerPerformance(settings) => {
            parts.push("Kafka's ProducerPerformance".into());
            parts.extend(compression(settings.compression));
            if !settings.throttle {
                let records = (workload.duration_seconds * f64::from(settings.rate)).round();
                return format!(
                    "{}, {} at full speed.",
                    parts.join(", "),
                    count(records, "record")
                );
            }
            parts.push(count(settings.rate, "record") + "/s");
        }
        Traffic::Operations(operations) => parts.push(
            count(operations.clients, "client")
                + match operations.operation {
                    Operation::Transaction => " committing transactions",
                    Operation::Commit => " committing offsets",
                    Operation::Metadata => " requesting the metadata of all topics",
                    Operation::EndOffsets => " listing all end offsets",
                },
        ),
    }
    parts.extend(workload.bulk_load.map(|bulk| match bulk.cold_read {
        true => "beside a consumer that reads from disk what was written".into(),
        false => "beside a saturated topic".into(),
    }));
    let config = workload.topic_config.iter();
    parts.extend(config.map(|(key, value)| format!("{key}={value}")));
    parts.extend(workload.cold_backlog_bytes.map(|bytes| {
        let megabytes = number(bytes as f64 / 1e6);
        format!("beside a consumer that reads {megabytes} MB from disk")
    }));
    if let Some(batches) = workload.memory_after_batches {
        return format!(
            "{} for {} per partition.",
            parts.join(", "),
            count(batches, "append")
        );
    }
    let queue = workload.queue.map_or(String::new(), |queue| {
        let when = match workload.traffic {
            Traffic::Saturating(_) => "afterwards",
            _ => "as they arrive",
        };
        format!(
            " A share group of {} accepts the records {when}.",
            count(queue.consumers, "consumer")
        )
    });
    format!(
        "{} for {} s.{queue}",
        parts.join(", "),
        workload.duration_seconds
    )
}

fn compression(codec: Codec) -> Option<String> {
    (codec != Codec::None).then(|| format!("compression.type={}", codec.name()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_are_rounded_and_grouped() {
        let formatted = [
            0.0,
            0.456,
            12.34,
            123.4,
            999.9,
            123_456.0,
            1_234_567.0,
            f64::NAN,
        ]
        .map(super::number);
        assert_eq!(
            formatted.join(" "),
            "0 0.46 12.3 123 1,000 123,456 1,234,567 -"
        );
    }
}
