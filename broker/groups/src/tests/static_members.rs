//! Static members, which keep their membership across restarts.

use super::*;

/// Two static members, stable; returns the generation and both member ids, leader first.
fn static_pair(world: &mut GroupHarness) -> (i32, Name, Name) {
    let mut first = world.join(static_client("one"));
    let one = joined(&mut first).member_id;
    let mut second = world.join(static_client("two"));
    let mut first = world.join(ClassicJoinRequest {
        member_id: one.clone(),
        ..static_client("one")
    });
    let generation = joined(&mut first).generation;
    let two = joined(&mut second).member_id;
    let second = world.sync(&two, generation, &[]);
    received(world.sync(&one, generation, &[(&one, "p0"), (&two, "p1")])).unwrap();
    assert_eq!(assignment_text(second), "p1");
    (generation, one, two)
}

#[test]
fn a_static_member_gets_an_id_at_once() {
    let mut world = GroupHarness::new();
    let mut answer = world.join(static_client("one"));
    assert!(joined(&mut answer).member_id.starts_with("one-"));
}

#[test]
fn a_restarted_follower_keeps_its_assignment_and_fences_its_old_id() {
    let mut world = GroupHarness::new();
    let (generation, _, two) = static_pair(&mut world);
    let mut again = world.join(static_client("two"));
    let response = joined(&mut again);
    assert_eq!(response.generation, generation);
    assert!(!response.skip_assignment && response.members.is_empty());
    assert_ne!(response.member_id, two);
    assert_eq!(world.group.membership.state_name(), "Stable");
    assert_eq!(
        assignment_text(world.sync(&response.member_id, generation, &[])),
        "p1"
    );

    let zombie = ClassicHeartbeat {
        member_id: two,
        generation,
        instance_id: Some("two".into()),
    };
    let answer = world.submit(|ticket| Event::Heartbeat(ticket, zombie));
    assert_eq!(received(answer), Err(GroupError::FencedInstance));
}

#[test]
fn a_restarted_leader_sees_the_members_but_skips_the_assignment() {
    let mut world = GroupHarness::new();
    let (generation, one, _) = static_pair(&mut world);
    let mut again = world.join(static_client("one"));
    let response = joined(&mut again);
    assert_eq!(
        (response.generation, response.skip_assignment),
        (generation, true)
    );
    assert_eq!(response.leader, response.member_id);
    assert_eq!(response.members.len(), 2);
    assert!(
        response
            .members
            .iter()
            .all(|member| member.member_id != one)
    );
    assert_eq!(
        assignment_text(world.sync(&response.member_id, generation, &[])),
        "p0"
    );
}

#[test]
fn a_restarted_leader_of_an_old_version_is_made_to_believe_that_it_follows() {
    let mut world = GroupHarness::new();
    let (generation, one, _) = static_pair(&mut world);
    let mut again = world.join(ClassicJoinRequest {
        supports_skip_assignment: false,
        ..static_client("one")
    });
    let response = joined(&mut again);
    assert_eq!(
        (response.generation, response.skip_assignment),
        (generation, false)
    );
    assert_eq!(response.leader, one);
    assert!(response.members.is_empty());
}

#[test]
fn a_replacement_is_answered_only_after_its_write() {
    let mut world = GroupHarness::new();
    let (generation, _, two) = static_pair(&mut world);
    world.writes_immediately = false;
    let mut again = world.join(static_client("two"));
    assert!(is_pending(&mut again));
    assert_eq!(
        world.heartbeat(&two, generation),
        Ok(()),
        "not replaced yet"
    );
    world.fail_write(WriteError::Unavailable);
    assert_eq!(refused(again), GroupError::NotAvailable);
    assert_eq!(
        world.heartbeat(&two, generation),
        Ok(()),
        "it was never replaced"
    );
}

#[test]
fn a_restart_with_another_protocol_rebalances() {
    let mut world = GroupHarness::new();
    let mut first = world.join(ClassicJoinRequest {
        protocols: vec![protocol("range", &["t"]), protocol("sticky", &["t"])],
        ..static_client("one")
    });
    let id = joined(&mut first).member_id;
    received(world.sync(&id, 1, &[(&id, "p0")])).unwrap();
    let mut again = world.join(ClassicJoinRequest {
        protocols: vec![protocol("sticky", &["t"])],
        ..static_client("one")
    });
    let response = joined(&mut again);
    assert_eq!((response.generation, &*response.protocol), (2, "sticky"));
}

#[test]
fn two_processes_with_one_instance_id_cannot_both_wait() {
    let mut world = GroupHarness::with(GroupLimits::default());
    let first = world.join(static_client("one"));
    let mut second = world.join(static_client("one"));
    assert_eq!(refused(first), GroupError::FencedInstance);
    world.advance_time(10_000);
    assert_eq!(joined(&mut second).members.len(), 1);
}

#[test]
fn a_static_member_stays_through_a_rebalance_it_misses() {
    let mut world = GroupHarness::new();
    let (generation, one, two) = static_pair(&mut world);
    // `one` restarts its subscription; `two` is down, but within its long session.
    let mut first = world.join(ClassicJoinRequest {
        member_id: one.clone(),
        ..static_client("one")
    });
    assert!(is_pending(&mut first));
    world.advance_time(9_000);
    let beat = ClassicHeartbeat {
        member_id: two,
        generation,
        instance_id: Some("two".into()),
    };
    received(world.submit(|ticket| Event::Heartbeat(ticket, beat))).unwrap_err();
    let long_session = ClassicJoinRequest {
        session_timeout: 600_000,
        ..static_client("two")
    };
    world.join(ClassicJoinRequest {
        member_id: one,
        ..static_client("one")
    });
    let mut second = world.join(long_session);
    assert_eq!(joined(&mut second).generation, generation + 1);
}

#[test]
fn a_group_of_absent_static_members_waits_whatever_their_rebalance_timeout() {
    for timeout in [Millis::from(i32::MIN), 0] {
        let mut world = GroupHarness::new();
        let short_timeout = ClassicJoinRequest {
            rebalance_timeout: timeout,
            session_timeout: 600_000,
            ..static_client("one")
        };
        let one = joined(&mut world.join(short_timeout)).member_id;
        received(world.sync(&one, 1, &[(&one, "p0")])).unwrap();
        world.join(old_client("b"));
        received(world.leave("b-2")).unwrap();
        world.advance_time(599_999);
        assert_eq!(world.group.membership.state_name(), "PreparingRebalance");
        world.advance_time(1);
        assert_eq!(world.group.membership.state_name(), "Empty");
    }
}

#[test]
fn an_administrator_removes_several_static_members_by_instance_id() {
    let mut world = GroupHarness::new();
    let (generation, _, _) = static_pair(&mut world);
    let leaving = |instance: &str| LeavingMember {
        member_id: "".into(),
        instance_id: Some(instance.into()),
        reason: Some("scale down".into()),
    };
    let batch = vec![leaving("one"), leaving("two"), leaving("three")];
    let answer = received(world.submit(|ticket| Event::Leave(ticket, batch))).unwrap();
    assert_eq!(answer, vec![Ok(()), Ok(()), Err(GroupError::UnknownMember)]);
    assert_eq!(world.group.membership.state_name(), "Empty");
    assert_eq!(
        world.group.membership.generation(),
        generation + 1,
        "one rebalance for all"
    );
}

#[test]
fn leaving_under_a_replaced_id_is_fenced() {
    let mut world = GroupHarness::new();
    let (_, _, two) = static_pair(&mut world);
    joined(&mut world.join(static_client("two")));
    let leaving = LeavingMember {
        member_id: two,
        instance_id: Some("two".into()),
        reason: None,
    };
    let answer = received(world.submit(|ticket| Event::Leave(ticket, vec![leaving]))).unwrap();
    assert_eq!(answer, vec![Err(GroupError::FencedInstance)]);
}
