//! Members of a group.

use std::sync::Arc;
use std::time::Duration;

use logd_proto::ErrorCode;
use logd_proto::api::served::ApiKey;

use super::mock_cluster::{MockCluster, MockPartition};
use super::{QUIET_PERIOD, TEST_TIMEOUT, insist, read, with_timeout};
use crate::{GroupConsumer, GroupConsumerBuilder, OffsetAt};

/// A member sends five heartbeats in this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

const fn partition(end: i64) -> MockPartition {
    let leader = Some(1);
    MockPartition { leader, end }
}

async fn member(cluster_mock: &MockCluster) -> GroupConsumerBuilder {
    let client = cluster_mock.client(TEST_TIMEOUT).await;
    let member = client.group_consumer("g").subscribe(["t"]);
    member.max_wait(Duration::from_millis(10))
}

/// Joins the group and resolves the end offset of "t".
async fn reads_nothing(member: &mut GroupConsumer) {
    with_timeout(async {
        while member.position("t", 0).is_none() {
            let next = tokio::time::timeout(QUIET_PERIOD, member.next_batch());
            assert!(next.await.is_err(), "there is nothing to read");
        }
    })
    .await;
}

/// Triggers a rebalance, and returns the offsets of the records that follow it.
async fn read_after_rebalance(cluster_mock: &MockCluster, member: &mut GroupConsumer) -> Vec<i64> {
    cluster_mock.state().rebalances = true;
    cluster_mock.await_request(1, ApiKey::Heartbeat).await;
    // The next heartbeat shows that the member has processed the response.
    cluster_mock.await_request(1, ApiKey::Heartbeat).await;
    read(member.next_batch()).await
}

#[tokio::test]
async fn the_successor_of_a_member_that_read_nothing_starts_where_it_did() {
    let cluster_mock = MockCluster::start(1, &[partition(100)]).await;
    let first = member(&cluster_mock).await.auto_commit(TEST_TIMEOUT);
    let mut first = first.build().await.expect("a member");
    reads_nothing(&mut first).await;
    first.close().await.expect("it leaves");
    cluster_mock.set(0, partition(150));
    let mut next = member(&cluster_mock).await.build().await.expect("a member");
    assert_eq!(read(next.next_batch()).await[0], 100);
}

#[tokio::test]
async fn maximal_timeouts_do_not_overflow() {
    let cluster_mock = MockCluster::start(1, &[partition(10)]).await;
    let member = member(&cluster_mock).await.max_wait(Duration::MAX);
    let member = member.session_timeout(Duration::MAX);
    let member = member.rebalance_timeout(Duration::MAX);
    let member = member.start_at(OffsetAt::Start).build().await;
    let mut member = member.expect("a member");
    assert_eq!(read(member.next_batch()).await.len(), 10);
}

#[tokio::test]
async fn a_group_without_a_commit_is_rewound_to_where_it_began() {
    let cluster_mock = MockCluster::start(1, &[partition(100)]).await;
    let member = member(&cluster_mock).await.session_timeout(SESSION_TIMEOUT);
    let mut member = member.build().await.expect("a member");
    reads_nothing(&mut member).await;
    cluster_mock.set(0, partition(110));
    assert_eq!(read(member.next_batch()).await[0], 100);
    cluster_mock.set(0, partition(150));
    for generation in 2..4 {
        member.rewind().await.expect("the group answers");
        assert_eq!(read(member.next_batch()).await[0], 100);
        // The next generation starts at the end, and is rewound to the same offset.
        cluster_mock.state().rebalances = true;
        with_timeout(async {
            while cluster_mock.state().generation < generation {
                drop(tokio::time::timeout(QUIET_PERIOD, member.next_batch()).await);
            }
        })
        .await;
    }
    // The same holds if that generation ends before it has returned a record.
    member.rewind().await.expect("the group answers");
    assert_eq!(
        read_after_rebalance(&cluster_mock, &mut member).await[0],
        100
    );
}

#[tokio::test]
async fn a_group_leader_retries_a_failed_metadata_request() {
    let cluster_mock = MockCluster::start(1, &[partition(0)]).await;
    let mut member = member(&cluster_mock).await.build().await.expect("a member");
    let refusal = (ErrorCode::LeaderNotAvailable, 2);
    cluster_mock
        .state()
        .injected_errors
        .insert(ApiKey::Metadata, refusal);
    member.join().await.expect("it joins");
    assert_eq!(member.assignment(), [("t".to_owned(), 0)]);
}

#[tokio::test]
async fn a_transaction_does_not_outlive_the_generation_that_it_read_in() {
    let cluster_mock = MockCluster::start(1, &[partition(0)]).await;
    let member = member(&cluster_mock).await.session_timeout(SESSION_TIMEOUT);
    let mut member = member.start_at(OffsetAt::Start).build().await;
    let member = member.as_mut().expect("a member");
    reads_nothing(member).await;
    cluster_mock.set(0, partition(10));
    let transaction = ("id", (1, 0));
    assert_eq!(read(member.next_batch()).await[0], 0);
    assert_eq!(
        read_after_rebalance(&cluster_mock, member).await.last(),
        Some(&9),
        "they come again"
    );
    let error = member
        .commit_in_transaction(transaction.0, transaction.1)
        .await;
    let error = error.expect_err("the first ten are not counted any more");
    assert_eq!(error.kafka_code(), Some(ErrorCode::IllegalGeneration));
    assert!(cluster_mock.state().committed.is_empty());

    member.rewind().await.expect("the group answers");
    assert_eq!(read(member.next_batch()).await.len(), 10);
    let done = member
        .commit_in_transaction(transaction.0, transaction.1)
        .await;
    done.expect("the whole transaction is of this generation");
    // Committed records need no rewind.
    cluster_mock.set(0, partition(20));
    assert_eq!(read_after_rebalance(&cluster_mock, member).await[0], 10);
    let done = member
        .commit_in_transaction(transaction.0, transaction.1)
        .await;
    done.expect("nothing was lost in between");
    // A transaction that failed before a rebalance does not affect the next one.
    cluster_mock.set(0, partition(30));
    assert_eq!(read(member.next_batch()).await[0], 20);
    let refusal = (ErrorCode::IllegalGeneration, 1);
    cluster_mock
        .state()
        .injected_errors
        .insert(ApiKey::TxnOffsetCommit, refusal);
    let refused = member
        .commit_in_transaction(transaction.0, transaction.1)
        .await;
    refused.expect_err("the coordinator refuses");
    assert_eq!(read_after_rebalance(&cluster_mock, member).await[0], 20);
    let done = member
        .commit_in_transaction(transaction.0, transaction.1)
        .await;
    done.expect("it begins anew");
}

#[tokio::test]
async fn short_waits_are_enough_for_a_slow_coordinator() {
    let cluster_mock = MockCluster::start(1, &[partition(10)]).await;
    cluster_mock
        .state()
        .committed
        .insert(("t".to_owned(), 0), 0);
    let member = member(&cluster_mock).await.session_timeout(SESSION_TIMEOUT);
    let mut member = member
        .auto_commit(TEST_TIMEOUT)
        .build()
        .await
        .expect("a member");
    cluster_mock.state().delay = Duration::from_millis(60);
    assert_eq!(read(insist!(member.next_batch())).await.len(), 10);
    // The commit before a rebalance takes longer than a call, too.
    cluster_mock.state().rebalances = true;
    cluster_mock.await_request(1, ApiKey::Heartbeat).await;
    let next = tokio::spawn(async move { read(insist!(member.next_batch())).await });
    with_timeout(async {
        while cluster_mock.state().generation < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_eq!(cluster_mock.state().committed[&("t".to_owned(), 0)], 10);
    cluster_mock.set(0, partition(20));
    assert_eq!(next.await.expect("it reads")[0], 10);
}

#[tokio::test]
async fn a_session_depends_on_no_other_broker_than_the_coordinator() {
    let cluster_mock = MockCluster::start(2, &[partition(0)]).await;
    cluster_mock.state().coordinator = 2;
    let member = member(&cluster_mock).await.session_timeout(SESSION_TIMEOUT);
    let mut member = member.build().await.expect("a member");
    member.join().await.expect("it joins");
    cluster_mock.state().hung_brokers.insert(1);
    let requests = cluster_mock.count(1, ApiKey::FindCoordinator);
    for _ in 0..4 {
        cluster_mock.await_request(2, ApiKey::Heartbeat).await;
    }
    assert_eq!(cluster_mock.count(1, ApiKey::FindCoordinator), requests);
    // When the coordinator fails, the member finds its successor.
    cluster_mock.state().hung_brokers = [2].into();
    cluster_mock.state().coordinator = 1;
    cluster_mock.await_request(1, ApiKey::Heartbeat).await;
}

#[tokio::test]
async fn a_session_is_kept_alive_while_offsets_wait_for_a_transaction() {
    let cluster_mock = MockCluster::start(1, &[partition(10)]).await;
    cluster_mock
        .state()
        .committed
        .insert(("t".to_owned(), 0), 5);
    let unstable = (ErrorCode::UnstableOffsetCommit, usize::MAX);
    cluster_mock
        .state()
        .injected_errors
        .insert(ApiKey::OffsetFetch, unstable);
    let member = member(&cluster_mock).await.session_timeout(SESSION_TIMEOUT);
    let mut member = member.read_committed().build().await.expect("a member");
    let reads = tokio::spawn(async move { read(member.next_batch()).await });
    for _ in 0..2 {
        cluster_mock.await_request(1, ApiKey::Heartbeat).await;
    }
    cluster_mock.state().injected_errors.clear();
    assert_eq!(reads.await.expect("it reads")[0], 5);
    assert_eq!(cluster_mock.state().generation, 1);
}

#[tokio::test]
async fn a_client_without_retries_does_not_send_requests_in_a_busy_loop() {
    let cluster_mock = MockCluster::start(1, &[partition(10)]).await;
    let mut client = cluster_mock.client(Duration::ZERO).await;
    let cluster = Arc::get_mut(&mut client.cluster).expect("nobody else uses it yet");
    cluster.metadata_age_max = Duration::ZERO;
    client.cluster.fetch_topic("t").await.expect("a topic");
    let requests = cluster_mock.count(1, ApiKey::Metadata);
    for _ in 0..100 {
        client.cluster.topic("t").await.expect("it is known");
    }
    cluster_mock.await_request(1, ApiKey::Metadata).await;
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(cluster_mock.count(1, ApiKey::Metadata), requests + 1);

    let unstable = (ErrorCode::UnstableOffsetCommit, usize::MAX);
    cluster_mock
        .state()
        .injected_errors
        .insert(ApiKey::OffsetFetch, unstable);
    let client = cluster_mock.client(Duration::ZERO).await;
    let member = client.group_consumer("g").subscribe(["t"]).build().await;
    let mut member = member.expect("a member");
    drop(tokio::time::timeout(QUIET_PERIOD, member.next_batch()).await);
    let requests = cluster_mock.count(1, ApiKey::OffsetFetch);
    assert!(requests < 10, "{requests} questions");
}

#[tokio::test]
async fn new_partitions_are_noticed() {
    let cluster_mock = MockCluster::start(1, &[partition(0)]).await;
    let mut client = cluster_mock.client(TEST_TIMEOUT).await;
    let cluster = Arc::get_mut(&mut client.cluster).expect("nobody else uses it yet");
    cluster.metadata_age_max = Duration::from_millis(20);
    let member = client.group_consumer("g").subscribe(["t"]).build().await;
    let mut member = member.expect("a member");
    reads_nothing(&mut member).await;
    assert_eq!(member.assignment().len(), 1);
    let topic = || client.cluster.topic("t");
    let known = async || topic().await.expect("a topic").partitions.len();
    assert_eq!(known().await, 1);
    cluster_mock
        .state()
        .topics
        .insert("t".to_owned(), vec![partition(0); 3]);
    with_timeout(async {
        while known().await < 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        while member.assignment().len() < 3 {
            drop(tokio::time::timeout(QUIET_PERIOD, member.next_batch()).await);
        }
    })
    .await;
}

#[tokio::test]
async fn auto_commit_runs_while_next_batch_waits_on_an_idle_topic() {
    let cluster_mock = MockCluster::start(1, &[partition(50)]).await;
    let member = member(&cluster_mock).await.start_at(OffsetAt::Start);
    let member = member.auto_commit(Duration::from_secs(1)).build().await;
    let mut member = member.expect("a member");
    assert_eq!(read(member.next_batch()).await.len(), 50);
    let committed = with_timeout(async {
        while cluster_mock.state().committed.get(&("t".to_owned(), 0)) != Some(&50) {
            cluster_mock.await_request(1, ApiKey::Fetch).await;
        }
    });
    tokio::select! {
        batch = member.next_batch() => panic!("the topic is idle: {batch:?}"),
        () = committed => {}
    }
    cluster_mock.set(0, partition(60));
    assert_eq!(read(member.next_batch()).await, Vec::from_iter(50..60));
}

#[tokio::test]
async fn auto_commit_does_not_run_while_the_caller_processes_a_batch() {
    let cluster_mock = MockCluster::start(1, &[partition(50)]).await;
    let member = member(&cluster_mock).await.start_at(OffsetAt::Start);
    let member = member
        .session_timeout(SESSION_TIMEOUT)
        .auto_commit(Duration::ZERO);
    let mut member = member.build().await.expect("a member");
    assert_eq!(read(member.next_batch()).await.len(), 50);
    for _ in 0..2 {
        cluster_mock.await_request(1, ApiKey::Heartbeat).await;
    }
    assert!(
        cluster_mock
            .state()
            .committed
            .values()
            .all(|offset| *offset == 0)
    );
}

#[tokio::test]
async fn a_member_and_its_successor_continue_where_the_log_was_truncated() {
    let cluster_mock = MockCluster::start(1, &[partition(10)]).await;
    cluster_mock.state().epoch_starts.push(0);
    let builder = member(&cluster_mock).await.start_at(OffsetAt::Start);
    let mut first = builder.clone().build().await.unwrap();
    assert_eq!(read(first.next_batch()).await.len(), 10);
    first.commit().await.unwrap();
    assert_eq!(cluster_mock.state().committed_epoch, 1);
    cluster_mock.state().epoch_starts.push(5);
    cluster_mock.set(0, partition(20));
    assert_eq!(read(first.next_batch()).await[0], 5);
    first.leave().await.unwrap();
    let mut successor = builder.build().await.unwrap();
    assert_eq!(read(successor.next_batch()).await[0], 5);
}
