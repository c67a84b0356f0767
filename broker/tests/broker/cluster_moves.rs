//! Partitions that move between real brokers while clients use them.

use crate::common::requests::{SET, alter_or_try};
use crate::common::traffic::{Consuming, Producing, log_start, produce_all};
use crate::common::{Broker, PartitionView, free_addresses, until, until_seen};
use logd_proto::ErrorCode;
use std::net::SocketAddr;

/// Kafka's number for brokers, and what all of them are called.
const ALL_BROKERS: (i8, &str) = (4, "");

/// Nothing moves, and every replica of the topic keeps up.
async fn settled(at: &Broker, topic: &str) -> Vec<PartitionView> {
    let looked = async || (at.reassignments().await, at.describe(topic).await);
    let (_, partitions) = until_seen("every replica keeps up", looked, |(moving, partitions)| {
        moving.is_empty() && partitions.iter().all(PartitionView::is_whole)
    })
    .await;
    partitions
}

/// So many bytes per second are sent to replicas that are filled, by each broker; 0: without limit.
async fn fill_at(at: &Broker, rate: &str) {
    let change = ("logd.rpc.learner_bytes_per_second", SET, Some(rate));
    let mut client = at.connect().await;
    let altered = alter_or_try(&mut client, ALL_BROKERS, &[change], false).await;
    assert_eq!(altered, (0, String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_broker_grows_into_three_while_a_producer_runs() {
    let places = [free_addresses(), free_addresses(), free_addresses()];
    // Clients know where all three will be, or they could not outlive the first.
    let brokers = places.map(|p| p[0]);
    let one = Broker::join(places[0], &[]);
    one.create("grow", &[&[1], &[1], &[1]]).await;
    let consuming = Consuming::begin(&brokers, "grow", 3);
    let producing = Producing::begin(&brokers, "grow");
    let two = Broker::join(places[1], &[one.rpc]);
    let three = Broker::join(places[2], &[one.rpc]);
    until_seen(
        "three vote on metadata",
        || one.quorum(),
        |(voters, _)| *voters == [1, 2, 3],
    )
    .await;
    for member in [&two, &three] {
        let are_led = |all: &Vec<PartitionView>| all.iter().filter(|p| p.leader == 1).count() == 3;
        until_seen("it knows the leaders", || member.describe("grow"), are_led).await;
    }
    // Any broker takes it.
    assert_eq!(two.reassign("grow", 0, Some(&[1, 2, 3])).await, 0);
    assert_eq!(three.reassign("grow", 1, Some(&[2, 3, 1])).await, 0);
    assert_eq!(one.reassign("grow", 2, Some(&[3, 1, 2])).await, 0);
    settled(&one, "grow").await;
    let partitions = settled(&two, "grow").await;
    assert!(
        partitions.iter().all(|p| p.replicas.len() == 3),
        "{partitions:?}"
    );
    three.elect(None).await;
    until_seen(
        "preferred leaders lead",
        || two.describe("grow"),
        |all| all.iter().map(|p| p.leader).eq([1, 2, 3]),
    )
    .await;
    assert_eq!(
        one.elect(Some(("grow", 1))).await,
        [ErrorCode::ElectionNotNeeded.code()]
    );
    // What was acknowledged is on the others too.
    let mut one = one;
    one.kill();
    let count = producing.end();
    consuming.end(count);
    Consuming::begin(&brokers[1..], "grow", 3).end(count);
    drop(one);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_moves_while_clients_use_it_and_leaves_nothing_behind() {
    let members = Broker::cluster(3).start().await;
    let all: Vec<SocketAddr> = members.iter().map(|m| m.kafka).collect();
    members[0].create("moving", &[&[1]]).await;
    let consuming = Consuming::begin(&all, "moving", 1);
    let producing = Producing::begin(&all, "moving");
    for target in [&[2][..], &[3], &[3, 1], &[1, 2, 3], &[2]] {
        assert_eq!(members[0].reassign("moving", 0, Some(target)).await, 0);
        let partitions = settled(&members[0], "moving").await;
        assert_eq!(partitions[0].replicas, target);
        assert!(target.contains(&partitions[0].leader), "{partitions:?}");
    }
    let count = producing.end();
    consuming.end(count);
    let id = members[0].topic_id("moving").await;
    until("the replicas that were left are deleted", || {
        let held: Vec<bool> = members.iter().map(|m| m.holds(&id)).collect();
        held == [false, true, false]
    });
    Consuming::begin(&all, "moving", 1).end(count);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_cannot_end_is_shown_and_cancelled() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("stuck", &[&[1]]).await;
    members[2].kill();
    let at = &members[0];
    until_seen("one is away", || at.brokers(), |b| *b == [1, 2]).await;
    assert_eq!(at.reassign("stuck", 0, Some(&[3, 1])).await, 0);
    let moving = at.reassignments().await;
    assert_eq!(moving, [("stuck".to_owned(), 0, vec![3], vec![])]);
    assert_eq!(at.reassign("stuck", 0, None).await, 0);
    assert_eq!(at.reassignments().await, []);
    assert_eq!(at.describe("stuck").await[0].replicas, [1]);
    let again = at.reassign("stuck", 0, None).await;
    assert_eq!(again, ErrorCode::NoReassignmentInProgress.code());
    for bad in [&[1, 1][..], &[9], &[]] {
        let code = at.reassign("stuck", 0, Some(bad)).await;
        assert_eq!(code, ErrorCode::InvalidReplicaAssignment.code(), "{bad:?}");
    }
}

/// Replicas are filled at a rate that is never done; the metadata does not wait for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_disk_votes_on_metadata_before_it_has_its_partitions() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("slow", &[&[1, 2, 3]]).await;
    let brokers: Vec<SocketAddr> = members.iter().map(|m| m.kafka).collect();
    produce_all(&brokers, "slow", 0..10_000);
    settled(&members[0], "slow").await;
    let all_vote = async |at: &Broker| {
        let quorum = async || at.quorum().await;
        until_seen("three vote on metadata", quorum, |(v, _)| *v == [1, 2, 3]).await;
    };
    all_vote(&members[0]).await;
    fill_at(&members[0], "10").await;
    members[2].kill();
    until_seen("it is missed", || members[0].brokers(), |b| *b == [1, 2]).await;
    members[2].restart_wiped();
    all_vote(&members[0]).await;
    assert_eq!(members[0].describe("slow").await[0].in_sync.len(), 2);
    fill_at(&members[0], "0").await;
    settled(&members[0], "slow").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_old_goes_although_nobody_writes_any_more() {
    let members = Broker::cluster(3).start().await;
    let configs = [("segment.bytes", "16384"), ("retention.ms", "15000")];
    members[0].create_with("old", &[&[1, 2, 3]], &configs).await;
    let brokers: Vec<SocketAddr> = members.iter().map(|m| m.kafka).collect();
    // Several batches, which fill more than one segment.
    for first in [0, 1_000, 2_000] {
        produce_all(&brokers, "old", first..first + 1_000);
    }
    until("the log starts later", || log_start(&brokers, "old") > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_comes_back_with_an_empty_disk_is_healed() {
    let mut members = Broker::cluster(3).start().await;
    members[0]
        .create("healed", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]])
        .await;
    // Nobody writes to this one.
    members[0].create("idle", &[&[1, 2, 3], &[2, 1, 3]]).await;
    let producing = {
        let all: Vec<SocketAddr> = members.iter().map(|m| m.kafka).collect();
        Producing::begin(&all, "healed")
    };
    settled(&members[0], "healed").await;
    members[2].kill();
    until_seen(
        "it is missed",
        || members[0].describe("healed"),
        |all| all.iter().all(|p| p.in_sync.len() == 2),
    )
    .await;
    members[2].restart_wiped();
    settled(&members[0], "healed").await;
    settled(&members[0], "idle").await;
    until_seen(
        "three vote on metadata",
        || members[0].quorum(),
        |(v, o)| *v == [1, 2, 3] && o.is_empty(),
    )
    .await;
    // With the healed one and one of the others there is a majority, and nothing is lost.
    members[0].kill();
    let count = producing.end();
    Consuming::begin(&[members[1].kafka, members[2].kafka], "healed", 3).end(count);
}
