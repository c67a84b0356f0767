//! Consumers with manually assigned partitions.

use std::time::Duration;

use logd_proto::api::served::ApiKey;

use super::world::{Part, World};
use super::{A_WHILE, PATIENCE, insist, read, soon};
use crate::error::{ConsumeError, MetadataError};
use crate::{Client, Consumer, GroupEvent, OffsetAt, StartAt};

const fn part(leader: i32, end: i64) -> Part {
    let leader = Some(leader);
    Part { leader, end }
}

const NOBODY: Part = Part {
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
    let world = World::start(2, &[part(1, 10)]).await;
    let client = world.client(PATIENCE).await;
    let mut consumer = reader(&client, &[StartAt::Offset(0)]);
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
    // The next fetch is under way. It is answered while the caller works, and then another broker leads.
    world.set(0, part(1, 20));
    world.hears(1, ApiKey::Fetch).await;
    tokio::time::sleep(A_WHILE).await;
    world.set(0, part(2, 20));
    let known = client.cluster.refresh("t").await;
    assert_eq!(known.expect("a topic").partitions[0].leader, Some(2));
    let mut seen = read(consumer.next_batch()).await;
    world.set(0, part(2, 30));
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
    soon(records).await.len()
}

#[tokio::test]
async fn a_partition_without_a_leader_holds_up_no_other_and_is_told() {
    for start in [StartAt::Start, StartAt::Offset(0)] {
        let world = World::start(1, &[NOBODY, part(1, 10)]).await;
        let client = world.client(A_WHILE * 5).await;
        let mut consumer = reader(&client, &[start, start]);
        assert_eq!(read_past_errors(&mut consumer).await, 10, "{start:?}");
        let error = soon(consumer.next_batch()).await;
        let error = error.expect_err("nobody leads it");
        assert!(has_no_leader(&error), "{error}");
        assert!(consumer.trouble().is_some_and(has_no_leader));
        for (index, end) in [(1, 20), (0, 10)] {
            world.set(index, part(1, end));
            assert_eq!(read_past_errors(&mut consumer).await, 10);
        }
    }
}

#[tokio::test]
async fn the_applications_time_between_polls_does_not_use_up_the_retry_deadline() {
    let world = World::start(1, &[NOBODY]).await;
    let client = world.client(PATIENCE * 2).await;
    let mut consumer = reader(&client, &[StartAt::Offset(0)]);
    for _ in 0..2 {
        let lookups = world.count(1, ApiKey::Metadata);
        soon(async {
            while world.count(1, ApiKey::Metadata) < lookups + 3 {
                let polled = tokio::time::timeout(A_WHILE, consumer.next_batch()).await;
                assert!(polled.is_err(), "{polled:?}");
            }
        })
        .await;
        assert!(consumer.trouble().is_some());
        tokio::time::pause();
        tokio::time::advance(PATIENCE * 3).await;
        tokio::time::resume();
    }
    world.set(0, part(1, 10));
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
}

#[tokio::test]
async fn max_poll_records_limits_the_polls_without_a_limit_of_their_own() {
    let world = World::start(1, &[part(1, 10)]).await;
    let client = world.client(PATIENCE).await;
    let mut consumer = client.consumer().max_poll_records(2).build();
    consumer.assign("t", 0, StartAt::Start);
    assert_eq!(read(consumer.next_batch()).await, [0, 1]);
    assert_eq!(read(consumer.next_batch_of(3)).await, [2, 3, 4]);

    let member = client.group_consumer("g").subscribe(["t"]);
    let member = member.start_at(OffsetAt::Start).max_poll_records(2);
    let mut member = soon(member.build()).await.unwrap();
    assert_eq!(read(member.next_batch()).await, [0, 1]);
    let event = soon(member.next_event()).await.unwrap();
    assert!(
        matches!(&event, GroupEvent::Records(records) if records.len() == 2),
        "{event:?}"
    );
    soon(member.commit()).await.unwrap();
    assert_eq!(world.now().committed[&("t".to_owned(), 0)], 4);
}

#[tokio::test]
async fn short_waits_are_enough_for_slow_brokers() {
    let world = World::start(1, &[part(1, 10)]).await;
    let client = world.client(PATIENCE).await;
    let mut consumer = reader(&client, &[StartAt::Start]);
    world.now().delay = Duration::from_millis(60);
    assert_eq!(read(insist!(consumer.next_batch())).await.len(), 10);
}

#[tokio::test]
async fn short_waits_are_enough_when_a_broker_vanishes() {
    let world = World::start(3, &[part(2, 10)]).await;
    let client = world.client(PATIENCE).await;
    let mut consumer = reader(&client, &[StartAt::Start]);
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
    // The broker that has served the metadata so far hangs, so it does not report the new leader.
    world.now().silent.insert(1);
    world.set(0, part(3, 20));
    assert_eq!(read(insist!(consumer.next_batch())).await[0], 10);
}

#[tokio::test]
async fn a_broker_that_hangs_is_waited_for_once_and_not_by_every_question() {
    let world = World::start(2, &[part(2, 0)]).await;
    let client = world.client(PATIENCE).await;
    world.now().silent.insert(1);
    for _ in 0..20 {
        client.cluster.refresh("t").await.expect("a topic");
    }
    let to_hung_broker = world
        .now()
        .asked
        .iter()
        .filter(|(node, _)| *node == 1)
        .count();
    assert!(to_hung_broker < 10, "{to_hung_broker} requests");
}

#[tokio::test]
async fn every_partition_is_asked_for_first_while_one_is_always_busy() {
    let world = World::start(1, &[part(1, 0); 3]).await;
    let client = world.client(PATIENCE).await;
    let mut consumer = reader(&client, &[StartAt::Start; 3]);
    soon(async {
        for end in 1.. {
            world.set(0, part(1, end));
            read(consumer.next_batch()).await;
            if world.now().first.len() == 3 {
                break;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn a_truncation_is_reported_until_a_seek_and_a_clean_election_is_not() {
    let world = World::start(1, &[part(1, 10)]).await;
    let mut consumer = reader(&world.client(PATIENCE).await, &[StartAt::Start]);
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
    world.now().epoch_starts.push(10);
    world.set(0, part(1, 20));
    assert_eq!(read(consumer.next_batch()).await, Vec::from_iter(10..20));
    world.now().epoch_starts.push(15);
    world.set(0, part(1, 30));
    for _ in 0..2 {
        let error = soon(consumer.next_batch()).await.unwrap_err();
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
    let world = World::start(1, &[part(1, 100); 8]).await;
    let client = world.client(PATIENCE).await;
    let mut consumer = client.consumer().max_buffered_bytes(1000).build();
    consumer.assign_topic("t", StartAt::Start).await.unwrap();
    for fetches in 1..=8 {
        let records = soon(consumer.next_batch_of(1)).await.unwrap();
        assert_eq!(world.count(1, ApiKey::Fetch), fetches, "one batch fits");
        consumer.pause("t", records[0].partition);
    }
}

#[tokio::test]
async fn a_missing_topic_is_reported_before_the_retry_deadline() {
    let world = World::start(1, &[]).await;
    let mut client = world.client(Duration::MAX).await;
    std::sync::Arc::get_mut(&mut client.cluster)
        .unwrap()
        .unknown_topic_timeout = A_WHILE;
    let (producer, mut consumer) = (client.producer().build(), client.consumer().build());
    consumer.assign("typo", 0, StartAt::Start);
    let member = client.group_consumer("g").subscribe(["typo"]);
    let errors = [
        soon(producer.send("typo", crate::Record::default()))
            .await
            .unwrap_err()
            .to_string(),
        soon(member.build()).await.unwrap_err().to_string(),
        soon(consumer.next_batch()).await.unwrap_err().to_string(),
    ];
    assert_eq!(errors, ["topic \"typo\" does not exist"; 3]);
}

/// A client that looks for new leaders often.
async fn watchful(world: &World) -> Client {
    let mut client = world.client(PATIENCE).await;
    let cluster = std::sync::Arc::get_mut(&mut client.cluster).expect("nobody else uses it yet");
    cluster.metadata_age_max = Duration::from_millis(20);
    client
}

/// Broker 2 takes over from broker 1, which notices nothing, and gets ten more records.
fn depose_first_broker(world: &World) {
    world.depose(1);
    world.now().epoch_starts.push(10);
    world.now().coordinator = 2;
    world.set(0, part(2, 20));
}

#[tokio::test]
async fn a_consumer_leaves_an_idle_deposed_leader() {
    let world = World::start(2, &[part(1, 10)]).await;
    let mut consumer = reader(&watchful(&world).await, &[StartAt::Offset(0)]);
    assert_eq!(read(consumer.next_batch()).await.len(), 10);
    depose_first_broker(&world);
    assert_eq!(read(consumer.next_batch()).await, Vec::from_iter(10..20));
}

#[tokio::test]
async fn a_member_leaves_a_deposed_coordinator_that_accepts_its_heartbeats() {
    let world = World::start(2, &[part(1, 10)]).await;
    let client = watchful(&world).await;
    let member = client.group_consumer("g").subscribe(["t"]);
    let mut member = soon(member.start_at(OffsetAt::Start).build())
        .await
        .unwrap();
    assert_eq!(read(member.next_batch()).await.len(), 10);
    depose_first_broker(&world);
    assert_eq!(read(member.next_batch()).await, Vec::from_iter(10..20));
    world.hears(2, ApiKey::Heartbeat).await;
}
