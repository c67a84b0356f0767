//! Parsers for the values of command-line options. Each error says what would have been accepted.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use logd_client_core::Compression;
pub use logd_client_tools::display::byte_count;
use logd_client_tools::display::config_value;
use logd_client_tools::properties::{KAFKA_PORT, address};
use logd_properties::units::parse_timeout;

/// The default bootstrap server.
pub const DEFAULT_BROKER: &str = "127.0.0.1:9092";

/// The default address of the operator's gRPC service.
pub const DEFAULT_RPC_ADDRESS: &str = "127.0.0.1:9645";

/// The port for inter-broker and operator requests.
const RPC_PORT: u16 = 9645;

const ZOOKEEPER_PORT: u16 = 2181;

/// Parses a broker's Kafka address: `host`, `host:port`, `1.2.3.4:port`, `[::1]:port`.
pub fn broker(text: &str) -> Result<String, String> {
    address(text, KAFKA_PORT)
}

/// Parses the address of a broker's gRPC port.
pub fn rpc(text: &str) -> Result<String, String> {
    address(text, RPC_PORT)
}

/// The address of a ZooKeeper listener.
pub fn zookeeper(text: &str) -> Result<String, String> {
    match text.contains('/') {
        true => Err("expected HOST:PORT without a path".to_owned()),
        false => address(text, ZOOKEEPER_PORT),
    }
}

/// The absolute path of a ZooKeeper node.
pub fn node_path(text: &str) -> Result<String, String> {
    logd_proto::zookeeper::validate_path(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

/// `500ms`, `10s`, `1m30s`, `1d`; a number alone counts seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    const EXPECTED: &str = "expected a positive duration such as 500ms, 10s or 2m";
    let duration = parse_timeout(text).filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| EXPECTED.to_owned())
}

/// `key=value`; the value may be empty and may contain further `=`.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), value.to_owned()))
        }
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

/// `1048576`, `500KiB`, `5MiB`, as brokers take sizes in their settings.
pub fn size(text: &str) -> Result<usize, String> {
    const EXPECTED: &str =
        "expected a size such as 5MiB, 500KiB or 5000000, above zero and below 2GiB";
    // Kafka's protocol has 31 bits for the length of a record.
    let bytes = byte_count(text).filter(|bytes| *bytes < 1 << 31);
    let bytes = bytes.and_then(|bytes| usize::try_from(bytes).ok());
    bytes.ok_or_else(|| EXPECTED.to_owned())
}

/// A topic's setting. Brokers take whole numbers of milliseconds and bytes; people write `7d` and `5MiB`.
pub fn topic_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = key_value(text)?;
    let value = config_value(&name, &value);
    Ok((name, value))
}

/// `topic/partition`, as logctl prints it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionName {
    pub topic: String,
    pub partition: i32,
}

impl fmt::Display for PartitionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

/// Parses `topic/partition`. A topic name cannot contain a slash.
pub fn partition(text: &str) -> Result<PartitionName, String> {
    const EXPECTED: &str = "expected TOPIC/PARTITION, such as orders/0";
    let (topic, number) = text.split_once('/').ok_or(EXPECTED)?;
    let partition = number.parse().ok().filter(|number| *number >= 0);
    match (topic, partition) {
        ("", _) | (_, None) => Err(EXPECTED.to_owned()),
        (topic, Some(partition)) => Ok(PartitionName {
            topic: topic.to_owned(),
            partition,
        }),
    }
}

/// How batches are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Codec {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    /// As it is written on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Codec::None => "none",
            Codec::Gzip => "gzip",
            Codec::Snappy => "snappy",
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        }
    }
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Compression {
        match codec {
            Codec::None => Compression::None,
            Codec::Gzip => Compression::Gzip,
            Codec::Snappy => Compression::Snappy,
            Codec::Lz4 => Compression::Lz4,
            Codec::Zstd => Compression::Zstd,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_get_kafkas_port_unless_they_name_one() {
        let parse = |text| broker(text).unwrap();
        assert_eq!(parse("kafka-1"), "kafka-1:9092");
        assert_eq!(parse(" kafka-1:19092"), "kafka-1:19092");
        assert_eq!(parse("::1"), "[::1]:9092");
        assert_eq!(parse("[::1]"), "[::1]:9092");
        assert_eq!(parse("[::1]:1"), "[::1]:1");
        for invalid in ["", ":9092", "kafka-1:", "kafka-1:99999", "http://kafka-1"] {
            assert!(broker(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn operators_are_served_on_a_port_of_its_own() {
        assert_eq!(rpc("logd-1").unwrap(), "logd-1:9645");
        assert_eq!(rpc("logd-1:1").unwrap(), "logd-1:1");
    }

    #[test]
    fn a_partition_is_a_topic_and_a_number() {
        let name = partition("orders/12").unwrap();
        assert_eq!((name.topic.as_str(), name.partition), ("orders", 12));
        assert_eq!(name.to_string(), "orders/12");
        for invalid in ["orders", "/0", "orders/", "orders/-1", "orders/x", "a/b/0"] {
            assert!(partition(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn times_have_units() {
        let parse = |text| duration(text).unwrap().as_millis();
        assert_eq!(parse("500ms"), 500);
        assert_eq!(parse("1.5s"), 1500);
        assert_eq!(parse("3"), 3000);
        assert_eq!(parse("2m"), 120_000);
        assert_eq!(parse("1m30s"), 90_000);
        assert_eq!(parse("1d"), 86_400_000);
        for text in [".5m", "30.s", "+30s", "3e1", "3e1s"] {
            assert_eq!(parse(text), 30_000, "{text}");
        }
        for invalid in [
            "",
            "s",
            "0s",
            "-1s",
            "10 parsecs",
            "1m30",
            "1M",
            "inf",
            "1e300h",
        ] {
            assert!(duration(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(size("1"), Ok(1));
        assert_eq!(size("500KiB"), Ok(500 << 10));
        assert_eq!(size("5mib"), Ok(5 << 20));
        assert_eq!(size("1GiB"), Ok(1 << 30));
        assert_eq!(size("+1KiB"), Ok(1024));
        assert_eq!(size("1.5 Ki"), Ok(1536));
        for invalid in [
            "",
            "0",
            "M",
            "-1",
            "1.5M",
            "5 M",
            "2G",
            "99999999999999999999",
            "1T",
            "5M",
        ] {
            assert!(size(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn settings_of_topics_have_units() {
        for (written, sent) in [
            ("retention.ms=7d", "604800000"),
            ("retention.ms=12h", "43200000"),
            ("retention.bytes=5GiB", "5368709120"),
            ("retention.bytes=1TiB", "1099511627776"),
            ("retention.ms=-1", "-1"),
            ("max.message.bytes=5MiB", "5242880"),
            ("max.message.bytes=5MB", "5000000"),
            ("max.message.bytes=5M", "5M"),
            ("cleanup.policy=compact", "compact"),
            ("flush.messages=7d", "7d"),
        ] {
            let (name, value) = topic_setting(written).unwrap();
            assert_eq!(value, sent, "{written}");
            assert!(written.starts_with(&format!("{name}=")));
        }
    }

    #[test]
    fn settings_are_split_at_the_first_equals_sign() {
        let parse = |text| key_value(text).unwrap();
        assert_eq!(parse("a=b=c"), ("a".to_owned(), "b=c".to_owned()));
        assert_eq!(parse("a="), ("a".to_owned(), String::new()));
        assert!(key_value("retention.ms").is_err());
        assert!(key_value("=1").is_err());
    }

    #[test]
    fn codecs_are_written_as_they_are_named() {
        for codec in Codec::value_variants() {
            assert_eq!(Codec::from_str(codec.name(), false), Ok(*codec));
        }
    }
}
