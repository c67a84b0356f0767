//! The disk usage of topics, from the sizes that each broker reports for its replicas.
//!
//! A sum with a missing part is absent rather than too small.

use std::collections::HashMap;
use std::time::Duration;

use logctl_common::output::{Out, joined, or_dash};
use logd_client_core::{Admin, PartitionInfo, TopicInfo};
use serde::Serialize;

use super::readable;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Size {
    /// The size of one copy, taken from the largest replica.
    #[serde(rename = "size_bytes")]
    pub once: Option<u64>,
    /// All replicas together.
    #[serde(rename = "disk_bytes")]
    pub all: Option<u64>,
}

impl Size {
    pub const HEADERS: [&str; 2] = [">SIZE", ">DISK-USE"];

    pub fn cells(self) -> [String; 2] {
        [self.once, self.all].map(|bytes| or_dash(bytes.map(readable::bytes)))
    }
}

impl std::iter::Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        let none = Size {
            once: Some(0),
            all: Some(0),
        };
        let add = |a: Option<u64>, b: Option<u64>| Some(a?.saturating_add(b?));
        sizes.fold(none, |sum, size| Size {
            once: add(sum.once, size.once),
            all: add(sum.all, size.all),
        })
    }
}

/// The sizes of some topics' partitions.
#[derive(Debug, Default)]
pub struct Sizes {
    by_topic: HashMap<String, HashMap<i32, Size>>,
    silent: Vec<i32>,
}

impl Sizes {
    pub async fn ask(admin: &Admin, topics: &[TopicInfo], patience: Duration) -> Sizes {
        let told = admin.replica_sizes(topics, patience).await;
        let mut sizes = Sizes {
            silent: told.silent.into_iter().collect(),
            ..Sizes::default()
        };
        for replica in told.sizes {
            let topic = sizes.by_topic.entry(replica.topic).or_default();
            let size = topic.entry(replica.partition).or_default();
            size.once = size.once.max(Some(replica.bytes));
            size.all = Some(size.all.unwrap_or(0).saturating_add(replica.bytes));
        }
        sizes
    }

    /// The size of one partition. The total is absent if a broker with one of its replicas did not
    /// respond.
    pub fn of(&self, topic: &str, place: &PartitionInfo) -> Size {
        let told = self.by_topic.get(topic).and_then(|t| t.get(&place.index));
        let told = told.copied().unwrap_or_default();
        let is_silent = |node: &i32| self.silent.contains(node);
        match place.replicas.iter().any(is_silent) {
            true => Size { all: None, ..told },
            false => told,
        }
    }

    /// Prints a note with the brokers that did not respond.
    pub fn note_silent(&self, out: Out) {
        if !self.silent.is_empty() {
            let silent = joined(&self.silent);
            out.note(&format!("sizes are not complete; did not answer: {silent}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(replicas: &[i32]) -> PartitionInfo {
        PartitionInfo {
            index: 0,
            leader: Some(1),
            leader_epoch: 1,
            replicas: replicas.to_vec(),
            in_sync: replicas.to_vec(),
        }
    }

    #[test]
    fn a_broker_that_did_not_answer_leaves_the_sum_open() {
        let told = Size {
            once: Some(5),
            all: Some(10),
        };
        let sizes = Sizes {
            by_topic: HashMap::from([("t".to_owned(), HashMap::from([(0, told)]))]),
            silent: vec![3],
        };
        assert_eq!(sizes.of("t", &place(&[1, 2])), told);
        let open = sizes.of("t", &place(&[1, 3]));
        assert_eq!((open.once, open.all), (Some(5), None));
        let sum: Size = [told, open].into_iter().sum();
        assert_eq!((sum.once, sum.all), (Some(10), None));
        assert_eq!(sizes.of("u", &place(&[1])), Size::default());
    }
}
