//! Closed-loop load: each connection keeps a fixed number of Produce requests (`acks=all`) in flight.
//!
//! Writing the protocol directly fixes the shape of every request and leaves the CPU to the brokers. Nothing is
//! retried: a rejected batch counts as failed.

use super::LoadContext;
use super::transport::ProduceTransport;
use crate::compare::payload::Stamp;
use crate::compare::results::LoadStats;
use crate::compare::wait::TIMEOUT;
use crate::compare::workload::RequestShape;
use anyhow::{Context, Result, ensure};
use logd_proto::messages::produce_request::{PartitionProduceData, TopicProduceData};
use logd_proto::messages::{ProduceRequest, ProduceResponse};
use logd_proto::record_batch::BatchBuilder;
use logd_proto::{ErrorCode, StrBytes, message};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

pub struct SaturatingLoad {
    context: Arc<LoadContext>,
    connections: Vec<Connection>,
}

/// The partitions of one request, in ascending order.
struct RequestTarget {
    topic: StrBytes,
    partitions: Vec<i32>,
}

impl SaturatingLoad {
    pub async fn connect(context: &Arc<LoadContext>, shape: RequestShape) -> Result<Self> {
        let topics = &context.topics;
        let partitions = topics.describe().await?;
        let per_topic = topics.partition_count() / topics.names.len();
        let mut connections = Vec::new();
        for broker in topics.client.admin().describe_cluster().await?.brokers {
            let mut targets = Vec::new();
            for (topic, partitions) in topics.names.iter().zip(partitions.chunks(per_topic)) {
                let led: Vec<_> = partitions
                    .iter()
                    .filter(|p| p.leader == Some(broker.id))
                    .map(|p| p.index)
                    .collect();
                for chunk in led.chunks(shape.partitions_per_request.get().into()) {
                    targets.push(RequestTarget {
                        topic: topic.as_str().into(),
                        partitions: chunk.to_vec(),
                    });
                }
            }
            if targets.is_empty() {
                continue;
            }
            let targets: Arc<[_]> = targets.into();
            let count = usize::from(shape.connections_per_broker.get());
            for nth in 0..count {
                let transport = ProduceTransport::connect(topics, &broker)
                    .await
                    .with_context(|| format!("cannot connect to {}", broker.addr))?;
                // Connections start evenly spread over the partitions.
                let start = Position {
                    request: nth * targets.len() / count,
                    sequence: 0,
                };
                connections.push(Connection {
                    producer: connections.len(),
                    context: context.clone(),
                    shape,
                    targets: targets.clone(),
                    transport,
                    sent: start,
                    answered: start,
                    batch_capacity: 0,
                });
            }
        }
        Ok(Self {
            context: context.clone(),
            connections,
        })
    }

    /// Sends for `duration`. The rate includes the wait for the last responses.
    pub async fn run(&mut self, duration: Duration) -> Result<LoadStats> {
        let started = Instant::now();
        let mut tasks: JoinSet<_> = self
            .connections
            .drain(..)
            .map(|connection| connection.run(started + duration))
            .collect();
        while let Some(connection) = tasks.join_next().await {
            self.connections
                .push(connection?.context("a Produce request failed")?);
        }
        let counts = self.context.take_counts();
        Ok(LoadStats {
            records_per_second: counts.acknowledged as f64 / started.elapsed().as_secs_f64(),
            acknowledged: counts.acknowledged,
            failed: counts.failed,
            first_error: counts.first_error,
            ..LoadStats::default()
        })
    }
}

/// A place in a connection's stream of requests: a request's number, and the sequence of its first record.
#[derive(Clone, Copy)]
struct Position {
    request: usize,
    sequence: usize,
}

struct Connection {
    producer: usize,
    context: Arc<LoadContext>,
    shape: RequestShape,
    /// Requests cycle through these.
    targets: Arc<[RequestTarget]>,
    transport: ProduceTransport,
    sent: Position,
    answered: Position,
    /// What the last batch needed. A buffer that grows is copied, which takes CPU time from local brokers.
    batch_capacity: usize,
}

impl Connection {
    async fn run(mut self, until: Instant) -> Result<Self> {
        tokio::time::timeout_at((until + TIMEOUT).into(), self.exchange(until))
            .await
            .context("the broker stopped responding")??;
        Ok(self)
    }

    async fn exchange(&mut self, until: Instant) -> Result<()> {
        loop {
            let in_flight = self.sent.request - self.answered.request;
            if in_flight < self.shape.requests_in_flight.get().into() && Instant::now() < until {
                let request = self.next_request()?;
                self.transport
                    .send(self.sent.request as i32, request)
                    .await?;
                self.sent.request += 1;
            } else if in_flight > 0 {
                let response = self.transport.receive(self.answered.request as i32).await?;
                self.record_response(&response)?;
            } else {
                return Ok(());
            }
        }
    }

    fn next_request(&mut self) -> Result<ProduceRequest> {
        let target = &self.targets[self.sent.request % self.targets.len()];
        let timestamp = jiff::Timestamp::now().as_millisecond();
        let mut value = Vec::new();
        let mut partition_data = Vec::with_capacity(target.partitions.len());
        for &index in &target.partitions {
            let mut batch = BatchBuilder::with_buffer(Vec::with_capacity(self.batch_capacity));
            for _ in 0..self.shape.records_per_batch.get() {
                let stamp = Stamp {
                    producer: self.producer,
                    sequence: self.sent.sequence,
                    intended: Duration::ZERO,
                };
                self.context.payloads.encode(stamp, None, &mut value);
                batch.push(timestamp, None, Some(&value), &[])?;
                self.sent.sequence += 1;
            }
            let records = batch.build_in_place(&mut Vec::new())?;
            self.batch_capacity = records.capacity();
            partition_data.push(message!(PartitionProduceData {
                index,
                records: Some(records.into())
            }));
        }
        let topic = message!(TopicProduceData {
            name: target.topic.clone(),
            partition_data
        });
        let request = message!(ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![topic]
        });
        Ok(request)
    }

    fn record_response(&mut self, response: &ProduceResponse) -> Result<()> {
        let target = &self.targets[self.answered.request % self.targets.len()];
        let mut outcomes: Vec<_> = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses)
            .collect();
        outcomes.sort_unstable_by_key(|outcome| outcome.index);
        ensure!(
            outcomes
                .iter()
                .map(|outcome| &outcome.index)
                .eq(&target.partitions),
            "a response lists other partitions than its request"
        );

        let records = usize::from(self.shape.records_per_batch.get());
        let mut deliveries = self.context.deliveries.lock();
        for outcome in outcomes {
            let first = self.answered.sequence;
            self.answered.sequence += records;
            match ErrorCode::from_code(outcome.error_code) {
                ErrorCode::None => deliveries.acknowledge(self.producer, first..first + records),
                error => deliveries.fail(records, error),
            }
        }
        self.answered.request += 1;
        Ok(())
    }
}
