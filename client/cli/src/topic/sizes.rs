//! The disk usage of topics, from the sizes that each broker reports for its replicas.
//!
//! A sum with a missing part is absent rather than too small.

use std::collections::HashMap;
use std::time::Duration;

use logctl_common::output::{OutputWriter, joined, or_dash};
use logd_client_core::{Admin, PartitionInfo, TopicInfo};
use serde::Serialize;

use super::readable;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DiskUsage {
    /// The size of one copy, taken from the largest replica.
    #[serde(rename = "size_bytes")]
    pub once: Option<u64>,
    /// All replicas together.
    #[serde(rename = "disk_bytes")]
    pub all: Option<u64>,
}

impl DiskUsage {
    pub const HEADERS: [&str; 2] = [">SIZE", ">DISK-USE"];

    pub fn cells(self) -> [String; 2] {
        [self.once, self.all].map(|bytes| or_dash(bytes.map(readable::bytes)))
    }
}

impl std::iter::Sum for DiskUsage {
    fn sum<I: Iterator<Item = DiskUsage>>(sizes: I) -> DiskUsage {
        let none = DiskUsage {
            once: Some(0),
            all: Some(0),
        };
        let add = |a: Option<u64>, b: Option<u64>| Some(a?.saturating_add(b?));
        sizes.fold(none, |sum, size| DiskUsage {
            once: add(sum.once, size.once),
            all: add(sum.all, size.all),
        })
    }
}

/// The sizes of some topics' partitions.
#[derive(Debug, Default)]
pub struct PartitionSizes {
    by_topic: HashMap<String, HashMap<i32, DiskUsage>>,
    unresponsive: Vec<i32>,
}

impl PartitionSizes {
    pub async fn fetch(admin: &Admin, topics: &[TopicInfo], timeout: Duration) -> PartitionSizes {
        let reported = admin.replica_sizes(topics, timeout).await;
        let mut sizes = PartitionSizes {
            unresponsive: reported.unreachable_brokers.into_iter().collect(),
            ..PartitionSizes::default()
        };
        for replica in reported.sizes {
            let topic = sizes.by_topic.entry(replica.topic).or_default();
            let size = topic.entry(replica.partition).or_default();
            size.once = size.once.max(Some(replica.bytes));
            size.all = Some(size.all.unwrap_or(0).saturating_add(replica.bytes));
        }
        sizes
    }

    /// The size of one partition. The total is absent if a broker with one of its replicas did not
    /// respond.
    pub fn for_partition(&self, topic: &str, partition_info: &PartitionInfo) -> DiskUsage {
        let reported = self
            .by_topic
            .get(topic)
            .and_then(|t| t.get(&partition_info.index));
        let reported = reported.copied().unwrap_or_default();
        let is_unresponsive = |node: &i32| self.unresponsive.contains(node);
        match partition_info.replicas.iter().any(is_unresponsive) {
            true => DiskUsage {
                all: None,
                ..reported
            },
            false => reported,
        }
    }

    /// Prints a note with the brokers that did not respond.
    pub fn note_unresponsive(&self, out: OutputWriter) {
        if !self.unresponsive.is_empty() {
            let unresponsive = joined(&self.unresponsive);
            out.note(&format!(
                "sizes are not complete; did not answer: {unresponsive}"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition_info(replicas: &[i32]) -> PartitionInfo {
        PartitionInfo {
            index: 0,
            leader: Some(1),
            leader_epoch: 1,
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
        }
    }

    #[test]
    fn an_unresponsive_broker_makes_the_total_unknown() {
        let reported = DiskUsage {
            once: Some(5),
            all: Some(10),
        };
        let sizes = PartitionSizes {
            by_topic: HashMap::from([("t".to_owned(), HashMap::from([(0, reported)]))]),
            unresponsive: vec![3],
        };
        assert_eq!(sizes.for_partition("t", &partition_info(&[1, 2])), reported);
        let partial = sizes.for_partition("t", &partition_info(&[1, 3]));
        assert_eq!((partial.once, partial.all), (Some(5), None));
        let sum: DiskUsage = [reported, partial].into_iter().sum();
        assert_eq!((sum.once, sum.all), (Some(10), None));
        assert_eq!(
            sizes.for_partition("u", &partition_info(&[1])),
            DiskUsage::default()
        );
    }
}
