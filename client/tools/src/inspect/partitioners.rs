//! The partitioners of other clients, and a check of the default one against the keys that a topic has.
//!
//! Producers choose partitions themselves, and a topic does not record how. A record that goes to another partition
//! than its key's earlier records neither replaces nor deletes them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use logd_client_core::error::AdminError;
use logd_client_core::inspect::records::FetchedBatches;
use logd_client_core::inspect::survey;
use logd_client_core::raw::partition_of;
use logd_client_core::{Admin, KeyHash, OffsetAt, TopicConfigEntry, TopicInfo};
use logd_proto::record_batch::Record;

use super::scanner::{Scanner, scan};

/// How much of a topic is read to find a key, and to infer the partitioner from other keys.
pub(super) const SEARCH_BYTES_MAX: usize = 32 << 20;
const SAMPLE_BYTES_MAX: usize = 1 << 20;

/// Highly compressed batches are counted against those limits at least this often.
pub(super) const VISIT_TIME_MAX: Duration = Duration::from_millis(200);

/// A way to choose a key's partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partitioner {
    pub name: &'static str,
    /// The client that has it as its default.
    pub client: &'static str,
    pub hash: KeyHash,
}

/// The first is the default.
pub const PARTITIONERS: [Partitioner; 3] = [
    Partitioner {
        name: "murmur2",
        client: "Java",
        hash: KeyHash::Murmur2,
    },
    Partitioner {
        name: "crc32",
        client: "librdkafka",
        hash: KeyHash::Crc32,
    },
    Partitioner {
        name: "fnv1a",
        client: "sarama",
        hash: KeyHash::Fnv1a,
    },
];

impl Partitioner {
    /// Accepts its own name or its client's.
    pub fn parse(text: &str) -> Result<Partitioner, String> {
        let is_named = |it: &Partitioner| it.name == text || it.client.eq_ignore_ascii_case(text);
        let found = PARTITIONERS.into_iter().find(is_named);
        found.ok_or_else(|| "expected murmur2 (Java), crc32 (librdkafka) or fnv1a (sarama)".into())
    }
}

/// Whether a topic with these settings keeps only the latest record of each key in a partition.
pub fn is_compacted(settings: &[TopicConfigEntry]) -> bool {
    let policy = settings.iter().find(|it| it.name == "cleanup.policy");
    let policy = policy.and_then(|it| it.value.as_deref());
    policy.is_some_and(|policy| policy.contains("compact"))
}

/// What a topic's records say about the default partitioner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionerCheck {
    /// All keys that were read are consistent with it.
    Fits,
    /// It would miss the key, which is in these partitions.
    MissesKey {
        partitions: Vec<i32>,
        /// The partitioner that would reach the key.
        instead: Option<Partitioner>,
    },
    /// Some keys are not where it puts them.
    Differs {
        /// The partitioner that explains all keys that were read.
        instead: Option<Partitioner>,
    },
}

/// Reads the start of each partition and compares its keys with the partitioners. Given the `key` that a tombstone is
/// to delete, reads further and looks for it.
///
/// # Errors
/// If a partition cannot be read for `timeout`, or the user may not read the topic.
pub fn check<'a>(
    admin: &'a Admin,
    topic: &'a TopicInfo,
    key: Option<&'a [u8]>,
    timeout: Duration,
) -> BoxFuture<'a, Result<PartitionerCheck, AdminError>> {
    Box::pin(async move {
        if topic.partitions.len() < 2 {
            return Ok(PartitionerCheck::Fits);
        }
        let logs = logs(admin, topic, timeout).await?;
        let keys = KeySample::new(logs, key);
        Ok(scan(admin, topic, false, keys, timeout).await?.finding())
    })
}

pub(super) async fn logs(
    admin: &Admin,
    topic: &TopicInfo,
    timeout: Duration,
) -> Result<BTreeMap<i32, Range<i64>>, AdminError> {
    let topics = std::slice::from_ref(topic);
    let keys = Vec::from_iter(
        topic
            .partitions
            .iter()
            .map(|p| (topic.name.clone(), p.index)),
    );
    let look_up = |at| survey::offsets(admin, topics, &keys, at, false, timeout);
    let (mut starts, mut ends) = tokio::join!(look_up(OffsetAt::Start), look_up(OffsetAt::End));
    let mut logs = BTreeMap::new();
    for key in &keys {
        let start = starts.remove(key).transpose()?.flatten().unwrap_or(0);
        let end = ends.remove(key).transpose()?.flatten().unwrap_or(0);
        logs.insert(key.1, start..end);
    }
    Ok(logs)
}

/// What has been read of a topic's keys.
struct KeySample {
    /// Has every partition of the topic.
    unread: BTreeMap<i32, Range<i64>>,
    bytes_left: usize,
    has_skipped: bool,
    /// The partitioners that explain every key so far.
    fitting: Vec<Partitioner>,
    key: Option<Vec<u8>>,
    /// The partitions in which the latest record with `key` has a value.
    holders: BTreeSet<i32>,
}

impl KeySample {
    fn new(unread: BTreeMap<i32, Range<i64>>, key: Option<&[u8]>) -> KeySample {
        KeySample {
            unread,
            bytes_left: key.map_or(SAMPLE_BYTES_MAX, |_| SEARCH_BYTES_MAX),
            has_skipped: false,
            fitting: PARTITIONERS.to_vec(),
            key: key.map(<[u8]>::to_vec),
            holders: BTreeSet::new(),
        }
    }

    fn on_record(&mut self, partition: i32, key: &[u8], has_value: bool) {
        if self.key.as_deref() == Some(key) {
            match has_value {
                true => self.holders.insert(partition),
                false => self.holders.remove(&partition),
            };
        }
        // A tombstone may itself have missed its key.
        if has_value {
            let count = self.unread.len();
            let fits = |hash| partition_of(hash, key, count).is_none_or(|at| at == partition);
            self.fitting.retain(|partitioner| fits(partitioner.hash));
        }
    }

    fn finding(&self) -> PartitionerCheck {
        let [default, ..] = PARTITIONERS;
        let instead = self.fitting.first().copied();
        let by_other_keys = match instead == Some(default) {
            true => PartitionerCheck::Fits,
            false => PartitionerCheck::Differs { instead },
        };
        let Some(key) = &self.key else {
            return by_other_keys;
        };
        let target = |it: Partitioner| partition_of(it.hash, key, self.unread.len());
        let is_complete = !self.has_skipped && self.unread.values().all(Range::is_empty);
        let mut partitions = Vec::from_iter(self.holders.iter().copied());
        if partitions.is_empty() && !is_complete {
            partitions.extend(instead.and_then(target));
        }
        if partitions.iter().any(|at| Some(*at) != target(default)) {
            let instead = instead.filter(|it| target(*it).as_slice() == partitions);
            return PartitionerCheck::MissesKey {
                partitions,
                instead,
            };
        }
        match is_complete || instead.is_some() {
            true => PartitionerCheck::Fits,
            false => by_other_keys,
        }
    }
}

impl Scanner for KeySample {
    fn positions(&self) -> Vec<(i32, i64)> {
        let may_read = self.bytes_left > 0;
        let unread = self
            .unread
            .iter()
            .filter(|(_, log)| may_read && !log.is_empty());
        unread
            .map(|(partition, log)| (*partition, log.start))
            .collect()
    }

    fn process(&mut self, partition: i32, batches: FetchedBatches) -> bool {
        let Some(log) = self
            .unread
            .get(&partition)
            .filter(|_| self.bytes_left > 0)
            .cloned()
        else {
            return false;
        };
        let visited = batches.visit(
            log.end,
            Instant::now() + VISIT_TIME_MAX,
            &mut |record: &Record<'_>| {
                if let Some(key) = record.key {
                    self.on_record(partition, key, record.value.is_some());
                }
                ControlFlow::Continue(())
            },
        );
        self.unread.insert(partition, visited.next_offset..log.end);
        self.bytes_left = self.bytes_left.saturating_sub(visited.bytes);
        self.has_skipped |= !visited.skipped.is_empty();
        visited.next_offset > log.start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRC32: Partitioner = PARTITIONERS[1];

    fn partition_for(partitioner: Partitioner, key: &str) -> i32 {
        partition_of(partitioner.hash, key.as_bytes(), 50).unwrap()
    }

    /// Fifty partitions with keys from this partitioner, and `unread` more offsets in each.
    fn written_by(partitioner: Partitioner, key: Option<&str>, unread: i64) -> KeySample {
        let logs = (0..50).map(|partition| (partition, 0..unread)).collect();
        let mut keys = KeySample::new(logs, key.map(str::as_bytes));
        for key in ["ann", "bob", "cy"] {
            keys.on_record(partition_for(partitioner, key), key.as_bytes(), true);
        }
        keys
    }

    fn misses(key: &str) -> PartitionerCheck {
        PartitionerCheck::MissesKey {
            partitions: vec![partition_for(CRC32, key)],
            instead: Some(CRC32),
        }
    }

    #[test]
    fn other_keys_reveal_the_partitioner() {
        assert_eq!(
            written_by(PARTITIONERS[0], None, 9).finding(),
            PartitionerCheck::Fits
        );
        let (mut keys, instead) = (written_by(CRC32, None, 9), Some(CRC32));
        keys.on_record(partition_for(PARTITIONERS[0], "ann"), b"ann", false);
        assert_eq!(keys.finding(), PartitionerCheck::Differs { instead });
        keys.on_record(partition_for(PARTITIONERS[0], "ann"), b"ann", true);
        assert_eq!(keys.finding(), PartitionerCheck::Differs { instead: None });
    }

    #[test]
    fn a_tombstone_is_checked_by_its_key_or_else_by_the_others() {
        let mut keys = written_by(CRC32, Some("ann"), 0);
        assert_eq!(keys.finding(), misses("ann"));
        keys.on_record(partition_for(CRC32, "ann"), b"ann", false);
        assert_eq!(
            keys.finding(),
            PartitionerCheck::Fits,
            "it is deleted already"
        );
        assert_eq!(
            written_by(CRC32, Some("dee"), 0).finding(),
            PartitionerCheck::Fits
        );
        assert_eq!(written_by(CRC32, Some("dee"), 9).finding(), misses("dee"));
        let by_default = written_by(PARTITIONERS[0], Some("dee"), 9);
        assert_eq!(by_default.finding(), PartitionerCheck::Fits);
    }
}
