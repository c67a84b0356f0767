//! Operations on existing topics: configs, replica sizes, adding partitions and deleting records.
//!
//! An unknown topic fails at once. A change whose response was lost can be retried, and is never
//! applied twice.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use logd_proto::collect::CollectBTree;
use logd_proto::messages::create_partitions_request::CreatePartitionsTopic;
use logd_proto::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use logd_proto::messages::describe_configs_request::DescribeConfigsResource;
use logd_proto::messages::describe_configs_response::DescribeConfigsResourceResult;
use logd_proto::messages::describe_log_dirs_request::DescribableLogDirTopic;
use logd_proto::messages::{
    CreatePartitionsRequest, DeleteRecordsRequest, DescribeConfigsRequest, DescribeLogDirsRequest,
};
use logd_proto::{ErrorCode, message};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Admin, may_be_applied};
use crate::broker_configs::ConfigSource;
use crate::cluster::{Cluster, Purpose, TopicInfo, max_version};
use crate::error::{AdminError, MetadataError};

/// Kafka's code for the topic resource type.
const TOPIC_RESOURCE: i8 = 2;

/// Kafka's code for the source of a topic's own configs.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;

/// With more partitions, the request asks for all replicas, because listing them would take longer.
const NAMED_PARTITIONS_MAX: usize = 10_000;

/// One topic config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfigEntry {
    /// The Kafka config name.
    pub name: String,
    /// The effective value; `None` if the broker does not reveal it.
    pub value: Option<String>,
    /// Whether the topic overrides the default.
    pub is_override: bool,
    /// The value for topics without an override, if the broker reports it.
    pub default: Option<String>,
    /// The source of the default.
    pub default_source: ConfigSource,
}

impl TopicConfigEntry {
    /// The first synonym is the effective value. The others would apply without it, in order of
    /// precedence.
    fn from_response(entry: DescribeConfigsResourceResult) -> TopicConfigEntry {
        let is_override = entry.config_source == DYNAMIC_TOPIC_CONFIG;
        let value = entry.value.map(|value| value.into_string());
        let mut synonyms = entry.synonyms.into_iter();
        let (default, source) =
            match synonyms.find(|synonym| synonym.source != DYNAMIC_TOPIC_CONFIG) {
                Some(synonym) => (synonym.value.map(|v| v.into_string()), synonym.source),
                None if is_override => (None, ConfigSource::DEFAULT),
                None => (value.clone(), entry.config_source),
            };
        TopicConfigEntry {
            name: entry.name.into_string(),
            value,
            is_override,
            default,
            default_source: ConfigSource::from_code(source),
        }
    }
}

/// The disk usage of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSize {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The broker that has the replica.
    pub broker: i32,
    /// The size in bytes.
    pub bytes: u64,
}

/// Replica sizes from the brokers that responded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSizes {
    /// The sizes. Replicas that have not been created yet are omitted.
    pub sizes: Vec<ReplicaSize>,
    /// The brokers that did not respond.
    pub unreachable_brokers: BTreeSet<i32>,
}

/// The result of deleting records in one partition.
#[derive(Clone, Debug)]
pub struct DeletedRecords {
    /// The partition.
    pub partition: i32,
    /// The new log start offset, or the partition's error.
    pub start: Result<i64, AdminError>,
}

fn unknown_topic(topic: &str) -> AdminError {
    let topic = topic.to_owned();
    MetadataError::UnknownTopic { topic }.into()
}

/// Whether the topic exists; any other error code is returned as an error. Kafka considers an
/// unknown topic retriable, but a caller that names one should not wait for it.
fn topic_exists(topic: &str, code: i16, message: Option<&str>) -> Result<bool, AdminError> {
    if code == ErrorCode::UnknownTopicOrPartition.code() {
        return Ok(false);
    }
    AdminError::check(&format!("topic {topic:?}"), code, message)?;
    Ok(true)
}

impl Admin {
    /// Describes all configs of a topic, sorted by name.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the broker rejects the request.
    pub async fn describe_topic_configs(
        &self,
        topic: &str,
    ) -> Result<Vec<TopicConfigEntry>, AdminError> {
        let describe = || self.describe_topic_configs_once(topic);
        let found = self.cluster.retrying(describe).await?;
        found.ok_or_else(|| unknown_topic(topic))
    }

    async fn describe_topic_configs_once(
        &self,
        topic: &str,
    ) -> Result<Option<Vec<TopicConfigEntry>>, AdminError> {
        let resource = message!(DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configuration_keys: None,
        });
        let request = message!(DescribeConfigsRequest {
            resources: vec![resource],
            include_synonyms: true,
        });
        let mut response = self.cluster.call_any(&request, max_version::NEWEST).await?;
        let Some(result) = response.results.pop() else {
            let subject = format!("settings of topic {topic:?}");
            return Err(AdminError::Missing { subject });
        };
        if !topic_exists(topic, result.error_code, result.error_message.as_deref())? {
            return Ok(None);
        }
        let mut all: Vec<_> = result
            .configs
            .into_iter()
            .map(TopicConfigEntry::from_response)
            .collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Some(all))
    }

    /// Atomically sets the configs that are `Some` and resets those that are `None` to their defaults
    /// (`IncrementalAlterConfigs`). Other configs are unchanged. With `validate_only`, nothing is applied.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the broker rejects the request.
    pub async fn alter_topic_configs(
        &self,
        topic: &str,
        changes: &BTreeMap<String, Option<String>>,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let alter = || async {
            let pending = self.alter_configs_once(TOPIC_RESOURCE, topic, changes, validate_only);
            let result = pending.await?;
            let result = result.ok_or_else(|| AdminError::Missing {
                subject: format!("settings of topic {topic:?}"),
            })?;
            topic_exists(topic, result.error_code, result.error_message.as_deref())
        };
        match self.cluster.retrying(alter).await? {
            true => Ok(()),
            false => Err(unknown_topic(topic)),
        }
    }

    /// Increases a topic's partition count to `total` and waits until the new partitions have leaders. With
    /// `validate_only`, nothing is applied.
    ///
    /// Keys are hashed over all partitions, so most keys map to a different partition afterwards.
    ///
    /// # Errors
    /// Fails if the topic does not exist or already has at least `total` partitions, or if the broker rejects the
    /// request.
    pub async fn create_partitions(
        &self,
        topic: &str,
        total: i32,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let in_doubt = AtomicBool::new(false);
        let add = || self.create_partitions_once(topic, total, validate_only, &in_doubt);
        match self.cluster.retrying(add).await? {
            true => Ok(()),
            false => Err(unknown_topic(topic)),
        }
    }

    async fn create_partitions_once(
        &self,
        topic: &str,
        total: i32,
        validate_only: bool,
        in_doubt: &AtomicBool,
    ) -> Result<bool, AdminError> {
        let new_partitions = message!(CreatePartitionsTopic {
            name: topic.into(),
            count: total,
            assignments: None,
        });
        let request = message!(CreatePartitionsRequest {
            topics: vec![new_partitions],
            timeout_ms: self.timeout_ms(),
            validate_only,
        });
        let may_be_added = in_doubt.load(Ordering::Relaxed);
        let response = self
            .send_once(&request, max_version::NEWEST, in_doubt)
            .await?;
        let Some(result) = response.results.first() else {
            let subject = format!("partitions of topic {topic:?}");
            return Err(AdminError::Missing { subject });
        };
        // An earlier attempt may have added the partitions although its response was lost.
        if may_be_added && result.error_code == ErrorCode::InvalidPartitions.code() {
            let now = self.cluster.fetch_topic(topic).await?;
            if i32::try_from(now.partitions.len()) == Ok(total) {
                return Ok(true);
            }
        }
        in_doubt.fetch_or(may_be_applied(result.error_code), Ordering::Relaxed);
        topic_exists(topic, result.error_code, result.error_message.as_deref())
    }

    /// Deletes each partition's records below its offset in `before`. Results are in partition order. Retriable
    /// errors are retried.
    ///
    /// # Errors
    /// Fails if the topic does not exist. Errors of single partitions are in their results.
    pub async fn delete_records(
        &self,
        topic: &str,
        before: &BTreeMap<i32, i64>,
    ) -> Result<Vec<DeletedRecords>, AdminError> {
        let retry = self.cluster.retry;
        let deadline = Instant::now() + retry.give_up_after;
        let mut done = BTreeMap::new();
        let mut remaining = before.clone();
        for failures in 1.. {
            let results = self.delete_records_once(topic, &remaining).await?;
            remaining.retain(|partition, _| match results.get(partition) {
                Some(Err(error)) => error.is_retriable(),
                _ => false,
            });
            done.extend(results);
            let wait = retry.backoff(failures);
            if remaining.is_empty() || Instant::now() + wait >= deadline {
                break;
            }
            tokio::time::sleep(wait).await;
        }
        let deleted = |(partition, start)| DeletedRecords { partition, start };
        Ok(done.into_iter().map(deleted).collect())
    }

    /// Sends one request to each leader.
    async fn delete_records_once(
        &self,
        topic: &str,
        before: &BTreeMap<i32, i64>,
    ) -> Result<BTreeMap<i32, Result<i64, AdminError>>, AdminError> {
        let mut results = BTreeMap::new();
        let info = match self.cluster.fetch_topic(topic).await {
            Ok(info) => info,
            Err(error @ MetadataError::UnknownTopic { .. }) => return Err(error.into()),
            Err(error) => {
                let error = AdminError::from(error);
                let all = before.keys();
                return Ok(all.map(|index| (*index, Err(error.clone()))).collect());
            }
        };
        let mut by_leader: BTreeMap<i32, BTreeMap<i32, i64>> = BTreeMap::new();
        for (partition, offset) in before {
            let metadata = info.partitions.iter().find(|p| p.index == *partition);
            let (topic, partition) = (topic.to_owned(), *partition);
            let missing = match metadata.map(|metadata| metadata.leader) {
                Some(Some(leader)) => {
                    by_leader
                        .entry(leader)
                        .or_default()
                        .insert(partition, *offset);
                    continue;
                }
                Some(None) => MetadataError::NoLeader { topic, partition },
                None => MetadataError::UnknownPartition { topic, partition },
            };
            results.insert(partition, Err(missing.into()));
        }
        for (leader, offsets) in by_leader {
            match self.delete_records_on_leader(leader, topic, &offsets).await {
                Ok(answers) => results.extend(answers),
                Err(error) => {
                    let all = offsets.keys();
                    results.extend(all.map(|index| (*index, Err(error.clone()))));
                }
            }
        }
        Ok(results)
    }

    async fn delete_records_on_leader(
        &self,
        leader: i32,
        topic: &str,
        before: &BTreeMap<i32, i64>,
    ) -> Result<BTreeMap<i32, Result<i64, AdminError>>, AdminError> {
        let partitions = before.iter().map(|(partition, offset)| {
            message!(DeleteRecordsPartition {
                partition_index: *partition,
                offset: *offset,
            })
        });
        let request_topic = message!(DeleteRecordsTopic {
            name: topic.into(),
            partitions: partitions.collect(),
        });
        let request = message!(DeleteRecordsRequest {
            topics: vec![request_topic],
            timeout_ms: self.timeout_ms(),
        });
        let connection = self.cluster.connection(leader, Purpose::General).await?;
        let timeout = self.cluster.settings.request_timeout;
        let response = connection
            .call(&request, max_version::NEWEST, timeout)
            .await?;
        let subject = |partition: i32| format!("{topic}/{partition}");
        let missing = |partition: &i32| {
            let subject = subject(*partition);
            (*partition, Err(AdminError::Missing { subject }))
        };
        let mut results: BTreeMap<_, _> = before.keys().map(missing).collect_btree();
        for answer in response.topics.into_iter().flat_map(|t| t.partitions) {
            let partition = answer.partition_index;
            let checked = AdminError::check(&subject(partition), answer.error_code, None);
            results.insert(partition, checked.map(|()| answer.low_watermark));
        }
        Ok(results)
    }

    /// Returns the disk usage of the topics' replicas (`DescribeLogDirs`). Queries each of their brokers once,
    /// concurrently, with the given timeout.
    pub async fn replica_sizes(
        &self,
        topics: &[TopicInfo],
        request_timeout: Duration,
    ) -> ReplicaSizes {
        let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
        let brokers: BTreeSet<i32> = partitions()
            .flat_map(|p| &p.replicas)
            .copied()
            .collect_btree();
        let named = topics.iter().map(|topic| {
            message!(DescribableLogDirTopic {
                topic: topic.name.as_str().into(),
                partitions: topic.partitions.iter().map(|p| p.index).collect(),
            })
        });
        let are_few = partitions().count() <= NAMED_PARTITIONS_MAX;
        let request = message!(DescribeLogDirsRequest {
            topics: are_few.then(|| named.collect()),
        });
        let mut requests = JoinSet::new();
        for broker in &brokers {
            let (cluster, request, broker) = (Arc::clone(&self.cluster), request.clone(), *broker);
            let sizes = async move { replica_sizes_on_broker(&cluster, broker, &request).await };
            requests
                .spawn(async move { (broker, tokio::time::timeout(request_timeout, sizes).await) });
        }
        let mut all = ReplicaSizes {
            unreachable_brokers: brokers,
            ..ReplicaSizes::default()
        };
        let topic_names: HashSet<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        while let Some(joined) = requests.join_next().await {
            if let Ok((broker, Ok(Ok(sizes)))) = joined {
                all.unreachable_brokers.remove(&broker);
                let sizes = sizes.into_iter();
                all.sizes
                    .extend(sizes.filter(|size| topic_names.contains(size.topic.as_str())));
            }
        }
        all
    }
}

async fn replica_sizes_on_broker(
    cluster: &Cluster,
    broker: i32,
    request: &DescribeLogDirsRequest,
) -> Result<Vec<ReplicaSize>, AdminError> {
    let connection = cluster.connection(broker, Purpose::General).await?;
    let timeout = cluster.settings.request_timeout;
    let response = connection
        .call(request, max_version::NEWEST, timeout)
        .await?;
    let subject = format!("disks of broker {broker}");
    AdminError::check(&subject, response.error_code, None)?;
    let mut sizes = Vec::new();
    for disk in response.results {
        AdminError::check(&subject, disk.error_code, None)?;
        for topic in disk.topics {
            // A future replica is still being copied to another disk of the same broker.
            let replicas = topic.partitions.iter().filter(|p| !p.is_future_key);
            sizes.extend(replicas.map(|replica| ReplicaSize {
                topic: topic.name.to_string(),
                partition: replica.partition_index,
                broker,
                bytes: u64::try_from(replica.partition_size).unwrap_or(0),
            }));
        }
    }
    Ok(sizes)
}

#[cfg(test)]
mod tests {
    use logd_proto::messages::describe_configs_response::DescribeConfigsSynonym;

    use super::*;

    fn config_entry(source: i8, layers: &[(&str, i8)]) -> TopicConfigEntry {
        let layers = layers.iter().map(|(value, source)| {
            message!(DescribeConfigsSynonym {
                name: "log.retention.ms".into(),
                value: Some((*value).into()),
                source: *source,
            })
        });
        TopicConfigEntry::from_response(message!(DescribeConfigsResourceResult {
            name: "retention.ms".into(),
            value: Some("5".into()),
            config_source: source,
            synonyms: layers.collect(),
        }))
    }

    #[test]
    fn the_default_is_what_would_apply_without_the_topics_own_value() {
        let own = config_entry(
            DYNAMIC_TOPIC_CONFIG,
            &[("5", DYNAMIC_TOPIC_CONFIG), ("6", 3), ("7", 5)],
        );
        assert!(own.is_override);
        assert_eq!(own.default.as_deref(), Some("6"));
        assert_eq!(own.default_source, ConfigSource::DynamicDefaultBroker);
        let usual = config_entry(5, &[("5", 5)]);
        assert!(!usual.is_override);
        assert_eq!(usual.default.as_deref(), Some("5"));
    }

    #[test]
    fn without_synonyms_the_default_of_an_override_is_unknown() {
        assert_eq!(config_entry(DYNAMIC_TOPIC_CONFIG, &[]).default, None);
        assert_eq!(config_entry(5, &[]).default.as_deref(), Some("5"));
    }
}
