//! Conversions between the classic and the consumer protocol.

use super::consumer::request;
use super::*;
use logd_base::config::group::MigrationPolicy;
use logd_proto::consumer_protocol::{decode_assignment, encode_assignment, encode_subscription};
use logd_proto::message;
use logd_proto::messages::{self, ConsumerProtocolAssignment, ConsumerProtocolSubscription};

pub fn cooperative(id: &str, partitions: Vec<i32>) -> ClassicJoinRequest {
    let owned = message!(messages::consumer_protocol_subscription::TopicPartition {
        topic: "t".into(),
        partitions
    });
    let subscription = message!(ConsumerProtocolSubscription {
        topics: vec!["t".into()],
        owned_partitions: vec![owned]
    });
    let protocol = Protocol {
        name: "cooperative-sticky".into(),
        metadata: encode_subscription(&subscription, 1).unwrap(),
    };
    ClassicJoinRequest {
        member_id: id.into(),
        protocols: vec![protocol],
        ..old_client("c")
    }
}

pub fn assignment(partitions: Vec<i32>, user_data: Option<Bytes>) -> Bytes {
    let topic = message!(messages::consumer_protocol_assignment::TopicPartition {
        topic: "t".into(),
        partitions
    });
    encode_assignment(
        &message!(ConsumerProtocolAssignment {
            assigned_partitions: vec![topic],
            user_data
        }),
        1,
    )
    .unwrap()
}

pub fn assigned(synced: ClassicSyncResponse) -> Vec<i32> {
    let topics = decode_assignment(synced.assignment)
        .unwrap()
        .1
        .assigned_partitions;
    topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .collect()
}

/// `c-1` owns both partitions at generation 1.
fn classic_group(user_data: Option<Bytes>) -> GroupHarness {
    classic_group_with("cooperative-sticky", user_data)
}

fn classic_group_with(assignor: &str, user_data: Option<Bytes>) -> GroupHarness {
    let mut world = GroupHarness::with_partitions(2);
    let mut join = cooperative("", vec![]);
    join.protocols[0].name = assignor.into();
    joined(&mut world.join(join));
    let sync = sync_request(
        "c-1",
        1,
        vec![("c-1".into(), assignment(vec![0, 1], user_data))],
    );
    received(world.submit(|ticket| Event::Sync(ticket, sync))).unwrap();
    received(world.commit("c-1", 1, 7)).unwrap();
    world
}

fn rejoin(world: &mut GroupHarness, owned: Vec<i32>) -> (i32, Vec<i32>) {
    let generation = joined(&mut world.join(cooperative("c-1", owned))).generation;
    (
        generation,
        assigned(received(world.sync("c-1", generation, &[])).unwrap()),
    )
}

#[test]
fn a_group_upgrades_and_downgrades_without_fencing_its_classic_member() {
    let mut world = classic_group(None);
    assert_eq!(world.beat(request("n", 0, [])), Ok((2, vec![])));
    world.crash();
    assert_eq!(
        world.heartbeat("c-1", 1),
        Err(GroupError::RebalanceInProgress)
    );
    assert_eq!(rejoin(&mut world, vec![0, 1]), (1, vec![0]));
    assert_eq!(world.beat(request("n", 2, [])), Ok((2, vec![])));
    assert_eq!(rejoin(&mut world, vec![0]), (2, vec![0]));
    assert_eq!(world.beat(request("n", 2, [])), Ok((2, vec![1])));
    assert_eq!(world.heartbeat("c-1", 2), Ok(()));

    world.beat(request("n", -1, [])).unwrap();
    world.crash();
    assert_eq!(
        world.beat(request("n", 2, [1])),
        Err(GroupError::UnknownMember)
    );
    assert_eq!(
        world.heartbeat("c-1", 2),
        Err(GroupError::RebalanceInProgress)
    );
    assert_eq!(
        &*joined(&mut world.join(cooperative("c-1", vec![0]))).leader,
        "c-1"
    );
    assert_eq!(world.committed("t"), Some(7));
}

#[test]
fn an_upgrade_during_a_rebalance_respects_owned_partitions() {
    let mut world = classic_group(None);
    joined(&mut world.join(cooperative("c-1", vec![0, 1])));
    assert_eq!(world.group.membership.state_name(), "CompletingRebalance");
    assert_eq!(world.beat(request("n", 0, [])), Ok((3, vec![])));
}

#[test]
fn the_sticky_assignors_user_data_does_not_prevent_an_upgrade() {
    let mut world = classic_group(Some("previous assignment".into()));
    assert_eq!(world.beat(request("n", 0, [])), Ok((2, vec![])));
}

#[test]
fn a_refused_upgrade_leaves_the_group_alone_until_it_is_empty() {
    let mut disabled = classic_group(None);
    disabled.group.limits.consumer.migration_policy = MigrationPolicy::Disabled;
    for mut world in [disabled, classic_group_with("stream", Some("state".into()))] {
        assert!(matches!(
            world.beat(request("n", 0, [])),
            Err(GroupError::UpgradeRefused(_))
        ));
        assert_eq!(world.heartbeat("c-1", 1), Ok(()));
        received(world.leave("c-1")).unwrap();
        assert_eq!(world.beat(request("n", 0, [])).unwrap().1, [0, 1]);
        world.beat(request("n", -1, [])).unwrap();
        joined(&mut world.join(cooperative("", vec![])));
        assert_eq!(
            (world.group.membership.type_name(), world.committed("t")),
            ("classic", Some(7))
        );
    }
}

#[test]
fn a_disabled_migration_keeps_new_classic_members_out_of_a_consumer_group() {
    let mut world = classic_group(None);
    assert_eq!(world.beat(request("n", 0, [])), Ok((2, vec![])));
    world.group.limits.consumer.migration_policy = MigrationPolicy::Disabled;
    assert!(matches!(
        received(world.join(cooperative("", vec![]))),
        JoinReply::Refused(GroupError::InconsistentProtocol)
    ));
    assert_eq!(rejoin(&mut world, vec![0, 1]), (1, vec![0]));
}
