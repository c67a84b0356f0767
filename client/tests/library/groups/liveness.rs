//! Members that hang or are dropped, and a member whose memory is full.

use std::time::Duration;

use futures_util::StreamExt;
use logd_client::GroupProtocol;

use crate::groups::{DEADLINE, Fixture, until, within_deadline};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

async fn until_empty(fixture: &Fixture) {
    let admin = fixture.client.admin();
    until(async || admin.describe_group("g").await.unwrap().members.is_empty()).await;
}

#[tokio::test]
async fn a_member_leaves_while_it_does_not_poll_and_when_it_is_dropped() {
    let fixture = Fixture::new(1).await;
    fixture.produce("t", 0, 0..1).await;
    for protocol in [GroupProtocol::Eager, GroupProtocol::Consumer] {
        let member = fixture.member(protocol).session_timeout(DEADLINE * 2);
        let limited = member.clone().max_poll_interval(POLL_INTERVAL);
        let mut plain = limited.clone().build().await.unwrap();
        for _ in 0..2 {
            assert_eq!(
                within_deadline(plain.next_batch()).await.unwrap()[0].offset,
                0
            );
            until_empty(&fixture).await;
        }
        let mut messages = limited.acknowledged().build().await.unwrap();
        for _ in 0..2 {
            let held = within_deadline(messages.next()).await.unwrap().unwrap();
            until_empty(&fixture).await;
            until(async || held.is_stale()).await;
        }
        let mut dropped = member.build().await.unwrap();
        dropped.join().await.unwrap();
        drop(dropped);
        until_empty(&fixture).await;
    }
}

#[tokio::test]
async fn a_stalled_partition_that_holds_all_the_memory_stops_no_other() {
    let fixture = Fixture::new(3).await;
    fixture.produce("t", 0, 0..50).await;
    let member = fixture
        .member(GroupProtocol::Consumer)
        .max_buffered_bytes(100);
    let mut messages = member.acknowledged().max_pending(1).build().await.unwrap();
    let _stalled = within_deadline(messages.next()).await.unwrap().unwrap();
    for partition in [1, 2, 1, 2] {
        fixture.produce("t", partition, 0..10).await;
    }
    for _ in 0..40 {
        within_deadline(messages.next())
            .await
            .unwrap()
            .unwrap()
            .ack();
    }
    fixture.until_committed(&[(0, 0), (1, 20), (2, 20)]).await;
}
