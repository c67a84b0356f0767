//! `failover --idle`: the time from a fault until all partitions have a live leader, and until all have accepted a record.
//! It sends raw requests, so that no client's timeouts and backoffs count.

use crate::broker::Target;
use crate::compare::wait::{self, TIMEOUT};
use crate::connection::Connection;
use anyhow::{Context, Result, ensure};
use logd_proto::message;
use logd_proto::messages::metadata_request::MetadataRequestTopic;
use logd_proto::messages::metadata_response::MetadataResponsePartition;
use logd_proto::messages::produce_request::{PartitionProduceData, TopicProduceData};
use logd_proto::messages::{
    ElectLeadersRequest, MetadataRequest, MetadataResponse, ProduceRequest,
};
use logd_proto::record_batch::BatchBuilder;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const METADATA_VERSION: i16 = 8;
const PRODUCE_VERSION: i16 = 7;
const ELECT_LEADERS_VERSION: i16 = 1;
const REQUEST_TIMEOUT_MS: i32 = 30_000;
/// The resolution of the measurement.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Lets the work that elections cause finish before the fault.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Seconds from the fault.
pub(super) struct Recovery {
    pub all_led: f64,
    pub all_written: f64,
}

/// Watches one topic through the brokers that are not failing.
pub(super) struct Probe {
    topic: String,
    partitions: i32,
    /// By address.
    brokers: BTreeMap<String, Connection>,
}

impl Probe {
    /// Returns when all replicas are in sync, the preferred ones lead, and each partition has accepted a record.
    pub async fn settle(target: &Target, topic: &str, partitions: i32) -> Result<Self> {
        let mut probe = Self {
            topic: topic.into(),
            partitions,
            brokers: BTreeMap::new(),
        };
        for address in target.address.split(',') {
            let connection = Connection::open(address).await?;
            probe.brokers.insert(address.into(), connection);
        }
        wait::until("the preferred leaders", async || probe.balance().await).await?;
        probe.write_to_all().await?;
        tokio::time::sleep(SETTLE_TIME).await;
        Ok(probe)
    }

    /// Call it directly after the broker at `failed` has got its signal.
    pub async fn measure(mut self, failed: &str) -> Result<Recovery> {
        let began = Instant::now();
        self.brokers.remove(failed);
        while self.live_leaders().await?.len() < self.partitions as usize {
            ensure!(began.elapsed() < TIMEOUT, "some partitions get no leader");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let all_led = began.elapsed().as_secs_f64();
        self.write_to_all().await?;
        let all_written = began.elapsed().as_secs_f64();
        Ok(Recovery {
            all_led,
            all_written,
        })
    }

    fn any_broker(&mut self) -> Result<&mut Connection> {
        let connection = self.brokers.values_mut().next();
        connection.context("a failover needs at least two brokers")
    }

    async fn metadata(&mut self) -> Result<MetadataResponse> {
        let topic = message!(MetadataRequestTopic {
            name: Some(self.topic.as_str().into())
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
        });
        self.any_broker()?.call(&request, METADATA_VERSION).await
    }

    /// Fails unless the preferred replicas lead already.
    async fn balance(&mut self) -> Result<()> {
        let metadata = self.metadata().await?;
        let in_sync = partitions(&metadata).filter(|p| p.isr_nodes.len() == p.replica_nodes.len());
        ensure!(
            in_sync.count() == self.partitions as usize,
            "some replicas are not in sync"
        );
        let is_balanced =
            partitions(&metadata).all(|p| p.replica_nodes.first() == Some(&p.leader_id));
        if !is_balanced {
            let request = message!(ElectLeadersRequest {
                topic_partitions: None,
                timeout_ms: REQUEST_TIMEOUT_MS,
            });
            let broker = self.any_broker()?;
            broker.call(&request, ELECT_LEADERS_VERSION).await?;
        }
        ensure!(is_balanced, "other replicas lead");
        Ok(())
    }

    /// The address of each partition's leader, unless it has none or that broker has failed.
    async fn live_leaders(&mut self) -> Result<BTreeMap<i32, String>> {
        let metadata = self.metadata().await?;
        let leader = |partition: &MetadataResponsePartition| {
            let mut brokers = metadata.brokers.iter();
            let broker = brokers.find(|b| b.node_id == partition.leader_id)?;
            let address = format!("{}:{}", broker.host.as_str(), broker.port);
            let is_live = self.brokers.contains_key(&address);
            is_live.then_some((partition.partition_index, address))
        };
        Ok(partitions(&metadata).filter_map(leader).collect())
    }

    /// Writes one record with `acks=all` to each partition, and repeats those that are refused.
    async fn write_to_all(&mut self) -> Result<()> {
        let mut batch = BatchBuilder::new();
        let now_ms = jiff::Timestamp::now().as_millisecond();
        batch.push(now_ms, None, Some(&[b'x'; 100]), &[])?;
        let (batch, began) = (batch.build()?, Instant::now());
        let mut left: BTreeSet<i32> = (0..self.partitions).collect();
        loop {
            let leaders = self.live_leaders().await?;
            for (address, broker) in &mut self.brokers {
                let led = left.iter().filter(|p| leaders.get(p) == Some(address));
                let partition_data: Vec<_> = led
                    .map(|&index| {
                        message!(PartitionProduceData {
                            index,
                            records: Some(batch.clone())
                        })
                    })
                    .collect();
                if partition_data.is_empty() {
                    continue;
                }
                let request = message!(ProduceRequest {
                    acks: -1,
                    timeout_ms: REQUEST_TIMEOUT_MS,
                    topic_data: vec![message!(TopicProduceData {
                        name: self.topic.as_str().into(),
                        partition_data
                    })],
                });
                let topics = broker.call(&request, PRODUCE_VERSION).await?.responses;
                let results = topics.iter().flat_map(|topic| &topic.partition_responses);
                for accepted in results.filter(|result| result.error_code == 0) {
                    left.remove(&accepted.index);
                }
            }
            if left.is_empty() {
                return Ok(());
            }
            ensure!(
                began.elapsed() < TIMEOUT,
                "{} partitions accept no record",
                left.len()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn partitions(metadata: &MetadataResponse) -> impl Iterator<Item = &MetadataResponsePartition> {
    metadata.topics.iter().flat_map(|topic| &topic.partitions)
}
