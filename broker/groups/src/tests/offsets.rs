//! Committing, fetching, expiring and deleting offsets.

use super::*;

const DAY: Millis = 24 * 60 * 60 * 1000;

#[test]
fn a_client_that_assigns_its_own_partitions_commits_to_a_group_without_members() {
    let mut world = GroupHarness::new();
    assert_eq!(world.committed("t"), None);
    assert_eq!(received(world.commit("", -1, 41)), Ok(vec![Ok(())]));
    assert_eq!(world.committed("t"), Some(41));
    assert_eq!(world.describe().unwrap().state, "Empty");
    let fetched =
        received(world.submit(|ticket| Event::FetchOffsets(ticket, OffsetSelection::All, None)))
            .unwrap();
    let offset = fetched.offsets[0].2.as_ref().unwrap();
    assert_eq!((&*offset.metadata, offset.leader_epoch), ("note", 3));
}

#[test]
fn an_anonymous_commit_is_refused_while_the_group_has_members() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    assert_eq!(
        received(world.commit("", -1, 41)),
        Err(GroupError::UnknownMember)
    );
    assert_eq!(world.committed("t"), None);
}

#[test]
fn a_member_commits_only_in_its_generation_and_not_while_a_rebalance_completes() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    assert_eq!(
        received(world.commit("a-1", generation, 1)),
        Ok(vec![Ok(())])
    );
    assert_eq!(
        received(world.commit("a-1", generation - 1, 9)),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(
        received(world.commit("ghost", generation, 9)),
        Err(GroupError::UnknownMember)
    );

    let mut a = world.rejoin("a-1");
    assert_eq!(
        received(world.commit("b-2", generation, 2)),
        Ok(vec![Ok(())]),
        "before it rejoins"
    );
    world.rejoin("b-2");
    joined(&mut a);
    let early = world.commit("a-1", generation + 1, 9);
    assert_eq!(received(early), Err(GroupError::RebalanceInProgress));
    assert_eq!(world.committed("t"), Some(2));
}

#[test]
fn a_members_commit_to_a_group_that_does_not_exist_is_refused() {
    let mut world = GroupHarness::new();
    assert_eq!(received(world.commit("m", 5, 1)), Err(GroupError::NotFound));
    let before_version_9 = CommitRequest {
        supports_member_epoch: false,
        ..commit("m", 5, "t", 1)
    };
    assert_eq!(
        received(world.submit(|ticket| Event::Commit(ticket, before_version_9))),
        Err(GroupError::IllegalGeneration)
    );
    assert!(world.group.is_vacant());
}

#[test]
fn a_commit_renews_the_session() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    world.advance_time(6_000);
    received(world.commit("a-1", generation, 1)).unwrap();
    world.advance_time(6_000);
    let seen = world.describe().unwrap();
    let alive: Vec<&str> = seen
        .members
        .iter()
        .map(|member| &*member.member_id)
        .collect();
    assert_eq!(alive, ["a-1"], "the one that committed");
}

#[test]
fn oversized_metadata_fails_only_its_own_partition() {
    let mut world = GroupHarness::new();
    let mut both = commit("", -1, "t", 1);
    both.offsets.push(OffsetToCommit {
        topic: "u".into(),
        metadata: "x".repeat(4097).into(),
        ..both.offsets[0].clone()
    });
    let answer = received(world.submit(|ticket| Event::Commit(ticket, both)));
    assert_eq!(answer, Ok(vec![Ok(()), Err(GroupError::MetadataTooLarge)]));
    assert_eq!(
        (world.committed("t"), world.committed("u")),
        (Some(1), None)
    );
}

#[test]
fn an_offset_is_seen_when_the_log_has_it_and_not_before() {
    let mut world = GroupHarness::new();
    world.writes_immediately = false;
    let mut first = world.commit("", -1, 1);
    let mut second = world.commit("", -1, 2);
    assert!(is_pending(&mut first) && is_pending(&mut second));
    assert_eq!(world.committed("t"), None);
    world.write_all();
    assert_eq!(
        (received(first), received(second)),
        (Ok(vec![Ok(())]), Ok(vec![Ok(())]))
    );
    assert_eq!(world.committed("t"), Some(2));

    let third = world.commit("", -1, 3);
    world.fail_write(WriteError::Unavailable);
    assert_eq!(received(third), Err(GroupError::NotAvailable));
    assert_eq!(world.committed("t"), Some(2));
}

#[test]
fn retention_counts_from_when_the_group_became_empty() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    received(world.commit("a-1", generation, 7)).unwrap();
    for _ in 0..(8 * DAY / 9_000) {
        world.advance_time(9_000);
        world.heartbeat("a-1", generation).unwrap();
        world.heartbeat("b-2", generation).unwrap();
    }
    world.step(Event::Expire);
    assert_eq!(world.committed("t"), Some(7), "in use");

    received(world.leave("a-1")).unwrap();
    received(world.leave("b-2")).unwrap();
    world.advance_time(7 * DAY - 1);
    world.step(Event::Expire);
    assert_eq!(world.committed("t"), Some(7));
    world.advance_time(1);
    world.step(Event::Expire);
    assert_eq!(world.committed("t"), None);
    assert!(
        world.group.is_vacant(),
        "and the group goes with its last offset"
    );
    world.crash();
    assert!(world.group.is_vacant(), "for good");
}

#[test]
fn an_offset_of_an_unsubscribed_topic_expires_in_an_active_group() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let other = commit("a-1", generation, "former", 5);
    received(world.submit(|ticket| Event::Commit(ticket, other)))
        .unwrap()
        .remove(0)
        .unwrap();
    received(world.commit("a-1", generation, 6)).unwrap();
    world.now += 7 * DAY;
    world.step(Event::Expire);
    assert_eq!(
        (world.committed("former"), world.committed("t")),
        (None, Some(6))
    );
}

#[test]
fn a_simple_clients_offset_expires_by_its_own_age() {
    let mut world = GroupHarness::new();
    received(world.commit("", -1, 1)).unwrap();
    world.advance_time(7 * DAY - 1);
    received(world.submit(|ticket| Event::Commit(ticket, commit("", -1, "u", 1)))).unwrap();
    world.advance_time(1);
    world.step(Event::Expire);
    assert_eq!(
        (world.committed("t"), world.committed("u")),
        (None, Some(1))
    );
}

#[test]
fn an_old_clients_own_retention_is_honoured() {
    let mut world = GroupHarness::new();
    let brief = CommitRequest {
        retention: Some(1_000),
        ..commit("", -1, "t", 1)
    };
    received(world.submit(|ticket| Event::Commit(ticket, brief))).unwrap();
    world.advance_time(1_000);
    world.step(Event::Expire);
    assert_eq!(world.committed("t"), None);
}

#[test]
fn expiry_spares_an_offset_that_is_being_committed_anew() {
    let mut world = GroupHarness::new();
    received(world.commit("", -1, 1)).unwrap();
    world.advance_time(8 * DAY);
    world.writes_immediately = false;
    let fresh = world.commit("", -1, 2);
    world.step(Event::Expire);
    world.write_all();
    received(fresh).unwrap();
    assert_eq!(world.committed("t"), Some(2));
}

#[test]
fn the_offsets_of_a_deleted_topic_go_with_it() {
    let mut world = GroupHarness::new();
    received(world.commit("", -1, 1)).unwrap();
    world.step(Event::TopicsDeleted([TOPIC_ID].into()));
    assert_eq!(world.committed("t"), None);
    assert!(world.group.is_vacant());
}

#[test]
fn the_offsets_of_a_topic_that_has_the_name_of_a_deleted_one_stay() {
    let mut world = GroupHarness::new();
    received(world.commit("", -1, 1)).unwrap();
    world.writes_immediately = false;
    let mut renewed = commit("", -1, "t", 2);
    renewed.offsets[0].topic_id = [8; 16];
    let of_the_new_one = world.submit(|ticket| Event::Commit(ticket, renewed));
    world.step(Event::TopicsDeleted([TOPIC_ID].into()));
    world.write_all();
    received(of_the_new_one).unwrap();
    assert_eq!(world.committed("t"), Some(2));
}

#[test]
fn a_group_is_deleted_when_empty_and_only_then() {
    let mut world = GroupHarness::new();
    assert_eq!(
        received(world.submit(Event::Delete)),
        Err(GroupError::NotFound)
    );
    let generation = world.stable_pair();
    received(world.commit("a-1", generation, 1)).unwrap();
    assert_eq!(
        received(world.submit(Event::Delete)),
        Err(GroupError::NonEmpty)
    );
    received(world.leave("a-1")).unwrap();
    received(world.leave("b-2")).unwrap();
    assert_eq!(received(world.submit(Event::Delete)), Ok(()));
    assert!(world.group.is_vacant());
    assert_eq!(world.committed("t"), None);
    world.crash();
    assert_eq!(world.describe(), Err(GroupError::NotFound));
}

#[test]
fn single_offsets_are_deleted_unless_the_group_reads_the_topic() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    received(world.commit("a-1", generation, 1)).unwrap();
    received(world.submit(|ticket| Event::Commit(ticket, commit("a-1", generation, "former", 2))))
        .unwrap();
    let partitions = vec![("t".into(), 0), ("former".into(), 0)];
    let answer = received(world.submit(|ticket| Event::DeleteOffsets(ticket, partitions)));
    assert_eq!(answer, Ok(vec![Err(GroupError::Subscribed), Ok(())]));
    assert_eq!(
        (world.committed("t"), world.committed("former")),
        (Some(1), None)
    );

    let _rebalancing = world.join(old_client("c"));
    let partitions = vec![("t".into(), 0), ("former".into(), 0)];
    let answer = received(world.submit(|ticket| Event::DeleteOffsets(ticket, partitions)));
    assert_eq!(answer, Ok(vec![Err(GroupError::Subscribed), Ok(())]));
}
