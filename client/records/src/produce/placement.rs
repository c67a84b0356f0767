//! Refuses to write when the default partitioner would not put keys where the topic already has them.

use std::time::Duration;

use logctl_common::failure::{Exit, Failure};
use logd_client_core::{Admin, ErrorCode, Record, TopicInfo};
use logd_client_tools::inspect::partitioners::{self, Partitioner, PartitionerCheck};

pub(super) struct PlacementCheck<'a> {
    pub admin: Admin,
    pub topic: &'a TopicInfo,
    pub is_compacted: bool,
    /// Tombstones may follow other records, which must not be stored before the check.
    pub expects_tombstones: bool,
    pub timeout: Duration,
}

impl PlacementCheck<'_> {
    /// Whether the record is meant to replace or delete earlier ones.
    pub fn concerns(&self, record: &Record) -> bool {
        record.key_bytes().is_some() && (self.is_compacted || self.deletes(record))
    }

    fn deletes(&self, record: &Record) -> bool {
        self.expects_tombstones || record.value_bytes().is_none()
    }

    /// Fails if a tombstone for `deleted` would miss that key or, without such a key, if any key is elsewhere.
    pub async fn run(self, deleted: Option<&str>, record: &Record) -> Result<(), Failure> {
        // With a schema, the stored key differs from its text.
        let key = deleted.and(record.key_bytes()).map(|key| &key[..]);
        let name = &self.topic.name;
        match partitioners::check(&self.admin, self.topic, key, self.timeout).await {
            Ok(PartitionerCheck::Fits) => Ok(()),
            Ok(PartitionerCheck::MissesKey {
                partitions,
                instead,
            }) => {
                let key = deleted.unwrap_or_default();
                let places = Vec::from_iter(partitions.iter().map(|at| format!("{name}/{at}")));
                let message = format!(
                    "key {key:?} belongs to {}, so the default partitioner would not delete it; nothing was stored",
                    places.join(" and ")
                );
                let options = Vec::from_iter(partitions.iter().map(|at| format!("-p {at}")));
                let by_partition = || format!("pass {}", options.join(", and then "));
                let hint = instead.map_or_else(by_partition, advice);
                Err(Failure::new(Exit::Failed, message).hint(hint))
            }
            Ok(PartitionerCheck::Differs { instead }) => {
                let unknown =
                    "partitions were added, or producers differ; pass --partitioner or -p";
                let hint = instead.map_or_else(|| unknown.to_owned(), advice);
                let message = format!(
                    "{name} has keys in other partitions than the default partitioner chooses, so these records may \
                     not replace or delete them"
                );
                Err(Failure::new(Exit::Failed, message).hint(hint))
            }
            // Producing needs no permission to read.
            Err(error)
                if error.kafka_code() == Some(ErrorCode::TopicAuthorizationFailed)
                    && !self.deletes(record) =>
            {
                Ok(())
            }
            Err(error) => {
                let message = format!(
                    "cannot check that the default partitioner chooses the partitions of {name}'s keys: {error}"
                );
                Err(Failure::new(Failure::from(error).exit(), message)
                    .hint("pass the --partitioner of the topic's producers"))
            }
        }
    }
}

fn advice(Partitioner { name, client, .. }: Partitioner) -> String {
    format!("pass --partitioner {name}, the default of {client}")
}
