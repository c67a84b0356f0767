//! Which feature level of the cluster a value needs. A value that an older build would refuse has
//! to wait until no broker runs such a build: a broker that refuses a topic's configuration lacks
//! the topic, and cannot read a snapshot that has it.
//!
//! Pure, and by the values alone. Not here: the levels (`cluster`), and what is taken (`table`).

use super::table::{self, Row};
use crate::config::raw::SETTINGS;

/// What every build understands.
const FIRST: u32 = 1;

/// From here on all that the table takes is understood, and `min.insync.replicas` above a majority is kept.
const ALL_TAKEN: u32 = 3;

/// From here on a partition with two replicas can continue on one.
const TWO_REPLICAS: u32 = 9;

/// From here on PLAIN and OAUTHBEARER are SASL mechanisms.
const CLEARTEXT_MECHANISMS: u32 = 10;

/// From here on the topic settings that Kafka 4.4 added are known.
const KAFKA_4_4_SETTINGS: u32 = 11;

/// From here on topics can be tiered and backed up.
const TIERED_STORAGE: u32 = 13;

/// From here on the topic settings that Kafka 4 removed are known.
const KAFKA_3_SETTINGS: u32 = 17;

/// From here on GSSAPI is a SASL mechanism.
const KERBEROS: u32 = 17;

/// Limits that older builds leave out, and would not keep.
const THROTTLED: &str = ".replication.throttled.rate";

/// The feature level from which every broker accepts this value of a topic's setting, or of the
/// brokers' default for it. When words are added to a list, `value` is only those words. A value
/// that no build accepts needs no level: the client is told why it is refused.
pub fn since(name: &str, value: &str) -> u32 {
    if [table::SINGLE_COPY, "logd.topics.single_copy"].contains(&name) {
        return TWO_REPLICAS;
    }
    let enables_tiering = name == table::TIERED && value.trim().eq_ignore_ascii_case("true");
    let is_bucket_setting = SETTINGS
        .iter()
        .any(|s| s.name == name && s.key.starts_with("remote."));
    if enables_tiering || is_bucket_setting || name == table::BACKUP {
        return TIERED_STORAGE;
    }
    if name == "sasl.enabled.mechanisms" && value.contains("GSSAPI") {
        return KERBEROS;
    }
    let is_cleartext = |word: &str| matches!(word.trim(), "PLAIN" | "OAUTHBEARER");
    if name == "sasl.enabled.mechanisms" && value.split(',').any(is_cleartext) {
        return CLEARTEXT_MECHANISMS;
    }
    let is_it = |row: &&Row| row.name == name || row.broker_name == name;
    let row = table::TABLE.iter().find(is_it);
    let is_new = match row.filter(|row| row.check(value).is_ok()) {
        Some(row) if row.is_from_kafka_3 => return KAFKA_3_SETTINGS,
        Some(row) if row.needs_level_11 => return KAFKA_4_4_SETTINGS,
        Some(row) => !row.was_taken_at_first(value),
        None => name.ends_with(THROTTLED),
    };
    if is_new { ALL_TAKEN } else { FIRST }
}

/// The same for `min.insync.replicas` with this many replicas: older builds acknowledge what a
/// majority has.
pub fn in_sync_since(wanted: &str, replicas: usize) -> u32 {
    let majority = replicas / 2 + 1;
    match wanted.trim().parse::<usize>() {
        Ok(wanted) if wanted > majority => ALL_TAKEN,
        _ => FIRST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_older_builds_refuse_needs_a_later_level_and_nothing_else_does() {
        for (name, value, level) in [
            ("retention.ms", " 007 ", 1),
            ("retention.ms", "soon", 1),
            ("no.such.key", "1", 1),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512", 1),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256, PLAIN", 10),
            ("sasl.enabled.mechanisms", "OAUTHBEARER", 10),
            ("sasl.enabled.mechanisms", "PLAIN, GSSAPI", 17),
            ("cleanup.policy", "compact, delete", 1),
            ("preallocate", " true ", 1),
            ("preallocate", "True", 3),
            ("preallocate", "false", 3),
            ("log.preallocate", "false", 3),
            ("remote.storage.enable", "False", 3),
            ("remote.storage.enable", " True", 13),
            ("logd.backup.enable", "false", 13),
            ("remote.fetch.max.wait.ms", "5", 13),
            ("segment.index.bytes", "10485760", 1),
            ("segment.index.bytes", "52428800", 3),
            ("compression.gzip.level", "7", 1),
            ("compression.gzip.level", "007", 3),
            ("retention.bytes", "-2", 3),
            ("leader.replication.throttled.replicas", "", 1),
            ("leader.replication.throttled.replicas", "0:1", 3),
            ("leader.replication.throttled.rate", "1000", 3),
            ("errors.deadletterqueue.group.enable", "false", 11),
            ("max.decompressed.message.bytes", "2147483639", 11),
            ("remote.copy.lag.bytes", "-1", 11),
            ("remote.copy.lag.ms", "0", 11),
            ("log.remote.copy.lag.ms", "0", 11),
            ("message.downconversion.enable", "true", 17),
            ("message.format.version", "2.8-IV1", 17),
            ("message.timestamp.difference.max.ms", "0", 17),
        ] {
            assert_eq!(since(name, value), level, "{name}={value}");
        }
    }

    #[test]
    fn more_in_sync_replicas_than_a_majority_need_the_third_level() {
        for (wanted, replicas, level) in [
            ("1", 1, 1),
            ("2", 1, 3),
            ("2", 3, 1),
            (" 3 ", 3, 3),
            ("", 3, 1),
        ] {
            assert_eq!(
                in_sync_since(wanted, replicas),
                level,
                "{wanted} of {replicas}"
            );
        }
    }

    #[test]
    fn batches_larger_than_older_builds_take_need_the_third_level() {
        for name in ["max.message.bytes", "message.max.bytes"] {
            assert_eq!(since(name, "50331648"), 1, "{name}");
            assert_eq!(since(name, "50331649"), 3, "{name}");
        }
    }
}
