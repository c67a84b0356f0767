//! Consumers with manually assigned partitions.

use std::time::Duration;

use logd_proto::api::served::ApiKey;

use super::mock_cluster::{MockCluster, MockPartition};
use super::{QUIET_PERIOD, TEST_TIMEOUT, insist, read, with_timeout};
use crate::error::{ConsumeError, MetadataError};
use crate::{Client, Consumer, GroupEvent, OffsetAt, StartAt};

const fn part(leader: i32, end: i64) -> MockPartition {
    let leader = Some(leader);
    MockPartition { leader, end }
}

const LEADERLESS: MockPartition = MockPartition {
    leader: None,
    end: 10,
};

/// Reads "t" with short waits for records.
fn reader(client: &Client, starts: &[StartAt]) -> Consumer {
    let mut consumer = client
        .consumer()
        .max_wait(Duration::from_millis(10))
        .build();
    for (partition, start) in (0..).zip(starts) {
        consumer.assign("t", partition, *start);
    }
    consumer
}

fn has_no_leader(error: &ConsumeError) -> bool {
    let error = match error {
        ConsumeError::Metadata(error) => error,
        _ => return false,
    };
    matches!(error, MetadataError::NoLeader { partition: 0, .. })
}

#[tokio::test]
async fn records_come_once_when_a_leader_changes_behind_a_finished_fetch() {
    let cluster_mock = MockCluster::start(2, &[part(1, 10)]).await;
    let client = cluster_mock.client(TEST_TIMEOUT).await;
    let mut consumer = reader(&client, &[StartAt::Offset(0)]);
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
    // The next fetch is under way. It is answered while the caller works, and then another broker leads.
    cluster_mock.set(0, part(1, 20));
    cluster_mock.await_request(1, ApiKey::Fetch).await;
    tokio::time::sleep(QUIET_PERIOD).await;
    cluster_mock.set(0, part(2, 20));
    let known = client.cluster.refresh("t").await;
    assert_eq!(known.expect("a topic").partitions[0].leader, Some(2));
    let mut seen = read(consumer.next_batch()).await;
    cluster_mock.set(0, part(2, 30));
    while seen.last() != Some(&29) {
        seen.extend(read(consumer.next_batch()).await);
    }
    assert_eq!(seen, (10..30).collect::<Vec<i64>>());
}

/// Returns the size of the next batch, ignoring the errors of other partitions.
async fn read_past_errors(consumer: &mut Consumer) -> usize {
    let records = async {
        loop {
            if let Ok(records) = consumer.next_batch().await {
                return records;
            }
        }
    };
    with_timeout(records).await.len()
}

#[tokio::test]
async fn a_partition_without_a_leader_delays_no_other_and_is_reported() {
    for start in [StartAt::Start, StartAt::Offset(0)] {
        let cluster_mock = MockCluster::start(1, &[LEADERLESS, part(1, 10)]).await;
        let client = cluster_mock.client(QUIET_PERIOD * 5).await;
        let mut consumer = reader(&client, &[start, start]);
        assert_eq!(read_past_errors(&mut consumer).await, 10, "{start:?}");
        let error = with_timeout(consumer.next_batch()).await;
        let error = error.expect_err("nobody leads it");
        assert!(has_no_leader(&error), "{error}");
        assert!(consumer.retrying_error().is_some_and(has_no_leader));
        for (index, end) in [(1, 20), (0, 10)] {
            cluster_mock.set(index, part(1, end));
            assert_eq!(read_past_errors(&mut consumer).await, 10);
        }
    }
}

#[tokio::test]
async fn the_applications_time_between_polls_does_not_use_up_the_retry_deadline() {
    let cluster_mock = MockCluster::start(1, &[LEADERLESS]).await;
    let client = cluster_mock.client(TEST_TIMEOUT * 2).await;
    let mut consumer = reader(&client, &[StartAt::Offset(0)]);
    for _ in 0..2 {
        let lookups = cluster_mock.count(1, ApiKey::Metadata);
        with_timeout(async {
            while cluster_mock.count(1, ApiKey::Metadata) < lookups + 3 {
                let polled = tokio::time::timeout(QUIET_PERIOD, consumer.next_batch()).await;
                assert!(polled.is_err(), "{polled:?}");
            }
        })
        .await;
        assert!(consumer.retrying_error().is_some());
        tokio::time::pause();
        tokio::time::advance(TEST_TIMEOUT * 3).await;
        tokio::time::resume();
    }
    cluster_mock.set(0, part(1, 10));
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
}

#[tokio::test]
async fn max_poll_records_limits_the_polls_without_a_limit_of_their_own() {
    let cluster_mock = MockCluster::start(1, &[part(1, 10)]).await;
    let client = cluster_mock.client(TEST_TIMEOUT).await;
    let mut consumer = client.consumer().max_poll_records(2).build();
    consumer.assign("t", 0, StartAt::Start);
    assert_eq!(read(consumer.next_batch()).await, [0, 1]);
    assert_eq!(read(consumer.next_batch_of(3)).await, [2, 3, 4]);

    let member = client.group_consumer("g").subscribe(["t"]);
    let member = member.start_at(OffsetAt::Start).max_poll_records(2);
    let mut member = with_timeout(member.build()).await.unwrap();
    assert_eq!(read(member.next_batch()).await, [0, 1]);
    let event = with_timeout(member.next_event()).await.unwrap();
    assert!(
        matches!(&event, GroupEvent::Records(records) if records.len() == 2),
        "{event:?}"
    );
    with_timeout(member.commit()).await.unwrap();
    assert_eq!(cluster_mock.state().committed[&("t".to_owned(), 0)], 4);
}

#[tokio::test]
async fn short_waits_are_enough_for_slow_brokers() {
    let cluster_mock = MockCluster::start(1, &[part(1, 10)]).await;
    let client = cluster_mock.client(TEST_TIMEOUT).await;
    let mut consumer = reader(&client, &[StartAt::Start]);
    cluster_mock.state().delay = Duration::from_millis(60);
    assert_eq!(read(insist!(consumer.next_batch())).await.len(), 10);
}

#[tokio::test]
async fn short_waits_are_enough_when_a_broker_vanishes() {
    let cluster_mock = MockCluster::start(3, &[part(2, 10)]).await;
    let client = cluster_mock.client(TEST_TIMEOUT).await;
    let mut consumer = reader(&client, &[StartAt::Start]);
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
    // The broker that has served the metadata so far hangs, so it does not report the new leader.
    cluster_mock.state().hung_brokers.insert(1);
    cluster_mock.set(0, part(3, 20));
    assert_eq!(read(insist!(consumer.next_batch())).await[0], 10);
}

#[tokio::test]
async fn a_broker_that_hangs_delays_one_request_and_not_every_one() {
    let cluster_mock = MockCluster::start(2, &[part(2, 0)]).await;
    let client = cluster_mock.client(TEST_TIMEOUT).await;
    cluster_mock.state().hung_brokers.insert(1);
    for _ in 0..20 {
        client.cluster.refresh("t").await.expect("a topic");
    }
    let to_hung_broker = cluster_mock
        .state()
        .requests
        .iter()
        .filter(|(node, _)| *node == 1)
        .count();
    assert!(to_hung_broker < 10, "{to_hung_broker} requests");
}

#[tokio::test]
async fn every_partition_is_fetched_first_while_one_is_always_busy() {
    let cluster_mock = MockCluster::start(1, &[part(1, 0); 3]).await;
    let client = cluster_mock.client(TEST_TIMEOUT).await;
    let mut consumer = reader(&client, &[StartAt::Start; 3]);
    with_timeout(async {
        for end in 1.. {
            cluster_mock.set(0, part(1, end));
            read(consumer.next_batch()).await;
            if cluster_mock.state().first_fetched.len() == 3 {
                break;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn a_truncation_is_reported_until_a_seek_and_a_clean_election_is_not() {
    let cluster_mock = MockCluster::start(1, &[part(1, 10)]).await;
    let mut consumer = reader(&cluster_mock.client(TEST_TIMEOUT).await, &[StartAt::Start]);
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
    cluster_mock.state().epoch_starts.push(10);
    cluster_mock.set(0, part(1, 20));
    assert_eq!(read(consumer.next_batch()).await, Vec::from_iter(10..20));
    cluster_mock.state().epoch_starts.push(15);
    cluster_mock.set(0, part(1, 30));
    for _ in 0..2 {
        let error = with_timeout(consumer.next_batch()).await.unwrap_err();
        assert!(
            matches!(
                error,
                ConsumeError::Truncated {
                    offset: 20,
                    truncated_to: 15,
                    ..
                }
            ),
            "{error}"
        );
    }
    consumer.seek("t", 0, StartAt::Offset(15));
    assert_eq!(read(consumer.next_batch()).await[0], 15);
}

#[tokio::test]
async fn a_full_buffer_stops_fetching_ahead_but_a_paused_partition_stops_no_other() {
    let cluster_mock = MockCluster::start(1, &[part(1, 100); 8]).await;
    let client = cluster_mock.client(TEST_TIMEOUT).await;
    let mut consumer = client.consumer().max_buffered_bytes(1000).build();
    consumer.assign_topic("t", StartAt::Start).await.unwrap();
    for fetches in 1..=8 {
        let records = with_timeout(consumer.next_batch_of(1)).await.unwrap();
        assert_eq!(
            cluster_mock.count(1, ApiKey::Fetch),
            fetches,
            "one batch fits"
        );
        consumer.pause("t", records[0].partition);
    }
}

#[tokio::test]
async fn a_missing_topic_is_reported_before_the_retry_deadline() {
    let cluster_mock = MockCluster::start(1, &[]).await;
    let mut client = cluster_mock.client(Duration::MAX).await;
    std::sync::Arc::get_mut(&mut client.cluster)
        .unwrap()
        .unknown_topic_timeout = QUIET_PERIOD;
    let (producer, mut consumer) = (client.producer().build(), client.consumer().build());
    consumer.assign("typo", 0, StartAt::Start);
    let member = client.group_consumer("g").subscribe(["typo"]);
    let errors = [
        with_timeout(producer.send("typo", crate::Record::default()))
            .await
            .unwrap_err()
            .to_string(),
        with_timeout(member.build()).await.unwrap_err().to_string(),
        with_timeout(consumer.next_batch())
            .await
            .unwrap_err()
            .to_string(),
    ];
    assert_eq!(errors, ["topic \"typo\" does not exist"; 3]);
}

/// A client that looks for new leaders often.
async fn fast_refreshing_client(cluster_mock: &MockCluster) -> Client {
    let mut client = cluster_mock.client(TEST_TIMEOUT).await;
    let cluster = std::sync::Arc::get_mut(&mut client.cluster).expect("nobody else uses it yet");
    cluster.metadata_age_max = Duration::from_millis(20);
    client
}

/// Broker 2 takes over from broker 1, which notices nothing, and gets ten more records.
fn depose_first_broker(cluster_mock: &MockCluster) {
    cluster_mock.depose(1);
    cluster_mock.state().epoch_starts.push(10);
    cluster_mock.state().coordinator = 2;
    cluster_mock.set(0, part(2, 20));
}

#[tokio::test]
async fn a_consumer_leaves_an_idle_deposed_leader() {
    let cluster_mock = MockCluster::start(2, &[part(1, 10)]).await;
    let mut consumer = reader(
        &fast_refreshing_client(&cluster_mock).await,
        &[StartAt::Offset(0)],
    );
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
    depose_first_broker(&cluster_mock);
    assert_eq!(read(consumer.next_batch()).await, Vec::from_iter(10..20));
}

#[tokio::test]
async fn a_member_leaves_a_deposed_coordinator_that_accepts_its_heartbeats() {
    let cluster_mock = MockCluster::start(2, &[part(1, 10)]).await;
    let client = fast_refreshing_client(&cluster_mock).await;
    let member = client.group_consumer("g").subscribe(["t"]);
    let mut member = with_timeout(member.start_at(OffsetAt::Start).build())
        .await
        .unwrap();
    assert_eq!(read(member.next_batch()).await.len(), 10);
    depose_first_broker(&cluster_mock);
    assert_eq!(read(member.next_batch()).await, Vec::from_iter(10..20));
    cluster_mock.await_request(2, ApiKey::Heartbeat).await;
}
