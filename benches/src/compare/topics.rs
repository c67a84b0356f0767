//! The topics of one workload. Their partitions are numbered consecutively, topic by topic.

use super::endpoint::Endpoint;
use super::wait;
use anyhow::{Context, Result, ensure};
use logd_client::{Client, NewTopic, OffsetAt, PartitionInfo};
use std::collections::{BTreeMap, HashMap};

pub struct Topics {
    pub endpoint: Endpoint,
    pub client: Client,
    pub names: Vec<String>,
    first_indexes: HashMap<String, usize>,
    partitions_per_topic: usize,
}

pub fn client(bootstrap: &str) -> Client {
    Endpoint::plaintext(bootstrap).client().build()
}

impl Topics {
    /// Chooses unique names without creating the topics.
    pub fn new(bootstrap: &str, topics: u32, partitions_per_topic: u32) -> Self {
        Self::at(
            &Endpoint::plaintext(bootstrap),
            topics,
            partitions_per_topic,
        )
    }

    pub fn at(endpoint: &Endpoint, topics: u32, partitions_per_topic: u32) -> Self {
        let id: u32 = rand::random();
        let names: Vec<_> = (0..topics)
            .map(|n| format!("logd-bench-{id:08x}-{n}"))
            .collect();
        let partitions_per_topic = partitions_per_topic as usize;
        Self {
            endpoint: endpoint.clone(),
            client: endpoint.client().build(),
            first_indexes: names
                .iter()
                .cloned()
                .zip((0..).step_by(partitions_per_topic))
                .collect(),
            names,
            partitions_per_topic,
        }
    }

    pub fn partition_count(&self) -> usize {
        self.names.len() * self.partitions_per_topic
    }

    pub fn index_of(&self, topic: &str, partition: i32) -> usize {
        self.first_indexes[topic] + partition as usize
    }

    pub fn partitions(&self) -> Vec<(String, i32)> {
        let count = self.partitions_per_topic as i32;
        self.names
            .iter()
            .flat_map(|name| (0..count).map(|partition| (name.clone(), partition)))
            .collect()
    }

    /// Creates the topics, and waits until all replicas are in sync and all leaders serve requests.
    pub async fn create(&self, replication_factor: u32) -> Result<()> {
        self.create_with(replication_factor, &BTreeMap::new()).await
    }

    pub async fn create_with(
        &self,
        replication_factor: u32,
        config: &BTreeMap<String, String>,
    ) -> Result<()> {
        let admin = self.client.admin();
        for name in &self.names {
            let topic = NewTopic::new(name)
                .partitions(self.partitions_per_topic as i32)
                .replicas(replication_factor as i16);
            let topic = config
                .iter()
                .fold(topic, |topic, (key, value)| topic.config(key, value));
            admin
                .create_topic(&topic)
                .await
                .with_context(|| format!("cannot create topic {name}"))?;
        }
        self.wait_ready().await
    }

    pub async fn wait_ready(&self) -> Result<()> {
        wait::until("the partitions", async || {
            let is_ready =
                |p: &&PartitionInfo| p.leader.is_some() && p.isr.len() == p.replicas.len();
            let ready = self.describe().await?.iter().filter(is_ready).count();
            ensure!(
                ready == self.partition_count(),
                "only {ready} have a leader and a full ISR"
            );
            // Kafka announces leaders before they serve.
            self.end_offsets().await.map(drop)
        })
        .await
    }

    pub async fn describe(&self) -> Result<Vec<PartitionInfo>> {
        let mut partitions = Vec::new();
        for name in &self.names {
            let mut topic = self.client.admin().describe_topic(name).await?;
            topic.partitions.sort_by_key(|partition| partition.index);
            partitions.extend(topic.partitions);
        }
        Ok(partitions)
    }

    pub async fn end_offsets(&self) -> Result<Vec<i64>> {
        self.end_offsets_from(&self.client).await
    }

    pub async fn end_offsets_from(&self, client: &Client) -> Result<Vec<i64>> {
        let admin = client.admin();
        let mut offsets = vec![0; self.partition_count()];
        for end in admin
            .list_offsets(&self.partitions(), OffsetAt::End)
            .await?
        {
            offsets[self.index_of(&end.topic, end.partition)] =
                end.offset.context("no end offset")?;
        }
        Ok(offsets)
    }

    /// The number of records that retention has deleted.
    pub async fn deleted_records(&self) -> Result<i64> {
        let admin = self.client.admin();
        let starts = admin
            .list_offsets(&self.partitions(), OffsetAt::Start)
            .await?;
        let starts = starts.iter().map(|s| s.offset.context("no start offset"));
        starts.sum()
    }

    pub async fn delete(&self) -> Result<()> {
        let admin = self.client.admin();
        let mut outcome = Ok(());
        for name in &self.names {
            let deleted = admin.delete_topic(name).await;
            outcome = outcome.and(deleted.with_context(|| format!("cannot delete topic {name}")));
        }
        outcome
    }
}
