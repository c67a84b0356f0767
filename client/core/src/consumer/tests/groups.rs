//! Members of a group.

use std::sync::Arc;
use std::time::Duration;

use logd_proto::ErrorCode;
use logd_proto::api::served::ApiKey;

use super::world::{Part, World};
use super::{A_WHILE, PATIENCE, insist, read, soon};
use crate::{GroupConsumer, GroupConsumerBuilder, OffsetAt};

/// A member sends five heartbeats in this time.
const SESSION: Duration = Duration::from_secs(3);

const fn part(end: i64) -> Part {
    let leader = Some(1);
    Part { leader, end }
}

async fn member(world: &World) -> GroupConsumerBuilder {
    let client = world.client(PATIENCE).await;
    let member = client.group_consumer("g").subscribe(["t"]);
    member.max_wait(Duration::from_millis(10))
}

/// Joins the group and resolves the end offset of "t".
async fn reads_nothing(member: &mut GroupConsumer) {
    soon(async {
        while member.position("t", 0).is_none() {
            let next = tokio::time::timeout(A_WHILE, member.next_batch());
            assert!(next.await.is_err(), "there is nothing to read");
        }
    })
    .await;
}

/// Triggers a rebalance, and returns the offsets of the records that follow it.
async fn read_after_rebalance(world: &World, member: &mut GroupConsumer) -> Vec<i64> {
    world.now().rebalances = true;
    world.hears(1, ApiKey::Heartbeat).await;
    // The next heartbeat shows that the member has processed the response.
    world.hears(1, ApiKey::Heartbeat).await;
    read(member.next_batch()).await
}

#[tokio::test]
async fn whoever_follows_a_member_that_read_nothing_begins_where_it_did() {
    let world = World::start(1, &[part(100)]).await;
    let first = member(&world).await.auto_commit(PATIENCE);
    let mut first = first.build().await.expect("a member");
    reads_nothing(&mut first).await;
    first.close().await.expect("it leaves");
    world.set(0, part(150));
    let mut next = member(&world).await.build().await.expect("a member");
    assert_eq!(read(next.next_batch()).await[0], 100);
}

#[tokio::test]
async fn whoever_has_all_the_time_in_the_world_gets_records_too() {
    let world = World::start(1, &[part(10)]).await;
    let member = member(&world).await.max_wait(Duration::MAX);
    let member = member.session_timeout(Duration::MAX);
    let member = member.rebalance_timeout(Duration::MAX);
    let member = member.start_at(OffsetAt::Start).build().await;
    let mut member = member.expect("a member");
    assert_eq!(read(member.next_batch()).await.len(), 10);
}

#[tokio::test]
async fn a_group_without_a_commit_is_rewound_to_where_it_began() {
    let world = World::start(1, &[part(100)]).await;
    let member = member(&world).await.session_timeout(SESSION);
    let mut member = member.build().await.expect("a member");
    reads_nothing(&mut member).await;
    world.set(0, part(110));
    assert_eq!(read(member.next_batch()).await[0], 100);
    world.set(0, part(150));
    for generation in 2..4 {
        member.rewind().await.expect("the group answers");
        assert_eq!(read(member.next_batch()).await[0], 100);
        // The next generation starts at the end, and is rewound to the same offset.
        world.now().rebalances = true;
        soon(async {
            while world.now().generation < generation {
                drop(tokio::time::timeout(A_WHILE, member.next_batch()).await);
            }
        })
        .await;
    }
    // The same holds if that generation ends before it has returned a record.
    member.rewind().await.expect("the group answers");
    assert_eq!(read_after_rebalance(&world, &mut member).await[0], 100);
}

#[tokio::test]
async fn a_leader_that_is_not_told_a_topics_partitions_asks_again() {
    let world = World::start(1, &[part(0)]).await;
    let mut member = member(&world).await.build().await.expect("a member");
    let refusal = (ErrorCode::LeaderNotAvailable, 2);
    world.now().refused.insert(ApiKey::Metadata, refusal);
    member.join().await.expect("it joins");
    assert_eq!(member.assignment(), [("t".to_owned(), 0)]);
}

#[tokio::test]
async fn a_transaction_does_not_outlive_the_generation_that_it_read_in() {
    let world = World::start(1, &[part(0)]).await;
    let member = member(&world).await.session_timeout(SESSION);
    let mut member = member.start_at(OffsetAt::Start).build().await;
    let member = member.as_mut().expect("a member");
    reads_nothing(member).await;
    world.set(0, part(10));
    let within = ("id", (1, 0));
    assert_eq!(read(member.next_batch()).await[0], 0);
    assert_eq!(
        read_after_rebalance(&world, member).await.last(),
        Some(&9),
        "they come again"
    );
    let error = member.commit_within(within.0, within.1).await;
    let error = error.expect_err("the first ten are not counted any more");
    assert_eq!(error.kafka_code(), Some(ErrorCode::IllegalGeneration));
    assert!(world.now().committed.is_empty());

    member.rewind().await.expect("the group answers");
    assert_eq!(read(member.next_batch()).await.len(), 10);
    let done = member.commit_within(within.0, within.1).await;
    done.expect("the whole transaction is of this generation");
    // Committed records need no rewind.
    world.set(0, part(20));
    assert_eq!(read_after_rebalance(&world, member).await[0], 10);
    let done = member.commit_within(within.0, within.1).await;
    done.expect("nothing was lost in between");
    // A transaction that failed before a rebalance does not affect the next one.
    world.set(0, part(30));
    assert_eq!(read(member.next_batch()).await[0], 20);
    let refusal = (ErrorCode::IllegalGeneration, 1);
    world.now().refused.insert(ApiKey::TxnOffsetCommit, refusal);
    let refused = member.commit_within(within.0, within.1).await;
    refused.expect_err("the coordinator refuses");
    assert_eq!(read_after_rebalance(&world, member).await[0], 20);
    let done = member.commit_within(within.0, within.1).await;
    done.expect("it begins anew");
}

#[tokio::test]
async fn short_waits_are_enough_for_a_slow_coordinator() {
    let world = World::start(1, &[part(10)]).await;
    world.now().committed.insert(("t".to_owned(), 0), 0);
    let member = member(&world).await.session_timeout(SESSION);
    let mut member = member
        .auto_commit(PATIENCE)
        .build()
        .await
        .expect("a member");
    world.now().delay = Duration::from_millis(60);
    assert_eq!(read(insist!(member.next_batch())).await.len(), 10);
    // The commit before a rebalance takes longer than a call, too.
    world.now().rebalances = true;
    world.hears(1, ApiKey::Heartbeat).await;
    let next = tokio::spawn(async move { read(insist!(member.next_batch())).await });
    soon(async {
        while world.now().generation < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_eq!(world.now().committed[&("t".to_owned(), 0)], 10);
    world.set(0, part(20));
    assert_eq!(next.await.expect("it reads")[0], 10);
}

#[tokio::test]
async fn a_session_depends_on_no_other_broker_than_the_coordinator() {
    let world = World::start(2, &[part(0)]).await;
    world.now().coordinator = 2;
    let member = member(&world).await.session_timeout(SESSION);
    let mut member = member.build().await.expect("a member");
    member.join().await.expect("it joins");
    world.now().silent.insert(1);
    let asked = world.count(1, ApiKey::FindCoordinator);
    for _ in 0..4 {
        world.hears(2, ApiKey::Heartbeat).await;
    }
    assert_eq!(world.count(1, ApiKey::FindCoordinator), asked);
    // When the coordinator fails, the member finds its successor.
    world.now().silent = [2].into();
    world.now().coordinator = 1;
    world.hears(1, ApiKey::Heartbeat).await;
}

#[tokio::test]
async fn a_session_is_kept_alive_while_offsets_wait_for_a_transaction() {
    let world = World::start(1, &[part(10)]).await;
    world.now().committed.insert(("t".to_owned(), 0), 5);
    let unstable = (ErrorCode::UnstableOffsetCommit, usize::MAX);
    world.now().refused.insert(ApiKey::OffsetFetch, unstable);
    let member = member(&world).await.session_timeout(SESSION);
    let mut member = member.read_committed().build().await.expect("a member");
    let reads = tokio::spawn(async move { read(member.next_batch()).await });
    for _ in 0..2 {
        world.hears(1, ApiKey::Heartbeat).await;
    }
    world.now().refused.clear();
    assert_eq!(reads.await.expect("it reads")[0], 5);
    assert_eq!(world.now().generation, 1);
}

#[tokio::test]
async fn whoever_repeats_no_question_does_not_ask_without_a_pause_either() {
    let world = World::start(1, &[part(10)]).await;
    let mut client = world.client(Duration::ZERO).await;
    let cluster = Arc::get_mut(&mut client.cluster).expect("nobody else uses it yet");
    cluster.metadata_age_max = Duration::ZERO;
    client.cluster.topic_now("t").await.expect("a topic");
    let asked = world.count(1, ApiKey::Metadata);
    for _ in 0..100 {
        client.cluster.topic("t").await.expect("it is known");
    }
    world.hears(1, ApiKey::Metadata).await;
    tokio::time::sleep(A_WHILE).await;
    assert_eq!(world.count(1, ApiKey::Metadata), asked + 1);

    let unstable = (ErrorCode::UnstableOffsetCommit, usize::MAX);
    world.now().refused.insert(ApiKey::OffsetFetch, unstable);
    let client = world.client(Duration::ZERO).await;
    let member = client.group_consumer("g").subscribe(["t"]).build().await;
    let mut member = member.expect("a member");
    drop(tokio::time::timeout(A_WHILE, member.next_batch()).await);
    let asked = world.count(1, ApiKey::OffsetFetch);
    assert!(asked < 10, "{asked} questions");
}

#[tokio::test]
async fn new_partitions_are_noticed() {
    let world = World::start(1, &[part(0)]).await;
    let mut client = world.client(PATIENCE).await;
    let cluster = Arc::get_mut(&mut client.cluster).expect("nobody else uses it yet");
    cluster.metadata_age_max = Duration::from_millis(20);
    let member = client.group_consumer("g").subscribe(["t"]).build().await;
    let mut member = member.expect("a member");
    reads_nothing(&mut member).await;
    assert_eq!(member.assignment().len(), 1);
    let topic = || client.cluster.topic("t");
    let known = async || topic().await.expect("a topic").partitions.len();
    assert_eq!(known().await, 1);
    world.now().topics.insert("t".to_owned(), vec![part(0); 3]);
    soon(async {
        while known().await < 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        while member.assignment().len() < 3 {
            drop(tokio::time::timeout(A_WHILE, member.next_batch()).await);
        }
    })
    .await;
}

#[tokio::test]
async fn auto_commit_runs_while_next_batch_waits_on_an_idle_topic() {
    let world = World::start(1, &[part(50)]).await;
    let member = member(&world).await.start_at(OffsetAt::Start);
    let member = member.auto_commit(Duration::from_secs(1)).build().await;
    let mut member = member.expect("a member");
    assert_eq!(read(member.next_batch()).await.len(), 50);
    let committed = soon(async {
        while world.now().committed.get(&("t".to_owned(), 0)) != Some(&50) {
            world.hears(1, ApiKey::Fetch).await;
        }
    });
    tokio::select! {
        batch = member.next_batch() => panic!("the topic is idle: {batch:?}"),
        () = committed => {}
    }
    world.set(0, part(60));
    assert_eq!(read(member.next_batch()).await, Vec::from_iter(50..60));
}

#[tokio::test]
async fn auto_commit_does_not_run_while_the_caller_processes_a_batch() {
    let world = World::start(1, &[part(50)]).await;
    let member = member(&world).await.start_at(OffsetAt::Start);
    let member = member.session_timeout(SESSION).auto_commit(Duration::ZERO);
    let mut member = member.build().await.expect("a member");
    assert_eq!(read(member.next_batch()).await.len(), 50);
    for _ in 0..2 {
        world.hears(1, ApiKey::Heartbeat).await;
    }
    assert!(world.now().committed.values().all(|offset| *offset == 0));
}

#[tokio::test]
async fn a_member_and_its_successor_continue_where_the_log_was_truncated() {
    let world = World::start(1, &[part(10)]).await;
    world.now().epoch_starts.push(0);
    let builder = member(&world).await.start_at(OffsetAt::Start);
    let mut first = builder.clone().build().await.unwrap();
    assert_eq!(read(first.next_batch()).await.len(), 10);
    first.commit().await.unwrap();
    assert_eq!(world.now().committed_epoch, 1);
    world.now().epoch_starts.push(5);
    world.set(0, part(20));
    assert_eq!(read(first.next_batch()).await[0], 5);
    first.leave().await.unwrap();
    let mut successor = builder.build().await.unwrap();
    assert_eq!(read(successor.next_batch()).await[0], 5);
}
