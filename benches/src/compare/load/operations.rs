//! Closed-loop load: each client repeats one operation, such as a transaction or a Metadata request.
//!
//! A retriable error counts as a failed operation. Any other error, and an incomplete or wrong response, ends the trial.

use super::LoadContext;
use crate::compare::results::LoadStats;
use crate::compare::topics::Topics;
use crate::compare::wait::{self, TIMEOUT};
use crate::compare::workload::{Operation, Operations};
use anyhow::{Context, Result, ensure};
use logd_client::raw::{self, RawConnection};
use logd_client::{Client, RetryPolicy, TransactionalProducer};
use logd_proto::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use logd_proto::messages::{
    FindCoordinatorRequest, MetadataRequest, MetadataResponse, OffsetCommitRequest,
};
use logd_proto::{ErrorCode, message};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const RECORDS_PER_TRANSACTION: usize = 4;
/// The Java producer's backoff while the previous transaction is still being completed.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The last versions that name one group, and topics by name.
const FIND_COORDINATOR_VERSION: i16 = 3;
const OFFSET_COMMIT_VERSION: i16 = 9;
const METADATA_VERSION: i16 = 12;

pub struct OperationLoad {
    context: Arc<LoadContext>,
    operation: Operation,
    clients: Vec<OperationClient>,
}

impl OperationLoad {
    /// Each client completes one operation, so that no measurement includes connecting.
    pub async fn connect(context: &Arc<LoadContext>, operations: Operations) -> Result<Self> {
        let admin = context.topics.client.admin();
        let brokers = admin.describe_cluster().await?.brokers;
        let ids = (0..operations.clients as usize).zip(brokers.iter().cycle());
        let clients = ids.map(|(id, broker)| OperationClient {
            context: context.clone(),
            operation: operations.operation,
            id,
            client: context.topics.endpoint.client().retry(RETRIES).build(),
            broker: broker.id,
            connection: None,
            producer: None,
            completed: 0,
            first_offset: rand::random::<u32>().into(),
            partitions_listed: None,
        });
        let mut load = Self {
            context: context.clone(),
            operation: operations.operation,
            clients: clients.collect(),
        };
        load.run(Duration::ZERO).await?;
        Ok(load)
    }

    /// Runs for `duration`, and until each client's last operation has succeeded. The statistics count operations.
    pub async fn run(&mut self, duration: Duration) -> Result<LoadStats> {
        let started = Instant::now();
        let until = started + duration;
        let clients = self.clients.drain(..);
        let mut tasks: JoinSet<_> = clients
            .map(|client| tokio::time::timeout_at((until + TIMEOUT).into(), client.run(until)))
            .collect();
        while let Some(client) = tasks.join_next().await {
            let client = client?.with_context(|| {
                let error = self.context.take_counts().first_error;
                format!("an operation did not succeed in {TIMEOUT:?}; first error: {error:?}")
            })?;
            self.clients.push(client?);
        }
        let counts = self.context.take_counts();
        Ok(LoadStats {
            records_per_second: counts.acknowledged as f64 / started.elapsed().as_secs_f64(),
            acknowledged: counts.acknowledged,
            failed: counts.failed,
            first_error: counts.first_error,
            ack_latency: counts.latency.summary(),
            partitions_listed: self.clients.iter().find_map(|c| c.partitions_listed),
            ..LoadStats::default()
        })
    }

    /// Reads back what was written. Returns the number of records.
    pub async fn finish(self) -> Result<u64> {
        match self.operation {
            Operation::Transaction => return self.read_transactions().await,
            Operation::Commit => {
                for client in &self.clients {
                    client.check_committed_offsets().await?;
                }
            }
            // Each response has been checked.
            Operation::Metadata | Operation::EndOffsets => {}
        }
        Ok(0)
    }

    async fn read_transactions(&self) -> Result<u64> {
        let topics = &self.context.topics;
        let (admin, partitions) = (topics.client.admin(), topics.partitions());
        wait::until("the transaction markers", async || {
            let stable = raw::last_stable_offsets(&admin, &partitions).await?;
            let stable: i64 = stable.iter().filter_map(|found| found.offset).sum();
            let end: i64 = topics.end_offsets().await?.iter().sum();
            ensure!(stable == end, "a committed transaction is still open");
            Ok(())
        })
        .await?;
        // A consumer does not see markers, so it finds the end of a partition only by a record there.
        let unused_id = self.clients.len();
        self.context.write_to_each_partition(unused_id).await?;
        let consumer = topics.client.consumer().read_committed();
        let records = self.context.read_back_with(consumer).await?;
        Ok(records.saturating_sub(partitions.len() as u64))
    }
}

const RETRIES: RetryPolicy = RetryPolicy {
    backoff_min: RETRY_DELAY,
    ..RetryPolicy::until(TIMEOUT)
};

struct OperationClient {
    context: Arc<LoadContext>,
    operation: Operation,
    id: usize,
    client: Client,
    /// The broker that this client asks for metadata, or for its coordinator.
    broker: i32,
    /// For commits and metadata; opened on first use.
    connection: Option<RawConnection>,
    producer: Option<TransactionalProducer>,
    completed: usize,
    /// Random, so that the commits of an earlier trial cannot pass for this one's.
    first_offset: i64,
    partitions_listed: Option<usize>,
}

impl OperationClient {
    async fn run(mut self, until: Instant) -> Result<Self> {
        loop {
            let started = Instant::now();
            let code = match self.operation {
                Operation::Transaction => Box::pin(self.transact()).await?,
                Operation::Commit => self.commit().await?,
                Operation::Metadata => self.list_metadata().await?,
                Operation::EndOffsets => self.list_end_offsets().await?,
            };
            if code != ErrorCode::None {
                ensure!(code.is_retriable(), "{:?} failed: {code}", self.operation);
                self.context.deliveries.lock().fail(1, code);
                self.connection = None;
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            self.completed += 1;
            {
                let counts = &mut self.context.deliveries.lock().counts;
                counts.acknowledged += 1;
                counts.latency.record(started.elapsed());
            }
            if Instant::now() >= until {
                return Ok(self);
            }
        }
    }

    /// The group id or transactional id.
    fn name(&self) -> String {
        format!("{}-client-{}", self.context.topics.names[0], self.id)
    }

    async fn transact(&mut self) -> Result<ErrorCode> {
        let producer = match &mut self.producer {
            Some(producer) => producer,
            None => {
                let builder = self.client.producer().linger(Duration::ZERO).retry(RETRIES);
                let producer = builder.transactional(self.name()).build().await?;
                self.producer.insert(producer)
            }
        };
        let (context, names) = (&self.context, &self.context.topics.names);
        let first = self.completed * RECORDS_PER_TRANSACTION;
        let sequences = first..first + RECORDS_PER_TRANSACTION;
        let transaction = producer.begin().await?;
        for sequence in sequences.clone() {
            let record = context.keyed_record(self.id, sequence, Instant::now());
            let topic = &names[sequence % names.len()];
            // The commit fails unless every record is acknowledged.
            drop(transaction.send(topic, record).await?);
        }
        transaction.commit().await?;
        let mut deliveries = context.deliveries.lock();
        for sequence in sequences {
            deliveries.acknowledged.insert(self.id, sequence);
        }
        Ok(ErrorCode::None)
    }

    /// Commits a new offset for every partition. Unlike logd's admin client, it looks up the coordinator only once.
    async fn commit(&mut self) -> Result<ErrorCode> {
        let (group, topics) = (self.name(), &self.context.topics);
        let connection = match &self.connection {
            Some(connection) => connection,
            None => {
                let any = RawConnection::open(&topics.client, self.broker).await?;
                let request = message!(FindCoordinatorRequest {
                    key: group.as_str().into()
                });
                let found = any.call(&request, FIND_COORDINATOR_VERSION).await?;
                if found.error_code != 0 {
                    return Ok(ErrorCode::from_code(found.error_code));
                }
                let coordinator = RawConnection::open(&topics.client, found.node_id).await?;
                self.connection.insert(coordinator)
            }
        };
        let partition = |partition_index| {
            message!(OffsetCommitRequestPartition {
                partition_index,
                committed_offset: self.first_offset + self.completed as i64 + 1,
            })
        };
        let per_topic = (topics.partition_count() / topics.names.len()) as i32;
        let topic = |name: &String| {
            message!(OffsetCommitRequestTopic {
                name: name.as_str().into(),
                partitions: (0..per_topic).map(partition).collect(),
            })
        };
        let request = message!(OffsetCommitRequest {
            group_id: group.as_str().into(),
            generation_id_or_member_epoch: -1,
            topics: topics.names.iter().map(topic).collect(),
        });
        let response = connection.call(&request, OFFSET_COMMIT_VERSION).await?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        first_error(topics, partitions.map(|p| p.error_code).collect())
    }

    async fn check_committed_offsets(&self) -> Result<()> {
        let (group, topics) = (self.name(), &self.context.topics);
        let last = self.first_offset + self.completed as i64;
        let stored = topics.client.admin().list_group_offsets(&group).await?;
        let current = stored.iter().filter(|at| at.offset == last).count();
        ensure!(
            current == topics.partition_count(),
            "verification failed: {group} has its last commit in only {current} partitions"
        );
        Ok(())
    }

    async fn list_metadata(&mut self) -> Result<ErrorCode> {
        let topics = &self.context.topics;
        let connection = match &self.connection {
            Some(connection) => connection,
            None => {
                let connection = RawConnection::open(&topics.client, self.broker).await?;
                self.connection.insert(connection)
            }
        };
        let request = message!(MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
        });
        let response = connection.call(&request, METADATA_VERSION).await?;
        self.partitions_listed = Some(response.topics.iter().map(|t| t.partitions.len()).sum());
        check_metadata(topics, &response)
    }

    async fn list_end_offsets(&self) -> Result<ErrorCode> {
        let listed = self.context.topics.end_offsets_from(&self.client).await?;
        ensure!(
            listed == self.context.start_offsets,
            "verification failed: an end offset is missing, or has changed without a write"
        );
        Ok(ErrorCode::None)
    }
}

/// Checks that the response lists every partition of `topics`. Returns the first error code among them.
fn check_metadata(topics: &Topics, response: &MetadataResponse) -> Result<ErrorCode> {
    let is_own = |name: &str| topics.names.iter().any(|own| own == name);
    let listed = response.topics.iter();
    let codes = listed
        .filter(|topic| topic.name.as_deref().is_some_and(is_own))
        .flat_map(|topic| &topic.partitions)
        .map(|partition| match partition.error_code {
            0 if partition.leader_id < 0 => ErrorCode::LeaderNotAvailable.code(),
            code => code,
        });
    first_error(topics, codes.collect())
}

/// Takes a response's error codes, of which there must be one for each partition.
fn first_error(topics: &Topics, codes: Vec<i16>) -> Result<ErrorCode> {
    let (listed, expected) = (codes.len(), topics.partition_count());
    ensure!(
        listed == expected,
        "verification failed: a response lists {listed} of {expected} partitions"
    );
    let error = codes.into_iter().find(|&code| code != 0);
    Ok(error.map_or(ErrorCode::None, ErrorCode::from_code))
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::messages::metadata_response::{
        MetadataResponsePartition, MetadataResponseTopic,
    };

    /// Checks a response with these leaders for a topic of two partitions, and with another topic.
    fn check(leaders: &[i32]) -> Result<ErrorCode> {
        let topics = Topics::new("127.0.0.1:1", 1, 2);
        let topic = |name: &str, leaders: &[i32]| {
            let partition = |&leader_id| message!(MetadataResponsePartition { leader_id });
            message!(MetadataResponseTopic {
                name: Some(name.into()),
                partitions: leaders.iter().map(partition).collect(),
            })
        };
        let response = message!(MetadataResponse {
            topics: vec![topic("other", &[-1]), topic(&topics.names[0], leaders)],
        });
        check_metadata(&topics, &response)
    }

    #[test]
    fn metadata_must_have_a_leader_for_each_own_partition() {
        assert_eq!(check(&[1, 2]).unwrap(), ErrorCode::None);
        assert_eq!(check(&[1, -1]).unwrap(), ErrorCode::LeaderNotAvailable);
        let error = check(&[1]).unwrap_err().to_string();
        assert!(error.contains("lists 1 of 2 partitions"), "{error}");
    }
}
