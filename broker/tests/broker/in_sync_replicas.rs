//! `min.insync.replicas` above a majority, and above the number of replicas: only who waits for all replicas is told.

use crate::common::requests::*;
use crate::common::{Broker, until_seen};
use logd_proto::ErrorCode;
use std::time::Duration;
use tokio::net::TcpStream;

const TOPIC: i8 = 2;
const ONE: i16 = 1;
const ALL: i16 = -1;

/// The code for a batch whose client waits for so many acknowledgements. As clients do, it pauses before it sends the next
/// one: what comes right behind a refused batch is refused, too.
async fn produce_with(socket: &mut TcpStream, acks: i16) -> i16 {
    tokio::time::sleep(Duration::from_millis(100)).await;
    let request = produce("orders", acks, 30_000, vec![fresh_batch()]);
    produced(socket, &request).await[0].error_code
}

async fn want(socket: &mut TcpStream, replicas: &str) {
    let change = [("min.insync.replicas", SET, Some(replicas))];
    let changed = alter_or_try(socket, (TOPIC, "orders"), &change, false).await;
    assert_eq!(changed, (0, String::new()));
}

#[tokio::test]
async fn min_insync_replicas_is_capped_at_the_replication_factor() {
    let mut broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, "orders", 1, &[("min.insync.replicas", "2")]).await;
    assert_eq!(produce_with(&mut socket, ALL).await, 0);
    want(&mut socket, "3").await;
    assert_eq!(produce_with(&mut socket, ALL).await, 0);
    broker.kill_and_restart();
    let answered = async || produce_with(&mut broker.connect().await, ALL).await;
    until_seen("the cap holds after a restart", answered, |code| *code == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cap_rises_when_added_replicas_have_caught_up() {
    let mut members = Broker::cluster(3).start().await;
    let wanted = [("min.insync.replicas", "5")];
    members[0].create_with("orders", &[&[1]], &wanted).await;
    let mut socket = members[0].connect().await;

    // The reassignment cannot finish while broker 3 is down.
    members[2].kill();
    let reassign = || members[0].reassign("orders", 0, Some(&[1, 2, 3]));
    until_seen("the reassignment is accepted", reassign, |code| *code == 0).await;
    until_seen(
        "it is in progress",
        || members[0].reassignments(),
        |all| all.len() == 1,
    )
    .await;
    assert_eq!(produce_with(&mut socket, ALL).await, 0);

    members[2].restart();
    until_seen(
        "it has finished",
        || members[0].reassignments(),
        Vec::is_empty,
    )
    .await;
    let answered = async || produce_with(&mut members[0].connect().await, ALL).await;
    until_seen("three replicas suffice", answered, |code| *code == 0).await;

    members[2].kill();
    let too_few = ErrorCode::NotEnoughReplicas.code();
    let answered = async || produce_with(&mut members[0].connect().await, ALL).await;
    let code = until_seen("the write is decided", answered, |code| {
        [0, too_few].contains(code)
    });
    assert_eq!(code.await, too_few);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_of_three_hold_what_all_is_answered_for_and_two_do_as_soon_as_that_is_enough() {
    let members = Broker::cluster(3).start().await;
    let wanted = [("min.insync.replicas", "3")];
    members[0]
        .create_with("orders", &[&[1, 2, 3]], &wanted)
        .await;
    let mut socket = members[0].connect().await;
    assert_eq!(produce_with(&mut socket, ALL).await, 0);

    members[2].signal("STOP");
    // The first may be on its way before it is noticed that one is away.
    let after = ErrorCode::NotEnoughReplicasAfterAppend.code();
    let first = produce_with(&mut socket, ALL).await;
    let too_few = ErrorCode::NotEnoughReplicas.code();
    assert!([after, too_few].contains(&first), "{first}");
    assert_eq!(produce_with(&mut socket, ALL).await, too_few);
    assert_eq!(produce_with(&mut socket, ONE).await, 0);
    want(&mut socket, "2").await;
    assert_eq!(produce_with(&mut socket, ALL).await, 0);
    want(&mut socket, "3").await;
    assert_eq!(produce_with(&mut socket, ALL).await, too_few);

    members[2].signal("CONT");
    let answered = async || produce_with(&mut members[0].connect().await, ALL).await;
    until_seen("all three are there again", answered, |code| *code == 0).await;
}
