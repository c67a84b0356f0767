//! Transactions against a real broker: by hand, in every version, and with librdkafka.

use crate::common::requests::*;
use crate::common::traffic::client;
use crate::common::transactional::{Hand, Rules, again, committed};
use crate::common::versions::{TOPIC, in_every_version, topic};
use crate::common::{Broker, PATIENCE};
use logd_proto::api::served::ApiKey;
use logd_proto::messages::*;
use logd_proto::{ErrorCode, StrBytes, message};
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};

#[tokio::test]
async fn trap_27_a_transaction_counts_whole_or_not_at_all_by_old_rules_and_by_new() {
    let broker = Broker::start();
    topic(&broker).await;
    for (rules, id) in [(Rules::Old, "old"), (Rules::New, "new")] {
        let mut producer = Hand::begin(broker.kafka, id, rules).await;
        for (value, commits) in [("1", true), ("2", false), ("3", true)] {
            let value = format!("{id}{value}");
            assert_eq!(producer.write(TOPIC, &value).await, 0, "{value}");
            producer.complete(commits).await;
        }
        let epochs = if rules == Rules::Old { 0 } else { 3 };
        assert_eq!(producer.producer.1, epochs);
    }
    let read = committed(&[broker.kafka], TOPIC, 1);
    assert_eq!(read, ["new1", "new3", "old1", "old3"]);
}

#[tokio::test]
async fn trap_27_records_join_no_transaction_that_they_were_not_sent_for() {
    let broker = Broker::start();
    topic(&broker).await;
    let mut old = Hand::begin(broker.kafka, "t", Rules::Old).await;
    let batch = old.batch("nobody added the partition");
    assert_eq!(
        old.produce(TOPIC, batch).await,
        ErrorCode::TransactionAbortable.code()
    );
    old.sequence = 0;
    assert_eq!(old.write(TOPIC, "aborted").await, 0);
    let late = old.batch("sent before the abort, arrives after it");
    // Until the marker is written, the batch would still join its own transaction and be aborted with it.
    old.complete(false).await;
    assert_eq!(
        old.produce(TOPIC, late).await,
        ErrorCode::TransactionAbortable.code()
    );

    let mut new = Hand::begin(broker.kafka, "n", Rules::New).await;
    assert_eq!(new.write(TOPIC, "aborted").await, 0);
    let late = new.batch("late");
    assert_eq!(new.end(false).await, 0);
    assert_eq!(new.write(TOPIC, "committed").await, 0);
    assert_eq!(
        new.produce(TOPIC, late).await,
        ErrorCode::InvalidProducerEpoch.code()
    );
    new.complete(true).await;
    let read = committed(&[broker.kafka], TOPIC, 1);
    assert_eq!(read, ["committed"]);
}

#[tokio::test]
async fn trap_27_a_successor_replaces_whoever_had_the_id() {
    let broker = Broker::start();
    topic(&broker).await;
    for rules in [Rules::Old, Rules::New] {
        let mut first = Hand::begin(broker.kafka, "t", rules).await;
        assert_eq!(first.write(TOPIC, "of the first").await, 0);
        let mut second = Hand::begin(broker.kafka, "t", rules).await;
        assert_eq!(second.write(TOPIC, "of the second").await, 0);
        let fenced = ErrorCode::ProducerFenced.code();
        assert_eq!(first.end(true).await, fenced);
        let batch = first.batch("more of the first");
        let refused = first.produce(TOPIC, batch).await;
        assert_eq!(refused, ErrorCode::InvalidProducerEpoch.code());
        second.complete(true).await;
    }
    let read = committed(&[broker.kafka], TOPIC, 1);
    assert_eq!(read, ["of the second", "of the second"]);
}

#[tokio::test]
async fn trap_34_transactions_in_every_version() {
    let broker = Broker::start();
    let topic_id = topic(&broker).await;
    let hand = Hand::begin(broker.kafka, "t", Rules::Old).await;
    let ((id, epoch), name) = (hand.producer, StrBytes::from("t"));
    let partitions = || {
        message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: TOPIC.into(),
            partitions: vec![0, 1]
        })
    };
    let added = in_every_version(&broker, ApiKey::AddPartitionsToTxn, |version| {
        if version < 4 {
            return message!(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: name.clone(),
                v3_and_below_producer_id: id,
                v3_and_below_producer_epoch: epoch,
                v3_and_below_topics: vec![partitions()]
            });
        }
        let transaction = message!(
            add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
                transactional_id: name.clone(),
                producer_id: id,
                producer_epoch: epoch,
                verify_only: true,
                topics: vec![partitions()]
            }
        );
        message!(AddPartitionsToTxnRequest {
            transactions: vec![transaction]
        })
    })
    .await;
    for (version, response) in added.iter().enumerate() {
        let topics = match response.results_by_transaction.first() {
            Some(transaction) => &transaction.topic_results,
            None => &response.results_by_topic_v3_and_below,
        };
        let codes = topics[0].results_by_partition.iter();
        let codes: Vec<i16> = codes.map(|p| p.partition_error_code).collect();
        assert_eq!(codes, [0, 0], "version {version}");
    }
    let added = in_every_version(&broker, ApiKey::AddOffsetsToTxn, |_| {
        message!(AddOffsetsToTxnRequest {
            transactional_id: name.clone(),
            producer_id: id,
            producer_epoch: epoch,
            group_id: "g".into()
        })
    })
    .await;
    assert!(added.iter().all(|r| r.error_code == 0), "{added:?}");
    let commit = |version: i16, topic_id, generation_id_or_member_epoch| {
        let partition = message!(txn_offset_commit_request::TxnOffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset: i64::from(version)
        });
        let mut topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default();
        topic.partitions = vec![partition];
        match version {
            ..6 => topic.name = TOPIC.into(),
            _ => topic.topic_id = topic_id,
        }
        message!(TxnOffsetCommitRequest {
            transactional_id: name.clone(),
            group_id: "g".into(),
            producer_id: id,
            producer_epoch: epoch,
            generation_id_or_member_epoch,
            topics: vec![topic]
        })
    };
    let unknown = logd_proto::Uuid::from_bytes([9; 16]);
    for (version, topic_id, expected) in [
        (5, logd_proto::Uuid::ZERO, ErrorCode::IllegalGeneration),
        (6, topic_id, ErrorCode::GroupIdNotFound),
        (6, unknown, ErrorCode::UnknownTopicId),
    ] {
        let (request, mut socket) = (commit(version, topic_id, 3), broker.connect().await);
        let code = |r: &TxnOffsetCommitResponse| r.topics[0].partitions[0].error_code;
        let refused = again(&mut socket, &request, version, code).await;
        let refused = (refused.topics[0].topic_id, code(&refused));
        assert_eq!(refused, (topic_id, expected.code()));
    }
    let staged = |version| commit(version, topic_id, -1);
    let staged = in_every_version(&broker, ApiKey::TxnOffsetCommit, staged).await;
    let codes = staged.iter().map(|r| r.topics[0].partitions[0].error_code);
    assert!(codes.clone().all(|code| code == 0), "{staged:?}");
    for (stable, code, offset) in [(true, 88, -1), (false, 0, -1)] {
        assert_eq!(offset_of(&broker, stable).await, (code, offset));
    }
    let described = in_every_version(&broker, ApiKey::DescribeTransactions, |_| {
        message!(DescribeTransactionsRequest {
            transactional_ids: vec![name.clone()]
        })
    })
    .await;
    let transaction = &described[0].transaction_states[0];
    assert_eq!(transaction.transaction_state.as_str(), "Ongoing");
    assert_eq!(transaction.topics.len(), 2, "the group's offsets too");
    let listed = in_every_version(&broker, ApiKey::ListTransactions, |version| {
        message!(ListTransactionsRequest {
            state_filters: vec!["Ongoing".into(), "Odd".into()],
            duration_filter: -1,
            transactional_id_pattern: (version >= 2).then(|| "[a-z]".into())
        })
    })
    .await;
    for response in listed {
        assert_eq!(response.transaction_states[0].producer_id, id);
        assert_eq!(response.unknown_state_filters[0].as_str(), "Odd");
    }
    let ended = in_every_version(&broker, ApiKey::EndTxn, |_| hand.ending(true)).await;
    let codes: Vec<i16> = ended.iter().map(|r| r.error_code).collect();
    let is_over = |code: &i16| [0, ErrorCode::ConcurrentTransactions.code()].contains(code);
    assert!(codes[..5].iter().all(is_over), "{codes:?}");
    // By the new rules this would be the end of the next one, which has nothing in it.
    let (end, mut socket) = (hand.ending(true), broker.connect().await);
    let refused = again(&mut socket, &end, 5, |r| r.error_code).await;
    assert_eq!(refused.error_code, ErrorCode::InvalidTxnState.code());
    assert_eq!(offset_of(&broker, true).await, (0, 6));
    let markers = in_every_version(&broker, ApiKey::WriteTxnMarkers, |_| {
        let topic = message!(write_txn_markers_request::WritableTxnMarkerTopic {
            name: TOPIC.into(),
            partition_indexes: vec![0, 9]
        });
        let marker = message!(write_txn_markers_request::WritableTxnMarker {
            producer_id: id,
            producer_epoch: epoch,
            topics: vec![topic]
        });
        message!(WriteTxnMarkersRequest {
            markers: vec![marker]
        })
    })
    .await;
    for response in markers {
        let codes = response.markers[0].topics[0].partitions.iter();
        assert_eq!(codes.map(|p| p.error_code).collect::<Vec<_>>(), [0, 3]);
    }
}

#[tokio::test]
async fn a_topic_that_is_named_twice_is_added_with_all_its_partitions() {
    let broker = Broker::start();
    topic(&broker).await;
    let mut hand = Hand::begin(broker.kafka, "t", Rules::Old).await;
    let ((id, epoch), name) = (hand.producer, hand.id.clone());
    let adding = |places: &[(&str, i32)]| {
        let topics = places.iter().map(|(topic, index)| {
            message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
                name: (*topic).to_owned().into(),
                partitions: vec![*index]
            })
        });
        message!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: name.clone(),
            v3_and_below_producer_id: id,
            v3_and_below_producer_epoch: epoch,
            v3_and_below_topics: topics.collect()
        })
    };
    let codes = |response: AddPartitionsToTxnResponse| {
        let topics = response.results_by_topic_v3_and_below.into_iter();
        let codes = topics.map(|t| t.results_by_partition[0].partition_error_code);
        codes.collect::<Vec<_>>()
    };
    let internal = adding(&[("__transaction_state", 0), (TOPIC, 0)]);
    let refused = ask(&mut hand.socket, &internal, 3).await;
    let expected = [
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::OperationNotAttempted,
    ];
    assert_eq!(codes(refused), expected.map(ErrorCode::code));

    let added = ask(&mut hand.socket, &adding(&[(TOPIC, 0), (TOPIC, 1)]), 3).await;
    assert_eq!(codes(added), [0, 0]);
    let request = message!(DescribeTransactionsRequest {
        transactional_ids: vec![name.clone()]
    });
    let described = ask(&mut hand.socket, &request, 0).await;
    let topics = &described.transaction_states[0].topics;
    assert_eq!(topics[0].partitions, [0, 1]);
}

/// What the group has for the first partition.
async fn offset_of(broker: &Broker, require_stable: bool) -> (i16, i64) {
    let topic = message!(offset_fetch_request::OffsetFetchRequestTopics {
        name: TOPIC.into(),
        partition_indexes: vec![0]
    });
    let group = message!(offset_fetch_request::OffsetFetchRequestGroup {
        group_id: "g".into(),
        topics: Some(vec![topic])
    });
    let request = message!(OffsetFetchRequest {
        groups: vec![group],
        require_stable
    });
    let answer = ask(&mut broker.connect().await, &request, 8).await;
    let partition = &answer.groups[0].topics[0].partitions[0];
    (partition.error_code, partition.committed_offset)
}

#[tokio::test]
async fn ends_of_strangers_and_ids_that_are_none_are_refused() {
    let broker = Broker::start();
    topic(&broker).await;
    let mut hand = Hand::begin(broker.kafka, "t", Rules::New).await;
    hand.write(TOPIC, "x").await;
    for (producer, code) in [
        (
            (hand.producer.0 + 1, 0),
            ErrorCode::InvalidProducerIdMapping,
        ),
        ((hand.producer.0, 7), ErrorCode::ProducerFenced),
        ((hand.producer.0, -1), ErrorCode::ProducerFenced),
    ] {
        let mut stranger = Hand::of(broker.kafka, "t", producer, Rules::New).await;
        assert_eq!(stranger.end(true).await, code.code(), "{producer:?}");
    }
    assert_eq!(hand.end(true).await, 0);
    let long = "l".repeat(32_000);
    let mut long = Hand::begin(broker.kafka, &long, Rules::New).await;
    assert_eq!(long.write(TOPIC, "y").await, 0);
    assert_eq!(long.end(true).await, 0);
    for (id, timeout, code) in [
        ("", 60_000, ErrorCode::InvalidRequest),
        ("t", 900_001, ErrorCode::InvalidTransactionTimeout),
        ("t", 0, ErrorCode::InvalidTransactionTimeout),
    ] {
        let request = message!(InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: timeout,
            producer_id: -1,
            producer_epoch: -1
        });
        let refused = again(&mut hand.socket, &request, 4, |r| r.error_code).await;
        assert_eq!(refused.error_code, code.code(), "{id:?} {timeout}");
    }
}

#[tokio::test]
async fn trap_12_readers_see_what_librdkafka_committed_also_after_a_broker_died() {
    let mut broker = Broker::start();
    topic(&broker).await;
    let all = tokio::task::spawn_blocking(move || {
        let producer: ThreadedProducer<_> = client(&[broker.kafka])
            .set("transactional.id", "real")
            .create()
            .unwrap();
        producer.init_transactions(PATIENCE).unwrap();
        for round in 0..6 {
            producer.begin_transaction().unwrap();
            for n in 0..10 {
                let value = format!("{round}-{n}");
                let record = BaseRecord::<(), _>::to(TOPIC)
                    .payload(&value)
                    .partition(n % 2);
                producer.send(record).map_err(|(e, _)| e).unwrap();
            }
            if round == 3 {
                producer.flush(PATIENCE).unwrap();
                broker.kill_and_restart();
            }
            match round % 2 {
                0 => producer.commit_transaction(PATIENCE).unwrap(),
                _ => producer.abort_transaction(PATIENCE).unwrap(),
            }
        }
        committed(&[broker.kafka], TOPIC, 2)
    });
    let all = all.await.unwrap();
    let rounds = [0, 2, 4].into_iter();
    let expected = rounds.flat_map(|round| (0..10).map(move |n| format!("{round}-{n}")));
    assert_eq!(all, expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn trap_54_another_process_ends_the_transaction_of_one_that_died() {
    let broker = Broker::start();
    topic(&broker).await;
    let mut first = Hand::begin(broker.kafka, "sink", Rules::Old).await;
    assert_eq!(first.write(TOPIC, "from a checkpoint").await, 0);
    let mut second = Hand::of(broker.kafka, &first.id, first.producer, Rules::Old).await;
    drop(first);
    second.complete(true).await;
    // Of an id that is not known any more it learns that there is nothing to wait for.
    second.id = "forgotten".into();
    let forgotten = ErrorCode::InvalidProducerIdMapping.code();
    assert_eq!(second.end(true).await, forgotten);
    let all = tokio::task::spawn_blocking(move || committed(&[broker.kafka], TOPIC, 2));
    assert_eq!(all.await.unwrap(), ["from a checkpoint"]);
}
