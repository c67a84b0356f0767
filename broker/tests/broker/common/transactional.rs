//! A transactional producer by hand, for what no client library would do, and a reader of what was committed.

use super::requests::{ask, now_ms, produce};
use super::traffic::reader;
use super::{PATIENCE, until_seen};
use bytes::Bytes;
use logd_proto::messages::*;
use logd_proto::record_batch::BatchBuilder;
use logd_proto::{ErrorCode, StrBytes, message};
use rdkafka::message::Message;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// The rules of old clients, and those of KIP-890.
#[derive(Clone, Copy, PartialEq)]
pub enum Rules {
    Old,
    New,
}

/// A transactional producer by hand.
pub struct Hand {
    pub socket: TcpStream,
    pub id: StrBytes,
    pub producer: (i64, i16),
    pub sequence: i32,
    rules: Rules,
}

impl Hand {
    /// Who claims to be this producer.
    pub async fn of(at: SocketAddr, id: &str, producer: (i64, i16), rules: Rules) -> Self {
        Self {
            socket: TcpStream::connect(at).await.expect("it accepts"),
            id: id.to_owned().into(),
            producer,
            sequence: 0,
            rules,
        }
    }

    /// `at` coordinates the id.
    pub async fn begin(at: SocketAddr, id: &str, rules: Rules) -> Self {
        let mut hand = Self::of(at, id, (-1, -1), rules).await;
        let find = message!(FindCoordinatorRequest {
            key_type: 1,
            coordinator_keys: vec![hand.id.clone()]
        });
        let begun = Instant::now();
        while ask(&mut hand.socket, &find, 4).await.coordinators[0].error_code != 0 {
            assert!(begun.elapsed() < PATIENCE, "no coordinator");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let init = hand.init((-1, -1));
        // As in Kafka, FindCoordinator names a new leader before its coordinator has loaded.
        let loading = [
            ErrorCode::NotCoordinator,
            ErrorCode::CoordinatorLoadInProgress,
        ]
        .map(ErrorCode::code);
        let ask_for_id = async || again(&mut hand.socket, &init, 5, |r| r.error_code).await;
        let begun = until_seen("the coordinator has loaded", ask_for_id, |r| {
            !loading.contains(&r.error_code)
        })
        .await;
        assert_eq!(begun.error_code, 0);
        hand.producer = (begun.producer_id, begun.producer_epoch);
        hand
    }

    pub fn init(&self, expected: (i64, i16)) -> InitProducerIdRequest {
        message!(InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: 60_000,
            producer_id: expected.0,
            producer_epoch: expected.1
        })
    }

    pub async fn add(&mut self, topic: &str, index: i32) -> i16 {
        let topic = message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: topic.to_owned().into(),
            partitions: vec![index]
        });
        let request = message!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: vec![topic]
        });
        let code = |r: &AddPartitionsToTxnResponse| {
            r.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        code(&again(&mut self.socket, &request, 3, code).await)
    }

    pub fn batch(&mut self, value: &str) -> Bytes {
        let (id, epoch) = self.producer;
        let batch = BatchBuilder::new().producer(id, epoch, self.sequence);
        let mut batch = batch.transactional();
        batch
            .push(now_ms(), None, Some(value.as_bytes()), &[])
            .expect("it fits");
        self.sequence += 1;
        batch.build().expect("it builds")
    }

    /// Writes to the first partition.
    pub async fn write(&mut self, topic: &str, value: &str) -> i16 {
        if self.rules == Rules::Old {
            let added = self.add(topic, 0).await;
            if added != 0 {
                return added;
            }
        }
        let batch = self.batch(value);
        self.produce(topic, batch).await
    }

    pub async fn produce(&mut self, topic: &str, batch: Bytes) -> i16 {
        let mut request = produce(topic, -1, 30_000, vec![batch]);
        request.transactional_id = Some(self.id.clone());
        let version = if self.rules == Rules::Old { 11 } else { 12 };
        let code = |r: &ProduceResponse| r.responses[0].partition_responses[0].error_code;
        code(&again(&mut self.socket, &request, version, code).await)
    }

    pub async fn end(&mut self, commits: bool) -> i16 {
        let request = self.ending(commits);
        let version = if self.rules == Rules::Old { 4 } else { 5 };
        let ended = again(&mut self.socket, &request, version, |r| r.error_code).await;
        if self.rules == Rules::New && ended.error_code == 0 {
            self.producer = (ended.producer_id, ended.producer_epoch);
            self.sequence = 0;
        }
        ended.error_code
    }

    /// As [`Hand::end`], and waits for the markers, which are written after the response.
    pub async fn complete(&mut self, commits: bool) {
        assert_eq!(self.end(commits).await, 0);
        let request = message!(logd_proto::messages::DescribeTransactionsRequest {
            transactional_ids: vec![self.id.clone()]
        });
        let begun = Instant::now();
        loop {
            let response = ask(&mut self.socket, &request, 0).await;
            if response.transaction_states[0]
                .transaction_state
                .starts_with("Complete")
            {
                return;
            }
            assert!(begun.elapsed() < PATIENCE, "{response:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub fn ending(&self, committed: bool) -> EndTxnRequest {
        message!(EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed
        })
    }
}

/// Asks until the last transaction is over, as clients do.
pub async fn again<R: RequestResponsePair>(
    socket: &mut TcpStream,
    request: &R,
    version: i16,
    code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    let begun = Instant::now();
    loop {
        let response = ask(socket, request, version).await;
        let is_busy = code(&response) == ErrorCode::ConcurrentTransactions.code();
        if !is_busy || begun.elapsed() > PATIENCE {
            return response;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// What a reader of committed data gets until it has come to the end, by librdkafka.
pub fn committed(brokers: &[SocketAddr], topic: &str, partitions: i32) -> Vec<String> {
    let settings = [
        ("isolation.level", "read_committed"),
        ("enable.partition.eof", "true"),
    ];
    let consumer = reader(brokers, topic, partitions, &settings);
    let (mut read, mut ended, begun) = (Vec::new(), 0, Instant::now());
    while ended < partitions {
        assert!(begun.elapsed() < PATIENCE, "{read:?}, {ended} ends");
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(record)) => {
                let value = record.payload().expect("a value").to_vec();
                read.push(String::from_utf8(value).expect("UTF-8"));
            }
            Some(Err(rdkafka::error::KafkaError::PartitionEOF(_))) => ended += 1,
            Some(Err(error)) => panic!("{error}"),
            None => {}
        }
    }
    read.sort();
    read
}
