//! Transactions that are late, large or many, and a cluster that comes to know them while clients look.

use crate::common::requests::*;
use crate::common::scale::scaled;
use crate::common::transactional::{Hand, Rules, committed};
use crate::common::versions::{TOPIC, topic};
use crate::common::{Broker, free_addresses, until_seen};
use futures_util::future::join_all;
use logd_proto::api::{decode_response, encode_request};
use logd_proto::messages::*;
use logd_proto::{ErrorCode, message};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

#[tokio::test]
async fn an_end_that_comes_late_ends_the_next_transaction_by_the_old_rules_alone() {
    let broker = Broker::start();
    topic(&broker).await;
    let fenced = ErrorCode::ProducerFenced.code();
    for (rules, id, answer) in [(Rules::New, "new", fenced), (Rules::Old, "old", 0)] {
        let mut hand = Hand::begin(broker.kafka, id, rules).await;
        assert_eq!(hand.write(TOPIC, &format!("{id} first")).await, 0);
        // It is sent again, as nobody answers, and the first one is still on its way.
        let mut late = Hand::of(broker.kafka, id, hand.producer, rules).await;
        assert_eq!(hand.end(true).await, 0);
        assert_eq!(hand.write(TOPIC, &format!("{id} second")).await, 0);
        assert_eq!(late.end(true).await, answer, "{id}");
    }
    let all = tokio::task::spawn_blocking(move || committed(&[broker.kafka], TOPIC, 1));
    // The last one by the new rules is open, and readers stand before it.
    assert_eq!(all.await.unwrap(), ["new first"]);
}

/// The node that coordinates a transactional id, as another one says.
async fn coordinator_of(id: &str, asked: &Broker) -> Option<i32> {
    let find = message!(FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec![id.to_owned().into()]
    });
    let found = ask(&mut asked.connect().await, &find, 4).await;
    let found = &found.coordinators[0];
    (found.error_code == 0).then_some(found.node_id)
}

#[tokio::test]
async fn a_coordinator_that_was_replaced_calls_no_open_transaction_committed() {
    let members = Broker::cluster(3).start().await;
    members[0].create(TOPIC, &[&[1, 2, 3]]).await;
    let find = async || coordinator_of("t", &members[0]).await;
    let first = until_seen("there is a coordinator", find, Option::is_some).await;
    let at = |node: Option<i32>| &members[node.expect("it is there") as usize - 1];
    let mut hand = Hand::of(at(first).kafka, "t", (-1, -1), Rules::Old).await;
    let init = hand.init((-1, -1));
    let begin = async || ask(&mut hand.socket, &init, 4).await;
    let begun = until_seen("it serves", begin, |begun| begun.error_code == 0).await;
    hand.producer = (begun.producer_id, begun.producer_epoch);
    assert_eq!((hand.add(TOPIC, 0).await, hand.end(true).await), (0, 0));

    at(first).signal("STOP");
    let other = members.iter().find(|m| m.kafka != at(first).kafka);
    let other = other.expect("there are three");
    let find = async || coordinator_of("t", other).await;
    let is_next = |found: &Option<i32>| found.is_some() && *found != first;
    let next = until_seen("there is another one", find, is_next).await;
    let mut again = Hand::of(at(next).kafka, "t", hand.producer, Rules::Old).await;
    let add = async || again.add(TOPIC, 0).await;
    until_seen("the next one serves", add, |code| *code == 0).await;
    // It finds the request when it goes on.
    let request = hand.ending(true);
    let frame = encode_request(&request, 4, 7, None).expect("a valid request");
    hand.socket
        .write_all(&frame.to_bytes())
        .await
        .expect("sent");
    at(first).signal("CONT");
    let response = crate::common::exchange(&mut hand.socket, &[])
        .await
        .expect("a response");
    let (_, ended) = decode_response::<logd_proto::messages::EndTxnRequest>(response, 4)
        .expect("a valid response");
    assert_eq!(ended.error_code, ErrorCode::NotCoordinator.code());
    assert_eq!(again.end(true).await, 0);
}

#[tokio::test]
async fn a_large_transaction_is_aborted_like_a_small_one() {
    const RECORDS: usize = 80;
    let broker = Broker::start();
    topic(&broker).await;
    let mut hand = Hand::begin(broker.kafka, "large", Rules::New).await;
    let value = "x".repeat(900_000);
    for _ in 0..RECORDS {
        assert_eq!(hand.write(TOPIC, &value).await, 0);
    }
    assert_eq!(hand.end(false).await, 0);
    assert_eq!(hand.write(TOPIC, "small").await, 0);
    hand.complete(true).await;
    let all = tokio::task::spawn_blocking(move || committed(&[broker.kafka], TOPIC, 1));
    assert_eq!(all.await.unwrap(), ["small"]);
}

const IDS: usize = 10_000;
const CONNECTIONS: usize = 50;

/// Asks for all ids at once, by many connections. Gives the answers in the ids' order.
async fn of_all_ids<R: RequestResponsePair>(
    at: SocketAddr,
    version: i16,
    request: impl Fn(usize) -> R,
) -> Vec<R::Response> {
    let each = scaled(IDS) / CONNECTIONS;
    let connections = (0..CONNECTIONS).map(|connection| {
        let numbers = connection * each..(connection + 1) * each;
        let requests: Vec<R> = numbers.map(&request).collect();
        async move {
            let mut socket = TcpStream::connect(at).await.expect("it accepts");
            ask_all(&mut socket, requests, version).await
        }
    });
    join_all(connections).await.into_iter().flatten().collect()
}

async fn listed(at: SocketAddr, state: &str) -> usize {
    let request = message!(ListTransactionsRequest {
        state_filters: vec![state.into()]
    });
    let mut socket = TcpStream::connect(at).await.expect("it accepts");
    let answer = ask(&mut socket, &request, 0).await;
    match answer.error_code {
        0 => answer.transaction_states.len(),
        _ => 0,
    }
}

#[tokio::test]
async fn at_scale_transactions_are_open_at_once_and_survive_sigkill() {
    let mut broker = Broker::start();
    topic(&broker).await;
    let at = broker.kafka;
    // When this one is there, the coordinator is.
    Hand::begin(at, "first", Rules::Old).await;
    let id = |number: usize| logd_proto::StrBytes::from(format!("id-{number}"));
    let begun = of_all_ids(at, 4, |number| {
        message!(InitProducerIdRequest {
            transactional_id: Some(id(number)),
            transaction_timeout_ms: 900_000,
            producer_id: -1,
            producer_epoch: -1
        })
    });
    let begun = begun.await;
    assert!(begun.iter().all(|b| b.error_code == 0));
    let added = of_all_ids(at, 3, |number| {
        let topic = message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: TOPIC.into(),
            partitions: vec![number as i32 % 2]
        });
        message!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id(number),
            v3_and_below_producer_id: begun[number].producer_id,
            v3_and_below_producer_epoch: begun[number].producer_epoch,
            v3_and_below_topics: vec![topic]
        })
    });
    let code = |a: &AddPartitionsToTxnResponse| {
        a.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    };
    assert!(added.await.iter().all(|a| code(a) == 0));
    assert_eq!(listed(at, "Ongoing").await, scaled(IDS));

    broker.kill_and_restart();
    let open = async || listed(at, "Ongoing").await;
    until_seen("all are open again", open, |open| *open == scaled(IDS)).await;
    let ended = of_all_ids(at, 3, |number| {
        message!(EndTxnRequest {
            transactional_id: id(number),
            producer_id: begun[number].producer_id,
            producer_epoch: begun[number].producer_epoch,
            committed: true
        })
    });
    assert!(ended.await.iter().all(|e| e.error_code == 0));
    let over = async || listed(at, "CompleteCommit").await;
    until_seen("all are over", over, |over| *over == scaled(IDS)).await;
}

/// What a broker announces: the epoch of its picture, and `transaction.version`, 0 if there is none.
async fn announced(at: SocketAddr) -> Option<(i64, i16)> {
    let hello = message!(ApiVersionsRequest {
        client_software_name: "t".into(),
        client_software_version: "1".into()
    });
    let mut socket = TcpStream::connect(at).await.ok()?;
    let frame = logd_proto::api::encode_request(&hello, 4, 7, None).expect("it encodes");
    // Whoever is killed does not answer.
    let answer = crate::common::exchange(&mut socket, &frame.to_bytes()).await;
    let answer = logd_proto::api::decode_response::<ApiVersionsRequest>(answer.ok()?, 4);
    let answer = answer.expect("it decodes").1;
    let mut features = answer.finalized_features.iter();
    let version = features.find(|feature| &*feature.name == "transaction.version");
    let version = version.map_or(0, |feature| feature.max_version_level);
    Some((answer.finalized_features_epoch, version))
}

/// Clients go by the newest picture that any broker has shown, and some by that of the broker they speak to.
#[tokio::test(flavor = "multi_thread")]
async fn trap_52_who_has_seen_transactions_announced_sees_them_for_good() {
    let places = [free_addresses(), free_addresses(), free_addresses()];
    let seeds: Vec<String> = places.iter().map(|p| p[2].to_string()).collect();
    let defaults: [(&str, &str); 0] = [];
    let start = |place| Broker::spawn_with(place, &seeds.join(","), &defaults);
    let mut members = places.map(start);
    members.iter().for_each(Broker::wait);
    let look = async || members[0].brokers().await.len();
    until_seen("all meet", look, |count| *count == 3).await;

    let (addresses, done) = (places.map(|p| p[0]), Arc::new(AtomicBool::new(false)));
    let over = done.clone();
    let client = tokio::spawn(async move {
        let (mut newest, mut answers) = ((-1, 0), 0);
        while !over.load(Ordering::Relaxed) {
            for at in addresses {
                let Some(told) = announced(at).await else {
                    continue;
                };
                answers += 1;
                if told.0 >= newest.0 {
                    assert!(told.1 >= newest.1, "{at}: {told:?} after {newest:?}");
                    newest = told;
                }
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        (newest.1, answers)
    });

    let all = async || join_all(addresses.map(announced)).await;
    let has = |told: &Option<(i64, i16)>| told.is_some_and(|(_, version)| version == 2);
    until_seen("all announce it", all, |told| told.iter().all(has)).await;

    // Whoever comes back says the same from its first answer on, also with an empty disk.
    for wiped in [false, true] {
        let member = &mut members[2];
        member.kill();
        match wiped {
            true => member.respawn_wiped(),
            false => member.respawn(),
        }
        let first = async || announced(addresses[2]).await;
        let first = until_seen("it answers", first, Option::is_some).await;
        assert!(has(&first), "{first:?}, wiped: {wiped}");
    }
    done.store(true, Ordering::Relaxed);
    let (version, answers) = client.await.expect("nothing flickers");
    assert!(version == 2 && answers > 20, "{version} {answers}");
}
