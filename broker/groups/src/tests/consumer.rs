//! Groups of the consumer protocol.

use super::*;
use crate::consumer::*;
use logd_base::access::Principal;
use logd_proto::Uuid;
use logd_proto::consumer_group_records::Partitions;

pub const TOPIC: Uuid = Uuid::from_bytes(TOPIC_ID);

const DELETED_EPOCH_MAX: i32 = 3;

pub fn partitions(indexes: impl IntoIterator<Item = i32>) -> Partitions {
    indexes.into_iter().map(|index| (TOPIC, index)).collect()
}

/// A heartbeat with all fields.
pub fn request(
    id: &str,
    member_epoch: i32,
    owned: impl IntoIterator<Item = i32>,
) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        member_id: id.into(),
        member_epoch,
        rebalance_timeout_ms: Some(20_000),
        topics: Some(Arc::new(["t".into()].into())),
        owned: Some(partitions(owned)),
        ..ConsumerHeartbeat::default()
    }
}

fn of_instance(request: ConsumerHeartbeat) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        instance_id: Some("i".into()),
        ..request
    }
}

impl GroupHarness {
    pub fn with_partitions(count: i32) -> GroupHarness {
        let mut world = GroupHarness::new();
        world.group.limits.consumer.assignment_interval_ms = 0;
        world.set_topics(&[("t", TOPIC, count)]);
        world
    }

    pub fn set_topics(&mut self, topics: &[(&str, Uuid, i32)]) {
        let topics = topics
            .iter()
            .map(|&(name, id, count)| (name.into(), id, count))
            .collect();
        self.catalog = Arc::new(StaticCatalog {
            version: self.catalog.version() + 1,
            topics,
            deleted_epoch_max: DELETED_EPOCH_MAX,
        });
    }

    pub fn send(
        &mut self,
        request: ConsumerHeartbeat,
    ) -> ReplyReceiver<Result<HeartbeatResponse, GroupError>> {
        self.submit(|ticket| Event::ConsumerHeartbeat(ticket, Box::new(request)))
    }

    /// The member's epoch and partition indexes.
    pub fn beat(&mut self, request: ConsumerHeartbeat) -> Result<(i32, Vec<i32>), GroupError> {
        let response = received(self.send(request))?;
        Ok((
            response.member_epoch,
            response.assignment.iter().flatten().map(|p| p.1).collect(),
        ))
    }

    pub fn run_job(&mut self) {
        if let Some(job) = self.group.take_job() {
            self.step(Event::Assigned(job.run()));
        }
    }

    /// `a` at epoch 2 has been told to give up partitions 2 and 3, for which `b` waits at epoch 3.
    fn revoking() -> GroupHarness {
        let mut world = GroupHarness::with_partitions(4);
        assert_eq!(world.beat(request("a", 0, [])), Ok((2, vec![0, 1, 2, 3])));
        assert_eq!(world.beat(request("b", 0, [])), Ok((3, vec![])));
        assert_eq!(world.beat(request("a", 2, 0..4)), Ok((2, vec![0, 1])));
        world
    }
}

#[test]
fn a_partition_moves_only_after_its_owner_has_released_it() {
    let mut world = GroupHarness::revoking();
    world.crash();
    for owned in [None, Some(partitions(0..3))] {
        world
            .beat(ConsumerHeartbeat {
                owned,
                ..request("a", 2, [])
            })
            .unwrap();
        assert_eq!(world.beat(request("b", 3, [])), Ok((3, vec![])));
    }
    assert_eq!(world.group.membership.state_name(), "Reconciling");
    assert_eq!(world.beat(request("a", 2, 0..2)), Ok((3, vec![0, 1])));
    assert_eq!(world.beat(request("b", 3, [])), Ok((3, vec![2, 3])));
    assert_eq!(world.group.membership.state_name(), "Stable");
}

#[test]
fn only_waiting_members_poll_faster_and_idle_heartbeats_write_nothing() {
    let mut world = GroupHarness::revoking();
    world.beat(request("a", 2, 0..2)).unwrap();
    let records = world.log.len();
    let minimal = ConsumerHeartbeat {
        member_id: "a".into(),
        member_epoch: 3,
        ..Default::default()
    };
    let response = received(world.send(minimal)).unwrap();
    assert_eq!(
        (
            response.heartbeat_interval_ms,
            response.assignment,
            world.log.len()
        ),
        (5_000, None, records)
    );
    let waiting = received(GroupHarness::revoking().send(request("b", 3, []))).unwrap();
    assert_eq!(waiting.heartbeat_interval_ms, 250);
}

#[test]
fn members_are_removed_at_their_rebalance_and_session_timeouts_also_after_a_failover() {
    let mut world = GroupHarness::revoking();
    world.crash();
    world.advance_time(19_999);
    world.beat(request("a", 2, 0..4)).unwrap();
    world.advance_time(1);
    assert_eq!(
        world.beat(request("a", 2, 0..4)),
        Err(GroupError::UnknownMember)
    );
    assert_eq!(world.beat(request("b", 3, [])), Ok((4, vec![0, 1, 2, 3])));
    world.advance_time(44_999);
    assert!(!world.group.membership.is_empty());
    world.advance_time(1);
    assert!(world.group.membership.is_empty());
}

#[test]
fn a_heartbeat_of_the_previous_epoch_is_answered_again_and_releases_nothing() {
    let mut world = GroupHarness::revoking();
    world.beat(request("a", -1, [])).unwrap();
    assert_eq!(world.beat(request("b", 3, [])), Ok((4, vec![0, 1, 2, 3])));
    world.beat(request("c", 0, [])).unwrap();
    for _ in 0..3 {
        assert_eq!(world.beat(request("b", 3, [])), Ok((4, vec![0, 1, 2, 3])));
        assert_eq!(world.beat(request("c", 5, [])), Ok((5, vec![])));
    }
    for fenced in [
        request("b", 2, []),
        request("b", 5, []),
        request("b", 3, [9]),
    ] {
        assert_eq!(world.beat(fenced), Err(GroupError::FencedMemberEpoch));
    }
    assert_eq!(
        world.beat(request("a", 2, 0..2)),
        Err(GroupError::UnknownMember)
    );
}

#[test]
fn a_response_waits_for_its_write_and_a_refused_write_is_retried() {
    let mut world = GroupHarness::with_partitions(1);
    world.writes_immediately = false;
    let mut first = world.send(request("a", 0, []));
    assert!(is_pending(&mut first));
    world.fail_write(WriteError::Unavailable);
    assert_eq!(received(first), Err(GroupError::NotAvailable));
    let mut second = world.send(request("a", 0, []));
    world.advance_time(500);
    assert!(is_pending(&mut second));
    world.write_all();
    assert_eq!(received(second).unwrap().assignment, Some(partitions([0])));
    world.crash();
    assert_eq!(world.beat(request("a", 2, [0])), Ok((2, vec![0])));
}

#[test]
fn a_static_member_restarts_without_a_rebalance() {
    let mut world = GroupHarness::with_partitions(2);
    let mut beat = |id, epoch| {
        world.crash();
        world.beat(of_instance(request(id, epoch, [])))
    };
    assert_eq!(beat("old", 0), Ok((2, vec![0, 1])));
    assert_eq!(beat("old", 0), Ok((2, vec![0, 1])));
    assert_eq!(beat("new", 0), Err(GroupError::UnreleasedInstance));
    assert_eq!(beat("old", -2), Ok((-2, vec![])));
    assert_eq!(beat("old", 2), Err(GroupError::FencedMemberEpoch));
    assert_eq!(beat("new", 0), Ok((2, vec![0, 1])));
    assert_eq!(beat("old", 2), Err(GroupError::FencedInstance));
}

#[test]
fn an_older_epoch_commits_only_partitions_held_since_then() {
    let mut world = GroupHarness::revoking();
    world.beat(request("a", 2, 0..2)).unwrap();
    world.beat(request("b", -1, [])).unwrap();
    assert_eq!(world.beat(request("a", 3, 0..2)), Ok((4, vec![0, 1, 2, 3])));
    world.crash();
    for (epoch, partition, accepted) in [
        (4, 3, true),
        (2, 0, true),
        (2, 3, false),
        (1, 0, false),
        (5, 0, false),
    ] {
        let mut commit = commit("a", epoch, "t", 1);
        commit.offsets[0].partition = partition;
        let plain = received(world.submit(|ticket| Event::Commit(ticket, commit.clone())));
        assert_eq!(
            plain.err(),
            (!accepted).then_some(GroupError::StaleMemberEpoch)
        );
        let staged =
            received(world.submit(|ticket| Event::TransactionalCommit(ticket, commit, (7, 0))));
        assert_eq!(
            staged.err(),
            (!accepted).then_some(GroupError::StaleMemberEpoch)
        );
    }
    assert_eq!(
        received(world.commit("b", 3, 1)),
        Err(GroupError::UnknownMember)
    );
    assert_eq!(
        received(world.commit("", -1, 1)),
        Err(GroupError::UnknownMember)
    );
    let fetch = |ticket| Event::FetchOffsets(ticket, OffsetSelection::All, Some(("a".into(), 3)));
    assert_eq!(
        received(world.submit(fetch)),
        Err(GroupError::StaleMemberEpoch)
    );
}

#[test]
fn added_partitions_and_deleted_topics_change_the_assignment() {
    let mut world = GroupHarness::with_partitions(1);
    world.beat(request("a", 0, [])).unwrap();
    world.set_topics(&[("t", TOPIC, 1), ("other", Uuid::ZERO, 1)]);
    assert_eq!(world.beat(request("a", 2, [0])), Ok((2, vec![0])));
    world.set_topics(&[("t", TOPIC, 2)]);
    assert_eq!(world.beat(request("a", 2, [0])), Ok((3, vec![0, 1])));
    let recreated = Uuid::from_bytes([9; 16]);
    world.set_topics(&[("t", recreated, 1)]);
    assert_eq!(world.beat(request("a", 3, 0..2)), Ok((3, vec![])));
    assert_eq!(
        received(world.send(request("a", 3, [])))
            .unwrap()
            .assignment,
        Some([(recreated, 0)].into())
    );
}

#[test]
fn a_regex_is_resolved_in_the_background_and_survives_a_failover() {
    let by_regex = |epoch, owned| ConsumerHeartbeat {
        topics: None,
        regex: Some("[s-u]".into()),
        requester: Some(Requester {
            principal: Principal::anonymous(),
            host: [127, 0, 0, 1].into(),
        }),
        ..request("a", epoch, 0..owned)
    };
    let mut world = GroupHarness::with_partitions(2);
    assert_eq!(world.beat(by_regex(0, 0)), Ok((1, vec![])));
    assert_eq!(world.group.membership.state_name(), "Assigning");
    world.run_job();
    assert_eq!(world.beat(by_regex(1, 0)), Ok((2, vec![0, 1])));
    world.crash();
    world.advance_time(1);
    world.run_job();
    assert_eq!(world.beat(by_regex(2, 2)), Ok((2, vec![0, 1])));
    let deleted = world.submit(|ticket| Event::DeleteOffsets(ticket, vec![("t".into(), 0)]));
    assert_eq!(received(deleted), Ok(vec![Err(GroupError::Subscribed)]));
}

const OTHER: Uuid = Uuid::from_bytes([9; 16]);

/// A static member's heartbeat with a pattern.
fn with_pattern(pattern: &str, request: ConsumerHeartbeat) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        topics: None,
        regex: Some(pattern.into()),
        compiled_regex: compile_regex(pattern).ok(),
        requester: Some(Requester {
            principal: Principal::anonymous(),
            host: [127, 0, 0, 1].into(),
        }),
        ..of_instance(request)
    }
}

/// Member `a` has both partitions of `t` by a pattern, at epoch 2. Topic `u` has three.
fn subscribed_by_pattern() -> GroupHarness {
    let mut world = GroupHarness::with_partitions(2);
    world.set_topics(&[("t", TOPIC, 2), ("u", OTHER, 3)]);
    world.beat(with_pattern("t", request("a", 0, []))).unwrap();
    world.run_job();
    let assigned = world.beat(with_pattern("t", request("a", 1, [])));
    assert_eq!(assigned, Ok((2, vec![0, 1])));
    world
}

#[test]
fn a_static_successor_inherits_only_what_its_own_pattern_matches() {
    for (pattern, inherited, finally) in [("u", 0, 3), ("t|u", 2, 5)] {
        let mut world = subscribed_by_pattern();
        world.beat(of_instance(request("a", -2, []))).unwrap();
        let assigned = |world: &mut GroupHarness, epoch| {
            let heartbeat = with_pattern(pattern, request("b", epoch, 0..inherited.min(epoch)));
            world.beat(heartbeat).unwrap().1.len()
        };
        assert_eq!(assigned(&mut world, 0), inherited as usize, "{pattern}");
        world.crash();
        assert_eq!(assigned(&mut world, 2), inherited as usize, "{pattern}");
        world.run_job();
        assert_eq!(assigned(&mut world, 2), finally, "{pattern}");
    }
}

#[test]
fn a_changed_pattern_revokes_at_once_what_it_no_longer_matches() {
    for (pattern, kept) in [("u", vec![]), ("t|u", vec![0, 1])] {
        let changed = with_pattern(pattern, request("a", 2, 0..2));
        assert_eq!(subscribed_by_pattern().beat(changed), Ok((2, kept)));
    }
}

#[test]
fn a_job_that_started_before_a_change_of_pattern_assigns_no_old_topic() {
    let mut world = subscribed_by_pattern();
    world.set_topics(&[("t", TOPIC, 4), ("u", OTHER, 3)]);
    world
        .beat(with_pattern("t", request("a", 2, 0..2)))
        .unwrap();
    let job = world.group.take_job().unwrap();
    world
        .beat(with_pattern("u", request("a", 2, 0..2)))
        .unwrap();
    world.step(Event::Assigned(job.run()));
    let released = world.beat(with_pattern("u", request("a", 2, [])));
    assert_eq!(released, Ok((3, vec![])));
}

#[test]
fn a_failover_gives_a_pattern_no_topic_that_its_member_did_not_have() {
    let mut world = GroupHarness::with_partitions(4);
    world.beat(request("named", 0, [])).unwrap();
    // As for a member that may describe no topic, nothing is known to be allowed.
    let by_regex = ConsumerHeartbeat {
        topics: None,
        regex: Some(".*".into()),
        ..request("pattern", 0, [])
    };
    world.beat(by_regex).unwrap();
    world.crash();
    world.advance_time(1);
    world.run_job();
    let group = world.group.membership.describe_consumer().unwrap();
    let targets: Vec<_> = group
        .members
        .iter()
        .map(|(_, member)| member.target.len())
        .collect();
    assert_eq!((group.assignment_epoch, targets), (3, vec![4, 0]));
}

#[test]
fn an_offset_of_a_deleted_topic_is_not_stored_for_its_successor() {
    let mut world = GroupHarness::with_partitions(1);
    world.beat(request("a", 0, [])).unwrap();
    let recreated = Uuid::from_bytes([9; 16]);
    world.set_topics(&[("t", recreated, 1)]);
    let by_name = |epoch| {
        let mut commit = commit("a", epoch, "t", 500);
        commit.offsets[0].topic_id = recreated.to_bytes();
        commit
    };
    assert_eq!(
        received(world.submit(|ticket| Event::Commit(ticket, by_name(2)))),
        Ok(vec![Err(GroupError::TopicDeleted)])
    );
    assert_eq!(
        received(world.submit(|ticket| Event::TransactionalCommit(ticket, by_name(2), (7, 0)))),
        Ok(vec![Err(GroupError::TopicDeleted)])
    );
    assert_eq!(world.committed("t"), None);
    assert_eq!(world.beat(request("a", 2, [])), Ok((3, vec![0])));
    assert_eq!(
        received(world.submit(|ticket| Event::Commit(ticket, by_name(3)))),
        Ok(vec![Ok(())])
    );
}

#[test]
fn an_offset_with_the_successors_leader_epoch_is_stored_before_the_member_is_assigned_it() {
    let mut world = GroupHarness::with_partitions(3);
    world.beat(request("a", 0, [])).unwrap();
    let recreated = Uuid::from_bytes([9; 16]);
    world.set_topics(&[("t", recreated, 3)]);
    let mut commit = commit("a", 2, "t", 4);
    let offset = commit.offsets.remove(0);
    let epochs = [DELETED_EPOCH_MAX + 1, DELETED_EPOCH_MAX, -1];
    for (partition, leader_epoch) in (0..).zip(epochs) {
        commit.offsets.push(OffsetToCommit {
            topic_id: recreated.to_bytes(),
            partition,
            leader_epoch,
            ..offset.clone()
        });
    }
    let refused = Err(GroupError::TopicDeleted);
    assert_eq!(
        received(world.submit(|ticket| Event::Commit(ticket, commit))),
        Ok(vec![Ok(()), refused, refused])
    );
    assert_eq!(world.committed("t"), Some(4));
}

#[test]
fn a_thousand_joins_share_two_assignments_and_a_few_writes() {
    let mut world = GroupHarness::with_partitions(10_000);
    world.group.limits.consumer.assignment_interval_ms = 1_000;
    world.writes_immediately = false;
    for member in 0..1_000 {
        world.send(request(&member.to_string(), 0, []));
        world.run_job();
    }
    assert_eq!(
        (
            world.group.membership.generation(),
            world.pending_writes.len()
        ),
        (2, 1)
    );
    world.advance_time(1_000);
    world.run_job();
    world.write_all();
    let group = world.reloaded().membership.describe_consumer().unwrap();
    assert_eq!(group.assignment_epoch, 1_001);
    assert!(
        group
            .members
            .iter()
            .all(|(_, member)| member.target.len() == 10)
    );
}

#[test]
fn oversized_members_and_full_groups_are_refused_without_a_write() {
    let mut world = GroupHarness::revoking();
    let records = world.log.len();
    let topics = Some(Arc::new(
        (0..2_000).map(|n| format!("{n:0200}").into()).collect(),
    ));
    for oversized in [
        request(&"m".repeat(40_000), 0, []),
        ConsumerHeartbeat {
            topics,
            ..request("b", 3, [])
        },
    ] {
        assert!(matches!(
            world.beat(oversized),
            Err(GroupError::InvalidRequest(_))
        ));
    }
    world.group.limits.members_max = 2;
    assert_eq!(world.beat(request("c", 0, [])), Err(GroupError::GroupFull));
    assert_eq!(world.log.len(), records);
}

#[test]
fn retention_counts_from_the_last_members_departure() {
    let mut world = GroupHarness::with_partitions(1);
    let retention = world.group.limits.offsets_retention_ms;
    world.beat(request("a", 0, [])).unwrap();
    received(world.commit("a", 2, 7)).unwrap();
    assert_eq!(
        received(world.submit(Event::Delete)),
        Err(GroupError::NonEmpty)
    );
    world.now += retention;
    world.step(Event::Expire);
    world.beat(request("a", -1, [])).unwrap();
    for (elapsed, offset) in [(retention - 1, Some(7)), (1, None)] {
        world.advance_time(elapsed);
        world.crash();
        world.step(Event::Expire);
        assert_eq!(world.committed("t"), offset);
    }
    assert!(world.reloaded().is_vacant());
}
