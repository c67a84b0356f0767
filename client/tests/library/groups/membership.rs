//! Rebalances, static members, patterns, and what a member can do with its partitions.

use std::time::Duration;

use futures_util::StreamExt;
use logd_client::error::ConsumeError;
use logd_client::{ErrorCode, GroupConsumer, GroupEvent, GroupProtocol, OffsetAt, StartAt};

use crate::groups::{Fixture, PROTOCOLS, value, with_each_protocol, within_deadline};

/// Polls all members until each has its number of partitions in `shares`, and checks that no
/// partition ever has two owners.
async fn poll_until_assigned(
    members: &mut [&mut GroupConsumer],
    shares: &[usize],
) -> Vec<Vec<GroupEvent>> {
    let mut events = vec![Vec::new(); members.len()];
    within_deadline(async {
        while !members
            .iter()
            .map(|member| member.assignment().len())
            .eq(shares.iter().copied())
        {
            let polls = members
                .iter_mut()
                .map(|member| Box::pin(member.next_event()));
            let (event, index, _) = futures_util::future::select_all(polls).await;
            events[index].push(event.unwrap());
            let owned: Vec<_> = members
                .iter()
                .flat_map(|member| member.assignment())
                .collect();
            assert_eq!(
                owned.len(),
                owned
                    .iter()
                    .collect::<std::collections::BTreeSet<_>>()
                    .len(),
                "{owned:?}"
            );
        }
    })
    .await;
    events
}

fn revoked(events: &[GroupEvent]) -> usize {
    let counts = events.iter().map(|event| match event {
        GroupEvent::Revoked(partitions) => partitions.len(),
        GroupEvent::Lost(partitions) => panic!("lost {partitions:?}"),
        _ => 0,
    });
    counts.sum()
}

#[tokio::test]
async fn only_the_eager_protocol_revokes_partitions_that_stay() {
    with_each_protocol(async |protocol| {
        let fixture = Fixture::new(6).await;
        let mut first = fixture.member(protocol).build().await.unwrap();
        poll_until_assigned(&mut [&mut first], &[6]).await;
        let mut second = fixture.member(protocol).build().await.unwrap();
        let events = poll_until_assigned(&mut [&mut first, &mut second], &[3, 3]).await;
        assert_eq!(
            revoked(&events[0]),
            if protocol == GroupProtocol::Eager {
                6
            } else {
                3
            }
        );
        second.close().await.unwrap();
        poll_until_assigned(&mut [&mut first], &[6]).await;
    })
    .await;
}

#[tokio::test]
async fn a_group_changes_its_protocol_member_by_member_and_back() {
    let fixture = Fixture::new(4).await;
    let mut old = fixture.member(GroupProtocol::Eager).build().await.unwrap();
    poll_until_assigned(&mut [&mut old], &[4]).await;
    for protocol in PROTOCOLS.into_iter().skip(1).chain([GroupProtocol::Eager]) {
        let mut new = fixture.member(protocol).build().await.unwrap();
        poll_until_assigned(&mut [&mut old, &mut new], &[2, 2]).await;
        std::mem::replace(&mut old, new).close().await.unwrap();
        poll_until_assigned(&mut [&mut old], &[4]).await;
    }
}

#[tokio::test]
async fn revoked_partitions_can_be_committed_until_the_next_poll() {
    with_each_protocol(async |protocol| {
        let fixture = Fixture::new(2).await;
        for partition in [0, 1] {
            fixture.produce("t", partition, 0..10).await;
        }
        let mut first = fixture.member(protocol).build().await.unwrap();
        poll_until_assigned(&mut [&mut first], &[2]).await;
        let mut second = fixture.member(protocol).build().await.unwrap();
        let commit_on_revocation = async {
            loop {
                if let GroupEvent::Revoked(partitions) = first.next_event().await.unwrap() {
                    let offsets: Vec<_> = partitions
                        .iter()
                        .map(|(topic, index)| (&**topic, *index, 4))
                        .collect();
                    first.commit_offsets(&offsets).await.unwrap();
                }
            }
        };
        tokio::select! {
            records = second.next_batch() => assert_eq!(records.unwrap()[0].offset, 4),
            () = commit_on_revocation => {}
        }
        let (_, other) = second.assignment().remove(0);
        let refused = second
            .commit_offsets(&[("t", other, 5), ("t", 1 - other, 5)])
            .await;
        assert!(
            matches!(refused, Err(ConsumeError::NotAssigned { .. })),
            "{refused:?}"
        );
        assert_eq!(fixture.committed().await[&other], 4);
    })
    .await;
}

#[tokio::test]
async fn a_member_that_stops_polling_loses_its_partitions_and_rejoins() {
    with_each_protocol(async |protocol| {
        let fixture = Fixture::new(2).await;
        let mut stalled = fixture
            .member(protocol)
            .rebalance_timeout(Duration::from_secs(5))
            .build()
            .await
            .unwrap();
        poll_until_assigned(&mut [&mut stalled], &[2]).await;
        let mut other = fixture.member(protocol).build().await.unwrap();
        poll_until_assigned(&mut [&mut other], &[2]).await;
        assert!(stalled.commit_offsets(&[("t", 0, 0)]).await.is_err());
        // It may hear of the revocation before it hears of the eviction.
        while !matches!(
            stalled.next_event().await.unwrap(),
            GroupEvent::Lost(_) | GroupEvent::Revoked(_)
        ) {}
        let rejoined = async {
            while !matches!(stalled.next_event().await.unwrap(), GroupEvent::Assigned(_)) {}
        };
        tokio::select! {
            () = rejoined => {}
            records = other.next_batch() => panic!("{records:?}"),
        }
    })
    .await;
}

#[tokio::test]
async fn a_static_member_gets_its_partitions_back_without_a_rebalance() {
    with_each_protocol(async |protocol| {
        let fixture = Fixture::new(4).await;
        let build = async |id| {
            fixture
                .member(protocol)
                .instance_id(id)
                .build()
                .await
                .unwrap()
        };
        let (mut a, mut b) = (build("a").await, build("b").await);
        poll_until_assigned(&mut [&mut a, &mut b], &[2, 2]).await;
        let before = b.assignment();
        b.close().await.unwrap();
        let mut b = build("b").await;
        let events = poll_until_assigned(&mut [&mut a, &mut b], &[2, 2]).await;
        assert_eq!((b.assignment(), revoked(&events[0])), (before, 0));
    })
    .await;
}

#[tokio::test]
async fn a_fenced_static_member_does_not_take_its_instance_id_back() {
    let fixture = Fixture::new(1).await;
    let builder = fixture.member(GroupProtocol::Eager).instance_id("a");
    let (mut old, mut new) = (
        builder.clone().build().await.unwrap(),
        builder.build().await.unwrap(),
    );
    old.join().await.unwrap();
    new.join().await.unwrap();
    for _ in 0..2 {
        let error = within_deadline(old.next_batch()).await.unwrap_err();
        assert_eq!(error.kafka_code(), Some(ErrorCode::FencedInstanceId));
    }
    assert!(old.assignment().is_empty());
}

#[tokio::test]
async fn new_topics_and_partitions_are_read_from_their_first_record() {
    with_each_protocol(async |protocol| {
        let fixture = Fixture::new(1).await;
        fixture.produce("t", 0, 0..5).await;
        let builder = fixture
            .client
            .group_consumer("g")
            .subscribe_pattern("t(-[a-z]+)?")
            .protocol(protocol);
        let mut member = builder.start_at(OffsetAt::End).build().await.unwrap();
        member.join().await.unwrap();
        fixture
            .client
            .admin()
            .create_partitions("t", 2, false)
            .await
            .unwrap();
        fixture.produce("t", 1, 10..11).await;
        for (topic, first) in [("t-eu", 20), ("not-t", 30)] {
            fixture.create(topic, 1).await;
            fixture.produce(topic, 0, first..first + 1).await;
        }
        let mut seen = std::collections::BTreeSet::new();
        while seen.len() < 2 {
            seen.extend(member.next_batch().await.unwrap().iter().map(value));
        }
        assert_eq!(seen, [10, 20].into());
    })
    .await;
}

#[tokio::test]
async fn pause_resume_and_seek_work_inside_a_group() {
    let fixture = Fixture::new(2).await;
    fixture.produce("t", 0, 0..5).await;
    let mut member = fixture
        .member(GroupProtocol::Consumer)
        .build()
        .await
        .unwrap();
    let read = async |member: &mut GroupConsumer, count| -> Vec<u32> {
        within_deadline(
            member
                .stream()
                .take(count)
                .map(|record| value(&record.unwrap()))
                .collect(),
        )
        .await
    };
    assert_eq!(read(&mut member, 2).await, [0, 1]);
    member.pause("t", 0).unwrap();
    fixture.produce("t", 1, 10..12).await;
    assert_eq!(read(&mut member, 2).await, [10, 11]);
    member.commit().await.unwrap();
    assert_eq!(fixture.committed().await, [(0, 2), (1, 2)].into());
    member.resume("t", 0).unwrap();
    assert_eq!(read(&mut member, 1).await, [2]);
    member.seek("t", 0, StartAt::Offset(1)).unwrap();
    assert_eq!(read(&mut member, 4).await, [1, 2, 3, 4]);
    assert!(member.pause("t", 2).is_err() && member.seek("other", 0, StartAt::End).is_err());
}

#[tokio::test]
async fn invalid_options_are_explained() {
    let fixture = Fixture::new(1).await;
    let member = || fixture.member(GroupProtocol::Eager);
    let mut unknown = fixture
        .member(GroupProtocol::Consumer)
        .remote_assignor("fair")
        .build()
        .await
        .unwrap();
    for (error, expected) in [
        (
            member()
                .subscribe_pattern("a)|(b")
                .build()
                .await
                .unwrap_err(),
            "subscribe_pattern",
        ),
        (
            member()
                .subscribe_pattern("((a{999}){999}){999}")
                .build()
                .await
                .unwrap_err(),
            "size limit",
        ),
        (
            member().remote_assignor("range").build().await.unwrap_err(),
            "GroupProtocol::Consumer",
        ),
        (
            member()
                .auto_commit(Duration::ZERO)
                .acknowledged()
                .build()
                .await
                .unwrap_err(),
            "auto_commit",
        ),
        (unknown.join().await.unwrap_err(), "uniform or range"),
    ] {
        assert!(error.to_string().contains(expected), "{error}");
    }
}
