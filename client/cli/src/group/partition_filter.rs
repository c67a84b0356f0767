//! The `--topic` and `--partition` options, which select some of a group's partitions.

use clap::Args;
use logctl_common::args::{self, PartitionName};

/// Everything, unless something is named.
#[derive(Debug, Default, Args)]
pub struct PartitionFilter {
    /// Only this topic, with all its partitions; may be repeated
    #[arg(long = "topic", value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Only this partition, such as orders/0; may be repeated
    #[arg(long = "partition", value_name = "TOPIC/N", value_parser = args::partition)]
    pub partitions: Vec<PartitionName>,
}

impl PartitionFilter {
    pub fn selects_all(&self) -> bool {
        self.topics.is_empty() && self.partitions.is_empty()
    }

    pub fn selects(&self, topic: &str, partition: i32) -> bool {
        let named = |name: &PartitionName| name.topic == topic && name.partition == partition;
        self.selects_all()
            || self.topics.iter().any(|name| name == topic)
            || self.partitions.iter().any(named)
    }

    /// Describes the first selected topic or partition that is not in `known`.
    pub fn first_missing<'a>(
        &self,
        known: impl Iterator<Item = &'a (String, i32)> + Clone,
    ) -> Option<String> {
        let topic = self.topics.iter();
        let mut topic = topic.filter(|name| !known.clone().any(|(topic, _)| topic == *name));
        if let Some(topic) = topic.next() {
            return Some(format!("topic {topic:?}"));
        }
        let partition = self.partitions.iter();
        let mut partition = partition.filter(|name| {
            let mut known = known.clone();
            !known.any(|(topic, index)| *topic == name.topic && *index == name.partition)
        });
        let name = partition.next()?;
        Some(format!("partition {:?}", name.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_selects_named_partitions_and_reports_missing_ones() {
        assert!(PartitionFilter::default().selects("t", 3));
        let filter = PartitionFilter {
            topics: vec!["t".into()],
            partitions: vec![args::partition("u/1").unwrap()],
        };
        assert!(filter.selects("t", 3) && filter.selects("u", 1));
        assert!(!filter.selects("u", 0) && !filter.selects("v", 1));
        let known = [("t".to_owned(), 0), ("u".to_owned(), 0)];
        assert_eq!(
            filter.first_missing(known.iter()).as_deref(),
            Some("partition \"u/1\"")
        );
        assert_eq!(
            filter.first_missing(known[1..].iter()).as_deref(),
            Some("topic \"t\"")
        );
        assert_eq!(PartitionFilter::default().first_missing(known.iter()), None);
    }
}
