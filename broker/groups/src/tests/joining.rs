//! Joining, rebalancing, syncing, leaving.

use super::*;

#[test]
fn a_rebalance_waits_for_a_pending_member() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let JoinReply::MemberIdRequired(id) = received(world.join(client("c"))) else {
        panic!()
    };
    assert_eq!(
        world.heartbeat("a-1", generation),
        Ok(()),
        "a given id disturbs nobody"
    );

    let mut a = world.rejoin("a-1");
    let mut b = world.rejoin("b-2");
    assert!(
        is_pending(&mut a) && is_pending(&mut b),
        "the pending member may come any moment"
    );
    let mut c = world.join(ClassicJoinRequest {
        member_id: id,
        ..client("c")
    });
    assert_eq!(joined(&mut c).generation, generation + 1);
    assert_eq!(joined(&mut a).members.len(), 3);
    assert!(
        joined(&mut b).members.is_empty(),
        "only the leader gets the list"
    );
}

#[test]
fn a_pending_member_delays_a_rebalance_only_for_its_session_timeout() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    received(world.join(client("c")));
    let mut a = world.rejoin("a-1");
    let mut b = world.rejoin("b-2");
    world.advance_time(9_999);
    assert!(is_pending(&mut a));
    world.advance_time(1);
    assert_eq!(joined(&mut a).members.len(), 2);
    joined(&mut b);
}

#[test]
fn an_unknown_member_does_not_create_a_group() {
    let mut world = GroupHarness::new();
    let reply = world.join(ClassicJoinRequest {
        member_id: "ghost".into(),
        ..client("x")
    });
    assert_eq!(refused(reply), GroupError::UnknownMember);
    assert!(world.group.is_vacant());
    assert_eq!(world.describe(), Err(GroupError::NotFound));
}

#[test]
fn new_members_extend_the_initial_rebalance_delay() {
    let mut world = GroupHarness::with(GroupLimits::default());
    let mut a = world.join(old_client("a"));
    world.advance_time(2_000);
    let mut b = world.join(old_client("b"));
    world.advance_time(1_000);
    assert!(is_pending(&mut a), "a newcomer extends the wait");
    world.advance_time(3_000);
    assert_eq!(joined(&mut a).generation, 1);
    assert_eq!(joined(&mut b).generation, 1);
    assert_eq!(world.group.membership.state_name(), "CompletingRebalance");
}

#[test]
fn the_initial_rebalance_delay_applies_to_an_emptied_group() {
    let mut world = GroupHarness::with(GroupLimits::default());
    let mut before = world.join(old_client("before"));
    world.advance_time(3_000);
    assert_eq!(joined(&mut before).generation, 1);
    received(world.leave("before-1")).unwrap();
    assert_eq!(world.group.membership.state_name(), "Empty");
    let mut a = world.join(old_client("a"));
    world.advance_time(2_000);
    let mut b = world.join(old_client("b"));
    world.advance_time(1_000);
    assert!(is_pending(&mut a), "a newcomer extends the wait");
    world.advance_time(3_000);
    let together = [joined(&mut a), joined(&mut b)].map(|response| response.generation);
    assert_eq!(together[0], together[1]);
}

#[test]
fn the_first_wait_ends_with_the_rebalance_timeout_however_many_come() {
    let mut world = GroupHarness::with(GroupLimits::default());
    let mut first = world.join(ClassicJoinRequest {
        rebalance_timeout: 7_000,
        ..old_client("a")
    });
    for n in 0..6 {
        world.advance_time(1_000);
        world.join(ClassicJoinRequest {
            rebalance_timeout: 7_000,
            ..old_client(&format!("m{n}"))
        });
    }
    assert!(is_pending(&mut first));
    world.advance_time(1_000);
    assert_eq!(joined(&mut first).members.len(), 7);
}

#[test]
fn a_member_that_does_not_rejoin_in_time_is_out() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let mut a = world.rejoin("a-1");
    for _ in 0..11 {
        world.advance_time(5_000);
        assert_eq!(
            world.heartbeat("b-2", generation),
            Err(GroupError::RebalanceInProgress),
            "alive, and called to rejoin"
        );
    }
    assert!(is_pending(&mut a));
    world.advance_time(5_000);
    assert_eq!(joined(&mut a).members.len(), 1);
    assert_eq!(
        world.heartbeat("b-2", generation),
        Err(GroupError::UnknownMember)
    );
}

#[test]
fn a_silent_member_is_removed_and_the_rebalance_it_blocked_completes() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    let mut a = world.rejoin("a-1");
    world.advance_time(9_999);
    assert!(is_pending(&mut a));
    world.advance_time(1);
    assert_eq!(joined(&mut a).members.len(), 1);
}

#[test]
fn a_leave_completes_the_rebalance_that_waited_for_the_member() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    let mut a = world.rejoin("a-1");
    assert!(is_pending(&mut a));
    assert_eq!(received(world.leave("b-2")), Ok(vec![Ok(())]));
    assert_eq!(joined(&mut a).members.len(), 1);
}

#[test]
fn heartbeats_succeed_while_the_leader_computes_the_assignment() {
    let mut world = GroupHarness::new();
    let mut a = world.join(old_client("a"));
    let a = joined(&mut a);
    assert_eq!(world.group.membership.state_name(), "CompletingRebalance");
    assert_eq!(world.heartbeat(&a.member_id, 1), Ok(()));
    assert_eq!(
        world.heartbeat(&a.member_id, 0),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(world.heartbeat("nobody", 1), Err(GroupError::UnknownMember));
}

#[test]
fn a_sync_during_a_rebalance_or_of_an_old_generation_is_refused() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let stale = world.sync("b-2", generation - 1, &[]);
    assert_eq!(received(stale), Err(GroupError::IllegalGeneration));
    world.rejoin("a-1");
    let during = world.sync("b-2", generation, &[]);
    assert_eq!(received(during), Err(GroupError::RebalanceInProgress));
}

#[test]
fn an_unchanged_rejoin_causes_a_rebalance_only_from_the_leader() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let mut b = world.rejoin("b-2");
    let response = joined(&mut b);
    assert_eq!(
        (response.generation, &*response.leader),
        (generation, "a-1")
    );
    assert_eq!(world.group.membership.state_name(), "Stable");

    let mut a = world.rejoin("a-1");
    assert!(is_pending(&mut a));
    assert_eq!(world.group.membership.state_name(), "PreparingRebalance");
}

#[test]
fn a_follower_with_a_new_subscription_causes_a_rebalance() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    let changed = ClassicJoinRequest {
        member_id: "b-2".into(),
        protocols: vec![protocol("range", &["t", "u"])],
        ..old_client("b")
    };
    let mut b = world.join(changed);
    assert!(is_pending(&mut b));
    assert_eq!(world.group.membership.state_name(), "PreparingRebalance");
}

#[test]
fn a_lost_join_response_is_repeated_before_the_assignment() {
    let mut world = GroupHarness::new();
    let mut a = world.join(old_client("a"));
    let a = joined(&mut a);
    let mut again = world.rejoin(&a.member_id);
    assert_eq!(joined(&mut again), a);
}

#[test]
fn asking_twice_answers_the_first_request_too() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    let first = world.rejoin("a-1");
    let mut second = world.rejoin("a-1");
    assert_eq!(refused(first), GroupError::RebalanceInProgress);
    assert!(is_pending(&mut second));
}

#[test]
fn the_protocol_is_one_that_all_support_and_most_prefer() {
    let mut world = GroupHarness::with(GroupLimits::default());
    let offers = |names: &[&str]| names.iter().map(|name| protocol(name, &["t"])).collect();
    let mut a = world.join(ClassicJoinRequest {
        protocols: offers(&["x", "range"]),
        ..old_client("a")
    });
    world.join(ClassicJoinRequest {
        protocols: offers(&["sticky", "range"]),
        ..old_client("b")
    });
    world.join(ClassicJoinRequest {
        protocols: offers(&["sticky", "range"]),
        ..old_client("c")
    });
    world.advance_time(6_000);
    assert_eq!(&*joined(&mut a).protocol, "range");

    let unsupported = ClassicJoinRequest {
        protocols: offers(&["own"]),
        ..old_client("d")
    };
    assert_eq!(
        refused(world.join(unsupported)),
        GroupError::InconsistentProtocol
    );
    let connect = ClassicJoinRequest {
        protocol_type: "connect".into(),
        ..old_client("e")
    };
    assert_eq!(
        refused(world.join(connect)),
        GroupError::InconsistentProtocol
    );
    let without_protocols = ClassicJoinRequest {
        protocols: Vec::new(),
        ..old_client("f")
    };
    assert_eq!(
        refused(world.join(without_protocols)),
        GroupError::InconsistentProtocol
    );
}

/// Comparing all pairs of members at every join would exceed the test's time limit.
#[test]
fn a_very_large_group_rebalances_too() {
    let mut world = GroupHarness::new();
    let joins = |n| ClassicJoinRequest {
        protocols: vec![protocol("range", &["t"]), protocol("sticky", &["t"])],
        ..old_client(&format!("m{n}"))
    };
    joined(&mut world.join(joins(0)));
    let mut others: Vec<_> = (1..3_000).map(|n| world.join(joins(n))).collect();
    let mut first = world.rejoin("m0-1");
    assert_eq!(joined(&mut first).members.len(), 3_000);
    assert!(others.iter_mut().all(|other| joined(other).generation == 2));
}

#[test]
fn session_timeouts_have_limits() {
    let mut world = GroupHarness::new();
    let too_short = ClassicJoinRequest {
        session_timeout: 5_999,
        ..client("a")
    };
    assert_eq!(
        refused(world.join(too_short)),
        GroupError::InvalidSessionTimeout
    );
    let too_long = ClassicJoinRequest {
        session_timeout: 1_800_001,
        ..client("a")
    };
    assert_eq!(
        refused(world.join(too_long)),
        GroupError::InvalidSessionTimeout
    );
}

#[test]
fn a_full_group_takes_nobody_else() {
    let mut world = GroupHarness::with(GroupLimits {
        members_max: 2,
        initial_rebalance_delay_ms: 0,
        ..GroupLimits::default()
    });
    let generation = world.stable_pair();
    assert_eq!(refused(world.join(old_client("c"))), GroupError::GroupFull);
    assert_eq!(world.heartbeat("a-1", generation), Ok(()));
}

#[test]
fn those_who_join_but_never_sync_are_out_after_one_rebalance_timeout() {
    let mut world = GroupHarness::with_one_member();
    for _ in 0..12 {
        assert_eq!(world.heartbeat("a-1", 1), Ok(()));
        world.advance_time(5_000);
    }
    assert_eq!(world.heartbeat("a-1", 1), Err(GroupError::UnknownMember));
    assert_eq!(world.group.membership.state_name(), "Empty");
}

#[test]
fn a_departing_leader_is_replaced_and_waiting_members_must_rejoin() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let mut a = world.rejoin("a-1");
    let mut b = world.rejoin("b-2");
    joined(&mut a);
    joined(&mut b);
    let b = world.sync("b-2", generation + 1, &[]);
    received(world.leave("a-1")).unwrap();
    assert_eq!(received(b), Err(GroupError::RebalanceInProgress));
    let mut b = world.rejoin("b-2");
    let response = joined(&mut b);
    assert_eq!(
        (response.generation, &*response.leader),
        (generation + 2, "b-2")
    );
}

#[test]
fn a_leader_that_never_syncs_is_replaced_after_its_session_timeout() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let mut a = world.rejoin("a-1");
    let mut b = world.rejoin("b-2");
    let leader = joined(&mut a).leader;
    joined(&mut b);
    assert_eq!(&*leader, "a-1");
    let mut share = world.sync("b-2", generation + 1, &[]);
    world.advance_time(5_000);
    assert_eq!(world.heartbeat("b-2", generation + 1), Ok(()));
    world.advance_time(4_999);
    assert!(is_pending(&mut share));
    world.advance_time(1);
    assert_eq!(received(share), Err(GroupError::RebalanceInProgress));
    let mut b = world.rejoin("b-2");
    let response = joined(&mut b);
    assert_eq!(
        (response.generation, &*response.leader),
        (generation + 2, "b-2")
    );
}

#[test]
fn a_member_that_the_leader_omits_gets_an_empty_assignment() {
    let mut world = GroupHarness::with_one_member();
    assert_eq!(assignment_text(world.sync("a-1", 1, &[("b-9", "p0")])), "");
    assert_eq!(world.group.membership.state_name(), "Stable");
}

#[test]
fn a_sync_that_believes_in_another_protocol_is_refused() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    let sync = ClassicSyncRequest {
        protocol_type: Some("consumer".into()),
        protocol: Some("roundrobin".into()),
        ..sync_request("b-2", world.group.membership.generation(), Vec::new())
    };
    let reply = world.submit(|ticket| Event::Sync(ticket, sync));
    assert_eq!(received(reply), Err(GroupError::InconsistentProtocol));
}

#[test]
fn only_a_stable_group_describes_its_protocol_and_assignments() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    let seen = world.describe().unwrap();
    assert_eq!(
        (seen.state, &*seen.protocol, seen.members.len()),
        ("Stable", "range", 2)
    );
    assert_eq!(&seen.members[1].assignment[..], b"p1");
    assert_eq!(&*seen.members[1].client_host, "/127.0.0.1");

    world.rejoin("a-1");
    let seen = world.describe().unwrap();
    assert_eq!((seen.state, &*seen.protocol), ("PreparingRebalance", ""));
    assert!(seen.members[1].assignment.is_empty());
}

#[test]
fn heartbeats_and_commits_leave_the_search_for_the_next_timeout_to_the_tick() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let first_timeout = world.now + 10_000;
    world.advance_time(4_000);
    assert_eq!(world.heartbeat("a-1", generation), Ok(()));
    received(world.commit("b-2", generation, 1)).unwrap();
    assert_eq!(world.group.next_deadline(), Some(first_timeout));
    world.advance_time(6_000);
    assert_eq!(world.group.next_deadline(), Some(first_timeout + 4_000));
    assert_eq!(world.group.membership.members_count(), 2);
}

#[test]
fn a_heartbeat_that_shortens_a_session_advances_the_tick() {
    let mut world = GroupHarness::new();
    let long_session = ClassicJoinRequest {
        session_timeout: 50_000,
        ..old_client("a")
    };
    let generation = joined(&mut world.join(long_session)).generation;
    // Until its heartbeat, the new member has the long timeout of a first JoinGroup.
    let _waiting = world.join(old_client("b"));
    assert_eq!(world.group.next_deadline(), Some(world.now + 50_000));
    assert_eq!(
        world.heartbeat("b-2", generation),
        Err(GroupError::RebalanceInProgress)
    );
    assert_eq!(world.group.next_deadline(), Some(world.now + 10_000));
}
