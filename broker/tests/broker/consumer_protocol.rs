//! The consumer group protocol (KIP-848) on the wire: versions, errors, settings and ACLs.

use crate::common::access::*;
use crate::common::requests::*;
use crate::common::{Broker, until_seen};
use logd::access::{Kind, Operation};
use logd_proto::messages::*;
use logd_proto::{ErrorCode, message};
use tokio::net::TcpStream;

const GROUP_RESOURCE: i8 = 32;

fn joining() -> ConsumerGroupHeartbeatRequest {
    message!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(vec!["t1".into()]),
        topic_partitions: Some(vec![]),
    })
}

/// Retries while the coordinator is unavailable.
async fn heartbeat(
    socket: &mut TcpStream,
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
) -> ConsumerGroupHeartbeatResponse {
    let send = async || {
        ask(
            socket,
            &message!(FindCoordinatorRequest { key: "g".into() }),
            3,
        )
        .await;
        ask(socket, request, version).await
    };
    until_seen("the coordinator", send, |response| {
        !(14..=16).contains(&response.error_code)
    })
    .await
}

fn assigned(response: &ConsumerGroupHeartbeatResponse) -> usize {
    let topics = response.assignment.iter().flat_map(|a| &a.topic_partitions);
    topics.map(|topic| topic.partitions.len()).sum()
}

async fn describe(
    socket: &mut TcpStream,
    version: i16,
) -> consumer_group_describe_response::DescribedGroup {
    let request = message!(ConsumerGroupDescribeRequest {
        group_ids: vec!["g".into()]
    });
    ask(socket, &request, version).await.groups.remove(0)
}

#[tokio::test]
async fn trap_36_a_member_keeps_its_assignment_and_its_groups_settings_across_a_restart() {
    let mut broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, "t1", 3, &[]).await;
    let interval = [("consumer.heartbeat.interval.ms", 0, Some("7000"))];
    assert_eq!(
        alter_or_try(&mut socket, (GROUP_RESOURCE, "g"), &interval, false)
            .await
            .0,
        0
    );
    let mut request = joining();
    request.member_id = "".into();
    let joined = heartbeat(&mut socket, &request, 0).await;
    assert_eq!(
        (assigned(&joined), joined.heartbeat_interval_ms),
        (3, 7_000)
    );

    broker.kill_and_restart();
    let mut socket = broker.connect().await;
    (request.member_id, request.member_epoch) = (
        joined.member_id.clone().expect("an id"),
        joined.member_epoch,
    );
    assert_eq!(heartbeat(&mut socket, &request, 1).await, joined);
    for version in 0..=1 {
        let group = describe(&mut socket, version).await;
        assert_eq!(
            (&*group.group_state, &*group.assignor_name),
            ("Stable", "uniform")
        );
        assert_eq!(
            group.members[0].target_assignment.topic_partitions[0].partitions,
            [0, 1, 2]
        );
    }
    let classic = message!(DescribeGroupsRequest {
        groups: vec!["g".into()]
    });
    assert_eq!(
        ask(&mut socket, &classic, 6).await.groups[0].error_code,
        ErrorCode::GroupIdNotFound.code()
    );
    let list = message!(ListGroupsRequest {
        types_filter: vec!["Consumer".into()]
    });
    until_seen(
        "the group",
        async || ask(&mut socket, &list, 5).await,
        |listed| listed.groups.len() == 1,
    )
    .await;
}

#[tokio::test]
async fn invalid_heartbeats_are_explained_and_create_no_group() {
    use ErrorCode::*;
    type Change = fn(&mut ConsumerGroupHeartbeatRequest);
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    let cases: [(Change, ErrorCode); 8] = [
        (|r| r.member_id = "".into(), InvalidRequest),
        (|r| r.member_id = "m".repeat(20_000).into(), InvalidRequest),
        (|r| r.member_epoch = -2, InvalidRequest),
        (
            |r| r.topic_partitions = Some(vec![Default::default()]),
            InvalidRequest,
        ),
        (|r| r.subscribed_topic_names = Option::None, InvalidRequest),
        (
            |r| r.server_assignor = Some("sticky".into()),
            UnsupportedAssignor,
        ),
        (
            |r| r.subscribed_topic_regex = Some("(a{999}){999}".into()),
            InvalidRegularExpression,
        ),
        (|r| r.member_epoch = 5, GroupIdNotFound),
    ];
    for (change, expected) in cases {
        let mut request = joining();
        change(&mut request);
        let response = heartbeat(&mut socket, &request, 1).await;
        assert_eq!(response.error_code, expected.code(), "{response:?}");
        assert!(response.error_message.is_some());
    }
}

#[tokio::test]
async fn a_join_may_omit_the_fields_that_librdkafka_forgets() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, "t1", 3, &[]).await;
    let mut request = joining();
    (request.rebalance_timeout_ms, request.topic_partitions) = (-1, None);
    assert_eq!(assigned(&heartbeat(&mut socket, &request, 1).await), 3);
}

#[tokio::test]
async fn a_regex_follows_the_members_acls() {
    let (broker, mut admin) = closed_broker().await;
    let (member, observer) = (21, 22);
    create(&mut admin, "t1", 1, &[]).await;
    create(&mut admin, "t2", 2, &[]).await;
    let read = |client, kind, name| allow(client, Operation::Read, kind, name);
    create_acls(
        &mut admin,
        vec![
            read(member, Kind::Group, "g"),
            read(observer, Kind::Group, "g"),
        ],
    )
    .await;
    let mut socket = connect_as(&broker, member).await;
    let mut request = joining();
    (
        request.subscribed_topic_names,
        request.subscribed_topic_regex,
    ) = (None, Some("t.*".into()));
    for (topic, partitions) in [("t1", 1), ("*", 3)] {
        create_acls(&mut admin, vec![read(member, Kind::Topic, topic)]).await;
        let send = async || assigned(&heartbeat(&mut socket, &request, 1).await);
        assert_eq!(
            until_seen("the assignment", send, |count| *count >= partitions).await,
            partitions
        );
    }
    let hidden = describe(&mut connect_as(&broker, observer).await, 1).await;
    assert_eq!(
        (hidden.error_code, hidden.members.len()),
        (ErrorCode::TopicAuthorizationFailed.code(), 0)
    );
}

#[tokio::test]
async fn a_member_is_described_with_the_partitions_that_it_has_not_revoked_yet() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, "t1", 4, &[]).await;
    let mut first = joining();
    let joined = heartbeat(&mut socket, &first, 1).await;
    assert_eq!(assigned(&joined), 4);
    let mut second = joining();
    second.member_id = "n".into();
    heartbeat(&mut socket, &second, 1).await;
    (first.member_epoch, first.topic_partitions) = (joined.member_epoch, None);
    until_seen(
        "the first member is told to revoke two",
        async || ask(&mut socket, &first, 1).await,
        |response| assigned(response) == 2,
    )
    .await;
    let group = describe(&mut socket, 1).await;
    let member = group.members.iter().find(|m| &*m.member_id == "m").unwrap();
    let held = &member.assignment.topic_partitions;
    assert_eq!((held.len(), &*held[0].partitions), (1, &[0, 1, 2, 3][..]));
}

#[tokio::test]
async fn an_empty_group_id_is_invalid() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    let invalid = ErrorCode::InvalidGroupId.code();
    let request = message!(ConsumerGroupDescribeRequest {
        group_ids: vec!["".into()]
    });
    assert_eq!(
        ask(&mut socket, &request, 1).await.groups[0].error_code,
        invalid
    );
    let request = message!(OffsetDeleteRequest {
        group_id: "".into()
    });
    assert_eq!(ask(&mut socket, &request, 0).await.error_code, invalid);
}
