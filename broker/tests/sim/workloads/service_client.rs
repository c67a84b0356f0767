//! A Kafka client for the simulated coordinators, written as `async` code that the world polls.

use crate::harness::BROKERS;
use crate::harness::requests::{Request, Response};
use crate::harness::services::{ServiceCall, Services};
use crate::harness::world::World;
use logd::consumer_groups::consumer::{ConsumerHeartbeat, HeartbeatResponse};
use logd::consumer_groups::{
    CommitRequest, Event, GroupError, OFFSETS_TOPIC, OffsetSelection, OffsetToCommit,
    TransactionalCommit,
};
use logd::coordinators::Producer;
use logd::partition::{
    self, AppendError, PartitionVerifier, ReadFrom, ReadOutcome, ReadRequest, ValidBatch,
    VerificationError,
};
use logd::transactions::{
    AddPartitions, EndTransaction, InitProducer, Name, TxnError, VerifyPartition,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

const RETRY_BACKOFF_MS: u64 = 10;

/// A request's final result, or `None` if it is to be retried at the next broker.
type Attempt<T> = Option<T>;

pub struct ServiceClient<'w> {
    pub world: &'w RefCell<World>,
    pub number: usize,
    pub transactional_id: Name,
    pub group: Name,
    pub topic: Name,
    /// Follows KIP-890: partitions are added implicitly, and each transaction bumps the epoch.
    pub new_epochs: bool,
    /// The broker that last served each request and partition.
    pub routes: BTreeMap<(&'static str, i32), usize>,
    /// The requests that got no response, and may therefore still arrive.
    pub unanswered: usize,
}

fn unless_retriable<T>(result: Result<T, TxnError>) -> Attempt<Result<T, TxnError>> {
    use TxnError::*;
    match result {
        Err(NotCoordinator | Loading | NotAvailable | ConcurrentTransactions) => None,
        result => Some(result),
    }
}

impl ServiceClient<'_> {
    pub async fn sleep(&self, ms: u64) {
        let until = self.world.borrow().now + ms;
        poll_fn(|_| match self.world.borrow().now >= until {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
    }

    /// Sends a request to one broker after the other, until it has a final result.
    pub async fn call<T, F>(
        &mut self,
        route: (&'static str, i32),
        request: impl FnOnce(Arc<Services>) -> F + Clone + Send + Sync + 'static,
    ) -> T
    where
        T: Clone + Send + Sync + 'static,
        F: Future<Output = Attempt<T>> + Send + 'static,
    {
        let ask = Request::Service(ServiceCall::new(route.0, request));
        loop {
            let broker = self.routes.entry(route).or_default();
            let op = self
                .world
                .borrow_mut()
                .send(self.number, *broker, ask.clone());
            let reply = poll_fn(|_| {
                let world = self.world.borrow();
                let reply = world.responses.iter().find(|(answered, _)| *answered == op);
                reply.map_or(Poll::Pending, |(_, reply)| Poll::Ready(reply.clone()))
            });
            match reply.await {
                Some(Response::Service(response)) => {
                    if let Some(result) = response.downcast_ref::<Attempt<T>>().expect("its type") {
                        return result.clone();
                    }
                }
                Some(_) => {}
                None => self.unanswered += 1,
            }
            *broker = (*broker + 1) % BROKERS;
            self.sleep(RETRY_BACKOFF_MS).await;
        }
    }

    pub async fn init(
        &mut self,
        timeout: i64,
        expected: Option<Producer>,
    ) -> Result<Producer, TxnError> {
        let (id, init) = (
            self.transactional_id.clone(),
            InitProducer {
                timeout,
                expected,
                fresh_id: None,
            },
        );
        self.call(("InitProducerId", 0), |broker| async move {
            unless_retriable(broker.transactions.init(&id, init).await)
        })
        .await
    }

    /// Adds partitions of the topic, and the group's partition.
    pub async fn add(&mut self, producer: Producer, indexes: &[i32]) -> Result<u64, TxnError> {
        let (id, group) = (self.transactional_id.clone(), self.group.clone());
        let data = (self.topic.clone(), indexes.iter().copied().collect());
        self.call(("AddPartitionsToTxn", 0), move |broker| async move {
            let offsets = (
                OFFSETS_TOPIC.into(),
                [broker.groups.partition_of(&group)?].into(),
            );
            let add = AddPartitions {
                producer,
                partitions: [data, offsets].into(),
            };
            unless_retriable(broker.transactions.add(&id, add).await)
        })
        .await
    }

    pub async fn end(&mut self, producer: Producer, commits: bool) -> Result<Producer, TxnError> {
        let id = self.transactional_id.clone();
        let end = EndTransaction {
            producer,
            commits,
            new_epochs: self.new_epochs,
            fresh_id: None,
        };
        self.call(("EndTxn", 0), |broker| async move {
            unless_retriable(broker.transactions.end(&id, end).await)
        })
        .await
    }

    fn verification(&self, producer: Producer, topic: Name, partition: i32) -> VerifyPartition {
        VerifyPartition {
            id: self.transactional_id.clone(),
            producer,
            topic,
            partition,
            adds: self.new_epochs,
        }
    }

    /// False if the transaction must be aborted.
    pub async fn produce(&mut self, producer: Producer, index: i32, batch: ValidBatch) -> bool {
        let verify = self.verification(producer, self.topic.clone(), index);
        let client = partition::ProducerConnection {
            connection: ([127, 0, 0, 1], self.number as u16).into(),
            acks_all: false,
            retry_behavior: partition::RetryBehavior::Standard,
        };
        self.call(("Produce", index), move |broker| async move {
            let partition = broker.partition(&verify.topic, index)?;
            let transaction = PartitionVerifier {
                bumps_epoch: verify.adds,
                verify: Arc::new(move || {
                    let (broker, verify) = (broker.clone(), verify.clone());
                    Box::pin(async move { broker.transactions.verify_partition(&verify).await })
                }),
            };
            let appended = async {
                partition
                    .writer()
                    .append_from(batch, Some(client), Some(transaction))
                    .await?
                    .await
            };
            match appended.await {
                Ok(_) => Some(true),
                Err(AppendError::Unverified(
                    VerificationError::CoordinatorUnavailable
                    | VerificationError::ConcurrentTransaction,
                )) => None,
                Err(
                    AppendError::Unverified(_)
                    | AppendError::InvalidProducerEpoch { .. }
                    | AppendError::OutOfOrderSequence { .. },
                ) => Some(false),
                Err(_) => None,
            }
        })
        .await
    }

    fn offset_commit(&self, offset: i64, metadata: Name) -> CommitRequest {
        let offset = OffsetToCommit {
            topic: self.topic.clone(),
            topic_id: [0; 16],
            partition: 0,
            offset,
            leader_epoch: -1,
            metadata,
        };
        CommitRequest {
            member_id: "".into(),
            generation: -1,
            instance_id: None,
            retention: None,
            supports_member_epoch: true,
            offsets: vec![offset],
        }
    }

    pub async fn commit_offset(&mut self, offset: i64, metadata: Name) {
        let (group, commit) = (self.group.clone(), self.offset_commit(offset, metadata));
        self.call(("OffsetCommit", 0), |broker| async move {
            let submitted = broker
                .groups
                .submit(&group, |ticket| Event::Commit(ticket, commit));
            submitted.await.ok()?.wait().await.ok()?.ok()?[0].ok()
        })
        .await;
    }

    pub async fn consumer_heartbeat(
        &mut self,
        group: &'static str,
        request: ConsumerHeartbeat,
    ) -> Result<HeartbeatResponse, GroupError> {
        self.call(("ConsumerGroupHeartbeat", 0), move |broker| async move {
            let submitted = broker.groups.submit(group, |ticket| {
                Event::ConsumerHeartbeat(ticket, Box::new(request))
            });
            let response = submitted.await.ok()?.wait().await.ok();
            response.filter(|response| *response != Err(GroupError::NotAvailable))
        })
        .await
    }

    /// False if the transaction must be aborted.
    pub async fn commit_offset_in(
        &mut self,
        producer: Producer,
        offset: i64,
        metadata: Name,
    ) -> bool {
        let (group, commit) = (self.group.clone(), self.offset_commit(offset, metadata));
        let mut verify = self.verification(producer, OFFSETS_TOPIC.into(), 0);
        self.call(("TxnOffsetCommit", 0), move |broker| async move {
            verify.partition = broker.groups.partition_of(&group)?;
            let epoch = broker
                .partition(OFFSETS_TOPIC, verify.partition)?
                .leadership()
                .epoch;
            let round = match broker.transactions.verify_partition(&verify).await {
                Ok(round) => round,
                Err(
                    VerificationError::CoordinatorUnavailable
                    | VerificationError::ConcurrentTransaction,
                ) => return None,
                Err(_) => return Some(false),
            };
            let submitted = broker.groups.commit_transactional(
                &group,
                TransactionalCommit {
                    commit,
                    producer,
                    transaction_number: round,
                    epoch,
                },
            );
            match submitted.await.ok()?.wait().await.ok()? {
                Err(GroupError::TransactionOver) => Some(false),
                verdicts => Some(verdicts.ok()?[0].is_ok()),
            }
        })
        .await
    }

    /// The group's offset, or 0, once no transaction is about to change it.
    pub async fn stable_offset(&mut self) -> i64 {
        let group = self.group.clone();
        self.call(("OffsetFetch", 0), |broker| async move {
            let submitted = broker.groups.submit(&group, |ticket| {
                Event::FetchOffsets(ticket, OffsetSelection::All, None)
            });
            let mut fetched = submitted.await.ok()?.wait().await.ok()?.ok()?;
            let committed = fetched
                .offsets
                .pop()
                .and_then(|(_, _, committed)| committed);
            fetched
                .unstable
                .is_empty()
                .then(|| committed.map_or(0, |c| c.offset))
        })
        .await
    }

    /// A `read_committed` fetch, once the partition has no open transaction.
    pub async fn fetch(&mut self, index: i32, offset: i64) -> ReadOutcome {
        let topic = self.topic.clone();
        let request = ReadRequest {
            offset,
            max_bytes: 64 << 10,
            at_least_one: true,
            current_leader_epoch: -1,
            from: ReadFrom::Leader,
            committed_only: true,
        };
        self.call(("Fetch", index), move |broker| async move {
            let read = broker
                .partition(&topic, index)?
                .reader()
                .read(request, &Default::default())
                .await
                .ok();
            read.filter(|read| read.offsets.last_stable == read.offsets.high_watermark)
        })
        .await
    }
}
